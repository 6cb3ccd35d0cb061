"""A mirror beside MirrorMaker 2, both copying the same compressed backlog from one Kafka broker to Vltava.

    just bench mirror

A rate is the source's stored bytes per second, from the first tenth of the records to the last record. MirrorMaker's
source connector runs in one Connect worker, with a task for each core, large batches and the source's compression.
It repeats the copy until its compiler is quiet; then the two take turns. CPU time is that of the target's brokers,
plus the worker's for MirrorMaker. Memory is the highest peak resident set among the brokers of a new cluster.
"""

import argparse
import json
import os
import random
import statistics
import time
from contextlib import ExitStack
from typing import NamedTuple

from confluent_kafka import Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic, OffsetSpec

from harness.commands import vltava
from harness.connect import TIMEOUT, JavaWorker
from harness.processes import Cluster, cpu_seconds, wait_for

from .rig.probes import compiler_seconds, peak_mb, prioritized_compilers
from .rig.results import WARM_COMPILER_PERCENT
from .rig.systems import CONNECT_JVM, KAFKA, running

BYTES_CONVERTER = "org.apache.kafka.connect.converters.ByteArrayConverter"
MAX_WARM_UP_ROUNDS = 12
QUIET_ROUNDS = 3


class Backlog(NamedTuple):
    topic: str
    partitions: int
    records: int
    compression: str


class Round(NamedTuple):
    """Extrapolated to the whole backlog."""

    seconds: float
    cpu_seconds: float
    compiler_percent: float


def run_command(cluster: Cluster, *arguments: str) -> None:
    vltava(cluster, *arguments, "--timeout", "120", timeout=None)


def create(cluster: Cluster, backlog: Backlog) -> None:
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap})
    admin.create_topics([NewTopic(backlog.topic, backlog.partitions)])[backlog.topic].result(TIMEOUT)
    cluster.wait_in_sync(backlog.topic)


