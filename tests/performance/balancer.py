"""Twelve brokers in three racks even out skewed partitions under load: how well, and at what cost to producers.

Needs Go:

    just bench balancer
"""

import argparse
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from confluent_kafka.admin import AdminClient, NewTopic

from harness import balancing, processes
from harness.history import read_all
from harness.log_files import assert_replicas_identical, partition_directory
from harness.processes import Cluster, binary

from .rig import client, programs
from .rig.load import Load
from .rig.results import Figures
from .rig.systems import VLTAVA, new_cluster

TOPIC = "skewed"
#: A record in this topic ends the load that runs beside the moves.
END_TOPIC = "end"
RACKS = 3
PARTITIONS_PER_BROKER = 6

MAX_SPREAD_PERCENT = 10
MAX_SLOWDOWN = 2
MOVES_TIMEOUT_SECONDS = 180

SETTINGS = {
    # The default suits brokers with gigabytes.
    "vltava.balancer.min.imbalance.bytes": str(1 << 20),
    "offsets.topic.num.partitions": "1",
}


def create_skew(cluster: Cluster, partitions: int, total_bytes: int) -> dict[tuple[int, int], bytes]:
    """Sizes follow a Zipf-Mandelbrot law, and the brokers with the lowest ids get the largest partitions."""
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap})
    for created in admin.create_topics([NewTopic(TOPIC, partitions, 3), NewTopic(END_TOPIC, 1, 3)]).values():
        created.result(30)
    cluster.wait_in_sync(TOPIC, END_TOPIC)
    replicas = balancing.assignment(cluster, TOPIC)
    ranked = sorted(replicas, key=lambda index: sorted(replicas[index]))
    weights = [1 / (ranked.index(index) + 6) for index in range(partitions)]
    records = total_bytes / 3 / len(balancing.filler(0, 0))
    return balancing.fill(cluster, TOPIC, [round(records * weight / sum(weights)) for weight in weights])


def replica_sizes(cluster: Cluster) -> dict[tuple[int, int], int]:
    """The bytes of each replica's segments, by broker and partition."""
    def size(broker_id: int, index: int) -> int:
        directory = partition_directory(cluster.broker(broker_id), TOPIC, index)
        return sum(segment.stat().st_size for segment in directory.glob("*.log"))

    return {(broker_id, index): size(broker_id, index)
            for index, replicas in balancing.assignment(cluster, TOPIC).items() for broker_id in replicas}


def spread(cluster: Cluster, sizes: dict[tuple[int, int], int]) -> tuple[float, str]:
    """The difference between the fullest and the emptiest broker in percent of the mean, and the same in words."""
    totals = [sum(size for (owner, _), size in sizes.items() if owner == broker.node_id) for broker in cluster.brokers]
    percent = 100 * (max(totals) - min(totals)) / statistics.mean(totals)
    return percent, f"{percent:.1f} % ({min(totals) / 1e6:.1f} to {max(totals) / 1e6:.1f} MB)"


@contextmanager
def under_load(cluster: Cluster, load: Load, seconds: float, **overrides: object) -> Iterator[Figures]:
    """The body runs at the start of the measured time. The figures are filled in when the load has ended."""
    figures: Figures = {}
    with client.start(cluster.bootstrap, TOPIC, load, seconds + 40, seconds=seconds, warm_up_seconds=3,
                      drain_seconds=15, **overrides) as running:
        running.expect("start")
        yield figures
        running.expect("end")
        figures.update(running.expect("result"))
    assert figures["drained"], "some records were not acknowledged"


def latencies(figures: Figures) -> str:
    return ", ".join(f"{name} {figures[f'ack_{name}_ms']:.1f} ms" for name in ("p50", "p99", "max")) + \
        f" ({figures['records']:.0f} records)"


