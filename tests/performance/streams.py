"""A windowed count with the Streams library and with Kafka Streams, on the same broker and the same input.

Both count by key in two one-minute windows on one thread, and write each final result. The time runs from the first
record to the commit of the last, so it leaves out the JVM's start and the group join. Each output is checked. The
library then runs on ten times the keys, with the same memory budget.
"""

import argparse
import os
import random
import subprocess
import time
from collections import Counter
from pathlib import Path

from confluent_kafka import Consumer, KafkaError, Producer, TopicPartition

from harness.examples import example_command
from harness.kafka import class_path
from harness.processes import Cluster, wait_for
from harness.topics import create_topic

from .rig.systems import running

PARTITIONS = 4
WINDOWS = 2
WINDOW_MS = 60_000
MIB = 1 << 20


def load(cluster: Cluster, topic: str, records: int, keys: int) -> Counter[bytes]:
    """Writes the records, and one more to each partition that closes its windows. Returns the expected results."""
    create_topic(cluster, topic, PARTITIONS)
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "partitioner": "murmur2_random", "batch.size": 65536,
                         "linger.ms": 50, "queue.buffering.max.messages": 1_000_000, "enable.idempotence": True})
    start_ms = (int(time.time()) // 60 - 10) * WINDOW_MS
    rng = random.Random(1)
    expected: Counter[bytes] = Counter()
    for index in range(records):
        key, timestamp = b"key-%d" % rng.randrange(keys), start_ms + index * WINDOWS * WINDOW_MS // records
        expected[b"%s@%d" % (key, timestamp - timestamp % WINDOW_MS)] += 1
        producer.produce(topic, b"0123456789", key, timestamp=timestamp)
        if index % 500_000 == 0:
            producer.flush()
    for partition in range(PARTITIONS):
        producer.produce(topic, b"", b"end", partition=partition, timestamp=start_ms + (WINDOWS + 1) * WINDOW_MS)
    assert producer.flush(120) == 0
    return expected


def read_results(cluster: Cluster, topic: str) -> Counter[bytes]:
    consumer = Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": "reader", "enable.auto.commit": False,
                         "enable.partition.eof": True, "fetch.queue.backoff.ms": 10})
    unfinished = set(range(PARTITIONS))
    consumer.assign([TopicPartition(topic, partition, 0) for partition in unfinished])
    results: Counter[bytes] = Counter()

    def step() -> bool:
        for message in consumer.consume(100_000, 0.05):
            if message.error() is None:
                results[message.key()] += int.from_bytes(message.value())
            elif message.error().code() == KafkaError._PARTITION_EOF:
                unfinished.discard(message.partition())
        return not unfinished

    wait_for(f"the end of {topic}", step, timeout=300, interval=0)
    consumer.close()
    return results


def measure(command: list[str]) -> tuple[float, float]:
    """Runs a program to its end. Returns the seconds that it prints, and its peak resident memory in MiB."""
    deadline, peak_kib = time.monotonic() + 900, 0
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        # The peak that wait4 reports would include this process's memory at the fork.
        while process.poll() is None:
            for line in Path(f"/proc/{process.pid}/status").read_text().splitlines():
                if line.startswith("VmHWM:"):
                    peak_kib = int(line.split()[1])
            if time.monotonic() > deadline:
                process.kill()
            time.sleep(0.01)
        assert process.returncode == 0 and process.stdout, f"{command[3]} ended with {process.returncode}"
        return float(process.stdout.read()), peak_kib / 1024


def compare(cluster: Cluster, directory: Path, options: argparse.Namespace) -> None:
    source = Path(__file__).with_name("WindowedCount.java")
    subprocess.run(["javac", "-proc:none", "-cp", class_path(), "-d", directory, source], check=True)

    def run(system: str, keys: int, expected: Counter[bytes]) -> tuple[float, float]:
        name = f"{system}-{keys}"
        create_topic(cluster, name, PARTITIONS)
        settings = {"application.id": name, "bootstrap.servers": cluster.bootstrap, "state.dir": directory / name,
                    "processing.guarantee": options.guarantee, "input": f"input-{keys}", "output": name,
                    "records": options.records + PARTITIONS}
        if system == "rust":
            settings |= {"workload": "windowed-count", "memory.budget.bytes": options.budget_mib * MIB}
            command = example_command("workloads", settings)
        else:
            settings |= {"statestore.cache.max.bytes": options.budget_mib * MIB * 3 // 8}
            command = ["setpriv", "--pdeathsig", "KILL", "java", f"-Xmx{options.java_heap}",
                       f"-Djava.io.tmpdir={directory}", "-cp", f"{directory}{os.pathsep}{class_path()}",
                       "WindowedCount", *(f"{key}={value}" for key, value in settings.items())]
        seconds, memory = measure(command)
        assert read_results(cluster, name) == expected, f"{name} wrote wrong results"
        print(f"{system:<6}{keys:>10,}{options.records / seconds:>14,.0f}{memory:>14.1f}", flush=True)
        return options.records / seconds, memory

    print(f"{options.records:,} records, {options.guarantee}\n{'':<6}{'keys':>10}{'records/s':>14}{'peak RSS MiB':>14}")
    expected = load(cluster, f"input-{options.keys}", options.records, options.keys)
    (rate, memory), (java_rate, java_memory) = (run(system, options.keys, expected) for system in ("rust", "java"))
    keys = 10 * options.keys
    _, large_memory = run("rust", keys, load(cluster, f"input-{keys}", options.records, keys))
    print(f"{rate / java_rate:.1f} x the records per second (goal: 2) in {memory / java_memory:.0%} of the memory "
          f"(goal: 20%); {large_memory:.1f} MiB at ten times the keys (budget: {options.budget_mib})")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--records", type=int, default=2_000_000)
    parser.add_argument("--keys", type=int, default=50_000)
    parser.add_argument("--budget-mib", type=int, default=64, help="Java's record cache gets the write cache's share")
    parser.add_argument("--java-heap", default="256m", help="the default of Kafka's kafka-run-class.sh")
    parser.add_argument("--guarantee", choices=["at_least_once", "exactly_once_v2"], default="at_least_once")
    options = parser.parse_args()
    with running() as cluster:
        compare(cluster, cluster.directory, options)


if __name__ == "__main__":
    main()