def fill(cluster: Cluster, backlog: Backlog) -> None:
    """Writes JSON records of about 1 kB. No batch holds the same one twice."""
    draw = random.Random(1)
    values = [
        json.dumps([{"item": draw.randbytes(8).hex(), "quantity": draw.randrange(100), "currency": "CZK",
                     "state": draw.choice(["ordered", "paid", "shipped"])} for _ in range(12)]).encode()
        for _ in range(10_007)
    ]
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "compression.type": backlog.compression,
                         "enable.idempotence": True, "batch.size": 65_536, "linger.ms": 100, "log_level": 0})
    for number in range(backlog.records):
        producer.produce(backlog.topic, values[number % len(values)], partition=number // 60 % backlog.partitions)
        if number % 60_000 == 59_999:
            producer.flush(TIMEOUT)
    assert producer.flush(TIMEOUT) == 0


def watch(target: Cluster, backlog: Backlog, pids: list[int]) -> Round:
    admin = AdminClient({"bootstrap.servers": target.bootstrap})
    ends = {TopicPartition(backlog.topic, index): OffsetSpec.latest() for index in range(backlog.partitions)}

    def reach(records: int) -> tuple[int, float, float, float]:
        def copied() -> int:
            found = sum(end.result().offset for end in admin.list_offsets(ends).values() if not end.exception(TIMEOUT))
            assert found <= backlog.records, "records were duplicated"
            return found if found >= records else 0

        found = wait_for(f"{records} copied records", copied, TIMEOUT, 0.02)
        return found, time.monotonic(), cpu_seconds(*pids), compiler_seconds(pids)

    first, last = reach(backlog.records // 10), reach(backlog.records)
    records, seconds, cpu, compiler = (after - before for before, after in zip(first, last, strict=True))
    share = records / backlog.records
    assert share > 0.5, "most records arrived before the measurement began; use more"
    return Round(seconds / share, cpu / share, 100 * compiler / cpu)


def mirror(source: Cluster, target: Cluster, backlog: Backlog) -> Round:
    os.sync()
    # The throttle holds the copy back until the command has returned.
    run_command(target, "mirror", "create", "m", "--source", source.bootstrap, "--topics", backlog.topic,
                "--throttle", "1")
    run_command(target, "mirror", "update", "m", "--throttle", "0")
    measured = watch(target, backlog, [broker.pid for broker in target.brokers])
    run_command(target, "mirror", "pause", "m")
    run_command(target, "topics", "delete", backlog.topic)
    run_command(target, "mirror", "delete", "m")
    return measured


def mirror_maker(worker: JavaWorker, source: Cluster, target: Cluster, backlog: Backlog) -> Round:
    assert worker.process is not None
    os.sync()
    # A new name has no stored offsets.
    name = f"round{time.monotonic_ns()}"
    copy = backlog._replace(topic=f"{name}.{backlog.topic}")
    create(target, copy)
    worker.create({
        "name": name, "connector.class": "MirrorSourceConnector", "tasks.max": os.cpu_count(), "topics": backlog.topic,
        "source.cluster.alias": name, "source.cluster.bootstrap.servers": source.bootstrap,
        "target.cluster.bootstrap.servers": target.bootstrap,
        "key.converter": BYTES_CONVERTER, "value.converter": BYTES_CONVERTER,
        "offset-syncs.topic.replication.factor": 1, "sync.topic.acls.enabled": "false",
        "source.consumer.max.poll.records": 2000, "source.consumer.receive.buffer.bytes": -1,
        "producer.override.compression.type": backlog.compression, "producer.override.batch.size": 262_144,
        "producer.override.linger.ms": 50, "producer.override.send.buffer.bytes": -1,
    })
    measured = watch(target, copy, [worker.process.pid, *(broker.pid for broker in target.brokers)])
    assert worker.call("DELETE", f"/connectors/{name}")[0] == 204
    run_command(target, "topics", "delete", copy.topic)
    return measured


def compare_rates(source: Cluster, target: Cluster, backlog: Backlog, rounds: int) -> None:
    megabytes = sum(file.stat().st_size for file in source.brokers[0].data.glob(f"{backlog.topic}-*/*.log")) / 1e6
    worker = JavaWorker(target.directory / "worker", target.bootstrap, "Standalone", {}, CONNECT_JVM)
    with ExitStack() as cleanup:
        cleanup.callback(worker.kill)
        worker.start()
        assert worker.process is not None
        with prioritized_compilers([worker.process.pid]):
            quiet_rounds = 0
            for _ in range(MAX_WARM_UP_ROUNDS):
                warm_up = mirror_maker(worker, source, target, backlog)
                print(f"warm-up: {megabytes / warm_up.seconds:.0f} MB/s, JIT {warm_up.compiler_percent:.1f} %")
                quiet_rounds = quiet_rounds + 1 if warm_up.compiler_percent < WARM_COMPILER_PERCENT else 0
                if quiet_rounds == QUIET_ROUNDS:
                    break
            else:
                print("MirrorMaker's compiler is still busy, so its rate may be understated")
        pairs = [(mirror_maker(worker, source, target, backlog), mirror(source, target, backlog))
                 for _ in range(rounds)]
        print(f"the worker's peak memory: {peak_mb(worker.process.pid):,.0f} MB")
    print(f"| {megabytes:.0f} MB of {backlog.compression} | MB/s | CPU, s/GB | JIT, % of CPU |\n|---|---|---|---|")
    medians = []
    for name, measured in zip(["MirrorMaker 2", "mirror"], zip(*pairs, strict=True), strict=True):
        rates = [megabytes / each.seconds for each in measured]
        medians.append(median := Round(*map(statistics.median, zip(*measured, strict=True))))
        print(f"| {name} | {statistics.median(rates):.0f} ({min(rates):.0f}-{max(rates):.0f}) "
              f"| {median.cpu_seconds / megabytes * 1000:.1f} | {median.compiler_percent:.1f} |")
    print(f"{medians[0].seconds / medians[1].seconds:.1f} times MirrorMaker's rate; the goal is 3")


def compare_memory(source: Cluster, brokers: int, backlog: Backlog) -> None:
    def peak(cluster: Cluster) -> float:
        return max(peak_mb(broker.pid) for broker in cluster.brokers)

    with running(size=brokers) as cluster:
        create(cluster, backlog)
        run_command(cluster, "offsets", backlog.topic)
        idle = peak(cluster)
        fill(cluster, backlog)
        written = peak(cluster)
    with running(size=brokers) as cluster:
        run_command(cluster, "mirror", "create", "m", "--source", source.bootstrap, "--topics", backlog.topic)
        run_command(cluster, "mirror", "status", "m", "--wait")
        mirrored = peak(cluster)
        run_command(cluster, "mirror", "verify", "m")
        print(f"| {brokers} | {idle:.0f} | {written:.0f} | {mirrored:.0f} | {peak(cluster):.0f} |")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--records", type=int, default=1_500_000)
    parser.add_argument("--compression", choices=["gzip", "lz4", "snappy", "zstd"], default="lz4")
    parser.add_argument("--rounds", type=int, default=3, help="0 skips the rates")
    parser.add_argument("--partitions", type=int, default=1000, help="for the memory; 0 skips it")
    arguments = parser.parse_args()
    with running(KAFKA, settings={"socket.send.buffer.bytes": "-1"}) as source:
        if arguments.rounds:
            backlog = Backlog("backlog", 6, arguments.records, arguments.compression)
            create(source, backlog)
            fill(source, backlog)
            with running(settings={"auto.create.topics.enable": "false"}) as target:
                compare_rates(source, target, backlog, arguments.rounds)
        if arguments.partitions:
            backlog = Backlog("wide", arguments.partitions, arguments.records, arguments.compression)
            create(source, backlog)
            fill(source, backlog)
            print(f"| brokers, {backlog.partitions} partitions | idle, MB | produced | mirrored | verified |")
            print("|---|---|---|---|---|")
            for brokers in (1, 3):
                compare_memory(source, brokers, backlog)
            print("the goal is less than 64 MB more than idle")


if __name__ == "__main__":
    main()
