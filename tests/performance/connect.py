"""The file pipeline of Vltava's Connect worker beside Apache Kafka's, on the same Vltava cluster.

    just bench connect

Each worker runs alone, with the tutorial's source, sink and JSON converter. After a warm-up, lines of 100 bytes are
appended to the input. The rate counts from the first to the last of them in the output, which must equal the input.
Memory is the worker's peak resident set. `java-tuned` has the batch sizes that Vltava's worker uses by default.
"""

import argparse
import filecmp
import shutil
import time
from pathlib import Path

from harness.connect import TIMEOUT, JavaWorker, Worker
from harness.processes import Cluster, wait_for

from .rig.probes import peak_mb
from .rig.systems import CONNECT_JVM, running

WORKERS = ["java", "java-tuned", "vltava"]
LINE_BYTES = 100


def make_worker(kind: str, cluster: Cluster) -> Worker:
    directory = cluster.directory / kind
    settings = {"offset.flush.interval.ms": 10_000}
    if kind == "vltava":
        return Worker(directory, cluster.bootstrap, settings)
    if kind == "java-tuned":
        settings |= {"producer.batch.size": 262_144, "consumer.max.poll.records": 2000}
    return JavaWorker(directory, cluster.bootstrap, "Standalone", settings, CONNECT_JVM)


def write_lines(file: Path, count: int) -> None:
    with file.open("w") as opened:
        opened.writelines(
            f"{number:010} GET /index.html 200 ".ljust(LINE_BYTES - 1, "x") + "\n" for number in range(count)
        )


def measure(worker: Worker, topic: str, lines: Path, warm_up: int) -> tuple[float, float]:
    """Records per second, and peak resident memory in MB."""
    source, sink = worker.directory / "in.txt", worker.directory / "out.txt"

    def reached(size: int) -> tuple[float, int]:
        wait_for(f"{size} bytes of output", lambda: sink.stat().st_size >= size, TIMEOUT, interval=0.005)
        return time.monotonic(), sink.stat().st_size

    write_lines(source, warm_up)
    warm = source.stat().st_size
    worker.start(
        {"name": f"{topic}-source", "connector.class": "FileStreamSource", "file": source, "topic": topic},
        {"name": f"{topic}-sink", "connector.class": "FileStreamSink", "file": sink, "topics": topic},
    )
    reached(warm)
    with lines.open("rb") as more, source.open("ab") as appended:
        shutil.copyfileobj(more, appended, 1 << 20)
    started, first_size = reached(warm + 1)
    ended, last_size = reached(source.stat().st_size)
    assert first_size < last_size, "the lines arrived before the measurement began; use more"
    assert filecmp.cmp(source, sink, shallow=False), "the output differs from the input"
    assert worker.process is not None
    return (last_size - first_size) / LINE_BYTES / (ended - started), peak_mb(worker.process.pid)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--lines", type=int, default=2_000_000)
    parser.add_argument("--warm-up", type=int, default=500_000, help="lines before the measurement")
    parser.add_argument("--brokers", type=int, default=1)
    parser.add_argument("--workers", nargs="+", choices=WORKERS, default=WORKERS)
    arguments = parser.parse_args()
    results = {}
    with running(size=arguments.brokers) as cluster:
        lines = cluster.directory / "lines"
        write_lines(lines, arguments.lines)
        print("| worker | records/s | peak resident memory, MB |\n|---|---|---|")
        for kind in arguments.workers:
            worker = make_worker(kind, cluster)
            try:
                results[kind] = rate, memory = measure(worker, kind, lines, arguments.warm_up)
            finally:
                worker.kill()
            shutil.rmtree(worker.directory)
            print(f"| {kind} | {rate:,.0f} | {memory:,.0f} |", flush=True)
    if ours := results.pop("vltava", None):
        for kind, (rate, memory) in results.items():
            print(f"beside {kind}: {ours[0] / rate:.1f} times the rate in {ours[1] / memory:.0%} of the memory")


if __name__ == "__main__":
    main()
