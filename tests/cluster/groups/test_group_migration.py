"""A running group moves from the classic protocol to KIP-848 and back, one librdkafka consumer at a time."""

from collections import Counter
from contextlib import suppress

import pytest
from confluent_kafka import Consumer, ConsumerGroupType, KafkaException, Producer
from confluent_kafka.admin import AdminClient

from harness.processes import wait_for
from harness.topics import create_topic

PARTITIONS = 6
SETTINGS = {
    "group.consumer.min.heartbeat.interval.ms": "100",
    "group.consumer.heartbeat.interval.ms": "100",
    "group.consumer.assignment.interval.ms": "0",
    "group.initial.rebalance.delay.ms": "0",
    "offsets.topic.num.partitions": "1",
}


class Group:
    """Polls all consumers on one thread, and fails if a partition ever has two owners."""

    def __init__(self, bootstrap):
        self.connection = {"bootstrap.servers": bootstrap}
        self.producer = Producer({**self.connection, "enable.idempotence": True})
        self.consumers = []
        self.owners = {}
        self.read = Counter()
        self.written = 0

    def start(self, settings):
        consumer = Consumer({**self.connection, "group.id": "g", "auto.offset.reset": "earliest",
                             "enable.auto.commit": False, "fetch.wait.max.ms": 50, **settings})
        consumer.subscribe(["t"], on_assign=self.assigned, on_revoke=self.revoked)
        self.consumers.append(consumer)

    def assigned(self, consumer, partitions):
        for partition in partitions:
            assert self.owners.setdefault(partition.partition, consumer) is consumer

    def revoked(self, consumer, partitions):
        for partition in partitions:
            assert self.owners.pop(partition.partition) is consumer

    def poll(self):
        for consumer in self.consumers:
            if (message := consumer.poll(0.01)) is not None:
                assert message.error() is None
                self.read[message.partition(), message.offset()] += 1
                self.commit(consumer, message)
        return self

    @staticmethod
    def commit(consumer, message):
        def is_committed():
            with suppress(KafkaException):  # The coordinator may still be loading.
                return consumer.commit(message, asynchronous=False)

        wait_for("the commit", is_committed)

    def settle(self, group_type):
        """Waits for an even assignment, then passes one record through each partition."""
        even = dict.fromkeys(self.consumers, PARTITIONS // len(self.consumers))
        wait_for("an even assignment", lambda: Counter(self.poll().owners.values()) == even, interval=0)
        for partition in range(PARTITIONS):
            self.producer.produce("t", b"v", partition=partition)
        assert self.producer.flush(30) == 0
        self.written += PARTITIONS
        wait_for("the records", lambda: len(self.poll().read) == self.written, interval=0)
        assert set(self.read.values()) == {1}
        admin = AdminClient(self.connection)
        assert admin.describe_consumer_groups(["g"])["g"].result(30).type == group_type


@pytest.mark.parametrize("assignor", ["range", "cooperative-sticky"])
def test_a_group_migrates_both_ways_and_reads_every_record_once(make_cluster, assignor):
    cluster = make_cluster(1, **SETTINGS)
    create_topic(cluster, "t", PARTITIONS, replicas=1)
    classic = {"group.protocol": "classic", "partition.assignment.strategy": assignor, "heartbeat.interval.ms": 100}
    group = Group(cluster.bootstrap)
    try:
        group.start(classic)
        group.settle(ConsumerGroupType.CLASSIC)
        for settings, group_type in (({"group.protocol": "consumer"}, ConsumerGroupType.CONSUMER),
                                     (classic, ConsumerGroupType.CLASSIC)):
            group.start(settings)
            group.settle(ConsumerGroupType.CONSUMER)
            group.consumers.pop(0).close()
            group.settle(group_type)
    finally:
        for consumer in group.consumers:
            consumer.close()


@pytest.mark.long
def test_a_mixed_group_survives_a_coordinator_crash_and_reports_its_lag(make_cluster):
    cluster = make_cluster(1, **SETTINGS)
    create_topic(cluster, "t", PARTITIONS, replicas=1)
    broker = cluster.broker(1)
    group = Group(cluster.bootstrap)
    try:
        group.start({"group.protocol": "consumer"})
        # If the classic member came first, the upgrade could fail its JoinGroup, as in Kafka.
        group.settle(ConsumerGroupType.CONSUMER)
        group.start({"group.protocol": "classic", "heartbeat.interval.ms": 100})
        group.settle(ConsumerGroupType.CONSUMER)
        owners = dict(group.owners)
        broker.kill()
        cluster.start()
        group.settle(ConsumerGroupType.CONSUMER)
        assert group.owners == owners
        group.producer.produce("t", b"unread", partition=0)
        assert group.producer.flush(30) == 0
        lag = 'vltava_group_lag_records{group="g",topic="t",partition="0"} 1'
        wait_for("the lag", lambda: lag in broker.get("/metrics")[1], interval=0.2)
    finally:
        for consumer in group.consumers:
            consumer.close()
