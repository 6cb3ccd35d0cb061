"""With default settings, the Rust consumer skips no record and the producer loses none."""

import re
import signal
from pathlib import Path

import pytest
from confluent_kafka import Producer, TopicPartition
from confluent_kafka.admin import NewPartitions, NewTopic

from harness.processes import wait_for


def write(topics, topic, partition, *values):
    topics.write(topic, [{"value": value, "partition": partition} for value in values])


def start_member(start, topic, **settings):
    return start("workloads", workload="member", topic=topic, group_id=topic, metadata_max_age_ms=200, **settings)


def wait_for_positions(member, count):
    wait_for("the positions", lambda: member.assert_running() or f"positions {count}" in member.log.read_text(), 120)


def values_up_to_last(member):
    assert member.process.wait(60) == 0, member.log.read_text()
    return re.findall(r"^value (.*)", member.log.read_text(), re.MULTILINE)


def add_partition(topics, topic, count):
    topics.admin.create_partitions([NewPartitions(topic, count)])[topic].result(60)
    wait_for("the partition", lambda: len(topics.producer.list_topics(topic, 60).topics[topic].partitions) == count)


def start_group(topics, start, topic):
    """A new group starts at the end, and commits offset 2."""
    topics.create(topic, partitions=1)
    write(topics, topic, 0, "old")
    member = start_member(start, topic)
    wait_for_positions(member, 1)
    write(topics, topic, 0, "last")
    assert values_up_to_last(member) == ["last"]


def test_a_consumer_does_not_read_aborted_records(topics, start):
    topics.create("aborted", partitions=1)
    producer = Producer({**topics.common, "transactional.id": "aborted"})
    producer.init_transactions(60)
    producer.begin_transaction()
    producer.produce("aborted", "aborted")
    assert producer.flush(60) == 0
    producer.abort_transaction(60)
    write(topics, "aborted", 0, "last")
    assert values_up_to_last(start_member(start, "aborted", auto_offset_reset="earliest")) == ["last"]


def test_a_group_that_retention_overtakes_continues_at_the_earliest_record(topics, start):
    start_group(topics, start, "overtaken")
    write(topics, "overtaken", 0, "deleted", "kept", "last")
    for deleted in topics.admin.delete_records([TopicPartition("overtaken", 0, 3)]).values():
        deleted.result(60)
    assert values_up_to_last(start_member(start, "overtaken")) == ["kept", "last"]


def test_a_partition_that_is_added_while_the_group_is_stopped_is_read_from_its_start(topics, start):
    start_group(topics, start, "grown")
    add_partition(topics, "grown", 2)
    write(topics, "grown", 1, "first", "last")
    assert values_up_to_last(start_member(start, "grown")) == ["first", "last"]


@pytest.mark.parametrize("protocol", ["classic", "consumer"])
def test_a_partition_that_is_added_before_the_first_commit_is_read_from_its_start(topics, start, protocol):
    topic = f"growing-{protocol}"
    topics.create(topic, partitions=1)
    write(topics, topic, 0, "old")
    member = start_member(start, topic, enable_auto_commit="false", group_protocol=protocol)
    wait_for_positions(member, 1)
    member.process.send_signal(signal.SIGSTOP)
    add_partition(topics, topic, 2)
    write(topics, topic, 1, "first", "last")
    member.process.send_signal(signal.SIGCONT)
    assert values_up_to_last(member) == ["first", "last"]


def start_producer(start, topic, **settings):
    producer = start("workloads", workload="dropped-producer", topic=topic, **settings)
    assert producer.process.stdout.readline() == "buffered\n"
    return producer


def drop(producer):
    """Returns what the program has logged by its end."""
    producer.process.stdin.close()
    assert producer.process.wait(120) == 0
    return producer.log.read_text()


@pytest.mark.parametrize(("workers", "wait_ms"), [(0, 0), (0, 1), (0, 500), (2, 0), (2, 1)])
def test_a_dropped_producer_delivers_its_records_once(topics, start, workers, wait_ms):
    """The runtime ends before the records are sent, while they are in flight, or after their acknowledgement."""
    topic = f"dropped-{workers}-{wait_ms}"
    topics.create(topic, partitions=1)
    assert drop(start_producer(start, topic, linger_ms=60_000, workers=workers, wait_ms=wait_ms)) == ""
    assert [record.value() for record in topics.read(topic)] == [b"0", b"1", b"2"]


def test_a_dropped_producer_repeats_the_request_that_its_runtime_abandoned(topics, start):
    topics.create("abandoned", partitions=1)
    producer = start_producer(start, "abandoned", workers=1, linger_ms=60_000, enable_idempotence="false", wait_ms=200)
    [broker] = topics.cluster.brokers
    broker.pause()
    try:
        producer.process.stdin.close()
        threads = Path(f"/proc/{producer.process.pid}/task")
        wait_for("the new runtime", lambda: producer.assert_running()
                 or any(name.read_text() == "producer-drop\n" for name in threads.glob("*/comm")))
    finally:
        broker.resume()
    assert drop(producer) == ""
    assert {record.value() for record in topics.read("abandoned")} == {b"0", b"1", b"2"}


def test_a_dropped_producer_reports_the_records_that_the_broker_refuses(topics, start):
    topic = NewTopic("refused", 1, config={"cleanup.policy": "compact"})
    topics.admin.create_topics([topic])["refused"].result(60)
    topics.cluster.wait_in_sync("refused")
    log = drop(start_producer(start, "refused", linger_ms=60_000))
    assert "unacknowledged records that may be lost: 3 (the broker answered " in log
