"""Share groups (KIP-932) with confluent-kafka. Needs librdkafka 2.15 or later."""

import pytest
from confluent_kafka import AcknowledgeType, ShareConsumer
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource
from conftest import RECORDS
from test_confluent import create, produce
from harness.processes import wait_for


@pytest.fixture
def name(bootstrap, fresh):
    """Of a group and its topic. The config is set first, so every broker that knows the topic has it."""
    name, admin = fresh("jobs"), AdminClient({"bootstrap.servers": bootstrap})
    reset = ConfigEntry("share.auto.offset.reset", "earliest", incremental_operation=AlterConfigOpType.SET)
    (altered,) = admin.incremental_alter_configs([ConfigResource("group", name, incremental_configs=[reset])]).values()
    altered.result(30)
    create(bootstrap, name)
    return name


def member(bootstrap, name, mode):
    consumer = ShareConsumer({"bootstrap.servers": bootstrap, "group.id": name, "share.acknowledgement.mode": mode})
    consumer.subscribe([name])
    return consumer


def poll(consumer):
    return wait_for("records", lambda: list(consumer.poll(0.2)))


def test_records_arrive_whole_and_are_accepted_implicitly(bootstrap, name):
    records = [{"key": key, "value": value, "headers": headers, "timestamp": at} for key, value, headers, at in RECORDS]
    for codec in ("none", "zstd"):
        produce(bootstrap, name, records, **{"compression.type": codec})
        with member(bootstrap, name, "implicit") as consumer:
            assert [(m.key(), m.value(), m.headers() or [], m.timestamp()[1]) for m in poll(consumer)] == RECORDS
            assert list(consumer.commit_sync().values()) == [None]


def test_only_a_released_record_is_delivered_again(bootstrap, name):
    produce(bootstrap, name, [{"value": kind} for kind in ("ACCEPT", "RELEASE", "REJECT")])
    with member(bootstrap, name, "explicit") as first, member(bootstrap, name, "explicit") as second:
        for message in poll(first):
            first.acknowledge(message, AcknowledgeType[message.value().decode()])
        assert list(first.commit_sync().values()) == [None]
        assert [(message.value(), message.delivery_count()) for message in poll(second)] == [(b"RELEASE", 2)]
