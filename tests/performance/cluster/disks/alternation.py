"""Keeps the systems up, and runs each load on them in turn. A round that fails is recorded, and the run goes on."""

import shutil
import tempfile
import time
from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import dataclass, field, replace
from functools import cache, partial
from pathlib import Path

from harness.loop_disk import file_system
from harness.object_store import FileStore

from ...rig import device, slow_device, warm_pages
from ...rig.brokers import Brokers
from ...rig.results import Figures, Sample
from ...rig.systems import FLUSH, KAFKA
from .. import limits
from ..loads import LIMITS, SLOW_DISK
from ..measurements import Window
from ..run import Run
from . import background, cases, rounds
from .background import Stream
from .cases import BASELINE, KAFKA_FLUSH, KAFKAS, Case, Disk
from .java import JavaProducer

#: Expected seconds of a round beyond its load, for the topic, the writeback and the deletion.
OVERHEAD_SECONDS = {KAFKA: 4.0, KAFKA_FLUSH: 2.5}
VLTAVA_OVERHEAD_SECONDS = 1.5
JAVA_WARM_UP_ROUNDS = 4
SLOW_WRITE_MICROSECONDS = 2000
#: Only the blocks that were written take memory. On a small disk, a broker would not buffer appends.
SLOW_DISK_BYTES = 16 << 30
FLUSH_EACH_BATCH = (("flush.messages", 1),)


def expected_seconds(chosen: dict[Case, list[str]], rounds: int, window: Window) -> float:
    """Without Kafka's warm-up."""
    def one_round(case: Case, system: str) -> float:
        seconds = window.warm_up_seconds + window.seconds + OVERHEAD_SECONDS.get(system, VLTAVA_OVERHEAD_SECONDS)
        return seconds * (2 if case in cases.BACKGROUND else 1)

    return rounds * sum(one_round(case, system) for case, systems in chosen.items() for system in systems)


