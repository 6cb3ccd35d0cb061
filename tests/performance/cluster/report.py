"""The results as Markdown."""

import statistics
from collections.abc import Iterator

from . import loads
from .goals import MANY_PARTITIONS_FIGURES, goals, peak_memory
from .loads import LIMITS, SYSTEMS, Load
from .results import Results

LIMIT_FIGURES = [
    ("disk_three_copies_mb_per_second", "disk: three files appended and synced at once, MB/s each"),
    ("disk_sync_ms", "disk: append 1 KiB and sync, ms"),
    ("loopback_mb_per_second", "loopback: one TCP connection, MB/s"),
]


def markdown(results: Results) -> str:
    limit_rows = [[title, spread(values)] for figure, title in LIMIT_FIGURES
                  if (values := results.values(LIMITS, LIMITS, figure))]
    unmeasured = sum(goal.value is None for goal in goals(results))
    compiling = [sample.figures["compiler_percent"] for sample in results.samples
                 if "compiler_percent" in sample.figures]
    sections = [
        "\n".join("- " + "; ".join(f"{name}: {value}" for name, value in run.items() if value != "")
                  for run in results.runs),
        table(["median (lowest–highest)", "Kafka", "`page-cache`", "`flush`"], list(figure_rows(results))),
        f"Share of Kafka's CPU time spent on JIT compilation, %: {spread(compiling)}." if compiling else "",
        table(["limit of the machine", "median (lowest–highest)"], limit_rows),
        table(["goal for `flush`", "measured", "goal", "met"], list(goal_rows(results))),
        f"{unmeasured} goals lack a measurement." if unmeasured else "",
        "\n".join(f"- Failed: {sample.load} on {sample.system}: {' '.join(sample.error.split())}"
                  for sample in results.samples if sample.error),
    ]
    return "\n\n".join(section for section in sections if section) + "\n"


def figure_rows(results: Results) -> Iterator[list[str]]:
    rows = [(load, "records_per_second", "records/s") for load in loads.THROUGHPUT]
    for load in loads.FIXED_RATES:
        rows += [(load, "p50_ms", "p50, ms"), (load, "p99_ms", "p99, ms")]
    rows += [(load, "cpu_us_per_record", "CPU per record, µs") for load in loads.THROUGHPUT + loads.FIXED_RATES]
    rows += [
        (loads.CATCH_UP, "catch_up_mb_per_second", "MB/s"),
        (loads.CATCH_UP, "p99_ms", "p99 on the tail, ms"),
        (loads.SIGKILL, "election_seconds", "until new leaders, s"),
        (loads.SIGKILL, "pause_seconds", "the producer's pause, s"),
        (loads.SIGSTOP, "election_seconds", "until new leaders, s"),
        (loads.SIGSTOP, "pause_seconds", "the producer's pause, s"),
        (loads.LONE_RECORDS, "calls_per_record", ""),
        *((loads.MANY_PARTITIONS, figure, what) for figure, what, _ in MANY_PARTITIONS_FIGURES),
    ]
    for load, figure, what in rows:
        if any(results.of(system, load.name) for system in SYSTEMS):
            title = f"{load.title}: {what}" if what else load.title
            yield [title, *(cell(results, system, load, figure) for system in SYSTEMS)]
    memory = [peak_memory(results, system) for system in SYSTEMS]
    if any(memory):
        yield ["highest resident memory of three brokers, MB", *(number(each) if each else "–" for each in memory)]


def cell(results: Results, system: str, load: Load, figure: str) -> str:
    samples, values = results.of(system, load.name), results.values(system, load.name, figure)
    parts = [spread(values)] if values else []
    if behind := sum(results.values(system, load.name, "falls_behind")):
        parts.append(f"**falls behind** in {behind} of {len(samples)}")
    if failed := sum(sample.error is not None for sample in samples):
        parts.append(f"**failed** in {failed} of {len(samples)}")
    if values and len(samples) < max(len(results.of(other, load.name)) for other in SYSTEMS):
        parts.append("1 round" if len(samples) == 1 else f"{len(samples)} rounds")
    return ", ".join(parts) or "–"


def goal_rows(results: Results) -> Iterator[list[str]]:
    for goal in goals(results):
        if goal.value is not None:
            verdict = "yes" if goal.met else "**no**, falls behind" if goal.falls_behind else "**no**"
            yield [goal.title, number(goal.value), f"{'≥' if goal.at_least else '≤'} {goal.bound}", verdict]


def table(header: list[str], rows: list[list[str]]) -> str:
    lines = [f"| {' | '.join(row)} |" for row in [header, *rows]]
    return "\n".join([lines[0], "|---" * len(header) + "|", *lines[1:]]) if rows else ""


def spread(values: list[float]) -> str:
    median = number(statistics.median(values))
    return f"{median} ({number(min(values))}–{number(max(values))})" if len(values) > 1 else median


def number(value: float) -> str:
    if value >= 10_000:
        return f"{value / 1000:,.0f}k"
    return f"{value:,.0f}" if value >= 100 else f"{value:.1f}" if value >= 10 else f"{value:.2f}"
