"""The results of the alternating rounds as Markdown: one table to publish, and one with every figure's range."""

from ...rig.markdown import NOT_WARM, bold, number, spread, table
from ...rig.results import Results, is_compiling
from ...rig.systems import FLUSH, KAFKA
from ..goals import DISK_GOALS, disk_mb_per_second, peak_memory, ratio
from . import cases, volume
from .cases import BASELINE, KAFKA_FLUSH, Case, Disk

NAMES = {FLUSH: "Vltava", BASELINE: "baseline", KAFKA_FLUSH: "Kafka with flushes", KAFKA: "Kafka"}
COLUMNS = ["load", "Vltava", "baseline", "÷ Kafka", "÷ Kafka with flushes", "CPU ÷ Kafka",
           "bytes per byte", "at the device", "goal"]
DETAILS = {"records_per_second": "records/s", "cpu_us_per_record": "CPU per record, µs",
           "client_cores": "client cores", "idle_cores": "idle cores", "mean_batch_bytes": "bytes per batch",
           "bytes_per_byte": "bytes per byte", "writes_per_mb": "writes per MB",
           "disk_mb_per_second": "to disk, MB/s", "disk_writes_per_second": "writes/s",
           "disk_flushes_per_second": "flushes/s", "disk_read_mb_per_second": "from disk, MB/s",
           "catch_up_mb_per_second": "catch-up, MB/s", "ack_p50_ms": "ack p50, ms", "ack_p99_ms": "ack p99, ms",
           "quiet_ack_p99_ms": "quiet ack p99, ms", "compiler_percent": "JIT, %"}
#: A device that exceeds a limit of the volume by this factor shows writes that the cgroup did not limit.
ESCAPE_FACTOR = 1.1
LEGEND = (f"A **bold** figure misses its goal. The goal for CPU per record is {DISK_GOALS.cpu} of Kafka's, and "
          f"that for bytes written per byte produced is {DISK_GOALS.bytes_per_byte}, from 16 KiB.")
NOTES = {"(": "The baseline's figures are in parentheses.", "‡": "‡ The device exceeded the volume's limits.",
         "†": f"{NOT_WARM}."}

Cells = dict[str, str]


def sections(results: Results) -> list[str]:
    """`results` are those of one broker."""
    measured = [case for case in cases.ALL if any(results.of(system, case.name) for system in cases.SYSTEMS)]
    if not measured:
        return []
    order = [case for group in ("cheap", "real", "volume", "slow", "background") for case in cases.GROUPS[group]]
    rows = [row for case in order if case in measured for row in Rows(results, case).all()]
    rows.append(memory_row(results))
    details = [[f"`{case.name}`: {NAMES[system]}",
                *(spread(values) if (values := results.values(system, case.name, each)) else "–" for each in DETAILS)]
               for case in measured for system in cases.SYSTEMS]
    published = table(COLUMNS, [[row.get(column, "–") for column in COLUMNS] for row in rows])
    return ["### One broker, in alternating rounds", published,
            " ".join([LEGEND, *(note for mark, note in NOTES.items() if mark in published)]),
            table(["median (lowest–highest)", *DETAILS.values()], details)]