@dataclass
class Alternation:
    run: Run
    chosen: dict[Case, list[str]]
    window: Window
    baseline: Path | None
    warm_gibibytes: int
    #: The time limit, on the clock of `time.monotonic`.
    deadline: float
    java: JavaProducer = field(default_factory=JavaProducer)
    #: Removes what lasts for all loads.
    resources: ExitStack = field(default_factory=ExitStack)
    #: The brokers by system and directory, each with what removes it.
    shared: dict[tuple[str, Path], tuple[Brokers, ExitStack]] = field(default_factory=dict)
    slow_directory: Path | None = None

    def execute(self) -> None:
        with self.resources:
            self.resources.callback(self.java.close)
            if any(case.disk is Disk.SLOW for case in self.chosen):
                self.run.record(Sample(LIMITS, SLOW_DISK, brokers=1), self.mount_slow_disk)
            if on_kafka := [case for case, systems in self.chosen.items() if set(systems) & set(KAFKAS)]:
                self.prepare("Kafka's warm-up", partial(self.warm_up_kafka, on_kafka))
            # After the warm-up, so that Kafka's heap takes none of these pages.
            if self.warm_gibibytes:
                self.prepare("warm pages", lambda: self.resources.enter_context(warm_pages.pool(self.warm_gibibytes)))
            if on_kafka:
                self.run.record(Sample(LIMITS, LIMITS, brokers=1), partial(limits.measure, self.run.directory))
            for case, systems in self.chosen.items():
                with ExitStack() as stack:
                    self.measure(case, {system: self.round(case, system, stack) for system in systems})

    def prepare(self, name: str, step: Callable[[], None]) -> None:
        def without_figures() -> Figures:
            step()
            return {}

        self.run.record(Sample("preparation", name, brokers=1), without_figures)

    def measure(self, case: Case, turns: dict[str, Callable[[], Figures]]) -> None:
        if case is cases.JAVA:
            system = next(iter(turns))
            for _ in range(JAVA_WARM_UP_ROUNDS):
                self.record(Sample(system, case.name, brokers=1, warm_up=True), turns[system])
        for _ in range(self.run.rounds):
            for system, turn in turns.items():
                self.record(Sample(system, case.name, brokers=1), turn)

    def record(self, sample: Sample, turn: Callable[[], Figures]) -> None:
        def in_time() -> Figures:
            if time.monotonic() >= self.deadline:
                raise TimeoutError("not run: the time limit was reached")
            return turn()

        self.run.record(sample, in_time)

    def round(self, case: Case, system: str, stack: ExitStack) -> Callable[[], Figures]:
        """The first call starts what the rounds share, and `stack` removes it."""
        if case in cases.BACKGROUND:
            streams = cache(lambda: self.background_streams(case, system, stack))
            return lambda: background.measure(case, *streams(), self.window)
        if case.disk is Disk.TWO_LIMITED:
            brokers = cache(lambda: self.start_with_journal_volume(system, stack))
            return lambda: rounds.stream(brokers(), case, self.window, self.java)
        if case is cases.BEHIND:
            return lambda: rounds.behind(self.brokers(system, case.disk), case, self.window)
        return lambda: rounds.stream(self.brokers(system, case.disk), case, self.window, self.java)

    def mount_slow_disk(self) -> Figures:
        self.slow_directory = self.resources.enter_context(
            slow_device.file_system(self.run.directory, SLOW_WRITE_MICROSECONDS, SLOW_DISK_BYTES))
        return limits.measure_slow_disk(self.slow_directory)

    def warm_up_kafka(self, measured: list[Case]) -> None:
        """franz-go stands in for Java's producer, because both are idempotent, and one rate for all rates."""
        brokers = self.brokers(KAFKA, Disk.LOCAL)
        stand_ins = [cases.FRANZ if case is cases.JAVA else cases.FIXED_RATE if case.load.rate else case
                     for case in measured]
        distinct = {replace(case.load, name="", title=""): case.load for case in stand_ins}
        warming = [*distinct.values()]
        if any(KAFKA_FLUSH in self.chosen[case] for case in measured):
            warming.append(replace(cases.ONE_RECORD.load, name="flushed", topic_configs=FLUSH_EACH_BATCH))
        spare = self.deadline - time.monotonic() - expected_seconds(self.chosen, self.run.rounds, self.window)
        self.run.warm_up_in_turn(brokers, warming, min(spare, self.run.kafka_warm_up_seconds))
        device.settle(brokers.log_dir)

    def brokers(self, system: str, disk: Disk) -> Brokers:
        """A running broker whose next topic is on this disk. Kafka is one JVM, with a log directory on each disk."""
        directory = self.slow_directory if disk is Disk.SLOW else self.run.directory
        assert directory, "there is no slow disk"
        key = (KAFKA, self.run.directory) if system in KAFKAS else (system, directory)
        if key in self.shared and (exits := self.shared[key][0].exits()):
            # A new broker replaces it, so that the topic of the failed round leaves the disk.
            self.run.record(Sample(system, "restart", error=exits, brokers=1), dict)
            self.shared.pop(key)[1].close()
        if key not in self.shared:
            with ExitStack() as stack:
                self.shared[key] = self.start(*key, stack), self.resources.enter_context(stack.pop_all())
        brokers, _ = self.shared[key]
        if system in KAFKAS:
            brokers.system = system
            brokers.topic_configs = FLUSH_EACH_BATCH if system == KAFKA_FLUSH else ()
            brokers.log_dir = brokers.log_dirs[disk is Disk.SLOW]
        return brokers

    def start(self, system: str, parent: Path, stack: ExitStack, size: int = 1,
              settings: dict[str, str] | None = None) -> Brokers:
        directory = Path(tempfile.mkdtemp(dir=parent))
        stack.callback(device.settle, parent)
        stack.callback(shutil.rmtree, directory, ignore_errors=True)
        brokers = Brokers(KAFKA if system == KAFKA else FLUSH, directory, self.deadline, deletes_topics=True, size=size,
                          overrides={"log.retention.check.interval.ms": "200", **(settings or {}),
                                     **self.run.overrides})
        brokers.system = system
        stack.callback(self.run.destroy, brokers)
        for broker in brokers.cluster.brokers:
            if system == BASELINE:
                broker.home = broker.home._replace(enter=("sh", "-c", 'shift; exec "$0" "$@"', str(self.baseline)))
            if system == KAFKA and self.slow_directory:
                broker.settings["log.dirs"] += f",{self.slow_directory / directory.name}"
        brokers.start()
        if system != KAFKA:
            rounds.prime(brokers)
        return brokers

    def start_with_journal_volume(self, system: str, stack: ExitStack) -> Brokers:
        """The second device is backed by memory, so that its writes do not count against the first."""
        memory = Path(stack.enter_context(tempfile.TemporaryDirectory(dir="/dev/shm")))
        mounted = stack.enter_context(file_system(memory / "journal.img", 1024, []))
        return self.start(system, self.run.directory, stack, settings={"vltava.journal.dir": str(mounted)})

    def background_streams(self, case: Case, system: str, stack: ExitStack) -> tuple[Stream, Stream]:
        """The quiet and the busy stream, on brokers of their own."""
        def stream(settings: dict[str, str]) -> Stream:
            size = 2 if case is cases.CATCH_UP else 1
            brokers = self.start(system, self.run.directory, stack, size, settings)
            topic = brokers.ready_topic(case.load)
            # The first write to a partition creates files.
            background.latency(case, Stream(brokers, topic), Window(0, 0.3))
            device.settle(brokers.log_dir, most_seconds=5)
            return Stream(brokers, topic)

        settings = background.SETTINGS.get(case, {})
        if case is cases.UPLOADS:
            # In memory, because a store does not share the broker's disk.
            store = stack.enter_context(tempfile.TemporaryDirectory(dir="/dev/shm"))
            settings = settings | FileStore(Path(store, "store")).settings
        busy = stream(settings)
        return stream(background.WITHOUT_CHECKPOINTS) if case is cases.CHECKPOINTS else busy, busy
