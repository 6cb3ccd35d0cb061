"""One round of a load on one system. Each starts and ends with an idle disk, and deletes its topic."""

import time
from contextlib import AbstractContextManager, nullcontext
from dataclasses import replace
from pathlib import Path

from ...rig import client, device
from ...rig.brokers import Brokers
from ...rig.load import Client, Load
from ...rig.results import Figures
from .. import measurements
from ..measurements import Window
from . import cases, volume
from .cases import Case, Disk
from .java import JavaProducer

#: Vltava writes buffered appends to their segments within a second.
WRITE_BEHIND_SECONDS = 1.2
#: Enough for both journal files to reach their full size.
PRIMING_BYTES = 160 << 20
CONSUMERS_BEHIND, SECONDS_BEHIND = 10, 30


def limits(brokers: Brokers, case: Case) -> AbstractContextManager[None]:
    if case.disk is Disk.TWO_LIMITED:
        journal_dir = Path(brokers.cluster.brokers[0].settings["vltava.journal.dir"])
        return volume.limited(brokers.pids, brokers.log_dir, journal_dir)
    return volume.limited(brokers.pids, brokers.log_dir) if case.disk is Disk.LIMITED else nullcontext()


def stream(brokers: Brokers, case: Case, window: Window, java: JavaProducer) -> Figures:
    """The writes per byte cover the whole round, with its warm-up and the writeback that it leaves behind."""
    load = case.load
    with brokers.topic_on_idle_disk(load) as topic:
        assert all(each.parent == brokers.log_dir for each in brokers.partition_directories(topic)), "on the wrong disk"
        before = device.counters(brokers.log_dir)
        starting = (java.start(brokers.cluster.bootstrap, topic, load, window) if load.client is Client.JAVA
                    else measurements.start_client(brokers, topic, load, window, drain_seconds=20))
        with limits(brokers, case):
            figures = measurements.observe(brokers, topic, load, window, starting)
        if "bytes_sent" in figures:
            write_back(brokers, topic, figures["bytes_sent"])
            after = device.counters(brokers.log_dir)
            figures["bytes_per_byte"] = (after["written_bytes"] - before["written_bytes"]) / figures["bytes_sent"]
            figures["writes_per_mb"] = (after["writes"] - before["writes"]) / figures["bytes_sent"] * 1e6
    if case.disk in (Disk.LIMITED, Disk.TWO_LIMITED):
        figures["volume_share"] = figures["stored_mb_per_second"] * 1e6 / volume.BYTES_PER_SECOND
    return figures


def behind(brokers: Brokers, case: Case, window: Window) -> Figures:
    """Consumers read the last 30 seconds of a producer that goes on. The broker decides whether those are cached."""
    load = case.load
    with brokers.topic_on_idle_disk(load) as topic:
        records = fill(brokers, topic, SECONDS_BEHIND * load.rate * load.record_bytes)
        with limits(brokers, case):
            return measurements.stream(brokers, topic, load, window, backlog_topic=topic, backlog_records=records,
                                       backlog_readers=CONSUMERS_BEHIND)


def prime(brokers: Brokers) -> None:
    """A new broker fills its journal with zeros as it grows. That happens once, so no round may pay for it."""
    load = replace(cases.ONE_CONNECTION.load, name="priming", partitions=24, batch_bytes=4096)
    with brokers.topic(load, [list(range(1, brokers.size + 1))] * load.partitions) as topic:
        fill(brokers, topic, PRIMING_BYTES, load)
    device.settle(brokers.log_dir)


def fill(brokers: Brokers, topic: str, size: int, load: Load = cases.SMALL_BATCHES.load, **overrides: object) -> int:
    """Writes `size` bytes through broker 1 to the disk, and returns the number of records."""
    with client.start(brokers.cluster.bootstrap, topic, load, brokers.timeout(90), seconds=90, max_bytes=size,
                      **overrides) as running:
        running.expect("start")
        running.expect("end")
        figures = running.expect("result")
    write_back(brokers, topic, figures["bytes_sent"])
    return int(figures["records_sent"])


def write_back(brokers: Brokers, topic: str, size: float) -> None:
    """Waits until the segments have what the broker kept in memory, and the disk has the segments."""
    def segment_bytes() -> int:
        return sum(file.stat().st_size for each in brokers.partition_directories(topic) for file in each.glob("*.log"))

    end = time.monotonic() + WRITE_BEHIND_SECONDS
    while segment_bytes() < size and time.monotonic() < end:
        time.sleep(0.05)
    device.settle(brokers.log_dir)
