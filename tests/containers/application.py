"""An application of a compose project: `write|read BOOTSTRAP BROKERS`. Both print what the cluster then holds."""

import json
import sys
import time
from collections.abc import Callable
from typing import TypeVar

from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

PARTITIONS = range(3)
TIMEOUT_S = 300
T = TypeVar("T")


def retry(attempt: Callable[[], T]) -> T:
    """Repeats a request until it gives a result. A cluster that has just started may lack brokers or a coordinator."""
    while True:
        try:
            if result := attempt():
                return result
        except KafkaException as error:
            print(error, file=sys.stderr)
        time.sleep(0.5)


def has_topic(admin: AdminClient) -> bool:
    return "orders" in retry(lambda: admin.list_topics(timeout=TIMEOUT_S)).topics


def write(settings: dict[str, object], admin: AdminClient, brokers: int) -> None:
    """Appends ten records to each partition. With the first ones, it creates the topic and commits offsets."""
    is_new = not has_topic(admin)
    topic = NewTopic("orders", len(PARTITIONS), brokers)
    retry(lambda: has_topic(admin) or admin.create_topics([topic])["orders"].result() is None)
    producer, errors = Producer(settings | {"enable.idempotence": True}), []
    for partition in PARTITIONS:
        for _ in range(10):
            producer.produce("orders", f"{time.time_ns()}", partition=partition,
                             on_delivery=lambda error, _: errors.append(error))  # fmt: skip
    assert producer.flush(TIMEOUT_S) == 0 and not any(errors), errors
    if is_new:
        consumer = Consumer(settings | {"group.id": "billing"})
        offsets = [TopicPartition("orders", partition, 4 + partition) for partition in PARTITIONS]
        retry(lambda: not any(offset.error for offset in consumer.commit(offsets=offsets, asynchronous=False)))
        consumer.close()


def read(settings: dict[str, object]) -> None:
    """Prints the group's offsets, and the offsets and values of each partition."""
    consumer = Consumer(settings | {"group.id": "billing", "enable.auto.commit": False, "enable.partition.eof": True})
    partitions = [TopicPartition("orders", partition) for partition in PARTITIONS]
    committed = retry(lambda: consumer.committed(partitions, TIMEOUT_S))
    consumer.assign([TopicPartition("orders", partition, 0) for partition in PARTITIONS])
    records: list[list[tuple[int, str]]] = [[] for _ in PARTITIONS]
    ended: set[int] = set()
    while len(ended) < len(PARTITIONS):
        message = consumer.poll(TIMEOUT_S)
        if not message.error():
            records[message.partition()].append((message.offset(), message.value().decode()))
        elif message.error().name() == "_PARTITION_EOF":
            ended.add(message.partition())
    consumer.close()
    print(json.dumps({"committed": [partition.offset for partition in committed], "records": records}))


def main(action: str, bootstrap: str, brokers: str) -> None:
    settings: dict[str, object] = {"bootstrap.servers": bootstrap, "log_level": 0, "reconnect.backoff.max.ms": 500}
    admin = AdminClient(settings)
    retry(lambda: len(admin.list_topics(timeout=5).brokers) == int(brokers))
    if action == "write":
        write(settings, admin, int(brokers))
    read(settings)


if __name__ == "__main__":
    main(*sys.argv[1:])
