"""python_client.py LIBRARY BOOTSTRAP TOPIC: a producer and a consumer with default settings."""

import os
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import suppress

Write = Callable[[bytes], None]


def librdkafka(bootstrap: str, topic: str, group: str, is_transactional: bool) -> tuple[Write, Iterator[bytes]]:
    from confluent_kafka import Consumer, KafkaException, Producer

    producer = Producer({"bootstrap.servers": bootstrap, **({"transactional.id": group} if is_transactional else {})})
    if is_transactional:
        producer.init_transactions()

    def write(value: bytes) -> None:
        def check(error: object, _: object) -> None:
            if error:
                raise KafkaException(error)

        producer.produce(topic, value, partition=0, on_delivery=check)
        producer.flush()

    def write_in_transaction(value: bytes) -> None:
        """The transaction is open for most of the time."""
        producer.begin_transaction()
        write(value)
        time.sleep(0.03)
        producer.commit_transaction()

    def read() -> Iterator[bytes]:
        consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": group})
        consumer.subscribe([topic])
        while True:
            record = consumer.poll(1)
            if record is not None and not record.error():
                yield record.value() or b""

    return write_in_transaction if is_transactional else write, read()


def kafka_python(bootstrap: str, topic: str, group: str) -> tuple[Write, Iterator[bytes]]:
    from kafka import KafkaConsumer, KafkaProducer
    from kafka.errors import KafkaConnectionError

    producer = KafkaProducer(bootstrap_servers=bootstrap.split(","))

    def write(value: bytes) -> None:
        sent = producer.send(topic, value, partition=0)
        producer.flush()
        sent.get()

    def read() -> Iterator[bytes]:
        consumer = KafkaConsumer(topic, bootstrap_servers=bootstrap.split(","), group_id=group)
        while True:
            # It raises this if it asks the dead broker first for its coordinator and then for metadata.
            with suppress(KafkaConnectionError):
                yield from (record.value for record in consumer)

    return write, read()


def report(role: str, value: bytes) -> None:
    os.write(1, f"{role} {value.decode()} {time.time_ns() // 1000}\n".encode())


def main(name: str, bootstrap: str, topic: str) -> None:
    if name == "kafka-python":
        write, values = kafka_python(bootstrap, topic, name)
    else:
        write, values = librdkafka(bootstrap, topic, name, is_transactional=name == "transactions")

    def consume() -> None:
        for value in values:
            report("consumer", value)

    threading.Thread(target=consume, daemon=True).start()
    while True:
        value = str(time.time_ns() // 1000).encode()
        write(value)
        report("producer", value)
        time.sleep(0.01)


if __name__ == "__main__":
    main(*sys.argv[1:])
