"""librdkafka fetches an assignment's offsets only once, unless it retries the error or the connection closes."""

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


def has_offsets(broker):
    """None if the broker closes the connection."""
    with broker.connect() as connection, suppress(wire.ConnectionClosed):
        return bool(wire.committed_offsets(connection, GROUP))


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


@pytest.mark.parametrize("stop, start", [(Broker.kill, Broker.start), (Broker.pause, Broker.resume)])
def test_a_consumer_that_starts_without_a_majority_reads_when_it_is_back(cluster, coordinator, consumer, stop, start):
    for broker in cluster.others(coordinator):
        stop(broker)
    # After an error code that librdkafka retries, Java's client would not look for another coordinator.
    wait_for("a closed connection", lambda: has_offsets(coordinator) is None)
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


def test_a_consumer_whose_coordinator_has_moved_reads_when_it_assigns_again(cluster, coordinator, consumer):
    replicas = [broker.node_id for broker in (*cluster.others(coordinator), coordinator)]
    with coordinator.connect() as connection:
        for index in cluster.topic(OFFSETS):
            wire.reassign(connection, OFFSETS, index, replicas)
            wire.elect_preferred(connection, OFFSETS, index)
    wait_for("the new coordinator", lambda: has_offsets(cluster.broker(replicas[0])) and not has_offsets(coordinator))
    errors = []

    def first_record():
        consumer.assign([TopicPartition(TOPIC, 0)])
        first = consumer.poll(60)
        if not first.error():
            return [first.offset()]
        errors.append(first.error())

    assert wait_for("a record", first_record) == [COMMITTED]
    assert {error.code() for error in errors} == {KafkaError.NOT_COORDINATOR}
