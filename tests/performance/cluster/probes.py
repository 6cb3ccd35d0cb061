"""Observes running processes: CPU time, system calls and profiles."""

import os
import signal
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path


def cpu_seconds(pids: list[int]) -> float:
    """User and system time of all threads."""
    return sum(cpu_seconds_in(Path(f"/proc/{pid}/stat").read_text()) for pid in pids)


def compiler_cpu_seconds(pids: list[int]) -> dict[Path, float]:
    """The CPU time of each thread of a JVM's just-in-time compilers. These threads come and go."""
    seconds = {}
    for file in (file for pid in pids for file in Path(f"/proc/{pid}/task").glob("*/stat")):
        with suppress(OSError):
            if "CompilerThre" in (stat := file.read_text()):
                seconds[file] = cpu_seconds_in(stat)
    return seconds


def cpu_seconds_in(stat: str) -> float:
    fields = stat.rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def system_calls_per_second(pids: list[int], seconds: float) -> float:
    event = "raw_syscalls:sys_enter"
    command = ["perf", "stat", "-x,", "-e", event, "-p", ",".join(map(str, pids)), "--", "sleep", str(seconds)]
    counted = subprocess.run(command, capture_output=True, text=True, timeout=seconds + 20, check=False)
    counts = [line.split(",")[0] for line in counted.stderr.splitlines() if f",{event}," in line]
    if counted.returncode != 0 or not counts:
        raise RuntimeError(f"perf cannot count system calls: {counted.stderr.strip()[:300]}")
    return (0 if counts[0] == "<not counted>" else int(counts[0])) / seconds


@contextmanager
def profile(pids: list[int], file: Path, call_graph: str) -> Iterator[subprocess.Popen[bytes]]:
    """Runs `perf record` until it gets SIGINT or the block ends."""
    process = subprocess.Popen(["perf", "record", "--quiet", "--no-buildid-cache", "-F", "999", "--call-graph",
                                call_graph, "-p", ",".join(map(str, pids)), "-o", file])
    try:
        yield process
    finally:
        process.send_signal(signal.SIGINT)
        try:
            process.wait(60)
        finally:
            process.kill()
        print(f"profile: perf report -i {file}" if file.exists() else "perf recorded no profile", flush=True)
