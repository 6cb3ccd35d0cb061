"""Raw results, kept as JSON."""

import json
import statistics
from dataclasses import asdict, dataclass, field
from pathlib import Path

Figures = dict[str, float]

#: Kafka is warm when JIT compilation takes less than this share of its CPU time.
WARM_COMPILER_PERCENT = 5


@dataclass
class Sample:
    """One round of one load on one system. It has figures or an error."""

    system: str
    load: str
    figures: Figures = field(default_factory=dict)
    error: str | None = None
    #: The whole time that the sample took, with preparation and cleanup.
    wall_seconds: float = 0
    brokers: int = 3
    #: A round of Kafka's warm-up is saved, but is part of no figure.
    warm_up: bool = False

    @property
    def key(self) -> tuple[str, int, str]:
        return self.system, self.brokers, self.load


def compiler_percent(samples: list[Sample]) -> float | None:
    """The mean share of JIT compilation in the brokers' CPU time."""
    shares = [sample.figures["compiler_percent"] for sample in samples if "compiler_percent" in sample.figures]
    return statistics.mean(shares) if shares else None


def is_compiling(samples: list[Sample]) -> bool:
    return (compiler_percent(samples) or 0) >= WARM_COMPILER_PERCENT


@dataclass
class Results:
    #: The machine, the versions and the options of each invocation.
    runs: list[dict[str, object]] = field(default_factory=list)
    samples: list[Sample] = field(default_factory=list)

    @staticmethod
    def combine(files: list[Path]) -> "Results":
        """For each load on each system and size, takes the samples of the last file that has any."""
        combined = Results()
        for file in files:
            saved = json.loads(file.read_text())
            samples = [Sample(**sample) for sample in saved["samples"]]
            replaced = {sample.key for sample in samples if not sample.warm_up}
            combined.samples = [old for old in combined.samples if old.key not in replaced] + samples
            combined.runs += saved["runs"]
        return combined

    def save(self, file: Path) -> None:
        partial = file.with_suffix(".partial")
        partial.write_text(json.dumps(asdict(self), indent=1) + "\n")
        partial.replace(file)

    def on(self, size: int) -> "Results":
        """The results with this number of brokers."""
        return Results(self.runs, [sample for sample in self.samples if sample.brokers == size])

    def failures(self) -> list[Sample]:
        return [sample for sample in self.samples if sample.error and not sample.warm_up]

    def warm_up_seconds(self) -> float:
        return sum(sample.wall_seconds for sample in self.samples if sample.warm_up)

    def of(self, system: str, load: str) -> list[Sample]:
        return [sample for sample in self.samples
                if (sample.system, sample.load) == (system, load) and not sample.warm_up]

    def values(self, system: str, load: str, figure: str) -> list[float]:
        return [sample.figures[figure] for sample in self.of(system, load) if figure in sample.figures]

    def median(self, system: str, load: str, figure: str) -> float | None:
        values = self.values(system, load, figure)
        return statistics.median(values) if values else None

    def has_single_round(self, systems: list[str], load: str, figure: str) -> bool:
        """Whether any of the systems has only one value of the figure, so that its spread is unknown."""
        return any(len(self.values(system, load, figure)) == 1 for system in systems)

    def falls_behind(self, system: str, load: str) -> bool:
        """Whether the system fell behind the rate in at least half of the rounds."""
        return bool(self.median(system, load, "falls_behind"))
