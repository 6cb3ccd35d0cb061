"""Raw results, kept as JSON."""

import json
import statistics
from dataclasses import asdict, dataclass, field
from pathlib import Path

Figures = dict[str, float]


@dataclass
class Sample:
    """One round of one load on one system. It has figures or an error."""

    system: str
    load: str
    figures: Figures = field(default_factory=dict)
    error: str | None = None
    #: The whole time that the sample took, with preparation and cleanup.
    wall_seconds: float = 0


@dataclass
class Results:
    #: The machine, the versions and the options of each invocation.
    runs: list[dict[str, object]] = field(default_factory=list)
    samples: list[Sample] = field(default_factory=list)

    @staticmethod
    def combine(files: list[Path]) -> "Results":
        """For each load on each system, takes the samples of the last file that has any."""
        combined = Results()
        for file in files:
            saved = json.loads(file.read_text())
            samples = [Sample(**sample) for sample in saved["samples"]]
            replaced = {(sample.system, sample.load) for sample in samples}
            combined.samples = [old for old in combined.samples if (old.system, old.load) not in replaced] + samples
            combined.runs += saved["runs"]
        return combined

    def save(self, file: Path) -> None:
        partial = file.with_suffix(".partial")
        partial.write_text(json.dumps(asdict(self), indent=1) + "\n")
        partial.replace(file)

    def of(self, system: str, load: str) -> list[Sample]:
        return [sample for sample in self.samples if (sample.system, sample.load) == (system, load)]

    def values(self, system: str, load: str, figure: str) -> list[float]:
        return [sample.figures[figure] for sample in self.of(system, load) if figure in sample.figures]

    def median(self, system: str, load: str, figure: str) -> float | None:
        values = self.values(system, load, figure)
        return statistics.median(values) if values else None

    def falls_behind(self, system: str, load: str) -> bool:
        """Whether the system fell behind the rate in at least half of the rounds."""
        return bool(self.median(system, load, "falls_behind"))
