"""Which loads run on which cluster, and how the time limit is divided. Reads no clock."""

from dataclasses import dataclass

from ..rig.load import Load
from ..rig.systems import KAFKA, SIZES
from . import loads

#: Expected seconds on two cores, as (Vltava, Kafka), of the loads whose length the options do not set.
FIXED_SECONDS = {
    loads.LONE_RECORDS: (11, 12), loads.SIGSTOP: (10, 18), loads.SIGKILL: (4, 20), loads.FILE_WRITES: (18, 0),
    loads.ALLOCATIONS: (20, 0), loads.FIRST_SECONDS: (13, 0), loads.THREADS: (8, 0), loads.MANY_PARTITIONS: (45, 120),
}
#: Expected seconds for each broker, as (Vltava, Kafka), to prepare and to delete the topic that the rounds share.
PREPARATION_SECONDS = {loads.THOUSAND_PARTITIONS: (3, 10), loads.CATCH_UP: (2, 3)}
#: Warm-up leaves this much time for measurements that take longer than expected, by the number of brokers.
MARGIN_SECONDS = {1: 30, 3: 75}


@dataclass(frozen=True)
class Part:
    """The measurements of one system with one number of brokers."""

    system: str
    size: int
    #: The loads in the order of the run, with their expected seconds. Kafka's warm-up is not included.
    steps: dict[Load, float]

    def __str__(self) -> str:
        return f"{self.system}, {SIZES[self.size]}"

    @property
    def seconds(self) -> float:
        return sum(self.steps.values()) + 4 + (8 * self.size if self.system == KAFKA else 0)

    @property
    def spare_time_weight(self) -> float:
        """Kafka spends spare time on warming each JVM. Vltava needs it only if a load is slower than expected."""
        return self.seconds * self.size * (1.25 if self.system == KAFKA else 0.5)

    def seconds_after(self, load: Load) -> float:
        """The expected time of the loads that follow this one."""
        return sum(list(self.steps.values())[list(self.steps).index(load) + 1:])


def expected_seconds(system: str, size: int, load: Load, rounds: int, round_seconds: float,
                     sustained_seconds: float) -> float:
    if load is loads.SUSTAINED:
        return sustained_seconds + 15
    if load in FIXED_SECONDS:
        return FIXED_SECONDS[load][system == KAFKA]
    return rounds * (round_seconds + 1) + size * PREPARATION_SECONDS.get(load, (0, 0))[system == KAFKA]


def time_limit(parts: list[Part], seconds_left: float) -> float:
    """The seconds that the first part may take. A shortage is shared by all parts, and so is spare time."""
    needed = sum(part.seconds for part in parts)
    if seconds_left < needed:
        return seconds_left * parts[0].seconds / needed
    share = parts[0].spare_time_weight / sum(part.spare_time_weight for part in parts)
    return parts[0].seconds + (seconds_left - needed) * share


def describe(parts: list[Part], seconds_left: float, warm_up_limit_seconds: float) -> str:
    lines = []
    for index, part in enumerate(parts):
        limit = time_limit(parts[index:], seconds_left)
        spare = max(0, limit - part.seconds - MARGIN_SECONDS[part.size])
        warm_up = min(warm_up_limit_seconds, spare) if part.system == KAFKA else 0
        extra = f" and up to {warm_up:.0f} s of warm-up" if part.system == KAFKA else ""
        names = " ".join(load.name for load in part.steps)
        lines.append(f"{part}: about {part.seconds:.0f} s{extra}, limit {limit:.0f} s: {names}")
        seconds_left -= min(limit, part.seconds + warm_up)
    return "\n".join(lines)
