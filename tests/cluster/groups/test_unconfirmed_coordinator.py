"""librdkafka fetches an assignment's offsets only once, unless it retries the error or the connection closes."""

import struct
import time
from contextlib import closing, suppress

import pytest
from confluent_kafka import Consumer, KafkaError, TopicPartition

from harness import wire
from harness.commands import vltava
from harness.history import EAGER
from harness.processes import Broker, wait_for
from harness.topics import create_topic, produce

TOPIC, GROUP, COMMITTED = "orders", "billing", 3
OFFSETS = "__consumer_offsets"
CLOSED = "closed"


def has_offsets(broker):
    with broker.connect() as connection, suppress(wire.ConnectionClosed):
        return bool(wire.committed_offsets(connection, GROUP))


def fetch_error(broker, software):
    """The error code of a consumer's OffsetFetch. Without a software name, it asks as aiokafka does."""
    with broker.connect() as connection:
        try:
            if software:
                names = wire.compact_string(software) + wire.compact_string("1.0") + b"\0"
                connection.send(wire.API_VERSIONS, 3, names, flexible=True)
                connection.receive()
            else:
                wire.api_versions(connection)
            body = wire.string(GROUP) + struct.pack(">i", 1) + wire.string(TOPIC) + struct.pack(">ii", 1, 0)
            return int.from_bytes(connection.call(wire.OFFSET_FETCH, 3, body).data[-2:], "big")
        except wire.ConnectionClosed:
            return CLOSED


@pytest.fixture
def coordinator(cluster):
    create_topic(cluster, TOPIC)
    produce(cluster, TOPIC, ({"value": "order"} for _ in range(5)))
    vltava(cluster, "groups", "reset", GROUP, "--topic", TOPIC, "--to", COMMITTED, "--execute")
    return wait_for("the coordinator", lambda: next(filter(has_offsets, cluster.brokers), None))


@pytest.fixture
def consumer(coordinator):
    settings = {"bootstrap.servers": coordinator.address, "group.id": GROUP, "enable.auto.commit": False, **EAGER}
    with closing(Consumer(settings)) as consumer:
        assert consumer.committed([TopicPartition(TOPIC, 0)], 60)[0].offset == COMMITTED
        yield consumer


def assert_reads_from_the_commit(consumer):
    first = consumer.poll(60)
    assert first is not None
    assert (first.error(), first.offset()) == (None, COMMITTED)


@pytest.mark.long
@pytest.mark.parametrize("stop, start", [(Broker.kill, Broker.start), (Broker.pause, Broker.resume)])
def test_a_consumer_that_starts_without_a_majority_reads_when_it_is_back(cluster, coordinator, consumer, stop, start):
    for broker in cluster.others(coordinator):
        stop(broker)
    wait_for("a closed connection", lambda: fetch_error(coordinator, "librdkafka") == CLOSED)
    consumer.assign([TopicPartition(TOPIC, 0)])
    early = consumer.poll(1)
    assert early is None, early.error()
    for broker in cluster.others(coordinator):
        start(broker)
    assert_reads_from_the_commit(consumer)


def test_a_consumer_that_starts_during_a_pause_reads_after_it(cluster, coordinator, consumer):
    for broker in cluster.brokers:
        broker.pause()
    consumer.assign([TopicPartition(TOPIC, 0)])
    # Longer than the brokers' session.
    time.sleep(3)
    for broker in (coordinator, *cluster.others(coordinator)):
        broker.resume()
    assert_reads_from_the_commit(consumer)


@pytest.mark.long
def test_a_consumer_whose_coordinator_has_moved_reads(cluster, coordinator, consumer):
    replicas = [broker.node_id for broker in (*cluster.others(coordinator), coordinator)]
    with coordinator.connect() as connection:
        for index in cluster.topic(OFFSETS):
            wire.reassign(connection, OFFSETS, index, replicas)
            wire.elect_preferred(connection, OFFSETS, index)
    wait_for("the new coordinator", lambda: has_offsets(cluster.broker(replicas[0])) and not has_offsets(coordinator))
    consumer.assign([TopicPartition(TOPIC, 0)])
    assert_reads_from_the_commit(consumer)

    assert fetch_error(coordinator, "librdkafka") == CLOSED
    assert fetch_error(coordinator, None) == CLOSED
    assert fetch_error(coordinator, "kgo") == KafkaError.NOT_COORDINATOR
