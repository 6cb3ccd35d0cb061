"""The order of the measurements and their time limit. A measurement that fails is recorded, and the run goes on."""

import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from functools import cache, partial
from itertools import cycle
from pathlib import Path

from . import counts, limits, loads, measurements, report
from .brokers import Brokers
from .loads import FLUSH, KAFKA, PAGE_CACHE, Load
from .measurements import Window
from .results import Figures, Results, Sample

#: How the time limit is divided, in the order of the run. Time that one part leaves goes to the later ones.
SHARES = {FLUSH: 23, PAGE_CACHE: 21, KAFKA: 49, loads.MANY_PARTITIONS.name: 7}

#: A load's second and later rounds are left out if they would leave less than this for the loads that follow them.
RESERVED_SECONDS = {FLUSH: 45, PAGE_CACHE: 45, KAFKA: 110}

PRINTED_FIGURES = ["records_per_second", "p50_ms", "p99_ms", "cpu_us_per_record", "broker_cores", "client_cores",
                   "mean_batch_bytes", "memory_mb", "catch_up_mb_per_second", "compiler_percent", "falls_behind"]


@dataclass
class Run:
    systems: list[str]
    chosen: list[Load]
    many_partitions_on: list[str]
    rounds: int
    window: Window
    kafka_warm_up_seconds: float
    #: The parent of the brokers' directories.
    directory: Path
    measure_limits: bool
    results: Results
    results_file: Path
    overrides: dict[str, str]

    def execute(self, end: float) -> None:
        """`end` is the time limit, on the clock of `time.monotonic`."""
        parts = [system for system in SHARES if system in self.systems and set(self.chosen) - {loads.MANY_PARTITIONS}]
        if loads.MANY_PARTITIONS in self.chosen and self.many_partitions_on:
            parts.append(loads.MANY_PARTITIONS.name)
        for index, part in enumerate(parts):
            now = time.monotonic()
            deadline = now + (end - now) * SHARES[part] / sum(SHARES[later] for later in parts[index:])
            if part in self.systems:
                self.measure_system(part, deadline)
                continue
            for system in self.many_partitions_on:
                with self.brokers(system, deadline, deletes_topics=False) as brokers:
                    self.measure(brokers, loads.MANY_PARTITIONS, partial(measurements.many_partitions, brokers))

    def measure_system(self, system: str, deadline: float) -> None:
        if self.measure_limits:
            self.record(loads.LIMITS, loads.LIMITS, partial(limits.measure, self.directory))
        with self.brokers(system, deadline, deletes_topics=True) as brokers:
            if system == KAFKA:
                self.warm_up(brokers)
            alternating = [load for load in loads.ALTERNATING if load in self.chosen]
            for _ in self.rounds_until(deadline - RESERVED_SECONDS[system]):
                for load in alternating:
                    self.measure(brokers, load, partial(measurements.stream_on_new_topic, brokers, load, self.window))
            if loads.LONE_RECORDS in self.chosen:
                self.measure(brokers, loads.LONE_RECORDS, partial(counts.lone_records, brokers))
            if loads.CATCH_UP in self.chosen:
                self.measure_catch_up(brokers)
            if loads.SIGSTOP in self.chosen:
                self.measure(brokers, loads.SIGSTOP, partial(measurements.pause, brokers, loads.SIGSTOP))
            if loads.THOUSAND_PARTITIONS in self.chosen:
                self.measure_thousand_partitions(brokers)
            # This comes last, because a restarted JVM is cold.
            if loads.SIGKILL in self.chosen:
                self.measure(brokers, loads.SIGKILL, partial(measurements.pause, brokers, loads.SIGKILL))
        for load in loads.VLTAVA_ONLY:
            if load in self.chosen and system != KAFKA:
                self.measure_count(system, load, deadline)

    def measure_count(self, system: str, load: Load, deadline: float) -> None:
        settings = {"vltava.data.threads": str(counts.DATA_THREADS)} if load is loads.THREADS else {}
        with self.brokers(system, deadline, False, **settings) as brokers:
            if load is loads.ALLOCATIONS:
                counts.preload_allocation_counter(brokers)
            self.measure(brokers, load, {
                loads.FILE_WRITES: lambda: counts.file_writes(brokers, brokers.ready_topic(load), self.window),
                loads.ALLOCATIONS: lambda: counts.allocations(brokers),
                loads.FIRST_SECONDS: lambda: counts.first_seconds(brokers),
                loads.THREADS: lambda: counts.thread_shares(brokers, self.window),
            }[load])

    def measure_catch_up(self, brokers: Brokers) -> None:
        """The rounds share one backlog."""
        with ExitStack() as stack:
            @cache
            def backlog() -> tuple[str, int]:
                topic = stack.enter_context(brokers.topic(loads.LARGE_BATCHES))
                return topic, measurements.fill_backlog(brokers, topic)

            for _ in self.rounds_until(brokers.deadline - RESERVED_SECONDS[brokers.system] * 0.8):
                self.measure(brokers, loads.CATCH_UP, lambda: measurements.catch_up(brokers, *backlog(), self.window))

    def measure_thousand_partitions(self, brokers: Brokers) -> None:
        """The rounds share one topic, which is slow to create and to delete."""
        load = loads.THOUSAND_PARTITIONS
        with ExitStack() as stack:
            topic = cache(lambda: stack.enter_context(brokers.topic(load)))
            for _ in self.rounds_until(brokers.deadline - RESERVED_SECONDS[brokers.system] * 0.35):
                self.measure(brokers, load, lambda: measurements.stream(brokers, topic(), load, self.window))

    def warm_up(self, brokers: Brokers) -> None:
        """Runs the loads in turn, so that the JVMs compile every path that is measured."""
        print(f"{brokers.system}: warming up for {self.kafka_warm_up_seconds:.0f} s", flush=True)
        end = None
        for load in cycle(loads.ALTERNATING):
            try:
                brokers.start()
                end = end or time.monotonic() + brokers.timeout(self.kafka_warm_up_seconds)
                # The fixed rates make the most requests for the bytes that they store.
                seconds = min(12 if load.rate else 4, max(1, end - time.monotonic()))
                measurements.stream_on_new_topic(brokers, load, Window(0, seconds))
            except Exception as error:
                print(f"{brokers.system}: warm-up with {load.name} failed: {error}", flush=True)
            if end is None or time.monotonic() >= end:
                return

    def rounds_until(self, deadline: float) -> Iterator[int]:
        """Yields the first round, and each further round that is expected to end before the deadline."""
        last_round_seconds = 0.0
        for number in range(self.rounds):
            began = time.monotonic()
            if number > 0 and began + last_round_seconds > deadline:
                print(f"no time for round {number + 1}", flush=True)
                return
            yield number
            # The first round may include preparation, so it predicts too much. The reserve absorbs the error.
            last_round_seconds = (time.monotonic() - began) * (0.5 if number == 0 else 1)

    @contextmanager
    def brokers(self, system: str, deadline: float, deletes_topics: bool, **settings: str) -> Iterator[Brokers]:
        """Brokers that are not started yet. Their logs are kept beside the results."""
        with tempfile.TemporaryDirectory(dir=self.directory, ignore_cleanup_errors=True) as directory:
            brokers = Brokers(system, Path(directory), deadline, deletes_topics, 3, settings | self.overrides)
            try:
                yield brokers
            finally:
                brokers.cluster.destroy()
                with self.results_file.with_name(f"{system}.log").open("a") as log:
                    log.writelines(broker.log_text() for broker in brokers.cluster.brokers)

    def measure(self, brokers: Brokers, load: Load, measurement: Callable[[], Figures]) -> None:
        def on_live_brokers() -> Figures:
            if time.monotonic() >= brokers.deadline:
                raise TimeoutError("not run: the time limit was reached")
            brokers.start()
            return measurement()

        self.record(brokers.system, load.name, on_live_brokers)

    def record(self, system: str, load: str, measurement: Callable[[], Figures]) -> None:
        sample, began = Sample(system, load), time.monotonic()
        try:
            sample.figures = measurement()
        except Exception as error:
            sample.error = str(error) or repr(error)
        sample.wall_seconds = time.monotonic() - began
        self.results.samples.append(sample)
        self.results.save(self.results_file)
        self.results_file.with_name("report.md").write_text(report.markdown(self.results))
        names = [name for name in PRINTED_FIGURES if name in sample.figures] if "records" in sample.figures else None
        figures = " ".join(f"{name}={round(sample.figures[name], 2)}" for name in names or sample.figures)
        outcome = f"FAILED: {sample.error}" if sample.error else figures
        print(f"{system} {load} ({sample.wall_seconds:.0f} s): {outcome}", flush=True)
