"""The systems and the loads of the alternating rounds."""

from dataclasses import dataclass, replace
from enum import Enum

from ...rig.load import Client, Load
from ...rig.systems import FLUSH, KAFKA
from .. import loads

KAFKA_FLUSH, BASELINE = "kafka-flush", "baseline"
#: In the order of a round.
SYSTEMS = [FLUSH, BASELINE, KAFKA_FLUSH, KAFKA]
KAFKAS = (KAFKA, KAFKA_FLUSH)
VLTAVAS = (FLUSH, BASELINE)


class Disk(Enum):
    LOCAL = "local"
    #: The local disk, with the limits of `volume.py`.
    LIMITED = "limited"
    #: The same, and the journal is on a second device with those limits.
    TWO_LIMITED = "two-limited"
    #: The disk of `slow_device.py`.
    SLOW = "slow"


@dataclass(frozen=True)
class Case:
    load: Load
    #: What runs beside `flush`, unless `--systems` chooses. All systems on all loads would take too long.
    others: tuple[str, ...] = (BASELINE,)
    disk: Disk = Disk.LOCAL

    @property
    def name(self) -> str:
        return self.load.name


def cheap(name: str, title: str, batch_bytes: int, connections: int = 8, lz4: bool = False) -> Load:
    return Load(name, title, batch_bytes=batch_bytes, lz4=lz4, client=Client.CHEAP, connections=connections)


ONE_RECORD = Case(cheap("cheap-1kib", "one 1 KiB record", 1024), KAFKAS)
ONE_CONNECTION = Case(cheap("cheap-16kib-1", "16 KiB, one connection", 16384, connections=1), (BASELINE, KAFKA))
SMALL_BATCHES = Case(cheap("cheap-16kib", "16 KiB", 16384), (BASELINE, *KAFKAS))
LZ4 = Case(cheap("cheap-lz4", "16 KiB, lz4", 16384, lz4=True), (KAFKA,))
LARGE_BATCHES = Case(cheap("cheap-1mb", "1 MB", 1_000_000), KAFKAS)
CHEAP = [ONE_RECORD, ONE_CONNECTION, SMALL_BATCHES, LZ4, LARGE_BATCHES]

JAVA = Case(Load("java", "Java's producer", batch_bytes=16384, client=Client.JAVA), KAFKAS)
FRANZ = Case(replace(loads.SMALL_BATCHES, name="franz-16kib", title="franz-go, 16 KiB"), (KAFKA,))
FIXED_RATE = Case(replace(loads.HIGH_RATE, name="franz-20k"), KAFKAS)


def on_volume(case: Case, name: str, title: str, others: tuple[str, ...], partitions: int = 6) -> Case:
    load = replace(case.load, name=name, title=f"limited volume, {title}", partitions=partitions)
    return Case(load, others, Disk.LIMITED)


#: Kafka without flushes would write only to the page cache, which the limits do not reach.
VOLUME = [
    on_volume(ONE_CONNECTION, "volume-16kib-1", "16 KiB, one connection", (BASELINE,)),
    Case(replace(ONE_CONNECTION.load, name="volume-journal", title="two limited volumes, 16 KiB, one connection"), (),
         Disk.TWO_LIMITED),
    on_volume(SMALL_BATCHES, "volume-16kib", "16 KiB", (BASELINE, KAFKA_FLUSH)),
    on_volume(SMALL_BATCHES, "volume-100p", "16 KiB, 100 partitions", (BASELINE,), partitions=100),
    on_volume(LARGE_BATCHES, "volume-1mb", "1 MB", ()),
]
BEHIND = Case(Load("behind", "limited volume, ten consumers 30 s behind", rate=20_000), (BASELINE,), Disk.LIMITED)

SLOW_SYNCS = [
    Case(replace(load, name=f"slow-{load.name}", title=f"2 ms writes, {load.title}"), (BASELINE, KAFKA_FLUSH),
         Disk.SLOW)
    for load in (loads.LOW_RATE, loads.HIGH_RATE)
]

CHECKPOINTS = Case(Load("during-checkpoints", "during journal checkpoints", rate=2000, partitions=1000))
DELETION = Case(Load("during-deletion", "during a deletion", rate=2000))
COMPACTION = Case(Load("during-compaction", "during compaction", rate=2000))
SCRUBBING = Case(Load("during-scrubbing", "during scrubbing", rate=2000))
CATCH_UP = Case(Load("during-catch-up", "during a follower's catch-up", rate=2000))
UPLOADS = Case(Load("during-uploads", "during uploads", rate=2000))
#: These do not apply to Kafka.
BACKGROUND = [CHECKPOINTS, DELETION, COMPACTION, SCRUBBING, CATCH_UP, UPLOADS]

#: In the order of a run. Latency comes first, before bulk loads have used the disk.
ALL = [FIXED_RATE, *SLOW_SYNCS, *CHEAP, JAVA, FRANZ, *VOLUME, BEHIND, *BACKGROUND]
#: Names for `--loads` that stand for several loads.
GROUPS = {"disks": ALL, "cheap": CHEAP, "real": [JAVA, FRANZ, FIXED_RATE], "volume": [*VOLUME, BEHIND],
          "slow": SLOW_SYNCS, "background": BACKGROUND}
NAMES = [*GROUPS, *(case.name for case in ALL)]


def choose(names: list[str], systems: list[str] | None, has_baseline: bool,
           connections: int | None) -> dict[Case, list[str]]:
    """The systems of each chosen case."""
    named = {case.name for name in names for case in GROUPS.get(name, [])} | set(names)
    chosen = {}
    for case in ALL:
        wanted = set(systems or [FLUSH, *case.others]) - (set() if has_baseline else {BASELINE})
        applicable = [each for each in SYSTEMS if each in wanted and (each in VLTAVAS or case not in BACKGROUND)]
        if case.name in named and applicable:
            if connections and case.load.connections > 1:
                case = replace(case, load=replace(case.load, connections=connections))
            chosen[case] = applicable
    return chosen
