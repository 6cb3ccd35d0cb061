"""The systems that the benchmarks compare, and a cluster of each on loopback."""

import tempfile
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from harness import processes
from harness.kafka import PRODUCTION_JVM, KafkaCluster
from harness.processes import Cluster, benchmark_settings

#: `VLTAVA` has the default durability. `PAGE_CACHE` and `FLUSH` are Vltava with that value of `vltava.durability`.
KAFKA, VLTAVA, PAGE_CACHE, FLUSH = "kafka", "vltava", "page-cache", "flush"
SYSTEMS = [KAFKA, PAGE_CACHE, FLUSH]
SIZES = {1: "one broker", 3: "three brokers"}

#: The heap of connect-standalone.sh.
CONNECT_JVM = ["-Xms256M", "-Xmx2G", *(option for option in PRODUCTION_JVM if not option.startswith("-Xm"))]


def new_cluster(system: str, directory: Path, size: int, settings: Mapping[str, Any],
                jvm_options: Sequence[str] = PRODUCTION_JVM, **vltava_options: Any) -> Cluster:
    """A cluster that is not started yet. `settings` add to `benchmark_settings`. `vltava_options` go to `Cluster`."""
    settings = {**benchmark_settings(size), **settings}
    if system == KAFKA:
        return KafkaCluster(directory, size, jvm_options, **settings)
    if system != VLTAVA:
        settings["vltava.durability"] = system
    return Cluster(directory, size, **vltava_options, **settings)


@contextmanager
def running(system: str = VLTAVA, size: int = 1, settings: Mapping[str, Any] | None = None,
            parent: Path | str | None = None, **vltava_options: Any) -> Iterator[Cluster]:
    """Starts a `new_cluster` in a temporary directory below `parent`, and removes both at the end of the block."""
    with tempfile.TemporaryDirectory(prefix="vltava-bench-", dir=parent) as directory:
        with processes.running(new_cluster(system, Path(directory), size, settings or {}, **vltava_options)) as cluster:
            yield cluster
