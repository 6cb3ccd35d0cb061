"""Tables and numbers in Markdown."""

import statistics
import sys

from .results import WARM_COMPILER_PERCENT
from .systems import KAFKA

NOT_WARM = f"† JIT compilation took {WARM_COMPILER_PERCENT} % or more of Kafka's CPU time"


def table(header: list[str], rows: list[list[str]]) -> str:
    """Leaves out the rows and the columns that have no figure."""
    rows = [row for row in rows if set(row[1:]) - {"–"}]
    columns = [index for index in range(len(header)) if any(row[index] != "–" for row in rows)]
    lines = [f"| {' | '.join(row[index] for index in columns)} |" for row in [header, *rows]]
    return "\n".join([lines[0], "|---" * len(columns) + "|", *lines[1:]]) if rows else ""


def bold(text: str, missed: bool) -> str:
    return f"**{text}**" if missed else text


def goal(is_met: bool) -> str:
    """The mark that follows a figure which has a goal."""
    return " ✓" if is_met else " ✗"


def spread(values: list[float]) -> str:
    median = number(statistics.median(values))
    return f"{median} ({number(min(values))}–{number(max(values))})" if len(values) > 1 else median


def number(value: float | None) -> str:
    if value is None:
        return "–"
    if 0 < value < 0.01:
        return "< 0.01"
    if value >= 10_000:
        return f"{value / 1000:,.0f}k"
    return f"{value:,.0f}" if value >= 100 else f"{value:.1f}" if value >= 10 else f"{value:.2f}"


def print_header(*titles: str) -> None:
    """Starts a table with a row for each system."""
    print(f"\n| system | {' | '.join(titles)} |\n|---|{'---|' * len(titles)}", flush=True)


def print_row(system: str, *cells: str) -> None:
    name = "Apache Kafka" if system == KAFKA else f"Vltava, `{system}`"
    print(f"| {name} | {' | '.join(cells)} |", flush=True)


def progress(text: str) -> None:
    """Standard output has only the Markdown."""
    print(text, file=sys.stderr, flush=True)
