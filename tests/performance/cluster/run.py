"""Executes the plan and warms Kafka up. A measurement that fails is recorded, and the run goes on."""

import os
import tempfile
import time
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from functools import cache, partial
from pathlib import Path

from ..rig import probes
from ..rig.brokers import Brokers
from ..rig.load import Load
from ..rig.results import Figures, Results, Sample, is_compiling
from ..rig.systems import KAFKA
from . import counts, limits, loads, measurements, plan, report
from .measurements import Window
from .plan import MARGIN_SECONDS, Part

Measurement = Callable[[], Figures]

#: The part of Kafka's warm-up time that the mixed loads may take. The rest is for extra rounds of each load.
MIXED_WARM_UP_SHARE = 0.7

PRINTED_FIGURES = ["records_per_second", "p50_ms", "p99_ms", "cpu_us_per_record", "broker_cores", "client_cores",
                   "idle_cores", "disk_mb_per_second", "mean_batch_bytes", "memory_mb", "catch_up_mb_per_second",
                   "compiler_percent", "falls_behind", "bytes_per_byte", "writes_per_mb", "disk_writes_per_second",
                   "volume_share", "ack_p99_ms", "quiet_ack_p99_ms", "progress", "active_seconds"]


@dataclass
class Run:
    parts: list[Part]
    rounds: int
    window: Window
    sustained_seconds: float
    #: The limit for each Kafka cluster.
    kafka_warm_up_seconds: float
    #: The parent of the brokers' directories. The caller removes it, because deleting many files is slow.
    directory: Path
    overrides: dict[str, str]
    results: Results
    results_file: Path

    def execute(self, end: float) -> None:
        """`end` is the time limit, on the clock of `time.monotonic`."""
        for index, part in enumerate(self.parts):
            now = time.monotonic()
            deadline = now + plan.time_limit(self.parts[index:], end - now)
            print(f"{part}: at most {deadline - now:.0f} s", flush=True)
            if any(load in part.steps for load in loads.FULL_SPEED):
                os.sync()
                self.record(Sample(loads.LIMITS, loads.LIMITS, brokers=part.size),
                            partial(limits.measure, self.directory))
            if shared := [load for load in part.steps if load not in loads.OWN_CLUSTER]:
                with self.brokers(part, deadline) as brokers:
                    if part.system == KAFKA:
                        self.warm_up(part, brokers, shared)
                    for load in shared:
                        self.measure_load(part, brokers, load)
            for load in part.steps:
                if load in loads.OWN_CLUSTER:
                    with self.brokers(part, deadline, only_for=load) as brokers:
                        self.measure_load(part, brokers, load)

    def warm_up(self, part: Part, brokers: Brokers, measured: list[Load]) -> None:
        try:
            brokers.start()
        except (AssertionError, OSError) as error:
            print(f"{part}: cannot start: {error}", flush=True)
            return
        self.warm_up_in_turn(brokers, [loads.WARMED_BY.get(load, load) for load in measured],
                             self.warm_up_seconds_left(brokers, sum(part.steps.values())) * MIXED_WARM_UP_SHARE)

    def warm_up_in_turn(self, brokers: Brokers, warming: list[Load], most_seconds: float) -> None:
        """Runs the loads in turn, so that the JVMs compile for all of them. A load drops out once it is warm."""
        pending, end = deque(dict.fromkeys(warming)), time.monotonic() + most_seconds
        with probes.prioritized_compilers(brokers.pids):
            while pending and (left := end - time.monotonic()) > 2:
                load = pending.popleft()
                # Compilation is triggered by the number of calls, and large batches make few.
                seconds = min(left, 12 if load.rate or load is loads.SMALL_BATCHES else 4)
                measurement = partial(measurements.stream_on_new_topic, brokers, load, Window(0, seconds))
                sample = self.measure(brokers, load, measurement, warm_up=True)
                if sample.error:
                    time.sleep(1)
                if sample.error or is_compiling([sample]):
                    pending.append(load)

    def warm_up_seconds_left(self, brokers: Brokers, needed_seconds: float) -> float:
        """Warm-up never takes the time that the remaining measurements are expected to need."""
        spare = brokers.deadline - time.monotonic() - needed_seconds - MARGIN_SECONDS[brokers.size]
        return max(0, min(spare, self.kafka_warm_up_seconds - self.results.on(brokers.size).warm_up_seconds()))

    def measure_load(self, part: Part, brokers: Brokers, load: Load) -> None:
        is_last = [each for each in part.steps if each not in loads.OWN_CLUSTER][-1:] == [load]
        # The deletion of the previous topic must reach the disk before this load starts.
        os.sync()
        with ExitStack() as stack:
            measurement = self.measurement(brokers, load, None if is_last else stack)
            if load in loads.REPEATED:
                self.measure_rounds(part, brokers, load, measurement)
            else:
                self.measure(brokers, load, measurement)

    def measure_rounds(self, part: Part, brokers: Brokers, load: Load, measurement: Measurement) -> None:
        """While Kafka compiles and time remains, a further round replaces the oldest, which becomes warm-up."""
        began, own, later = time.monotonic(), part.steps[load], part.seconds_after(load)
        # If time is short, this load and the later ones lose the same proportion.
        end = max(brokers.deadline - later, began + (brokers.deadline - began) * own / (own + later))
        samples = [self.measure(brokers, load, measurement)]
        while len(samples) < self.rounds:
            if time.monotonic() + self.window.seconds > end:
                print(f"no time for round {len(samples) + 1}", flush=True)
                return
            samples.append(self.measure(brokers, load, measurement))

        remaining = [each for each in part.steps if each in loads.REPEATED]
        remaining = remaining[remaining.index(load):]
        end = time.monotonic() + self.warm_up_seconds_left(brokers, later) / len(remaining)
        while (is_compiling(samples) and not any(sample.error for sample in samples)
               and time.monotonic() + samples[-1].wall_seconds < end):
            samples.pop(0).warm_up = True
            samples.append(self.measure(brokers, load, measurement))

    def measurement(self, brokers: Brokers, load: Load, stack: ExitStack | None) -> Measurement:
        """One round of a load. The first round creates what the rounds share, and `stack`, if given, deletes it."""
        window = self.window
        topic = cache(lambda: stack.enter_context(brokers.topic(load)) if stack else brokers.ready_topic(load))
        if load in loads.SHARED_TOPIC:
            return lambda: measurements.stream(brokers, topic(), load, window)
        backlog_records = cache(lambda: measurements.fill_backlog(brokers, topic()))
        special: dict[Load, Measurement] = {
            loads.SUSTAINED: lambda: measurements.sustained(brokers, window, self.sustained_seconds),
            loads.CATCH_UP: lambda: measurements.catch_up(brokers, topic(), backlog_records(), window),
            loads.SIGSTOP: lambda: measurements.pause(brokers, load),
            loads.SIGKILL: lambda: measurements.pause(brokers, load),
            loads.MANY_PARTITIONS: lambda: measurements.many_partitions(brokers),
            loads.LONE_RECORDS: lambda: counts.lone_records(brokers),
            loads.FILE_WRITES: lambda: counts.file_writes(brokers, brokers.ready_topic(load), window),
            loads.ALLOCATIONS: lambda: counts.allocations(brokers),
            loads.FIRST_SECONDS: lambda: counts.first_seconds(brokers),
            loads.THREADS: lambda: counts.thread_shares(brokers, window),
        }
        return special.get(load, lambda: measurements.stream_on_new_topic(brokers, load, window))

    @contextmanager
    def brokers(self, part: Part, deadline: float, only_for: Load | None = None) -> Iterator[Brokers]:
        """Brokers that are not started yet. Their logs are kept beside the results."""
        settings = {"vltava.data.threads": str(counts.DATA_THREADS)} if only_for is loads.THREADS else {}
        directory = Path(tempfile.mkdtemp(dir=self.directory))
        brokers = Brokers(part.system, directory, deadline, deletes_topics=only_for is None, size=part.size,
                          overrides=settings | self.overrides)
        if only_for is loads.ALLOCATIONS:
            counts.preload_allocation_counter(brokers)
        # The writeback of an earlier cluster must not slow this one down.
        os.sync()
        try:
            yield brokers
        finally:
            self.destroy(brokers)

    def destroy(self, brokers: Brokers) -> None:
        brokers.cluster.destroy()
        with self.results_file.with_name(f"{brokers.system}.log").open("a") as log:
            log.writelines(broker.log_text() for broker in brokers.cluster.brokers)

    def measure(self, brokers: Brokers, load: Load, measurement: Measurement, warm_up: bool = False) -> Sample:
        def on_live_brokers() -> Figures:
            if time.monotonic() >= brokers.deadline:
                raise TimeoutError("not run: the time limit was reached")
            brokers.start()
            return measurement()

        if exits := brokers.exits():
            # A failure of its own, so that the report shows it even during warm-up, and this round is not lost.
            self.record(Sample(brokers.system, f"restart before {load.name}", error=exits, brokers=brokers.size), dict)
        return self.record(Sample(brokers.system, load.name, brokers=brokers.size, warm_up=warm_up), on_live_brokers)

    def record(self, sample: Sample, measurement: Measurement) -> Sample:
        began = time.monotonic()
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
        kind = "warm-up, " if sample.warm_up else ""
        print(f"{sample.system} {sample.load} ({kind}{sample.wall_seconds:.1f} s): {outcome}", flush=True)
        return sample
