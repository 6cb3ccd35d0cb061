"""The speed goals, judged on medians. Each is a goal for `flush`, the default mode."""

from collections.abc import Iterator
from dataclasses import dataclass, replace

from ..rig.load import Load
from ..rig.results import Results, is_compiling
from ..rig.systems import FLUSH, KAFKA, PAGE_CACHE
from . import loads
from .loads import LIMITS

#: Heap allocations per batch of commit c0fdbb1. The goal is a quarter of each.
BASELINE_ALLOCATIONS = {loads.LONE_RECORDS: 114, loads.SMALL_BATCHES: 36, loads.THOUSAND_PARTITIONS: 35}


@dataclass(frozen=True)
class DiskGoals:
    """The goals of the alternating rounds on one broker."""

    #: Records per second ÷ Kafka, at least. Reaching `share_of_disk` of the disk's own rate also meets the goal.
    throughput: float = 2
    share_of_disk: float = 0.9
    #: The share of a limited volume's bandwidth that records get, at least.
    share_of_volume: float = 0.8
    #: Each of these is a ratio to Kafka, at most.
    cpu: float = 0.25
    p99: float = 0.5
    memory: float = 0.1
    #: Bytes at the device for each byte produced, at most, in batches of 16 KiB or more.
    bytes_per_byte: float = 1.2
    #: The p99 of acknowledgements during background I/O ÷ that of a quiet broker, at most.
    background_p99: float = 1.5


DISK_GOALS = DiskGoals()


@dataclass(frozen=True)
class Goal:
    title: str
    #: None if a figure that it needs was not measured.
    value: float | None
    bound: float
    at_least: bool = False
    #: A system that does not keep up with a fixed rate misses the goal, whatever its figure.
    falls_behind: bool = False
    #: The figure is relative to a Kafka that was not warm.
    compiling: bool = False
    #: "the client" or "the disk", if the evidence shows that it limited the throughput.
    limited_by: str | None = None
    #: The figure is a ratio, and at least one side of it was measured only once.
    single_round: bool = False

    @property
    def met(self) -> bool:
        if self.value is None or self.falls_behind:
            return False
        return self.value >= self.bound if self.at_least else self.value <= self.bound


def goals(results: Results, size: int) -> Iterator[Goal]:
    """`results` are those with `size` brokers."""
    def relative(load: Load, figure: str, what: str, other: str, bound: float, at_least: bool = False) -> Goal:
        value = ratio(results.median(FLUSH, load.name, figure), results.median(other, load.name, figure))
        title = f"{load.title}: {what} ÷ {'Kafka' if other == KAFKA else f'`{other}`'}"
        if results.falls_behind(other, load.name):
            title += ", which falls behind"
        return Goal(title, value, bound, at_least, results.falls_behind(FLUSH, load.name),
                    is_compiling(results.of(other, load.name)),
                    single_round=results.has_single_round([FLUSH, other], load.name, figure))

    def absolute(load: Load, figure: str, what: str, bound: float) -> Goal:
        return Goal(f"{load.title}: {what}", results.median(FLUSH, load.name, figure), bound)

    for load in loads.THROUGHPUT:
        goal = relative(load, "records_per_second", "records/s", KAFKA, 1.5, at_least=True)
        yield replace(goal, limited_by=limited_by(results, FLUSH, load))
    for load in loads.THROUGHPUT:
        yield relative(load, "cpu_us_per_record", "CPU per record", KAFKA, 0.5)
    for load in (loads.LOW_RATE, loads.HIGH_RATE, loads.THOUSAND_PARTITIONS):
        yield relative(load, "p99_ms", "p99", KAFKA, 0.25)
    yield Goal("highest resident memory ÷ Kafka", ratio(peak_memory(results, FLUSH), peak_memory(results, KAFKA)), 0.1)
    if size == 1:
        return

    lone = loads.LONE_RECORDS
    yield absolute(lone, "calls_per_record", "system calls", 25)
    yield absolute(lone, "switches_per_record", "voluntary thread switches", 12)
    floor = results.median(FLUSH, lone.name, "floor_ms")
    for figure, what in [("ack_p50_ms", "acknowledgement"), ("p50_ms", "end-to-end")]:
        yield Goal(f"{lone.title}: {what} p50 ÷ the floor", ratio(results.median(FLUSH, lone.name, figure), floor), 3,
                   single_round=True)
    yield absolute(loads.FILE_WRITES, "writes_per_batch", "file writes per batch and replica", 0.2)
    yield relative(loads.THOUSAND_PARTITIONS, "p99_ms", "p99", PAGE_CACHE, 2)
    for load, baseline in BASELINE_ALLOCATIONS.items():
        yield absolute(loads.ALLOCATIONS, f"{load.name}_per_batch", load.title, baseline / 4)
    yield replace(absolute(loads.FIRST_SECONDS, "first_to_steady", "first p99 ÷ steady p99", 2), single_round=True)
    for figure, what, bound in MANY_PARTITIONS_FIGURES:
        yield absolute(loads.MANY_PARTITIONS, figure, what, bound)


def limited_by(results: Results, system: str, load: Load) -> str | None:
    """What other than the brokers limited a load at full speed, if the evidence shows it."""
    def median(figure: str) -> float:
        return results.median(system, load.name, figure) or 0

    if not median("stored_mb_per_second"):
        return None
    # Bytes that a broker writes twice count once, and bytes that stay in the page cache do not count.
    useful = min(median("stored_mb_per_second"), median("disk_mb_per_second"))
    if (disk := disk_mb_per_second(results)) and useful >= 0.8 * disk and median("disk_busy_percent") >= 70:
        return "the disk"
    if median("idle_percent") < 15 and median("client_cores") >= 2 * median("broker_cores"):
        return "the client"
    return None


def disk_mb_per_second(results: Results) -> float | None:
    """The best rate of the disk without a broker. A slow probe must not excuse a slow broker."""
    return max((3 * each for each in results.values(LIMITS, LIMITS, "disk_three_copies_mb_per_second")), default=None)


MANY_PARTITIONS_FIGURES = [
    ("first_seconds", "creation to a record in each, s", 8),
    ("second_seconds", "one more record in each, s", 2.75),
    ("after_kill_seconds", "the same just after SIGKILL, s", 3.75),
    ("added_by_kill_seconds", "added by SIGKILL, s", 1),
]


def peak_memory(results: Results, system: str, among: list[Load] = loads.ON_ONE_BROKER) -> float | None:
    """The highest median, by default among the loads that all systems run."""
    medians = [results.median(system, load.name, "memory_mb") for load in among]
    return max((median for median in medians if median is not None), default=None)


def ratio(numerator: float | None, denominator: float | None) -> float | None:
    return numerator / denominator if numerator is not None and denominator else None
