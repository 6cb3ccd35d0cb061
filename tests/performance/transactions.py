"""Transactions beside Apache Kafka, on the same machine in the same run.

    cd tests && VLTAVA_BINARY=... TOOLS_CLASS_PATH=... python3 -m performance.transactions

Each system runs alone, as three nodes with replication factor 3 and `min.insync.replicas=2`. Kafka's Java producer,
with default settings, commits ten records a transaction. Kafka acknowledges from the page cache, its default.

- Commits per second and their latency are measured after a warm-up.
- The pause is the longest time between two commits of a producer after SIGKILL of its coordinator.
- Memory is the growth of all three nodes for each initialized transactional id: resident memory for Vltava, live heap
  for Kafka.
"""

import argparse
import os
import statistics
import struct
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from functools import partial
from itertools import pairwise
from pathlib import Path

from harness import wire
from harness.kafka import java_command
from harness.processes import Cluster, wait_for

from .rig.markdown import print_header, print_row
from .rig.options import positive
from .rig.probes import memory_bytes
from .rig.systems import KAFKA, SYSTEMS, running

TOPIC = "load"
STATE_TOPIC = "__transaction_state"
FIND_COORDINATOR, INIT_PRODUCER_ID = 10, 22
INITIALIZING_THREADS = 32


class Load:
    """TransactionLoad.java at work. Its times are on the clock of `time.monotonic`."""

    def __init__(self, cluster: Cluster, partitions: int, producers: int) -> None:
        self.file = cluster.directory / "commits"
        self.producers = producers
        source = str(Path(__file__).with_name("TransactionLoad.java"))
        command = java_command(source, cluster.bootstrap, TOPIC, str(partitions), str(producers),
                               jvm_options=["-Xmx1G"])
        with self.file.open("wb") as output:
            self.process = subprocess.Popen(command, stdout=output)

    def commits(self) -> list[list[float]]:
        """When each producer's commits were acknowledged."""
        assert self.process.poll() is None, "a transaction failed"
        times: list[list[float]] = [[] for _ in range(self.producers)]
        for line in self.file.read_text().split("\n")[:-1]:
            producer, nanoseconds = map(int, line.split())
            times[producer].append(nanoseconds / 1e9)
        return times

    def wait_for_commits(self) -> None:
        """Waits until every producer has begun and committed another transaction."""
        now = time.monotonic()
        wait_for("commits", lambda: all(len(times) > 1 and times[-2] > now for times in self.commits()), 120, 1)

    def stop(self) -> None:
        self.process.kill()
        self.process.wait()


def durations(commits: list[float], start: float, end: float) -> list[float]:
    """How long the transactions took that were committed in an interval."""
    return [after - before for before, after in pairwise(commits) if start < after <= end]


def coordinator_id(connection: wire.Connection, transactional_id: str) -> int:
    response = connection.call(FIND_COORDINATOR, 1, wire.string(transactional_id) + b"\x01")
    _throttle, error, message = response.int32(), response.int16(), response.string()
    assert error == 0, message
    return int(response.int32())


def pause_after_kill(cluster: Cluster, load: Load) -> float:
    coordinator = cluster.broker(cluster.ask(lambda connection: coordinator_id(connection, "load-0")))
    killed = time.monotonic()
    coordinator.kill()
    time.sleep(2)
    load.wait_for_commits()
    pause = max(durations(load.commits()[0], killed, time.monotonic()))
    cluster.start()
    cluster.wait_in_sync(TOPIC, STATE_TOPIC)
    return pause


def initialize_ids(cluster: Cluster, numbers: range) -> None:
    def try_one(connections: dict[int, wire.Connection], name: str) -> bool:
        coordinator = connections[coordinator_id(connections[1], name)]
        response = coordinator.call(INIT_PRODUCER_ID, 1, wire.string(name) + struct.pack(">i", 60_000))
        _throttle, error = response.int32(), response.int16()
        return not error

    def initialize_share(thread: int) -> None:
        with ExitStack() as stack:
            connections = {broker.node_id: stack.enter_context(broker.connect(60)) for broker in cluster.brokers}
            for number in numbers[thread::INITIALIZING_THREADS]:
                wait_for("a producer id", partial(try_one, connections, f"idle-{number:031}"))

    with ThreadPoolExecutor(INITIALIZING_THREADS) as pool:
        list(pool.map(initialize_share, range(INITIALIZING_THREADS)))


def bytes_per_idle_id(cluster: Cluster, ids: int) -> float:
    # The first tenth pays for connections, buffers and threads.
    initialize_ids(cluster, range(ids, ids + ids // 10))
    before = sum(map(memory_bytes, cluster.brokers))
    initialize_ids(cluster, range(ids))
    return (sum(map(memory_bytes, cluster.brokers)) - before) / ids


def measure(system: str, options: argparse.Namespace) -> tuple[float, list[str]]:
    """Commits per second, and the other cells of the system's row."""
    warm_up = options.kafka_warm_up if system == KAFKA else options.warm_up
    settings = {"num.partitions": str(options.partitions)}
    with running(system, 3, settings, options.directory) as cluster, ExitStack() as cleanup:
        cluster.ask(lambda connection: wire.metadata(connection, [TOPIC], create=True))
        cluster.wait_in_sync(TOPIC)
        load = Load(cluster, options.partitions, options.producers)
        cleanup.callback(load.stop)
        load.wait_for_commits()
        time.sleep(warm_up + options.seconds)
        end = time.monotonic()
        latencies = [each for times in load.commits() for each in durations(times, end - options.seconds, end)]
        pauses = [pause_after_kill(cluster, load) for _ in range(options.kills)]
        load.stop()
        memory = bytes_per_idle_id(cluster, options.idle_ids)
    percentiles = statistics.quantiles(latencies, n=100, method="inclusive")
    return len(latencies) / options.seconds, [
        f"{percentiles[49] * 1000:.1f}", f"{percentiles[98] * 1000:.1f}",
        ", ".join(f"{pause:.2f}" for pause in pauses), f"{memory:.0f}",
    ]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    for flag, default, meaning in [
        ("--seconds", 20, "length of the measurement"),
        ("--warm-up", 15, "seconds of load before Vltava is measured"),
        ("--kafka-warm-up", 90, "seconds of load before Kafka is measured"),
        ("--producers", 8, "concurrent producers"),
        ("--partitions", 3, "partitions that a transaction's records are spread over"),
        ("--kills", 2, "how often the coordinator is killed"),
        ("--idle-ids", 30_000, "transactional ids for the memory measurement"),
    ]:
        parser.add_argument(flag, type=positive, default=default, help=f"{meaning} (default {default})")
    parser.add_argument("--systems", nargs="+", choices=SYSTEMS, default=SYSTEMS)
    parser.add_argument("--directory", help="where the data is kept during the run; use a real disk")
    options = parser.parse_args()

    print(f"{options.producers} producers, {options.partitions} partitions, {os.cpu_count()} cores")
    print_header("commits/s", "ratio to Kafka", "p50 ms", "p99 ms", "pauses after SIGKILL, s", "bytes per idle id")
    rates: dict[str, float] = {}
    for system in sorted(options.systems, key=SYSTEMS.index):
        rates[system], cells = measure(system, options)
        ratio = f"{rates[system] / rates[KAFKA]:.2f}" if KAFKA in rates else "-"
        print_row(system, f"{rates[system]:.0f}", ratio, *cells)


if __name__ == "__main__":
    main()
