"""How long a cleanly stopped Apache Kafka broker takes to serve again as Vltava, at two sizes.

    just bench kafka-import [--gigabytes 2 20] [--partitions 1000] [--directory DIR]

Each import starts with Kafka's files out of the page cache, and is reverted before Kafka grows to the next size.
"""

import argparse
import os
import tempfile
import time
from pathlib import Path

from harness import wire
from harness.kafka import PRODUCTION_JVM, KafkaCluster
from harness.processes import Broker
from harness.takeover import directories, import_kafka, successor

from .many_partitions import create_topic, leads

TOPIC = "orders"
BATCH = wire.record_batch([os.urandom(1000) for _ in range(490)])


def connect(node: Broker) -> wire.Connection:
    assert node.port
    return wire.Connection(node.port, 120)


def serves_all(node: Broker, partitions: int) -> None:
    for partition in range(partitions):
        while not leads(node, TOPIC, partition):
            assert node.runs(), node.log_text()
            time.sleep(0.02)


def fill(node: Broker, partitions: int, batches: range) -> None:
    with connect(node) as connection:
        for index in batches:
            assert wire.produce(connection, TOPIC, index % partitions, BATCH)[0] == "NONE"


def evict(node: Broker) -> None:
    os.sync()
    for path in (path for directory in directories(node) for path in directory.rglob("*") if path.is_file()):
        with path.open("rb") as file:
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def seconds_to_serve(node: Broker, partitions: int) -> float:
    evict(node)
    begun = time.monotonic()
    node.start()
    serves_all(node, partitions)
    return time.monotonic() - begun


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--gigabytes", type=int, nargs="+", default=[2, 20])
    parser.add_argument("--partitions", type=int, default=1000)
    parser.add_argument("--directory")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory(dir=options.directory) as directory:
        kafka = KafkaCluster(Path(directory), 1, PRODUCTION_JVM)
        (old,), (new,), written = kafka.brokers, successor(kafka).brokers, 0
        try:
            kafka.start()
            with connect(old) as connection:
                create_topic(connection, TOPIC, options.partitions)
            serves_all(old, options.partitions)
            print("| GB | import, s | Kafka's own restart, s |\n|---|---|---|")
            for gigabytes in sorted(options.gigabytes):
                batches = range(written, written := gigabytes * 10**9 // len(BATCH))
                fill(old, options.partitions, batches)
                old.stop(600)
                imported = seconds_to_serve(new, options.partitions)
                new.stop(600)
                import_kafka(new, "--revert")
                print(f"| {gigabytes} | {imported:.1f} | {seconds_to_serve(old, options.partitions):.1f} |", flush=True)
        finally:
            new.kill()
            kafka.destroy()


if __name__ == "__main__":
    main()
