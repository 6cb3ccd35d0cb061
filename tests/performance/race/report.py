"""The results of one number of brokers on one disk, as Markdown."""

import statistics

from ..rig.markdown import NOT_WARM, bold, goal, number, spread, table
from ..rig.results import Results, is_compiling
from ..rig.systems import FLUSH, KAFKA, PAGE_CACHE, SYSTEMS
from .cases import CONSUMER, Case

MODES = [FLUSH, PAGE_CACHE]
RATE, CPU, MEMORY = "records_per_second", "cpu_us_per_record", "resident_mb"
RATIOS = {RATE: "rate", CPU: "CPU", MEMORY: "memory"}
DETAILS = {RATE: "records/s", CPU: "CPU per record, µs", MEMORY: "memory, MB", "compiler_percent": "JIT, %"}
LEGEND = "Rate, CPU time per record and resident memory are divided by Kafka's. A **bold** ratio is a loss."
GOALS = ("✓ meets a goal and ✗ misses it: `flush` has at least 0.9 of Kafka's rate; `page-cache` is ahead on every "
         "produce load, with at most 0.6 of the CPU time; memory is under a sixth.")


def render(results: Results, cases: list[Case], has_goals: bool) -> str:
    def median(system: str, case: Case, figure: str) -> float:
        return statistics.median(results.values(system, case.name, figure))

    def cell(mode: str, case: Case, figure: str) -> str:
        ratio = median(mode, case, figure) / median(KAFKA, case, figure)
        is_loss = ratio < 1 if figure == RATE else ratio > 1
        return bold(number(ratio), is_loss) + (goal_mark(mode, case, figure, ratio) if has_goals else "")

    ratios = table(
        ["load", "Kafka, records/s", *(f"`{mode}`: {name}" for mode in MODES for name in RATIOS.values())],
        [[case.title, number(median(KAFKA, case, RATE)) + (" †" if is_compiling(results.of(KAFKA, case.name)) else ""),
          *(cell(mode, case, figure) for mode in MODES for figure in RATIOS)] for case in cases])
    details = table(
        ["median (lowest–highest)", *DETAILS.values()],
        [[f"`{case.name}`: {system}",
          *(spread(values) if (values := results.values(system, case.name, figure)) else "–" for figure in DETAILS)]
         for case in cases for system in SYSTEMS])
    legend = LEGEND + (f"\n{GOALS}" if has_goals else "") + (f"\n{NOT_WARM}." if "†" in ratios else "")
    return "\n\n".join([ratios, legend, details])


def goal_mark(mode: str, case: Case, figure: str, ratio: float) -> str:
    if figure == MEMORY:
        return goal(ratio < 1 / 6)
    if mode == FLUSH:
        return goal(ratio >= 0.9) if figure == RATE else ""
    if case.name == CONSUMER.name:
        return ""
    return goal(ratio > 1 if figure == RATE else ratio <= 0.6)
