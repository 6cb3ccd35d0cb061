"""A fixed rate over thousands of partitions: on one steady broker, or on three through a rolling restart and a kill.

tests/performance/README.md has the method. VLTAVA_BINARY names the broker. The slow disk needs root.
The command fails if an acknowledged record is missing. A missed goal does not change the exit status.
"""

import argparse
import asyncio
import selectors
import signal
from itertools import product
from typing import NamedTuple

from ..rig import device, programs
from ..rig.brokers import Brokers, started
from ..rig.markdown import progress
from ..rig.options import argument_parser, positive
from ..rig.slow_device import DISKS, SLOW, directory_on
from ..rig.systems import FLUSH, KAFKA, SIZES, SYSTEMS
from . import restarts, steady
from .producer import Producer

#: Large enough that the free space does not limit the journal.
SLOW_DISK_BYTES = 200 << 30


class Shape(NamedTuple):
    """Each field has an option of the same name."""

    brokers: int
    partitions: int
    mb_per_second: int
    fill_mb: int
    seconds: int


RESTARTS = "restarts"
#: A steady load lasts long enough to include a checkpoint of the recovery points.
LOADS = {
    RESTARTS: Shape(brokers=3, partitions=2000, mb_per_second=5, fill_mb=2000, seconds=10),
    "2000p": Shape(brokers=1, partitions=2000, mb_per_second=50, fill_mb=400, seconds=75),
    "5000p": Shape(brokers=1, partitions=5000, mb_per_second=10, fill_mb=400, seconds=75),
}


def parse_options() -> argparse.Namespace:
    parser = argument_parser("wide", __doc__)
    parser.add_argument("--loads", nargs="+", choices=LOADS, default=[RESTARTS], help="each gets new brokers")
    parser.add_argument("--systems", nargs="+", choices=SYSTEMS, default=[FLUSH], help="one runs at a time")
    parser.add_argument("--disk", choices=DISKS, default=SLOW, help="a write to the slow disk takes 1 ms")
    add = parser.add_argument_group("changes to the loads", argument_default=argparse.SUPPRESS).add_argument
    add("--brokers", type=int, choices=SIZES, help="also the replication factor")
    add("--partitions", type=positive)
    add("--mb-per-second", type=positive)
    add("--fill-mb", type=int, help="what each broker stores before the measurement")
    add("--seconds", type=positive, help="the length of a steady load, or of the pause between restarts")
    options = parser.parse_args()
    if RESTARTS in options.loads and vars(options).get("brokers") == 1:
        parser.error(f"the load {RESTARTS} needs three brokers")
    return options


async def measure(brokers: Brokers, load: str, shape: Shape, disk: str) -> None:
    title = (f"{shape.mb_per_second} MB/s over {shape.partitions:,} partitions: `{brokers.system}`, "
             f"{SIZES[shape.brokers]}, {disk} disk")
    progress(f"{title}: filling")
    producer = Producer(brokers, shape.partitions)
    await producer.fill(shape.fill_mb * 1e6 / shape.partitions, records_per_batch=64 if load == RESTARTS else 2)
    device.settle(brokers.log_dir, most_seconds=10)
    progress("measuring")
    if load == RESTARTS:
        table = await restarts.measure(brokers, producer, shape.mb_per_second * 1e6, shape.seconds)
    else:
        has_goals = (brokers.system, shape.brokers, disk) == (FLUSH, 1, SLOW)
        table = await steady.measure(brokers, producer, shape.mb_per_second * 1e6, shape.seconds, has_goals)
    print(f"### {title}\n{table}\n", flush=True)
    brokers.require_healthy(producer.topic)
    checked = producer.ledger.check(brokers.cluster)
    brokers.cluster.assert_no_panic()
    print(f"All {checked:,} acknowledged batches are at their offsets, unchanged.\n", flush=True)


def main() -> None:
    options = parse_options()
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    if KAFKA in options.systems:
        programs.fetch_kafka()
    for load, system in product(options.loads, options.systems):
        shape = LOADS[load]._replace(**{name: value for name, value in vars(options).items() if name in Shape._fields})
        with (directory_on(options.disk, options.directory, SLOW_DISK_BYTES) as directory,
              started(system, directory, shape.brokers, dict(options.override), False) as brokers,
              # epoll would round each sleep up to a millisecond, which would count as latency.
              asyncio.Runner(loop_factory=lambda: asyncio.SelectorEventLoop(selectors.SelectSelector())) as runner):
            runner.run(measure(brokers, load, shape, options.disk))


if __name__ == "__main__":
    main()
