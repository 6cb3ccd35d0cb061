"""Creates, writes and reads topics with librdkafka. In keyword arguments that are settings, `_` stands for `.`."""

from collections.abc import Iterable, Mapping
from typing import Any

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, KafkaException, Message, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

from .history import EAGER
from .processes import Cluster, wait_for

TIMEOUT = 240


def create_topic(cluster: Cluster, name: str, partitions: int = 1, replicas: int | None = None,
                 client: Mapping[str, Any] | None = None, **configs: str) -> None:
    """Creates a topic and waits until all its replicas are in sync.

    By default it has three replicas, or one on each broker of a smaller cluster. `client` has the admin's settings.
    """
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap, **EAGER, **(client or {})})
    topic = NewTopic(name, partitions, replicas or min(3, len(cluster.brokers)), config=dotted(configs))
    admin.create_topics([topic], operation_timeout=30)[name].result(TIMEOUT)
    cluster.wait_in_sync(name)


def produce(cluster: Cluster | str, topic: str, records: Iterable[Mapping[str, Any]], **settings: Any) -> list[Message]:
    """Writes records, each the keyword arguments of `Producer.produce`, and returns their delivery reports in order.

    `cluster` may be a bootstrap address. The producer is idempotent unless `settings` say otherwise.
    """
    bootstrap = cluster if isinstance(cluster, str) else cluster.bootstrap
    producer = Producer({"bootstrap.servers": bootstrap, "enable.idempotence": True, "queue.buffering.max.messages": 0,
                         **EAGER, **dotted(settings)})
    return deliver(producer, topic, records)


def deliver(producer: Producer, topic: str, records: Iterable[Mapping[str, Any]]) -> list[Message]:
    """Like `produce`, with the caller's producer."""
    reports: dict[int, tuple[KafkaError | None, Message]] = {}
    for index, record in enumerate(records):
        producer.produce(topic, on_delivery=lambda *report, index=index: reports.update({index: report}), **record)
    assert producer.flush(TIMEOUT) == 0, f"records for {topic} are still undelivered"
    errors = [error for error, _ in reports.values() if error]
    assert not errors, errors[:10]
    return [reports[index][1] for index in sorted(reports)]


def consume(cluster: Cluster, topic: str, at_least: int = 0, partitions: Iterable[int] = (0,), is_strict: bool = False,
            **settings: Any) -> list[Message]:
    """All committed records of the partitions, by partition and offset, once there are enough. Joins no group.

    If `is_strict`, any error fails the call, even one that the client recovers from.
    """
    wait_for(f"topic {topic}", lambda: cluster.topic(topic), TIMEOUT)
    consumer = Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": "reader", "enable.auto.commit": False,
                         "enable.partition.eof": True, "fetch.wait.max.ms": 50, **EAGER, **dotted(settings)})
    unfinished = set(partitions)
    consumer.assign([TopicPartition(topic, index, OFFSET_BEGINNING) for index in unfinished])
    records: list[Message] = []
    errors: list[KafkaError] = []

    def is_complete() -> bool:
        for message in consumer.consume(10_000, 0.02):
            if (error := message.error()) is None:
                records.append(message)
                if len(records) <= at_least:
                    unfinished.add(message.partition())
            elif error.code() == KafkaError._PARTITION_EOF:
                unfinished.discard(message.partition())
            else:
                errors.append(error)
                if is_strict:
                    raise KafkaException(error)
            if not unfinished and len(records) >= at_least:
                return True
        return False

    try:
        wait_for(f"the end of {topic}, with at least {at_least} records", is_complete, TIMEOUT, interval=0)
    except AssertionError as timeout:
        timeout.add_note(f"read {len(records)} records; the last errors: {errors[-3:]}")
        raise
    finally:
        consumer.close()
    return sorted(records, key=lambda record: (record.partition(), record.offset()))


def dotted(settings: Mapping[str, Any]) -> dict[str, Any]:
    return {name.replace("_", "."): value for name, value in settings.items()}
