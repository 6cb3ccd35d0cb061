"""Share groups beside Apache Kafka, on the same machine in the same run.

    just bench queues [--parts throughput failover idle] [--systems kafka page-cache flush] [--brokers 1 3]

Each system runs alone; three brokers have replication factor 3 and `min.insync.replicas=2`. Kafka acknowledges from the
page cache, its default. Both get heartbeats every 500 ms and assign at once, so that groups form quickly.

- throughput: Kafka's Java share consumers accept a backlog of 100-byte records implicitly. One group after another
  reads up to three quarters of it, first for the warm-up. A record counts when its acknowledgement is confirmed.
- failover, with three brokers: the longest time between two deliveries of a partition whose leader gets SIGKILL. The
  consumers rest 50 ms after each delivery.
- idle, on a new broker: what a loaded share partition adds once its records are accepted. Sessions stay open and send
  nothing. Memory is resident memory for Vltava, and live heap for Kafka.
"""

import argparse
import os
import subprocess
import time
import uuid
from contextlib import AbstractContextManager, closing
from pathlib import Path
from typing import NamedTuple

from harness import wire
from harness.kafka import KafkaCluster, java_command
from harness.processes import Cluster, cpu_seconds, wait_for

from .growth import requests
from .growth.kinds import prepare_queue
from .rig.markdown import print_header, print_row
from .rig.options import positive
from .rig.probes import memory_bytes
from .rig.systems import KAFKA, SYSTEMS, running

PARTS = ["throughput", "failover", "idle"]
TOPIC = "jobs"
IDLE_PARTITIONS_PER_GROUP = 50
SETTINGS = {
    "group.share.heartbeat.interval.ms": "500",
    "group.share.min.heartbeat.interval.ms": "500",
    "group.share.assignment.interval.ms": "0",
}


class Status(NamedTuple):
    accepted: int
    failed: int
    last_delivery_ns: int
    longest_pause_ns: int


class Throughput(NamedTuple):
    records_per_second: float
    broker_cpu_per_record: float
    client_cpu_per_record: float


class Load:
    """QueueLoad.java at work. Its times are on the clock of `time.monotonic_ns`."""

    def __init__(self, cluster: Cluster, options: argparse.Namespace) -> None:
        arguments = [Path(__file__).with_name("QueueLoad.java"), cluster.bootstrap, TOPIC, options.partitions,
                     options.records, options.consumers, options.max_poll_records, options.acquire_mode,
                     options.fetch_max_bytes]
        command = java_command(*map(str, arguments), jvm_options=["-Xmx2G", "-Xms2G", "-XX:+UseParallelGC"])
        self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)

    def start_group(self, rest_ms: int = 0) -> Status:
        return self.ask(f"start {uuid.uuid4()} {rest_ms}")

    def ask(self, line: str = "status") -> Status:
        assert self.process.stdin and self.process.stdout
        print(line, file=self.process.stdin, flush=True)
        answer = self.process.stdout.readline()
        assert answer, "the Java clients have failed"
        return Status(*map(int, answer.split()))

    def close(self) -> None:
        self.process.kill()
        self.process.wait()


def started(system: str, brokers: int, options: argparse.Namespace) -> AbstractContextManager[Cluster]:
    settings = SETTINGS | {"num.partitions": str(options.partitions)}
    return running(system, brokers, settings, options.directory, log_format=None)


def throughput(cluster: Cluster, load: Load, seconds: float, backlog: int) -> Throughput:
    """The time in which groups form does not count."""
    def sample() -> list[float]:
        status = load.ask()
        # Kafka fails some while a group forms. They do not count as accepted.
        assert not status.failed or isinstance(cluster, KafkaCluster), f"{status.failed} acknowledgements have failed"
        brokers = cpu_seconds(*(broker.pid for broker in cluster.brokers))
        return [time.monotonic(), status.accepted, brokers, cpu_seconds(load.process.pid)]

    totals = [0.0] * 4
    while (left := seconds - totals[0]) > 0:
        assert load.start_group().accepted < backlog // 2, "the backlog is too small; raise --records"
        first, deadline = sample(), time.monotonic() + left
        while time.monotonic() < deadline and load.ask().accepted < backlog * 3 // 4:
            time.sleep(0.05)
        totals = [total + end - start for total, start, end in zip(totals, first, sample(), strict=True)]
    elapsed, records, broker_cpu, client_cpu = totals
    return Throughput(records / elapsed, broker_cpu / records, client_cpu / records)


def pause_after_kill(cluster: Cluster, load: Load) -> float:
    cluster.start().wait_in_sync(TOPIC, "__consumer_offsets")
    load.start_group(rest_ms=50)
    time.sleep(1)
    cluster.leader(TOPIC).kill()
    # Consumers first deliver what they have already fetched.
    later = time.monotonic_ns() + 2 * 10**9
    wait_for("deliveries to resume", lambda: load.ask().last_delivery_ns > later, 120)
    return load.ask().longest_pause_ns / 1e9


