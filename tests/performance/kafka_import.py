"""How long a cleanly stopped Apache Kafka cluster takes to serve again as Vltava, at two sizes.

    just bench kafka-import [--gigabytes 2 20] [--partitions 1000] [--brokers 1] [--compacted] [--directory DIR]

Each import starts with Kafka's files out of the page cache, and is reverted before Kafka grows to the next size.
"""

import argparse
import os
import signal
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path

from harness import wire
from harness.kafka import PRODUCTION_JVM, KafkaCluster
from harness.processes import Broker, Cluster, wait_for
from harness.takeover import directories, import_kafka, successor
from harness.topics import create_topic

from .many_partitions import leads

TOPIC = "orders"
BATCH = wire.record_batch([os.urandom(1000) for _ in range(490)], b"customer-1")
PROBE = wire.record_batch([b"x"], b"probe")


def serves_all(cluster: Cluster, partitions: int) -> None:
    for partition in range(partitions):
        while not any(leads(node, TOPIC, partition, PROBE) for node in cluster.brokers):
            assert all(node.runs() for node in cluster.brokers), [node.log_text() for node in cluster.brokers]
            time.sleep(0.02)


def fill(cluster: Cluster, partitions: int, batches: range) -> None:
    cluster.wait_in_sync(TOPIC, timeout=600)
    leaders = {index: it["leader"] for index, it in cluster.topic(TOPIC).items()}
    with ExitStack() as stack:
        connections = {node.node_id: stack.enter_context(node.connect(120)) for node in cluster.brokers}
        for partition in (index % partitions for index in batches):
            assert wire.produce(connections[leaders[partition]], TOPIC, partition, BATCH)[0] == "NONE"


def evict(node: Broker) -> None:
    os.sync()
    for path in (path for directory in directories(node) for path in directory.rglob("*") if path.is_file()):
        with path.open("rb") as file:
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def seconds_to_serve(cluster: Cluster, partitions: int) -> float:
    for node in cluster.brokers:
        evict(node)
    begun = time.monotonic()
    for node in cluster.brokers:
        node.start()
    serves_all(cluster, partitions)
    return time.monotonic() - begun


def stop(cluster: Cluster) -> None:
    for node in cluster.brokers:
        node.signal(signal.SIGTERM)
    wait_for("the brokers' end", lambda: not any(node.runs() for node in cluster.brokers), 600)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--gigabytes", type=int, nargs="+", default=[2, 20], help="on each broker")
    parser.add_argument("--partitions", type=int, default=1000)
    parser.add_argument("--brokers", type=int, default=1, choices=[1, 2, 3], help="each has every partition")
    parser.add_argument("--compacted", action="store_true")
    parser.add_argument("--directory")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory(dir=options.directory) as directory:
        kafka = KafkaCluster(Path(directory), options.brokers, PRODUCTION_JVM)
        vltava, written = successor(kafka), 0
        try:
            create_topic(kafka.start(), TOPIC, options.partitions,
                         cleanup_policy="compact" if options.compacted else "delete")
            serves_all(kafka, options.partitions)
            print("| GB | import, s | Kafka's own restart, s |\n|---|---|---|")
            for gigabytes in sorted(options.gigabytes):
                batches = range(written, written := gigabytes * 10**9 // len(BATCH))
                fill(kafka, options.partitions, batches)
                stop(kafka)
                imported = seconds_to_serve(vltava, options.partitions)
                stop(vltava)
                for node in vltava.brokers:
                    import_kafka(node, "--revert")
                restarted = seconds_to_serve(kafka, options.partitions)
                print(f"| {gigabytes} | {imported:.1f} | {restarted:.1f} |", flush=True)
        finally:
            vltava.destroy()
            kafka.destroy()


if __name__ == "__main__":
    main()
