"""The speed goals, judged on medians. Each is a goal for `flush`, the default mode."""

from collections.abc import Iterator
from dataclasses import dataclass

from . import loads
from .loads import FLUSH, KAFKA, LIMITS, PAGE_CACHE, Load
from .results import Results


@dataclass(frozen=True)
class Goal:
    title: str
    #: None if a figure that it needs was not measured.
    value: float | None
    bound: float
    at_least: bool = False
    #: A system that does not keep up with a fixed rate misses the goal, whatever its figure.
    falls_behind: bool = False

    @property
    def met(self) -> bool:
        if self.value is None or self.falls_behind:
            return False
        return self.value >= self.bound if self.at_least else self.value <= self.bound


def goals(results: Results) -> Iterator[Goal]:
    def relative(load: Load, figure: str, what: str, other: str, bound: float, at_least: bool = False) -> Goal:
        value = ratio(results.median(FLUSH, load.name, figure), results.median(other, load.name, figure))
        title = f"{load.title}: {what} ÷ {'Kafka' if other == KAFKA else f'`{other}`'}"
        if results.falls_behind(other, load.name):
            title += ", which falls behind"
        return Goal(title, value, bound, at_least, results.falls_behind(FLUSH, load.name))

    large = loads.LARGE_BATCHES
    yield relative(large, "records_per_second", "records/s", KAFKA, 3, at_least=True)
    disk = results.median(LIMITS, LIMITS, "disk_three_copies_mb_per_second")
    disk_records = ratio(disk, large.record_bytes / 1e6)
    yield Goal(f"{large.title}: records/s ÷ the disk's limit for three copies",
               ratio(results.median(FLUSH, large.name, "records_per_second"), disk_records), 0.8, at_least=True)
    yield relative(loads.SMALL_BATCHES, "records_per_second", "records/s", PAGE_CACHE, 0.7, at_least=True)
    yield relative(loads.SMALL_RECORDS, "records_per_second", "records/s", KAFKA, 1.3, at_least=True)
    for load in loads.FIXED_RATES:
        yield relative(load, "p99_ms", "p99", KAFKA, 0.25)
        if load.partitions >= 100:
            yield relative(load, "p99_ms", "p99", PAGE_CACHE, 2)
    for load in loads.FIXED_RATES:
        yield relative(load, "cpu_us_per_record", "CPU per record", KAFKA, 0.4)
    yield Goal("highest resident memory ÷ Kafka", ratio(peak_memory(results, FLUSH), peak_memory(results, KAFKA)), 0.1)
    yield Goal(loads.LONE_RECORDS.title, results.median(FLUSH, loads.LONE_RECORDS.name, "calls_per_record"), 30)
    for figure, what, bound in MANY_PARTITIONS_FIGURES:
        yield Goal(f"{loads.MANY_PARTITIONS.title}: {what}",
                   results.median(FLUSH, loads.MANY_PARTITIONS.name, figure), bound)


MANY_PARTITIONS_FIGURES = [
    ("first_seconds", "creation to a record in each, s", 11),
    ("second_seconds", "one more record in each, s", 2.75),
    ("after_kill_seconds", "the same just after SIGKILL, s", 3.75),
    ("added_by_kill_seconds", "added by SIGKILL, s", 1),
]


def peak_memory(results: Results, system: str) -> float | None:
    """The highest median among the loads that all systems run."""
    medians = [results.median(system, load.name, "memory_mb") for load in loads.THROUGHPUT + loads.FIXED_RATES]
    return max((median for median in medians if median is not None), default=None)


def ratio(numerator: float | None, denominator: float | None) -> float | None:
    return numerator / denominator if numerator is not None and denominator else None
