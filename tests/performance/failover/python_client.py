"""A producer and a consumer of librdkafka or kafka-python. `clients.py` describes the arguments and the output."""

import itertools
import json
import os
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import partial
from typing import Any, NamedTuple

Write = Callable[[int, bytes], None]


class Options(NamedTuple):
    name: str
    bootstrap: str
    topic: str
    is_serial: bool
    producer: dict[str, Any]
    consumer: dict[str, Any]


def librdkafka(options: Options) -> tuple[Write, Iterator[bytes]]:
    from confluent_kafka import Consumer, KafkaException, Producer

    is_transactional = options.name == "transactions"
    producer = Producer({"bootstrap.servers": options.bootstrap, **options.producer,
                         **({"transactional.id": options.name} if is_transactional else {})})
    if is_transactional:
        producer.init_transactions()

    def write(partition: int, value: bytes) -> None:
        producer.produce(options.topic, value, partition=partition,
                         on_delivery=lambda error, _: fail(error) if error else report("producer", value))
        if options.is_serial:
            producer.flush()
        else:
            producer.poll(0)

    def write_in_transaction(partition: int, value: bytes) -> None:
        """The transaction is open for most of the time. Its commit raises if the write has failed."""
        producer.begin_transaction()
        producer.produce(options.topic, value, partition=partition)
        producer.flush()
        time.sleep(0.03)
        try:
            producer.commit_transaction()
        except KafkaException as failure:
            # With default settings, the transaction times out before the producer abandons a silent broker.
            if not failure.args[0].txn_requires_abort():
                raise
            producer.abort_transaction()
            write_in_transaction(partition, value)
        else:
            report("producer", value)

    def read() -> Iterator[bytes]:
        consumer = Consumer({"bootstrap.servers": options.bootstrap, "group.id": options.name,
                             "auto.offset.reset": "earliest", **options.consumer})
        consumer.subscribe([options.topic])
        while True:
            record = consumer.poll(1)
            if record is not None and not record.error():
                yield record.value() or b""

    return write_in_transaction if is_transactional else write, read()


def kafka_python(options: Options) -> tuple[Write, Iterator[bytes]]:
    from kafka import KafkaConsumer, KafkaProducer
    from kafka.errors import KafkaConnectionError
    from kafka.net import KafkaNetClient

    def arguments(settings: dict[str, Any]) -> dict[str, Any]:
        """Only the network client accepts the connection timeouts."""
        timeouts = {name: value for name, value in settings.items() if name.startswith("socket_connection_setup")}
        others = {name: value for name, value in settings.items() if name not in timeouts}
        return {**others, "kafka_client": partial(KafkaNetClient, **timeouts)}

    servers = options.bootstrap.split(",")
    producer = KafkaProducer(bootstrap_servers=servers, **arguments(options.producer))

    def write(partition: int, value: bytes) -> None:
        sent = producer.send(options.topic, value, partition=partition)
        sent.add_callback(lambda _: report("producer", value))
        sent.add_errback(fail)
        if options.is_serial:
            producer.flush()

    def read() -> Iterator[bytes]:
        consumer = KafkaConsumer(options.topic, bootstrap_servers=servers, group_id=options.name,
                                 auto_offset_reset="earliest", **arguments(options.consumer))
        while True:
            # It raises this if it asks the dead broker first for its coordinator and then for metadata.
            with suppress(KafkaConnectionError):
                yield from (record.value for record in consumer)

    return write, read()


def report(role: str, value: bytes) -> None:
    os.write(1, f"{role} {value.decode()} {time.time_ns() // 1000}\n".encode())


def fail(error: object) -> None:
    """Ends the process from any thread."""
    print(repr(error), file=sys.stderr, flush=True)
    os._exit(1)


def parse(settings: str) -> dict[str, Any]:
    return {name: json.loads(value) for name, value in (setting.split("=") for setting in settings.split())}


def main(name: str, bootstrap: str, topic: str, partitions: str, mode: str, producer: str, consumer: str) -> None:
    options = Options(name, bootstrap, topic, mode == "serial", parse(producer), parse(consumer))
    write, values = (kafka_python if name == "kafka-python" else librdkafka)(options)
    threading.excepthook = lambda failure: fail(failure.exc_value)

    def consume() -> None:
        for value in values:
            report("consumer", value)

    threading.Thread(target=consume, daemon=True).start()
    for number in itertools.count():
        for partition in range(int(partitions)):
            write(partition, f"{name} {partition} {number} {time.time_ns() // 1000}".encode())
            time.sleep(0.01)


if __name__ == "__main__":
    main(*sys.argv[1:])
