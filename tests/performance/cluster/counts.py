"""Counts of the brokers' work, which depend less on the machine than timings do."""

import sys
import time
from collections import defaultdict
from contextlib import ExitStack
from pathlib import Path

from harness.processes import LOOPBACK, cpu_seconds

from ..rig import probes, programs
from ..rig.brokers import Brokers
from ..rig.load import Load
from ..rig.results import Figures
from . import limits, loads, measurements
from .measurements import Window

ALLOCATION_COUNTER = programs.TARGET / "allocation_counter.so"
DATA_THREADS = 4
#: Starts the name of a figure that is a thread's percentage of its broker's CPU time: `thread/<node id>/<name>`.
THREAD_PREFIX = "thread/"
FOLLOWER_ONLY = 3


def lone_records(brokers: Brokers) -> Figures:
    """What one record adds to the work of idle brokers, including its delivery, and its latency without `perf`."""
    load, events = loads.LONE_RECORDS, {"calls": probes.SYSTEM_CALLS, "switches": probes.VOLUNTARY_SWITCHES}
    with brokers.topic(load) as topic:
        timed = measurements.stream(brokers, topic, load, Window(0.5, 2))
        streamed, busy = count_events(brokers, topic, load, Window(0.3, 3), list(events.values()))
        assert not streamed["falls_behind"], "the brokers fell behind, so records were not alone"
        # The consumer's last fetch and the closing of its connections are not idle work.
        time.sleep(0.6)
        with probes.event_counter(brokers.pids, list(events.values())) as counter:
            counter.start()
            time.sleep(2)
            idle = counter.stop()
    figures = {"ack_p50_ms": timed["ack_p50_ms"], "p50_ms": timed["p50_ms"]}
    for name, event in events.items():
        figures[f"{name}_per_record"] = (busy[event] - idle[event]) / streamed["records_per_second"]
        figures[f"idle_{name}_per_second"] = idle[event]
    if "compiler_percent" in timed:
        figures["compiler_percent"] = timed["compiler_percent"]
    figures["floor_ms"] = limits.latency_floor_ms(brokers.cluster.directory, 0)
    figures["paced_floor_ms"] = limits.latency_floor_ms(brokers.cluster.directory, 1 / load.rate)
    return figures


def file_writes(brokers: Brokers, topic: str, window: Window) -> Figures:
    """The window is at least 10 seconds long, so that it includes writes that the brokers defer."""
    streamed, rates = count_events(brokers, topic, loads.FILE_WRITES, Window(2, max(10, window.seconds)),
                                   probes.FILE_WRITES)
    writes = sum(rates.values())
    return {"writes_per_batch": writes * streamed["seconds"] / streamed["batches"] / brokers.size,
            "writes_per_second": writes, "records_per_batch": streamed["records"] / streamed["batches"]}


def count_events(brokers: Brokers, topic: str, load: Load, window: Window,
                 events: list[probes.Event]) -> tuple[Figures, dict[probes.Event, float]]:
    """Returns the client's figures, and each event's rate per second in the same window."""
    with (probes.event_counter(brokers.pids, events) as counter,
          measurements.start_client(brokers, topic, load, window) as running):
        running.expect("start")
        counter.start()
        running.expect("end")
        rates = counter.stop()
        streamed = running.expect("result")
    brokers.require_healthy(topic)
    return streamed, rates


def build_allocation_counter() -> None:
    source = Path(__file__).with_name("allocation_counter.c")
    programs.run("cc", "-O2", "-Wall", "-shared", "-fPIC", "-o", ALLOCATION_COUNTER, source)


def preload_allocation_counter(brokers: Brokers) -> None:
    """Call before the brokers start. They share one counter, which slows them down."""
    file = brokers.cluster.directory / "allocations"
    file.write_bytes(bytes(8))
    command = ("env", f"LD_PRELOAD={ALLOCATION_COUNTER}", f"ALLOCATION_COUNT_FILE={file}")
    for broker in brokers.cluster.brokers:
        broker.home = LOOPBACK._replace(enter=command)


def allocations(brokers: Brokers) -> Figures:
    """The heap allocations of all brokers for each produced batch, less those of idle brokers."""
    def total() -> int:
        return int.from_bytes((brokers.cluster.directory / "allocations").read_bytes(), sys.byteorder)

    figures = {}
    for load in loads.ALLOCATING:
        topic = brokers.ready_topic(load)
        with measurements.start_client(brokers, topic, load, Window(1, 2)) as running:
            running.expect("start")
            before = total()
            running.expect("end")
            busy = total() - before
            streamed = running.expect("result")
        assert busy, "no allocation was counted: the binary does not use glibc's allocator"
        # Measured once, because the heavier loads leave deferred work behind.
        if load is loads.LONE_RECORDS:
            time.sleep(0.6)
            before = total()
            time.sleep(2)
            figures["idle_per_second"] = (total() - before) / 2
        idle = figures["idle_per_second"] * streamed["seconds"]
        figures[f"{load.name}_per_batch"] = (busy - idle) / streamed["batches"]
    return figures


def first_seconds(brokers: Brokers) -> Figures:
    """The p99 of the first 3 seconds of load on a new cluster, and of 3 seconds after 8 seconds of load."""
    load = loads.FIRST_SECONDS
    topic = brokers.ready_topic(load)
    first, steady = (measurements.stream(brokers, topic, load, Window(warm_up, 3))["p99_ms"] for warm_up in (0, 5))
    return {"first_p99_ms": first, "steady_p99_ms": steady, "first_to_steady": first / steady}


def thread_shares(brokers: Brokers, window: Window) -> Figures:
    """Several clients, each with a topic of its own. Two brokers lead all partitions, and the third only follows."""
    load = loads.THREADS
    # The leaders do not alternate, which could coincide with the assignment of partitions to threads.
    replicas = [[1, 2, FOLLOWER_ONLY] if index < load.partitions // 2 else [2, 1, FOLLOWER_ONLY]
                for index in range(load.partitions)]
    topics = [brokers.create_topic(load, replicas) for _ in range(DATA_THREADS)]
    brokers.cluster.wait_in_sync(*topics, timeout=brokers.timeout(60))
    with ExitStack() as stack:
        clients = [stack.enter_context(measurements.start_client(brokers, topic, load, window)) for topic in topics]
        for running in clients:
            running.expect("start")
        before = [(probes.thread_cpu_seconds([pid]), cpu_seconds(pid)) for pid in brokers.pids]
        for running in clients:
            running.expect("end")
        figures: Figures = defaultdict(float)
        for broker, (threads, process) in zip(brokers.cluster.brokers, before, strict=True):
            now = probes.thread_cpu_seconds([broker.pid])
            total = cpu_seconds(broker.pid) - process
            for thread, seconds in now.items():
                share = (seconds - threads.get(thread, 0)) / total * 100
                figures[f"{THREAD_PREFIX}{broker.node_id}/{thread.name}"] += share
        for running in clients:
            running.expect("result")
    leaders = {partition["leader"] for topic in topics for partition in brokers.cluster.topic(topic).values()}
    assert FOLLOWER_ONLY not in leaders, f"broker {FOLLOWER_ONLY} became a leader"
    return dict(sorted(figures.items()))
