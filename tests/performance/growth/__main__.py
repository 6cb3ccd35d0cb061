"""A broker's CPU time and memory for each kind of object, at a usual number and at ten times it.

    just bench growth [KIND ...] [--scale 1.0]

Prints a Markdown table, and fails if ten times the objects cost more than 15 times as much.
tests/performance/README.md has the method. VLTAVA_BINARY names the broker.
"""

import argparse
import resource
import shutil
import sys
import tempfile
from pathlib import Path
from typing import NamedTuple

from harness.processes import Cluster, cpu_seconds, running

from ..rig.probes import anonymous_bytes
from .kinds import KINDS, TIMEOUT, Kind

FACTOR = 10
MAX_RATIO = 15
MIB = 1 << 20
#: The allocator reuses freed memory and grows in steps, so a smaller increase says nothing about the objects.
MEMORY_RESOLUTION_BYTES = MIB

SETTINGS = {
    # Flushes would add time, and the same cost for each object.
    "vltava.durability": "page-cache",
    # One coordinator of each kind holds all objects.
    "offsets.topic.num.partitions": "1",
    "transaction.state.log.num.partitions": "1",
    "group.initial.rebalance.delay.ms": "0",
    "group.consumer.session.timeout.ms": "600000",
    "group.consumer.max.session.timeout.ms": "600000",
    "group.share.session.timeout.ms": "600000",
    "group.share.max.session.timeout.ms": "600000",
}


class Cost(NamedTuple):
    cpu_seconds: float
    memory_bytes: int


def measure(kind: Kind, count: int, parent: Path | None) -> Cost:
    """Runs the workload on a new broker."""
    with tempfile.TemporaryDirectory(dir=parent) as directory:
        cluster = Cluster(Path(directory), 1, False, None, None, None, **SETTINGS, **kind.settings)
        broker = cluster.broker(1)
        with running(cluster), broker.connect(TIMEOUT) as connection:
            phases = kind.workload(broker, connection, count)
            next(phases)
            before = Cost(cpu_seconds(broker.pid), anonymous_bytes(broker.pid))
            next(phases)
            memory = anonymous_bytes(broker.pid)
            next(phases, None)
            return Cost(cpu_seconds(broker.pid) - before.cpu_seconds, memory - before.memory_bytes)


def memory_directory() -> Path | None:
    """A file system without disk waits, if there is one with room. They would be most of a run's time."""
    path = Path("/dev/shm")
    return path if path.is_dir() and shutil.disk_usage(path).free >= 2048 * MIB else None


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="just bench growth", description=__doc__,
                                     formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("kinds", nargs="*", metavar="KIND", help=f"default: all of {', '.join(KINDS)}")
    parser.add_argument("--scale", type=float, default=1.0, help="multiplies every usual number")
    parser.add_argument("--directory", type=Path, default=memory_directory(),
                        help="where the brokers keep their data (default: /dev/shm, or else the temporary directory)")
    arguments = parser.parse_args()
    if unknown := [name for name in arguments.kinds if name not in KINDS]:
        parser.error(f"unknown kind {', '.join(unknown)}; choose from {', '.join(KINDS)}")
    if not 0 < arguments.scale <= 10:
        parser.error("--scale must be above 0 and at most 10")
    return arguments


def main() -> None:
    arguments = parse_arguments()
    _, most_files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most_files, most_files))
    print("| kind | usual number | CPU, ms | at ten times | ratio | memory, MiB | at ten times | ratio |")
    print("|---|---|---|---|---|---|---|---|", flush=True)
    missed = []
    for name in arguments.kinds or KINDS:
        kind = KINDS[name]
        count = max(1, round(kind.usual * arguments.scale))
        # The short run is the noisier one, so it is made before and after the long one.
        before, tenfold, after = (measure(kind, size, arguments.directory) for size in (count, FACTOR * count, count))
        usual = Cost((before.cpu_seconds + after.cpu_seconds) / 2, (before.memory_bytes + after.memory_bytes) // 2)
        cpu_ratio = tenfold.cpu_seconds / usual.cpu_seconds
        memory_ratio = tenfold.memory_bytes / max(usual.memory_bytes, MEMORY_RESOLUTION_BYTES)
        shown_ratio = f"{memory_ratio:.1f}" if usual.memory_bytes >= MEMORY_RESOLUTION_BYTES else "–"
        print(f"| {name} | {count:,} | {usual.cpu_seconds * 1000:,.0f} | {tenfold.cpu_seconds * 1000:,.0f} "
              f"| {cpu_ratio:.1f} | {usual.memory_bytes / MIB:.1f} | {tenfold.memory_bytes / MIB:.1f} "
              f"| {shown_ratio} |", flush=True)
        missed += [f"{name} ({what})" for what, ratio in (("CPU", cpu_ratio), ("memory", memory_ratio))
                   if ratio > MAX_RATIO]
    if missed:
        sys.exit(f"ten times the objects cost more than {MAX_RATIO} times as much: {', '.join(missed)}")


if __name__ == "__main__":
    main()