def under_load(system: str, brokers: int, options: argparse.Namespace) -> tuple[Throughput | None, list[float]]:
    with started(system, brokers, options) as cluster:
        cluster.ask(lambda connection: wire.metadata(connection, [TOPIC], create=True))
        cluster.wait_in_sync(TOPIC)
        with closing(Load(cluster, options)) as load:
            load.ask()
            # The backlog's write-back would otherwise delay the measured flushes.
            os.sync()
            throughput(cluster, load, options.kafka_warm_up if system == KAFKA else options.warm_up, options.records)
            result = None
            if "throughput" in options.parts:
                result = throughput(cluster, load, options.seconds, options.records)
            kills = options.kills if brokers > 1 and "failover" in options.parts else 0
            return result, [pause_after_kill(cluster, load) for _ in range(kills)]


def idle_cells(system: str, options: argparse.Namespace) -> list[str]:
    with started(system, 1, options) as cluster, cluster.brokers[0].connect(120) as connection:
        (broker,) = cluster.brokers

        def add_groups(count: int) -> tuple[float, int]:
            """Returns the idle broker's CPU seconds per second, and its memory."""
            for _ in range(count):
                requests.drain_share_partitions(connection, str(uuid.uuid4()), TOPIC, IDLE_PARTITIONS_PER_GROUP)
            time.sleep(2)
            before = cpu_seconds(broker.pid)
            time.sleep(options.seconds)
            return (cpu_seconds(broker.pid) - before) / options.seconds, memory_bytes(broker)

        prepare_queue(connection, TOPIC, IDLE_PARTITIONS_PER_GROUP)
        requests.retried(lambda: requests.find_coordinator(connection, "probe"))
        # The first groups pay for internal topics, buffers and code.
        (cpu_before, bytes_before), (cpu, held) = add_groups(3), add_groups(options.idle_groups)
    count = options.idle_groups * IDLE_PARTITIONS_PER_GROUP
    return [f"{count:,}", f"{(held - bytes_before) / count:,.0f}", f"{(cpu - cpu_before) / count * 1e6:.2f}",
            f"{cpu_before:.2%}, {cpu:.2%}"]


def throughput_cells(own: Throughput | None, kafka: Throughput | None) -> list[str]:
    if own is None:
        return ["-"] * 5
    rate, cpu, client_cpu = own
    return [f"{rate:,.0f}", f"{rate / kafka.records_per_second:.2f}" if kafka else "-", f"{cpu * 1e6:.3f}",
            f"{cpu / kafka.broker_cpu_per_record:.2f}" if kafka else "-", f"{client_cpu * 1e6:.3f}"]


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="just bench queues", description=__doc__,
                                     formatter_class=argparse.RawDescriptionHelpFormatter)
    for flag, default, meaning in [
        ("--seconds", 10, "length of each measurement"),
        ("--warm-up", 10, "seconds of load before Vltava is measured"),
        ("--kafka-warm-up", 60, "seconds of load before Kafka is measured"),
        ("--consumers", 16, "members of the share group"),
        ("--partitions", 6, "partitions of the topic"),
        ("--records", 6_000_000, "records in the backlog"),
        ("--max-poll-records", 500, "the consumers' max.poll.records"),
        ("--fetch-max-bytes", 128 << 10, "the consumers' fetch.max.bytes"),
        ("--kills", 2, "how often the leader is killed"),
        ("--idle-groups", 60, f"groups of {IDLE_PARTITIONS_PER_GROUP} idle share partitions"),
    ]:
        parser.add_argument(flag, type=positive, default=default, help=f"{meaning} (default {default})")
    parser.add_argument("--acquire-mode", choices=["batch_optimized", "record_limit"], default="batch_optimized")
    parser.add_argument("--parts", nargs="+", choices=PARTS, default=PARTS)
    parser.add_argument("--systems", nargs="+", choices=SYSTEMS, default=SYSTEMS)
    parser.add_argument("--brokers", nargs="+", type=int, choices=[1, 3], default=[1, 3])
    parser.add_argument("--directory", help="where the data is kept during the run; use a real disk")
    return parser.parse_args()


def main() -> None:
    options = parse_arguments()
    systems, parts = sorted(options.systems, key=SYSTEMS.index), options.parts
    print(f"{options.consumers} consumers, {options.partitions} partitions, {options.acquire_mode}, "
          f"max.poll.records={options.max_poll_records}, fetch.max.bytes={options.fetch_max_bytes}, "
          f"{os.cpu_count()} cores")
    if sizes := [size for size in options.brokers if "throughput" in parts or ("failover" in parts and size > 1)]:
        print_header("brokers", "accepted records/s", "ratio to Kafka", "brokers' CPU per record, µs", "ratio to Kafka",
                     "clients' CPU per record, µs", "pauses after SIGKILL, s")
    for brokers in sizes:
        results: dict[str, Throughput | None] = {}
        for system in systems:
            results[system], pauses = under_load(system, brokers, options)
            print_row(system, str(brokers), *throughput_cells(results[system], results.get(KAFKA)),
                      ", ".join(f"{pause:.2f}" for pause in pauses) or "-")
    if "idle" in parts:
        print_header("idle share partitions", "bytes each", "CPU each, µs/s", "broker's CPU without and with them")
        for system in systems:
            print_row(system, *idle_cells(system, options))


if __name__ == "__main__":
    main()
