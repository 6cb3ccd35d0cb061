"""Observes running processes: CPU time, memory, kernel events and profiles."""

import os
import signal
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import NamedTuple

from harness.kafka import KafkaNode
from harness.processes import Broker


class Thread(NamedTuple):
    id: int
    name: str


class Event(NamedTuple):
    tracepoint: str
    filter: str | None = None


SYSTEM_CALLS = Event("raw_syscalls:sys_enter")
#: A thread that is preempted stays runnable, and has none of these state bits.
VOLUNTARY_SWITCHES = Event("sched:sched_switch", "prev_state & 255")
FILE_WRITES = [Event(f"syscalls:sys_enter_{call}") for call in ("pwrite64", "pwritev", "pwritev2")]


def thread_cpu_seconds(pids: list[int]) -> dict[Thread, float]:
    seconds = {}
    for task in (task for pid in pids for task in Path(f"/proc/{pid}/task").iterdir()):
        with suppress(OSError):
            thread = Thread(int(task.name), (task / "comm").read_text().strip())
            seconds[thread] = int((task / "schedstat").read_text().split()[0]) / 1e9
    return seconds


def compiler_cpu_seconds(pids: list[int]) -> dict[Thread, float]:
    """The CPU time of each thread of a JVM's just-in-time compilers."""
    return {thread: seconds for thread, seconds in thread_cpu_seconds(pids).items() if "CompilerThre" in thread.name}


def compiler_seconds(pids: list[int]) -> float:
    return sum(compiler_cpu_seconds(pids).values())


@contextmanager
def prioritized_compilers(pids: list[int]) -> Iterator[None]:
    """Lets the JIT compilers run ahead of the request threads, if this process may raise priorities."""
    original = {thread.id: os.getpriority(os.PRIO_PROCESS, thread.id) for thread in compiler_cpu_seconds(pids)}

    def shift(change: int) -> None:
        for thread, niceness in original.items():
            with suppress(PermissionError, ProcessLookupError):
                os.setpriority(os.PRIO_PROCESS, thread, niceness + change)

    shift(-10)
    try:
        yield
    finally:
        shift(0)


def peak_mb(pid: int) -> float:
    """The peak resident set."""
    return status_bytes(pid, "VmHWM") / 1e6


def anonymous_bytes(pid: int) -> int:
    """Resident memory without the program's own pages, which are read as code first runs."""
    return status_bytes(pid, "RssAnon")


def status_bytes(pid: int, field: str) -> int:
    return int(Path(f"/proc/{pid}/status").read_text().partition(f"{field}:")[2].split()[0]) * 1024


def memory_bytes(broker: Broker) -> int:
    """Resident memory for Vltava, and the live heap for Kafka."""
    if isinstance(broker, KafkaNode):
        # The histogram follows a full collection and ends with the total size.
        return int(subprocess.check_output(["jcmd", str(broker.pid), "GC.class_histogram"]).split()[-1])
    return broker.resident_bytes()


def machine_counters(directory: Path) -> dict[str, float]:
    """Totals for the machine and the directory's disk. Each is named for its increase per second."""
    ticks = [int(field) for field in Path("/proc/stat").read_text().split()[1:9]]
    idle, io_wait, stolen = (ticks[index] / os.sysconf("SC_CLK_TCK") for index in (3, 4, 7))
    counters = {"idle_cores": idle + io_wait, "stolen_cores": stolen}
    device = directory.stat().st_dev
    with suppress(FileNotFoundError):
        fields = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat").read_text().split()
        counters |= {"disk_mb_per_second": int(fields[6]) * 512 / 1e6, "disk_busy_percent": int(fields[9]) / 10,
                     "disk_read_mb_per_second": int(fields[2]) * 512 / 1e6, "disk_writes_per_second": int(fields[4])}
        # Since Linux 5.5.
        if len(fields) > 15:
            counters["disk_flushes_per_second"] = int(fields[15])
    return counters


class EventCounter:
    """An attached `perf stat`. New threads inherit its counters, and threads that end keep their counts."""

    def __init__(self, process: subprocess.Popen[str], events: list[Event]) -> None:
        self.process = process
        self.events = events
        self.began = self.command("disable")

    def start(self) -> None:
        self.began = self.command("enable")

    def stop(self) -> dict[Event, float]:
        """Returns each event's rate per second."""
        seconds = self.command("disable") - self.began
        self.process.send_signal(signal.SIGINT)
        rows = [line.split(",") for line in self.process.communicate(timeout=20)[1].splitlines()]
        counts = {row[2]: row[0].replace("<not counted>", "0") for row in rows if len(row) > 2}
        return {event: int(counts[event.tracepoint]) / seconds for event in self.events}

    def command(self, name: str) -> float:
        """Returns the time at which perf acknowledged the command."""
        assert self.process.stdout and self.process.stderr
        print(name, file=self.process.stdin, flush=True)
        if "ack" not in self.process.stdout.readline():
            raise RuntimeError(f"perf cannot count events: {self.process.stderr.read().strip()[:300]}")
        return time.monotonic()


@contextmanager
def event_counter(pids: list[int], events: list[Event]) -> Iterator[EventCounter]:
    command = ["perf", "stat", "-x,", "--delay=-1", "--control=fd:0,1", "-p", ",".join(map(str, pids))]
    for event in events:
        command += ["-e", event.tracepoint, *(["--filter", event.filter] if event.filter else [])]
    pipe = subprocess.PIPE
    # perf fails if a thread ends while it attaches.
    for retries in reversed(range(3)):
        with subprocess.Popen(command, stdin=pipe, stdout=pipe, stderr=pipe, text=True) as process:
            try:
                counter = EventCounter(process, events)
            except RuntimeError:
                if not retries:
                    raise
            else:
                yield counter
                return
            finally:
                process.kill()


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
