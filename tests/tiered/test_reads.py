"""Reads and lookups across both tiers."""

import time

import pytest
from confluent_kafka import AcknowledgeType, ShareConsumer
from tiering import (
    EARLIEST,
    EARLIEST_LOCAL,
    EARLIEST_PENDING,
    LATEST_TIERED,
    MAX_TIMESTAMP,
    MIB,
    Topic,
    alter,
    assert_same,
)

from harness.processes import wait_for


def test_offsets_are_found_by_tier_and_by_time(start, files):
    topic = Topic(start(files), retention_ms=-1)
    assert [topic.offset(kind) for kind in (EARLIEST, EARLIEST_LOCAL, LATEST_TIERED, EARLIEST_PENDING)] == [0, 0, -1, 0]
    times = [1000 + 10 * index + topic.random.randrange(300) for index in range(600)]
    times[250] = times[590] = 9000
    topic.write(600, timestamp=times.__getitem__)
    topic.wait_offloaded()
    assert list(map(topic.offset, (EARLIEST, MAX_TIMESTAMP, LATEST_TIERED, EARLIEST_PENDING))) == [0, 250, 599, 600]
    assert 250 < topic.offset(EARLIEST_LOCAL) == int(topic.local_files(topic.cluster.broker(1))[0].stem)
    topic.write(1, timestamp=lambda _: 9500)
    for wanted in range(0, 9700, 97):
        later = [(0, at, offset, 0) for offset, at in enumerate([*times, 9500]) if at >= wanted]
        assert topic.list_offset(wanted) == (later[0] if later else (0, -1, -1, -1))
    assert topic.offset(MAX_TIMESTAMP) == 600
    for offset in (0, 123, topic.offset(EARLIEST_LOCAL) - 1):
        topic.assert_readable(offset)


@pytest.mark.parametrize("client", ["read", pytest.param("java", marks=pytest.mark.long)])
def test_aborted_records_stay_hidden_wherever_their_marker_is(start, files, client):
    topic, aborted = Topic(start(files)), {}
    long, short = (topic.producer(transactional_id=name, transaction_timeout_ms=600_000) for name in ("long", "short"))
    for producer in (long, short):
        producer.init_transactions(60)
    topic.write(50)
    long.begin_transaction()
    for index in range(8):
        aborted |= topic.write(10, producer=long)
        short.begin_transaction()
        added = topic.write(60, producer=short)
        if index % 2:
            short.commit_transaction(60)
        else:
            short.abort_transaction(60)
            aborted |= added
    wait_for("uploads to stop at the open transaction", lambda: topic.offset(LATEST_TIERED) == 49)
    assert len(topic.read()) == 50
    long.abort_transaction(60)
    topic.wait_offloaded()
    seam = topic.offset(EARLIEST_LOCAL)
    assert min(aborted) < (0, seam) < max(aborted)
    topic.assert_readable(isolation_level="read_uncommitted")
    topic.written = {at: value for at, value in topic.written.items() if at not in aborted}
    assert_same(getattr(topic, client)(), topic.written)
    for offset in (55, 200, seam - 1, seam):
        topic.assert_readable(offset, max_partition_fetch_bytes=1)


def test_a_quiet_partition_is_uploaded_as_a_kafka_segment(start, store):
    topic = Topic(start(store))
    for _ in range(2):
        topic.write(1)
        topic.wait_uploaded()
    (local,) = topic.local_files(topic.cluster.broker(1))
    assert b"".join(map(store.get, topic.objects(store, ".log"))) == local.read_bytes()
    topic.alter(local_retention_ms=1)
    topic.wait_offloaded(0)
    topic.cluster.destroy()
    topic.cluster.start()
    topic.write(1)
    topic.assert_readable()


def test_a_share_group_gets_remote_records_and_gets_released_ones_again(start, files):
    topic = Topic(start(files))
    alter(topic.cluster, "group", "workers", share_auto_offset_reset="earliest")
    topic.write(500)
    topic.wait_offloaded()
    accepted = {}
    with ShareConsumer(topic.client_settings(group_id="workers", share_acknowledgement_mode="explicit")) as consumer:
        def has_all():
            for record in consumer.poll(0.2):
                if record.offset() % 100 == 7 and record.delivery_count() == 1:
                    consumer.acknowledge(record, AcknowledgeType.RELEASE)
                else:
                    consumer.acknowledge(record, AcknowledgeType.ACCEPT)
                    accepted[0, record.offset()] = record.value()
            return len(accepted) == 500

        consumer.subscribe([topic.name])
        wait_for("all records", has_all, 60, 0)
    assert_same(accepted, topic.written)


@pytest.mark.long
def test_segments_and_batches_may_exceed_objects_and_the_cache(start, store):
    cluster = start(store, vltava_remote_storage_cache_bytes=16 * MIB)
    topic = Topic(cluster, remote_storage_enable="false", segment_bytes=200 * MIB, max_message_bytes=30 * MIB)
    topic.write(6, size=20 * MIB, producer=topic.producer(message_max_bytes=30 * MIB))
    topic.alter(remote_storage_enable="true", local_retention_ms=1)
    topic.wait_offloaded(0)
    assert len(topic.objects(store, ".log")) == 2
    topic.assert_readable()


@pytest.mark.long
def test_quotas_hold_back_transfers_until_they_are_raised(start, files):
    """KIP-956. The first transfer uses up the quota for hours."""
    cluster = start(files, remote_log_manager_copy_max_bytes_per_second=1,
                    remote_log_manager_fetch_max_bytes_per_second=1)
    topic = Topic(cluster)
    topic.write(600)
    wait_for("the first upload", lambda: topic.offset(LATEST_TIERED) >= 0)
    time.sleep(1.5)
    assert len(topic.objects(files, ".log")) == 1
    alter(cluster, "broker", "1", remote_log_manager_copy_max_bytes_per_second=100 * MIB)
    topic.wait_offloaded()
    assert topic.fetch(0)[0] == 0
    with pytest.raises(AssertionError, match="timed out"):
        topic.fetch(250, timeout=1.5)
    topic.assert_readable(topic.offset(EARLIEST_LOCAL))
    alter(cluster, "broker", "1", remote_log_manager_fetch_max_bytes_per_second=100 * MIB)
    topic.assert_readable()
