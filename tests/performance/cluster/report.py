"""The results as Markdown."""

from collections.abc import Iterator

from ..rig.load import Load
from ..rig.markdown import NOT_WARM, number, spread, table
from ..rig.results import Results, compiler_percent, is_compiling
from ..rig.systems import FLUSH, KAFKA, PAGE_CACHE, SIZES, SYSTEMS
from . import loads
from .counts import FOLLOWER_ONLY, THREAD_PREFIX
from .disks import table as disks_table
from .goals import MANY_PARTITIONS_FIGURES, disk_mb_per_second, goals, limited_by, peak_memory, ratio
from .loads import LIMITS, SLOW_DISK

NAMES = {KAFKA: "Kafka", PAGE_CACHE: "`page-cache`", FLUSH: "`flush`"}

#: A load, the name of one of its figures, and that figure's title.
Row = tuple[Load, str, str]

HEADLINES: list[Row] = [
    *((load, "records_per_second", "records/s") for load in loads.FULL_SPEED),
    *((load, "cpu_us_per_record", "CPU per record, µs") for load in loads.FULL_SPEED + loads.FIXED_RATES),
    *((load, f"{quantile}_ms", f"{quantile}, ms") for load in loads.FIXED_RATES for quantile in ("p50", "p99")),
]
COMPARED: list[Row] = [
    *HEADLINES,
    (loads.CATCH_UP, "catch_up_mb_per_second", "MB/s"),
    (loads.CATCH_UP, "p99_ms", "p99 on the tail, ms"),
    (loads.SIGKILL, "election_seconds", "until new leaders, s"),
    (loads.SIGKILL, "pause_seconds", "the producer's pause, s"),
    (loads.SIGSTOP, "election_seconds", "until new leaders, s"),
    (loads.SIGSTOP, "pause_seconds", "the producer's pause, s"),
    (loads.LONE_RECORDS, "calls_per_record", "system calls"),
    (loads.LONE_RECORDS, "switches_per_record", "voluntary thread switches"),
    (loads.LONE_RECORDS, "ack_p50_ms", "acknowledgement p50, ms"),
    (loads.LONE_RECORDS, "p50_ms", "end-to-end p50, ms"),
]
NOT_COMPARED: list[Row] = [
    (loads.SUSTAINED, "written_gb", "written to all replicas, GB"),
    (loads.SUSTAINED, "highest_stored_gb", "most stored at once, GB"),
    (loads.LONE_RECORDS, "floor_ms", "floor of one sync and three round trips, ms"),
    (loads.LONE_RECORDS, "paced_floor_ms", "the same floor at 100 a second, ms"),
    (loads.FILE_WRITES, "writes_per_batch", "file writes per batch and replica"),
    (loads.FILE_WRITES, "records_per_batch", "records per batch"),
    *((loads.ALLOCATIONS, f"{load.name}_per_batch", load.title) for load in loads.ALLOCATING),
    (loads.FIRST_SECONDS, "first_p99_ms", "first p99, ms"),
    (loads.FIRST_SECONDS, "steady_p99_ms", "steady p99, ms"),
    *((loads.MANY_PARTITIONS, figure, what) for figure, what, _ in MANY_PARTITIONS_FIGURES),
]
HIGHER_IS_BETTER = {"records_per_second", "catch_up_mb_per_second"}

EVIDENCE = {"consumed_per_second": "consumed/s", "broker_cores": "broker cores", "client_cores": "client cores",
            "idle_cores": "idle cores", "stored_mb_per_second": "stored, MB/s", "disk_mb_per_second": "to disk, MB/s",
            "disk_busy_percent": "disk busy, %"}

LIMIT_FIGURES = [
    ("disk_three_copies_mb_per_second", "disk: three files appended and synced at once, MB/s each"),
    ("disk_sync_ms", "disk: overwrite 1 KiB and sync, ms"),
    ("loopback_mb_per_second", "loopback: one TCP connection, MB/s"),
    ("slow_write_ms", "the slow disk: one synchronous write, ms"),
    ("slow_concurrent_write_ms", "the slow disk: each of eight at once, ms"),
]


def markdown(results: Results) -> str:
    limit_rows = [[title, spread(values)] for figure, title in LIMIT_FIGURES
                  if (values := results.values(LIMITS, LIMITS, figure) + results.values(LIMITS, SLOW_DISK, figure))]
    by_size = {size: results.on(size) for size in SIZES
               if any(results.on(size).of(system, load.name) for system in SYSTEMS for load in loads.ALL)}
    sections = [
        "\n".join("- " + "; ".join(f"{name}: {value}" for name, value in run.items() if value != "")
                  for run in results.runs),
        *disks_table.sections(results.on(1)),
        ratio_table(by_size),
        *(section for size, each in by_size.items() for section in size_sections(each, size)),
        table(["limit of the machine", "median (lowest–highest)"], limit_rows),
        "\n".join(f"- Failed: {sample.load} on {sample.system}, {SIZES[sample.brokers]}: "
                  + " ".join(str(sample.error).split()) for sample in results.failures()),
    ]
    return "\n\n".join(section for section in sections if section) + "\n"


