"""Transactions with confluent-kafka (librdkafka), which uses the classic transaction protocol."""

from contextlib import closing

import pytest
from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, KafkaException, Producer, TopicPartition
from test_confluent import consumer_of, create, produce, read


@pytest.fixture
def new_topic(bootstrap, fresh):
    def make():
        name = fresh("transactions")
        create(bootstrap, name)
        return name

    return make


def transactional(bootstrap, transactional_id):
    producer = Producer({"bootstrap.servers": bootstrap, "transactional.id": transactional_id})
    producer.init_transactions(60)
    return producer


def begin(producer, value, *topics):
    """Opens a transaction and waits until the value is in each topic."""
    producer.begin_transaction()
    for topic in topics:
        producer.produce(topic, value)
    assert producer.flush(30) == 0


def reader(bootstrap, topic, isolation="read_committed"):
    consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": topic, "enable.auto.commit": False,
                         "isolation.level": isolation, "fetch.wait.max.ms": 100})
    consumer.assign([TopicPartition(topic, 0, OFFSET_BEGINNING)])
    return closing(consumer)


def expect_values(bootstrap, topic, expected, isolation="read_committed"):
    with reader(bootstrap, topic, isolation) as consumer:
        assert [message.value() for message in read(consumer, len(expected))] == expected


def test_commit_and_abort_across_topics(bootstrap, fresh, new_topic):
    topics = [new_topic(), new_topic()]
    producer = transactional(bootstrap, fresh("writer"))
    for value in (b"first", b"aborted", b"last"):
        begin(producer, value, *topics)
        end = producer.abort_transaction if value == b"aborted" else producer.commit_transaction
        end(30)
    for topic in topics:
        expect_values(bootstrap, topic, [b"first", b"last"])
        expect_values(bootstrap, topic, [b"first", b"aborted", b"last"], "read_uncommitted")


def test_the_transaction_of_a_fenced_producer_is_aborted(bootstrap, new_topic):
    topic = new_topic()
    zombie = transactional(bootstrap, topic)
    begin(zombie, b"zombie", topic)
    successor = transactional(bootstrap, topic)
    begin(successor, b"successor", topic)
    with pytest.raises(KafkaException) as refused:
        zombie.commit_transaction(30)
    assert refused.value.args[0].code() == KafkaError._FENCED
    successor.commit_transaction(30)
    expect_values(bootstrap, topic, [b"successor"])


def test_consume_transform_produce(bootstrap, fresh, new_topic):
    source, sink, group = new_topic(), new_topic(), fresh("processors")
    produce(bootstrap, source, [{"value": value} for value in (b"a", b"b", b"c")])
    producer = transactional(bootstrap, group)
    commit, abort = producer.commit_transaction, producer.abort_transaction
    with closing(consumer_of(bootstrap, group, source, **{"enable.auto.commit": False})) as consumer:
        for end, expected in [(commit, 1), (abort, 1), (commit, 2), (commit, 3)]:
            [message] = read(consumer, 1)
            begin(producer, message.value().upper(), sink)
            offsets = [TopicPartition(source, 0, message.offset() + 1)]
            producer.send_offsets_to_transaction(offsets, consumer.consumer_group_metadata(), 30)
            end(30)
            [committed] = consumer.committed([TopicPartition(source, 0)], 30)
            assert committed.offset == expected
            consumer.seek(committed)
    expect_values(bootstrap, sink, [b"A", b"B", b"C"])
