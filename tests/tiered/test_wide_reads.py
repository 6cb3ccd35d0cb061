"""Consumers of more partitions than the cache has blocks for."""

import struct
import time

import pytest
from tiering import MIB, Topic, assert_same, metric

from harness import wire

DOWNLOADED = "vltava_remote_downloaded_bytes_total"

#: A batch has one record, and a block has eight batches.
RECORD_BYTES, PER_BLOCK = 250_000, 8


def offloaded(cluster, name, partitions, blocks):
    topic = Topic(cluster, name, partitions, remote_storage_enable="false", segment_bytes=16 * MIB)
    for _ in range(blocks * PER_BLOCK // 2):
        topic.write(2, size=RECORD_BYTES)
    topic.alter(remote_storage_enable="true", local_retention_ms=1)
    topic.wait_offloaded(0)
    return topic


def fetch(connection, topic, positions, max_bytes):
    """Fetch v6 of the partitions in this order. Yields each record's partition, offset and value."""
    body = struct.pack(">iiiibi", -1, 500, 1, max_bytes, 0, 1) + wire.string(topic.name)
    body += struct.pack(">i", len(positions))
    body += b"".join(struct.pack(">iqqi", partition, offset, -1, MIB) for partition, offset in positions.items())
    reader = connection.call(1, 6, body)
    reader.take(14 + len(topic.name))
    for _ in range(len(positions)):
        partition, error, size = struct.unpack(">ih28xi", reader.take(38))
        assert error == 0
        while size > 0:
            offset, length = struct.unpack(">qi", reader.take(12))
            yield partition, offset, reader.take(length)[-RECORD_BYTES - 1:-1]
            size -= 12 + length


def read_in_turn(topic, pause=0.05, max_bytes=50 * MIB):
    """Like Java's consumer, it moves a partition that has returned records to the end of its fetches."""
    found, positions, deadline = {}, dict.fromkeys(topic.partitions, 0), time.monotonic() + 600
    with topic.cluster.broker(1).connect(60) as connection:
        while len(found) < len(topic.written):
            assert time.monotonic() < deadline, f"read only {len(found)} records"
            for partition, offset, value in fetch(connection, topic, positions, max_bytes):
                found[partition, offset] = value
                del positions[partition]
                positions[partition] = offset + 1
            time.sleep(pause)
    return found


def read_one_at_a_time(topic):
    """A round through a small cache then takes as long as one through the default cache."""
    return read_in_turn(topic, pause=0.1, max_bytes=MIB)


def read_slowly(topic):
    return read_in_turn(topic, pause=4)


@pytest.mark.long
@pytest.mark.parametrize(("partitions", "blocks", "cache_mib", "read"), [
    (12, 2, 16, read_one_at_a_time),
    pytest.param(20, 2, 16, read_slowly, marks=pytest.mark.long),
    pytest.param(100, 2, 16, Topic.read, marks=pytest.mark.long),
    pytest.param(150, 3, 128, read_in_turn, marks=pytest.mark.long),
])
def test_many_partitions_are_downloaded_once_and_in_turn(start, files, partitions, blocks, cache_mib, read):
    cluster = start(files, vltava_remote_storage_cache_bytes=cache_mib * MIB)
    topic, broker = offloaded(cluster, "events", partitions, blocks), cluster.broker(1)
    before = metric(broker, DOWNLOADED)
    found = read(topic)
    assert_same(found, topic.written)
    assert 0 < metric(broker, "vltava_remote_cache_bytes") <= cache_mib * MIB
    ratio = (metric(broker, DOWNLOADED) - before) / (len(found) * RECORD_BYTES)
    print(f"downloaded {ratio:.2f} times the bytes")
    assert ratio <= 1.2
    early = {partition for partition, _ in list(found)[:len(found) * 3 // 4]}
    assert len(early) == partitions, "a partition has waited for the others to end"


@pytest.mark.long
def test_a_consumer_that_fills_the_cache_does_not_stop_another(start, files):
    cluster = start(files, vltava_remote_storage_cache_bytes=16 * MIB)
    wide, single = offloaded(cluster, "wide", 10, 1), offloaded(cluster, "single", 1, 3)
    with cluster.broker(1).connect(60) as connection:
        for offset in range(0, len(single.written), PER_BLOCK // 2):
            # It keeps asking for its blocks, and finishes none.
            list(fetch(connection, wide, dict.fromkeys(wide.partitions, 0), max_bytes=1))
            assert single.written[0, offset] in single.fetch(offset, timeout=2)[1]
