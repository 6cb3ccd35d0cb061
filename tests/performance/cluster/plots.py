"""The plots of a report, as SVG files."""

from pathlib import Path

import matplotlib
from matplotlib.axes import Axes
from matplotlib.figure import Figure
from matplotlib.patches import Patch

from ..rig.load import Load
from ..rig.markdown import NOT_WARM, number
from ..rig.results import Results, is_compiling
from ..rig.systems import FLUSH, KAFKA, PAGE_CACHE, SIZES, SYSTEMS
from . import loads

LABELS = {KAFKA: "Apache Kafka, no fsync", PAGE_CACHE: "Vltava, page-cache", FLUSH: "Vltava, flush (default)"}
COLORS = {KAFKA: "#999999", PAGE_CACHE: "#8fc3e8", FLUSH: "#0b62a4"}

#: Text stays text, which keeps the files small, and the same results give the same bytes.
STYLE = {"svg.fonttype": "none", "svg.hashsalt": "vltava", "font.size": 9}


def draw(results: Results, directory: Path) -> None:
    for name, title, figure, plotted in [
        ("throughput", "Records per second (higher is better)", "records_per_second", loads.FULL_SPEED),
        ("latency", "End-to-end p99 latency, ms (lower is better)", "p99_ms", loads.FIXED_RATES),
        ("cpu", "Broker CPU per record, µs (lower is better)", "cpu_us_per_record", loads.FULL_SPEED),
    ]:
        measured = [load for load in plotted if any(results.values(system, load.name, figure) for system in SYSTEMS)]
        if measured:
            with matplotlib.rc_context(STYLE):
                plot(results, title, figure, measured).savefig(directory / f"cluster-{name}.svg",
                                                               metadata={"Date": None, "Creator": None})


def plot(results: Results, title: str, figure: str, plotted: list[Load]) -> Figure:
    """One row for each size and one panel for each load. Each panel has its own linear scale from zero."""
    sizes = [size for size in SIZES if results.on(size).samples]
    systems = [system for system in SYSTEMS if any(results.of(system, load.name) for load in plotted)]
    canvas = Figure(figsize=(8, 0.8 + 1.9 * len(sizes)), layout="constrained")
    canvas.suptitle(title, fontweight="bold")
    for row, size in zip(canvas.subplots(len(sizes), len(plotted), squeeze=False), sizes, strict=True):
        row[0].set_ylabel(SIZES[size], fontweight="bold")
        for axes, load in zip(row, plotted, strict=True):
            draw_panel(axes, results.on(size), load, figure)
    compiling = any(is_compiling(results.on(size).of(KAFKA, load.name)) for size in sizes for load in plotted)
    canvas.legend(handles=[Patch(color=COLORS[system], label=LABELS[system]) for system in systems],
                  loc="outside lower center", ncols=len(systems), frameon=False, title=NOT_WARM if compiling else None)
    return canvas


def draw_panel(axes: Axes, results: Results, load: Load, figure: str) -> None:
    """A bar is the median, and its whisker spans the rounds."""
    top = 0.0
    systems = [system for system in SYSTEMS if system != PAGE_CACHE or results.of(system, load.name)]
    for position, system in enumerate(systems):
        values, median = results.values(system, load.name, figure), results.median(system, load.name, figure)
        if median is None:
            label = "failed" if results.of(system, load.name) else "not run"
        else:
            label = number(median) + (" †" if is_compiling(results.of(system, load.name)) else "")
            label += "\nfalls behind" if results.falls_behind(system, load.name) else ""
            axes.bar(position, median, color=COLORS[system])
            axes.vlines(position, min(values), max(values), color="black", linewidth=1)
        height = max(values, default=0)
        axes.annotate(label, (position, height), xytext=(0, 2), textcoords="offset points", ha="center", va="bottom",
                      fontsize=8)
        top = max(top, height)
    axes.set(xlim=(-0.6, len(systems) - 0.4), ylim=(0, top * 1.3 or 1), xticks=[], yticks=[], xlabel=load.title)
    axes.spines[["left", "right", "top"]].set_visible(False)
