"""Topics as an independent client sees them, and the settings of file connectors."""

from collections.abc import Iterable
from pathlib import Path

from confluent_kafka import Consumer, KafkaError, Message, Producer, TopicPartition

from harness.connect import TIMEOUT, Worker
from harness.history import EAGER
from harness.processes import Cluster, wait_for


def produce(
    cluster: Cluster, topic: str, records: Iterable[tuple[bytes | None, bytes | None]], partition: int = 0
) -> None:
    """Writes pairs of key and value."""
    errors = []
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "enable.idempotence": True, **EAGER})
    for key, value in records:
        producer.produce(topic, value, key, partition, on_delivery=lambda error, _: errors.append(error))
    assert producer.flush(TIMEOUT) == 0 and not any(errors), errors


def consume(cluster: Cluster, topic: str, at_least: int = 0, partition: int = 0) -> list[Message]:
    """All committed records of a partition, once there are enough."""
    wait_for(f"topic {topic}", lambda: cluster.topic(topic), TIMEOUT)
    consumer = Consumer(
        {
            "bootstrap.servers": cluster.bootstrap,
            "group.id": "reader",
            "enable.auto.commit": False,
            "enable.partition.eof": True,
            "fetch.wait.max.ms": 50,
            **EAGER,
        }
    )
    consumer.assign([TopicPartition(topic, partition, 0)])
    records: list[Message] = []

    def is_complete() -> bool:
        for message in consumer.consume(1000, 0.1):
            if (error := message.error()) is None:
                records.append(message)
            elif error.code() == KafkaError._PARTITION_EOF and len(records) >= at_least:
                return True
        return False

    try:
        wait_for(f"{at_least} records in {topic}", is_complete, TIMEOUT, interval=0)
    finally:
        consumer.close()
    return records


def file_source(topic: str, file: Path) -> dict[str, object]:
    return {"name": f"{topic}-source", "connector.class": "FileStreamSource", "file": str(file), "topic": topic}


def file_sink(topic: str, file: Path) -> dict[str, object]:
    return {"name": f"{topic}-sink", "connector.class": "FileStreamSink", "file": str(file), "topics": topic}


def wait_for_commit(worker: Worker, sink: str, offset: int) -> None:
    """For a sink of one partition."""

    def is_committed() -> bool:
        offsets = worker.call("GET", f"/connectors/{sink}/offsets")[1].get("offsets", [])
        return [each["offset"] for each in offsets] == [{"kafka_offset": offset}]

    wait_for(f"{sink} to commit {offset}", is_committed, TIMEOUT)


def append(file: Path, text: str) -> None:
    with file.open("a") as opened:
        opened.write(text)


def expect_text(file: Path, text: str) -> None:
    """Waits until the file is long enough, and compares it."""
    expected = text.encode()
    wait_for(f"{file.name} to grow", lambda: file.stat().st_size >= len(expected), TIMEOUT)
    assert file.read_bytes() == expected