class Rows:
    """The rows of one load."""

    def __init__(self, results: Results, case: Case) -> None:
        self.results, self.case = results, case

    def all(self) -> list[Cells]:
        if self.case in cases.BACKGROUND:
            return [self.background()]
        if self.case is cases.BEHIND:
            return [self.behind()]
        if self.case.disk is Disk.SLOW:
            return [self.compared("p50, ms", "p50_ms"), self.compared("p99, ms", "p99_ms")]
        if self.case.disk in (Disk.LIMITED, Disk.TWO_LIMITED):
            return [self.share()]
        return [self.latency() if self.case.load.rate else self.throughput()]

    def throughput(self) -> Cells:
        cells = self.compared("records/s", "records_per_second") | self.bytes_per_byte()
        speed, cpu = (self.relative(figure, KAFKA) for figure in ("records_per_second", "cpu_us_per_record"))
        of_disk = ratio(self.median("stored_mb_per_second"), disk_mb_per_second(self.results)) or 0
        missed = speed is not None and speed < DISK_GOALS.throughput and of_disk < DISK_GOALS.share_of_disk
        cpu_before = self.relative("cpu_us_per_record", KAFKA, BASELINE)
        return cells | {
            "÷ Kafka": bold(cells["÷ Kafka"], missed),
            "CPU ÷ Kafka": with_baseline(bold(number(cpu), (cpu or 0) > DISK_GOALS.cpu), cpu_before),
            "at the device": f"{number(self.median('writes_per_mb'))} writes/MB"
                             + (f", {number(of_disk)} of its limit" if of_disk else ""),
            "goal": f"{DISK_GOALS.throughput} × Kafka, or {DISK_GOALS.share_of_disk} of the disk",
        }

    def latency(self) -> Cells:
        cells = self.compared("p99, ms", "p99_ms")
        missed = (self.relative("p99_ms", KAFKA) or 0) > DISK_GOALS.p99
        return cells | {"÷ Kafka": bold(cells["÷ Kafka"], missed), "goal": f"{DISK_GOALS.p99} × Kafka"}

    def share(self) -> Cells:
        cells = self.compared("share", "volume_share") | self.bytes_per_byte()
        for system in cases.VLTAVAS:
            cells[NAMES[system]] += " ‡" if self.escapes(system) else ""
        cells["÷ Kafka with flushes"] += " ‡" if self.escapes(KAFKA_FLUSH) else ""
        mebibytes = ratio(self.median("disk_mb_per_second"), 1.048576)
        share = self.median("volume_share")
        return cells | {
            "Vltava": bold(cells["Vltava"], share is not None and share < DISK_GOALS.share_of_volume),
            "at the device": f"{number(mebibytes)} MiB/s, {number(self.median('disk_writes_per_second'))} writes/s",
            "goal": str(DISK_GOALS.share_of_volume),
        }

    def behind(self) -> Cells:
        cells = self.compared("MB/s", "catch_up_mb_per_second")
        ours, before = (self.results.values(system, self.case.name, "catch_up_mb_per_second")
                        for system in (FLUSH, BASELINE))
        reads = with_baseline(f"reads {number(self.median('disk_read_mb_per_second'))} MB/s",
                              self.median("disk_read_mb_per_second", BASELINE))
        return cells | {"Vltava": bold(cells["Vltava"], bool(ours and before) and max(ours) < min(before)),
                        "at the device": reads, "goal": "no slower than the baseline"}

    def background(self) -> Cells:
        cells = {"load": f"{self.case.load.title}: p99 ÷ quiet", "goal": str(DISK_GOALS.background_p99)}
        for system in cases.VLTAVAS:
            busy, quiet = self.median("ack_p99_ms", system), self.median("quiet_ack_p99_ms", system)
            if value := ratio(busy, quiet):
                cells[NAMES[system]] = bold(number(value), system == FLUSH and value > DISK_GOALS.background_p99)
                cells[NAMES[system]] += f" = {number(busy)} ÷ {number(quiet)} ms"
            cells[NAMES[system]] = cells.get(NAMES[system], "–") + self.remarks(system)
        if progress := self.median("progress"):
            seconds = self.median("active_seconds")
            verb = "deletes" if self.case is cases.DELETION else "reads"
            cells["at the device"] = (f"checkpoints: {progress:.0f}" if self.case is cases.CHECKPOINTS
                                      else f"{verb} {number(progress / 1e6)} MB in {seconds:.1f} s")
        return cells

    def compared(self, what: str, figure: str) -> Cells:
        cells = {NAMES[system]: number(self.median(figure, system)) + self.remarks(system) for system in cases.VLTAVAS}
        for system in cases.KAFKAS:
            value = self.relative(figure, system)
            cells[f"÷ {NAMES[system]}"] = number(value) + (self.remarks(system) if value else "")
        return cells | {"load": f"{self.case.load.title}: {what}"}

    def bytes_per_byte(self) -> Cells:
        value = self.median("bytes_per_byte")
        missed = self.case is not cases.ONE_RECORD and (value or 0) > DISK_GOALS.bytes_per_byte
        return {"bytes per byte": with_baseline(bold(number(value), missed), self.median("bytes_per_byte", BASELINE))}

    def remarks(self, system: str) -> str:
        samples = self.results.of(system, self.case.name)
        failed = sum(sample.error is not None for sample in samples)
        return ((" †" if is_compiling(samples) else "") + (f", {failed} failed" if failed else "")
                + (", falls behind" if self.results.falls_behind(system, self.case.name) else ""))

    def escapes(self, system: str) -> bool:
        rates = {"disk_mb_per_second": volume.BYTES_PER_SECOND / 1e6,
                 "disk_writes_per_second": volume.OPERATIONS_PER_SECOND}
        return any((self.median(figure, system) or 0) > ESCAPE_FACTOR * limit for figure, limit in rates.items())

    def median(self, figure: str, system: str = FLUSH) -> float | None:
        return self.results.median(system, self.case.name, figure)

    def relative(self, figure: str, other: str, system: str = FLUSH) -> float | None:
        return ratio(self.median(figure, system), self.median(figure, other))


def memory_row(results: Results) -> Cells:
    peaks = {system: peak_memory(results, system, [case.load for case in cases.ALL]) for system in cases.SYSTEMS}
    value = ratio(peaks[FLUSH], peaks[KAFKA])
    return {"load": "highest resident memory, MB", **{NAMES[system]: number(peaks[system]) for system in cases.VLTAVAS},
            "÷ Kafka": bold(number(value), (value or 0) > DISK_GOALS.memory), "goal": f"{DISK_GOALS.memory} × Kafka"}


def with_baseline(text: str, baseline: float | None) -> str:
    return text if baseline is None else f"{text} ({number(baseline)})"