def ratio_table(by_size: dict[int, Results]) -> str:
    rows = [[f"{load.title}: {what.partition(',')[0]}", *(ratio_cell(each, load, figure) for each in by_size.values())]
            for load, figure, what in HEADLINES]
    rows.append(["highest resident memory", *map(memory_ratio_cell, by_size.values())])
    text = table(["`flush` ÷ Kafka", *(SIZES[size] for size in by_size)], rows)
    return text and f"{text}\n\nA **bold** ratio is a loss for Vltava. ≈ The rounds' ranges overlap. {NOT_WARM}."


def size_sections(results: Results, size: int) -> Iterator[str]:
    def cells(load: Load, figure: str, what: str) -> list[str]:
        return [f"{load.title}: {what}", *(cell(results, system, load, figure) for system in SYSTEMS)]

    yield f"### {SIZES[size].capitalize()}"
    rows = [[*cells(load, figure, what), ratio_cell(results, load, figure),
             number(compiler_percent(results.of(KAFKA, load.name)))] for load, figure, what in COMPARED]
    rows.append(["highest resident memory, MB", *(number(peak_memory(results, system)) for system in SYSTEMS),
                 memory_ratio_cell(results), "–"])
    yield table(["median (lowest–highest)", *NAMES.values(), "`flush` ÷ Kafka", "Kafka's JIT, % of CPU"], rows)
    if seconds := results.warm_up_seconds():
        yield f"Kafka was warmed for {seconds:.0f} s."
    yield table(["other figures", *NAMES.values()], [cells(*row) for row in NOT_COMPARED])
    yield table(["at full speed", *EVIDENCE.values(), "limited by"], [
        [f"{load.title}: {NAMES[system]}", *(number(results.median(system, load.name, each)) for each in EVIDENCE),
         limited_by(results, system, load) or "–"] for load in loads.FULL_SPEED for system in SYSTEMS])
    if disk := disk_mb_per_second(results):
        yield f"Without a broker, the disk took up to {number(disk)} MB/s."
    yield from (thread_table(results, system) for system in SYSTEMS)
    yield table(["goal for `flush`", "measured", "goal", "met"], list(goal_rows(results, size)))
    if unmeasured := sum(goal.value is None for goal in goals(results, size)):
        yield f"Goals without a measurement: {unmeasured}."


def thread_table(results: Results, system: str) -> str:
    load, nodes = loads.THREADS.name, (1, 2, FOLLOWER_ONLY)
    names = sorted({figure.split("/", 2)[2] for sample in results.of(system, load) for figure in sample.figures})
    rows = [[f"`{name}`", *(number(results.median(system, load, f"{THREAD_PREFIX}{node}/{name}")) for node in nodes)]
            for name in names]
    return table([f"{NAMES[system]}: % of a broker's CPU time", "broker 1", "broker 2", "broker 3, follower"], rows)


def ratio_cell(results: Results, load: Load, figure: str) -> str:
    value = ratio(results.median(FLUSH, load.name, figure), results.median(KAFKA, load.name, figure))
    if value is None:
        return "–"
    loss = value < 1 if figure in HIGHER_IS_BETTER else value > 1
    text = f"**{number(value)}**" if loss else number(value)
    ours, theirs = (results.values(system, load.name, figure) for system in (FLUSH, KAFKA))
    if min(ours) <= max(theirs) and min(theirs) <= max(ours):
        text += " ≈"
    if is_compiling(results.of(KAFKA, load.name)):
        text += " †"
    if results.has_single_round([FLUSH, KAFKA], load.name, figure):
        text += ", 1 round"
    behind = [f"{NAMES[system]} falls behind" for system in (KAFKA, FLUSH) if results.falls_behind(system, load.name)]
    return ", ".join([text, *behind])


def memory_ratio_cell(results: Results) -> str:
    value = ratio(peak_memory(results, FLUSH), peak_memory(results, KAFKA))
    return f"**{number(value)}**" if value and value > 1 else number(value)


def cell(results: Results, system: str, load: Load, figure: str) -> str:
    samples, values = results.of(system, load.name), results.values(system, load.name, figure)
    parts = [spread(values) + (" †" if is_compiling(samples) else "")] if values else []
    if behind := sum(results.values(system, load.name, "falls_behind")):
        parts.append(f"**falls behind** in {behind} of {len(samples)}")
    if failed := sum(sample.error is not None for sample in samples):
        parts.append(f"**failed** in {failed} of {len(samples)}")
    if values and len(samples) < max(len(results.of(other, load.name)) for other in SYSTEMS):
        parts.append("1 round" if len(samples) == 1 else f"{len(samples)} rounds")
    return ", ".join(parts) or "–"


def goal_rows(results: Results, size: int) -> Iterator[list[str]]:
    for goal in goals(results, size):
        if goal.value is not None:
            verdict = "yes" if goal.met else "**no**, falls behind" if goal.falls_behind else "**no**"
            if not goal.met and goal.limited_by:
                verdict = f"{goal.limited_by} is the limit"
            if goal.met and goal.compiling:
                verdict = "not shown: Kafka was not warm"
            measured = number(goal.value) + (" †" if goal.compiling else "")
            measured += ", 1 round" if goal.single_round else ""
            yield [goal.title, measured, f"{'≥' if goal.at_least else '≤'} {goal.bound:g}", verdict]
