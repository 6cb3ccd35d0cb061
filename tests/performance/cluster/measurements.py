"""One function for each kind of measurement. Each returns the figures of one round, or raises."""

import os
import signal
import time
from collections.abc import Callable
from contextlib import AbstractContextManager, ExitStack
from dataclasses import dataclass, replace
from itertools import count
from pathlib import Path

from harness.processes import cpu_seconds, wait_for

from ..rig import client, probes
from ..rig.brokers import Brokers
from ..rig.load import Load
from ..rig.results import Figures
from . import loads

BACKLOG_BYTES = 512 << 20
#: The most that the topic of a short round may take on all brokers together.
MAX_STORED_BYTES = 12 << 30
#: The same for the sustained load, including the deleted segments that wait for removal.
MAX_SUSTAINED_BYTES = 30 << 30


@dataclass(frozen=True)
class Window:
    """The measured time of a load."""

    warm_up_seconds: float
    seconds: float
    #: Where `perf record` writes, or None for no profile.
    profiles: Path | None = None
    call_graph: str = "fp"


def start_client(brokers: Brokers, topic: str, load: Load, window: Window,
                 **overrides: object) -> AbstractContextManager[client.Running]:
    timeout = brokers.timeout(window.warm_up_seconds + window.seconds + 45)
    return client.start(brokers.cluster.bootstrap, topic, load, timeout, warm_up_seconds=window.warm_up_seconds,
                        seconds=window.seconds, **overrides)


def stream(brokers: Brokers, topic: str, load: Load, window: Window, watch: Callable[[], None] = lambda: None,
           **overrides: object) -> Figures:
    """Throughput and latency, with the brokers' CPU time and memory. `watch` runs in the measured time."""
    return observe(brokers, topic, load, window, start_client(brokers, topic, load, window, **overrides), watch)


def observe(brokers: Brokers, topic: str, load: Load, window: Window, starting: AbstractContextManager[client.Running],
            watch: Callable[[], None] = lambda: None) -> Figures:
    """`stream` with any client that reports as the load program does."""
    with ExitStack() as stack:
        running = stack.enter_context(starting)
        running.expect("start")
        brokers_before, client_before = cpu_seconds(*brokers.pids), cpu_seconds(running.process.pid)
        jvms = brokers.pids if brokers.is_kafka else []
        compilers_before = probes.compiler_cpu_seconds(jvms)
        machine_before = probes.machine_counters(brokers.log_dir)
        perf = None
        if window.profiles:
            files = (window.profiles / f"{brokers.system}-{brokers.size}-{load.name}-{number}.perf"
                     for number in count(1))
            file = next(file for file in files if not file.exists())
            perf = stack.enter_context(probes.profile(brokers.pids, file, window.call_graph))
        watch()
        running.expect("end")
        machine = probes.machine_counters(brokers.log_dir)
        broker_cpu = cpu_seconds(*brokers.pids) - brokers_before
        client_cpu = cpu_seconds(running.process.pid) - client_before
        compiler_cpu = sum(seconds - compilers_before.get(thread, 0)
                           for thread, seconds in probes.compiler_cpu_seconds(jvms).items())
        memory = brokers.resident_mb()
        if perf:
            perf.send_signal(signal.SIGINT)
        figures = running.expect("result")
    brokers.require_healthy(topic)
    figures |= {name: (total - machine_before[name]) / figures["seconds"] for name, total in machine.items()}
    figures["idle_percent"] = figures["idle_cores"] / (os.cpu_count() or 1) * 100
    stored = figures["batches"] * figures["mean_batch_bytes"] * brokers.size
    figures["stored_mb_per_second"] = stored / 1e6 / figures["seconds"]
    if jvms and broker_cpu:
        figures["compiler_percent"] = compiler_cpu / broker_cpu * 100
    if figures["records"]:
        figures["cpu_us_per_record"] = broker_cpu / figures["records"] * 1e6
    return figures | {"broker_cores": broker_cpu / figures["seconds"], "client_cores": client_cpu / figures["seconds"],
                      "memory_mb": memory}


