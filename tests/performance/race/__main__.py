"""Kafka's own tools on Vltava in both durability modes and on a warmed Apache Kafka, in alternating rounds.

tests/performance/README.md has the method. VLTAVA_BINARY names the broker. The slow disk needs root.
Tables go to standard output and single rounds to standard error. A missed goal does not change the exit status.
"""

import argparse
import signal
from contextlib import ExitStack, nullcontext
from dataclasses import replace
from itertools import product

from ..rig import programs, warm_pages
from ..rig.brokers import started
from ..rig.markdown import progress
from ..rig.options import argument_parser, positive
from ..rig.results import Results
from ..rig.slow_device import DISKS, FAST, directory_on
from ..rig.systems import SIZES, SYSTEMS
from . import cases, report, rounds, tools

#: The rounds may touch every block in time, so this much must fit into memory.
SLOW_DISK_BYTES = 8 << 30
#: Kafka compiles most of its code during the first load.
FIRST_WARM_UP_FACTOR = 4


def parse_options() -> argparse.Namespace:
    parser = argument_parser("race", __doc__)
    add = parser.add_argument
    add("--brokers", nargs="+", type=int, choices=SIZES, default=list(SIZES), help="also the replication factor")
    add("--disks", nargs="+", choices=DISKS, default=DISKS, help="a write to the slow disk takes 1 ms")
    add("--loads", nargs="+", choices=cases.BY_NAME, default=list(cases.BY_NAME), help="in this order")
    add("--rounds", type=positive, default=3, help="for each load and system")
    add("--scale", type=float, default=1, help="multiplies the records of a round")
    add("--kafka-warm-up", type=float, default=15, metavar="SECONDS",
        help=f"the limit for each load and broker, times {FIRST_WARM_UP_FACTOR} for the first load")
    add("--warm-pages", type=int, default=3, metavar="GIB", help="the pool of warm pages; 0 is none")
    return parser.parse_args()


def race(client: tools.Tools, size: int, disk: str, options: argparse.Namespace) -> None:
    """Prints the tables of the loads that finished, even after a failure."""
    scale = options.scale * (1 if size == 1 else 0.5) * (1 if disk == FAST else 0.5)
    results = Results()
    finished: list[cases.Case] = []
    with directory_on(disk, options.directory, SLOW_DISK_BYTES) as directory, ExitStack() as stack:
        overrides = {"log.retention.check.interval.ms": "200", **dict(options.override)}
        systems = [stack.enter_context(started(system, directory, size, overrides, deletes_topics=True))
                   for system in SYSTEMS]
        try:
            for name in options.loads:
                case = replace(cases.BY_NAME[name], records=max(1, round(cases.BY_NAME[name].records * scale)))
                warm_up_seconds = options.kafka_warm_up * size * (1 if finished else FIRST_WARM_UP_FACTOR)
                # Heaps and the slow disk keep pages of the pool, so each load gets a new one.
                with warm_pages.pool(options.warm_pages) if options.warm_pages else nullcontext():
                    progress(f"{name}, {SIZES[size]}, {disk} disk: warm-up")
                    for brokers in systems:
                        rounds.warm_up(client, brokers, case, warm_up_seconds)
                    progress(f"{name}: measured rounds")
                    results.samples += [rounds.measure(client, brokers, case) for brokers in systems * options.rounds]
                finished.append(case)
        finally:
            if finished:
                tables = report.render(results, finished, has_goals=(size, disk) == (1, FAST))
                print(f"\n### {SIZES[size].capitalize()}, {disk} disk\n{tables}", flush=True)


def main() -> None:
    options = parse_options()
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    print(f"Apache Kafka {programs.fetch_kafka()} and its tools. Rounds for each figure: {options.rounds}.", flush=True)
    with tools.start() as client:
        for size, disk in product(options.brokers, options.disks):
            race(client, size, disk, options)


if __name__ == "__main__":
    main()
