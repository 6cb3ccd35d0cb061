"""Readers that wait for the store, or make the cache wait."""

import struct
import time

import pytest
from tiering import MIB, Topic, alter, metric

from harness import wire
from harness.commands import vltava
from harness.processes import wait_for


def offloaded(cluster, partitions, records):
    """A topic with one remote segment in each partition."""
    topic = Topic(cluster, partitions=partitions, remote_storage_enable="false", segment_bytes=8 * MIB)
    topic.write(records, size=100_000)
    topic.alter(remote_storage_enable="true", local_retention_bytes=0)
    topic.wait_offloaded(0)
    return topic


@pytest.mark.long
def test_waiting_for_space_in_the_cache_costs_no_requests(start, files):
    cluster = start(files, vltava_remote_storage_cache_bytes=16 * MIB,
                    remote_log_manager_fetch_max_bytes_per_second=10 * MIB)
    topic, broker = offloaded(cluster, 20, 20), cluster.broker(1)
    before, began = metric(broker, "vltava_remote_requests_total", "get"), time.monotonic()
    topic.assert_readable()
    requests = metric(broker, "vltava_remote_requests_total", "get") - before
    checks_of_the_store = (time.monotonic() - began) / 0.2
    assert requests - checks_of_the_store < 4 * len(topic.objects(files))


def test_a_brief_reader_downloads_two_blocks(start, files):
    cluster = start(files)
    assert offloaded(cluster, 1, 80).fetch(0)[0] == 0
    wait_for("two blocks", lambda: metric(cluster.broker(1), "vltava_remote_cache_bytes") > 2 * MIB)
    # The time for a wrong third download. A slow machine can only hide one.
    time.sleep(0.5)
    assert 2 * MIB < metric(cluster.broker(1), "vltava_remote_cache_bytes") < 5 * MIB


@pytest.mark.long
def test_a_slow_consumer_of_a_busy_topic_also_gets_remote_records(start, files):
    """Its fetches never wait for a download, because they have local records."""
    cluster = start(files)
    remote, local = offloaded(cluster, 1, 1), Topic(cluster, "local", remote_storage_enable="false")
    local.write(1)
    body = struct.pack(">iiiibi", -1, 500, 1, MIB, 0, 2)
    body += b"".join(wire.string(topic.name) + struct.pack(">iiqqi", 1, 0, 0, -1, MIB) for topic in (local, remote))
    for pause in (0, 45, 45):
        time.sleep(pause)
        with cluster.broker(1).connect(60) as connection:
            has_record = remote.written[0, 0] in connection.call(1, 6, body).data
    assert has_record


@pytest.mark.long
def test_a_mirror_is_verified_against_a_slow_tiered_source(start, files):
    source, copy = start(files, remote_fetch_max_wait_ms=1), start(None)
    topic = Topic(source, remote_storage_enable="false", segment_bytes=8 * MIB)
    topic.write(30, size=100_000)
    vltava(copy, "mirror", "create", "old", "--source", source.bootstrap)
    wait_for("the copy", lambda: topic.local_bytes(copy.broker(1)) > 3_000_000, 60)
    alter(source, "broker", "1", remote_log_manager_fetch_max_bytes_per_second=150_000)
    topic.alter(remote_storage_enable="true", local_retention_bytes=0)
    topic.wait_offloaded(0)
    vltava(copy, "mirror", "verify", "old", "--timeout", "120")