def verify(cluster: Cluster, partitions: int, filled: dict[tuple[int, int], bytes], loads: list[Figures]) -> int:
    """The load's consumer has checked its records as they arrived. This reads them again, and stops the brokers."""
    log = read_all(cluster.bootstrap, TOPIC, partitions)
    assert all(log.get(at) == value for at, value in filled.items()), "a record was lost or changed"
    # Each load first writes one record to every partition.
    expected = len(filled) + sum(figures["records_sent"] + partitions for figures in loads)
    assert len(log) == expected, f"the topic has {len(log)} records, and {expected} were acknowledged"
    for index, replicas in balancing.assignment(cluster, TOPIC).items():
        racks = {cluster.broker(broker_id).settings["broker.rack"] for broker_id in replicas}
        assert len(racks) == len(replicas) == RACKS, f"partition {index} is on brokers {replicas}"
    for broker in cluster.brokers:
        broker.stop()
    assert_replicas_identical(cluster, TOPIC, partitions)
    return len(log)


def run(cluster: Cluster, options: argparse.Namespace) -> bool:
    """Returns whether the goals are met."""
    partitions = PARTITIONS_PER_BROKER * options.brokers
    load = Load(TOPIC, "steady", rate=options.rate, partitions=partitions, record_bytes=256)
    filled = create_skew(cluster, partitions, options.megabytes * 1_000_000)
    with under_load(cluster, load, options.seconds) as at_rest:
        pass
    before = replica_sizes(cluster)
    print(f"spread of bytes before: {spread(cluster, before)[1]}")
    print(f"produce without moves: {latencies(at_rest)}", flush=True)

    with under_load(cluster, load, MOVES_TIMEOUT_SECONDS + 5, backlog_topic=END_TOPIC, backlog_records=1) as moving:
        began = time.monotonic()
        subprocess.run([binary(), "brokers", "rebalance", "--bootstrap-server", cluster.bootstrap], check=True,
                       capture_output=True, timeout=MOVES_TIMEOUT_SECONDS)
        seconds = time.monotonic() - began
        balancing.fill(cluster, END_TOPIC, [1])
    cluster.wait_in_sync(TOPIC)
    after, moves = replica_sizes(cluster), balancing.status(cluster)["completed_moves"]
    copies = [size for replica, size in after.items() if replica not in before]
    percent, described = spread(cluster, after)
    slowdown = moving["ack_p99_ms"] / at_rest["ack_p99_ms"]
    print(f"produce during the moves: {latencies(moving)}")
    print(f"{moves} moves in {seconds:.1f} s made {len(copies)} new replicas with {sum(copies) / 1e6:.1f} MB, "
          f"of {sum(after.values()) / 1e6:.1f} MB in total")
    print(f"spread of bytes after: {described}; the goal is {MAX_SPREAD_PERCENT} %")
    print(f"p99 during the moves: {slowdown:.2f} ×; the goal is {MAX_SLOWDOWN} ×", flush=True)
    print(f"{verify(cluster, partitions, filled, [at_rest, moving])} records verified, and all replicas are identical")
    return bool(percent <= MAX_SPREAD_PERCENT and slowdown <= MAX_SLOWDOWN)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--brokers", type=int, default=12, choices=range(2 * RACKS, 25, RACKS))
    parser.add_argument("--megabytes", type=int, default=1000, help="of all replicas together (1000)")
    parser.add_argument("--rate", type=int, default=500, help="records of 256 bytes per second (500)")
    parser.add_argument("--seconds", type=int, default=15, help="measured without moves (15)")
    parser.add_argument("--set", action="append", default=[], metavar="NAME=VALUE", help="a setting of all nodes")
    options = parser.parse_args()
    if min(options.megabytes, options.rate, options.seconds) < 1 or not all("=" in each for each in options.set):
        parser.error("numbers must be positive, and settings NAME=VALUE")
    programs.build_load_program()
    racks = [f"rack-{index % RACKS}" for index in range(options.brokers)]
    with tempfile.TemporaryDirectory() as directory:
        cluster = new_cluster(VLTAVA, Path(directory), options.brokers, {}, separate_controller=True, racks=racks)
        for node in cluster.nodes:
            node.settings |= SETTINGS | dict(each.split("=", 1) for each in options.set)
        with processes.running(cluster):
            is_met = run(cluster, options)
    sys.exit(0 if is_met else "a goal is not met")


if __name__ == "__main__":
    main()