def stream_on_new_topic(brokers: Brokers, load: Load, window: Window) -> Figures:
    with brokers.topic(load) as topic:
        return stream(brokers, topic, load, window, max_bytes=MAX_STORED_BYTES // brokers.size)


def sustained(brokers: Brokers, window: Window, seconds: float) -> Figures:
    """Full speed while retention deletes. Fails unless every replica has deleted its first segment."""
    stored = [0]
    with brokers.topic(loads.SUSTAINED) as topic, ExitStack() as before_deletion:
        # Deleting the topic closes its segments, so Kafka's background flushes must end first.
        before_deletion.callback(os.sync)

        def watch_disk() -> None:
            end = time.monotonic() + seconds - 1.5
            while time.monotonic() < end:
                time.sleep(0.5)
                stored.append(brokers.stored_bytes(topic))
                assert stored[-1] < MAX_SUSTAINED_BYTES, f"retention fell behind: {stored[-1] / 1e9:.1f} GB are stored"

        # The warm-up is short because nothing watches the disk during it.
        figures = stream(brokers, topic, loads.SUSTAINED, replace(window, warm_up_seconds=1, seconds=seconds),
                         watch_disk, max_bytes=1 << 40, max_lag_bytes=loads.RETENTION_BYTES * 3 // 4)
        replicas = brokers.partition_directories(topic)
        kept = sum(any(replica.glob(f"{0:020}.log")) for replica in replicas)
    assert replicas and not kept, f"retention deleted nothing in {kept} of {len(replicas)} replicas"
    return figures | {"highest_stored_gb": max(stored) / 1e9,
                      "written_gb": figures["stored_mb_per_second"] * figures["seconds"] / 1000}


def fill_backlog(brokers: Brokers, topic: str) -> int:
    """Returns the number of records written."""
    figures = stream(brokers, topic, loads.LARGE_BATCHES, Window(0, 20), max_bytes=BACKLOG_BYTES, drain_seconds=20)
    assert figures["drained"], "the backlog was not acknowledged"
    return int(figures["records_sent"])


def catch_up(brokers: Brokers, backlog_topic: str, backlog_records: int, window: Window) -> Figures:
    """A read of the backlog from disk, and the latency of a stream on another topic for as long as the read lasts."""
    brokers.evict_from_page_cache(backlog_topic)
    with brokers.topic(loads.CATCH_UP) as topic:
        return stream(brokers, topic, loads.CATCH_UP, window, backlog_topic=backlog_topic,
                      backlog_records=backlog_records)


def pause(brokers: Brokers, load: Load) -> Figures:
    """Signals a partition leader that is not the active controller. Times the election and the longest wait.

    The broker stays killed or stopped until `Brokers.start`, so the topic is not deleted. It holds 2 MB.
    """
    cluster = brokers.cluster
    topic = brokers.create_topic(load)
    cluster.wait_in_sync(topic, timeout=brokers.timeout(30))
    # Only a timeout tells the client that a stopped broker will not answer.
    with client.start(cluster.bootstrap, topic, load, brokers.timeout(60), warm_up_seconds=0.5, seconds=1.5,
                      drain_seconds=40, request_timeout_seconds=1) as running:
        leaders = {partition["leader"] for partition in cluster.topic(topic).values()}
        controller = cluster.broker(cluster.controller())
        victim = cluster.broker(min(leaders - {controller.node_id}))

        def has_new_leaders() -> bool:
            partitions = cluster.topic_as_known_by(controller, topic).values()
            return bool(partitions) and all(each["leader"] not in (-1, victim.node_id) for each in partitions)

        running.expect("start")
        signalled = time.monotonic()
        if load is loads.SIGKILL:
            victim.kill()
        else:
            victim.signal(signal.SIGSTOP)
        wait_for("new leaders", has_new_leaders, brokers.timeout(40), 0.02)
        election = time.monotonic() - signalled
        running.expect("end")
        figures = running.expect("result")
    assert figures["drained"], "writes did not resume within 40 s"
    return {"pause_seconds": figures["ack_max_ms"] / 1000, "consumer_pause_seconds": figures["max_ms"] / 1000,
            "election_seconds": election}


def many_partitions(brokers: Brokers) -> Figures:
    """The time to write one record to each partition: from creation, once more, and after SIGKILL of a broker."""
    load, cluster = loads.MANY_PARTITIONS, brokers.cluster
    began = time.monotonic()
    topic = brokers.create_topic(load)
    with client.start(cluster.bootstrap, topic, load, brokers.timeout(300), command="touch") as running:
        def seconds_to_touch(since: float) -> float:
            running.touch()
            return time.monotonic() - since

        first = seconds_to_touch(began)
        second = seconds_to_touch(time.monotonic())
        memory = brokers.resident_mb()
        victim = cluster.others(cluster.broker(cluster.controller()))[0]
        killed = time.monotonic()
        victim.kill()
        third = seconds_to_touch(killed)
    return {"first_seconds": first, "second_seconds": second, "after_kill_seconds": third,
            "added_by_kill_seconds": third - second, "memory_mb": memory}
