"""The p99 of acknowledgements at a fixed rate, first on a quiet broker and then during one kind of background I/O."""

import mmap
import os
import re
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace
from itertools import pairwise
from pathlib import Path

from harness import wire
from harness.processes import wait_for

from ...rig import device
from ...rig.brokers import Brokers
from ...rig.results import Figures
from .. import measurements
from ..measurements import Window
from . import cases, rounds
from .cases import Case

#: The size of the topic that the activity works on, for each measured second.
BACKLOG_BYTES_PER_SECOND = 256 << 20
SEGMENT_BYTES = 16 << 20
POLL_SECONDS = 0.1
CHECKPOINT_INTERVAL_MS = 1000


def checkpoint_interval(milliseconds: int) -> dict[str, str]:
    return {f"log.flush.{offset}.checkpoint.interval.ms": str(milliseconds) for offset in ("offset", "start.offset")}


#: Broker settings that start the activity promptly. None changes its rate.
SETTINGS = {
    cases.CHECKPOINTS: checkpoint_interval(CHECKPOINT_INTERVAL_MS),
    cases.DELETION: {"log.retention.check.interval.ms": "200"},
    cases.COMPACTION: {"log.cleaner.backoff.ms": "100"},
    cases.SCRUBBING: {"vltava.scrub.interval.ms": "200"},
    cases.UPLOADS: {"remote.log.manager.task.interval.ms": "100"},
}
#: No request starts a checkpoint, so the quiet figure is of a second broker with these settings.
WITHOUT_CHECKPOINTS = checkpoint_interval(3_600_000)


@dataclass(frozen=True)
class Stream:
    """The topic of the measured producer."""

    brokers: Brokers
    topic: str


def measure(case: Case, quiet: Stream, busy: Stream, window: Window) -> Figures:
    """Fails unless the activity made progress in the second measured time, and next to none in the first."""
    idle = latency(case, quiet, replace(window, profiles=None))
    if case is cases.CHECKPOINTS and idle["progress"]:
        # The journal was full. The other file has room for a whole round.
        idle = latency(case, quiet, replace(window, profiles=None))
    try:
        if case is cases.CHECKPOINTS:
            figures = during_checkpoints(busy, window)
        else:
            with backlog_topic(case, busy.brokers, window) as backlog:
                figures = latency(case, busy, window, backlog)
    finally:
        device.settle(busy.brokers.log_dir, most_seconds=5)
    assert figures["progress"] > 10 * idle["progress"], (
        f"the activity's progress was {figures['progress']:.0f}, and {idle['progress']:.0f} on the quiet broker")
    return figures | {"quiet_ack_p99_ms": idle["ack_p99_ms"]}


def during_checkpoints(busy: Stream, window: Window) -> Figures:
    """A header shows only the end of a checkpoint, and one checkpoint can outlast the measured time."""
    figures = latency(cases.CHECKPOINTS, busy, window)
    if not figures["progress"]:
        progress = progress_of(cases.CHECKPOINTS, busy.brokers, "")
        before = progress()
        wait_for("a checkpoint to end", lambda: progress() > before, busy.brokers.timeout(30))
        figures["progress"] = 1
    # The last checkpoint must start before the wait for an idle disk.
    time.sleep(CHECKPOINT_INTERVAL_MS / 1000)
    return figures


@contextmanager
def backlog_topic(case: Case, brokers: Brokers, window: Window) -> Iterator[str]:
    """A large topic on broker 1, which is on the disk and not in the page cache."""
    load = replace(cases.LARGE_BATCHES.load, name="backlog", connections=1,
                   topic_configs=(("segment.bytes", SEGMENT_BYTES),))
    # Scrubbing is slow, and needs only a few closed segments.
    size = 8 * SEGMENT_BYTES if case is cases.SCRUBBING else int(window.seconds * BACKLOG_BYTES_PER_SECOND)
    topic = brokers.create_topic(load, [[1]] * load.partitions)
    try:
        rounds.fill(brokers, topic, max(size, 8 * SEGMENT_BYTES), load, renew_keys=True)
        brokers.evict_from_page_cache(topic)
        yield topic
    finally:
        if brokers.cluster.topic(topic):
            brokers.request_deletion(topic)
        brokers.await_deletion(topic)


def latency(case: Case, stream: Stream, window: Window, backlog: str = "") -> Figures:
    """Progress is polled in the same way with and without the activity."""
    brokers, readings = stream.brokers, []
    progress = progress_of(case, brokers, backlog)

    def watch() -> None:
        end = time.monotonic() + window.seconds - POLL_SECONDS
        readings.append(progress())
        if backlog:
            start(case, brokers, backlog)
        while time.monotonic() < end:
            time.sleep(POLL_SECONDS)
            readings.append(progress())

    figures = measurements.stream(brokers, stream.topic, case.load, window, watch)
    steps = [later - earlier for earlier, later in pairwise(readings)]
    return figures | {"progress": sum(steps), "active_seconds": sum(step > 0 for step in steps) * POLL_SECONDS}


def start(case: Case, brokers: Brokers, backlog: str) -> None:
    """Scrubbing has started by itself."""
    if case is cases.DELETION:
        brokers.request_deletion(backlog)
    elif case is cases.COMPACTION:
        brokers.set_topic_config(backlog, "cleanup.policy", "compact")
    elif case is cases.UPLOADS:
        brokers.set_topic_config(backlog, "remote.storage.enable", "true")
    elif case is cases.CATCH_UP:
        with brokers.cluster.broker(1).connect() as connection:
            for partition in range(cases.LARGE_BATCHES.load.partitions):
                error = wire.reassign(connection, backlog, partition, [1, 2])
                assert error == "NONE", f"cannot add a replica: {error}"


def progress_of(case: Case, brokers: Brokers, backlog: str) -> Callable[[], float]:
    """A count that grows while the activity lasts: checkpoints, deleted bytes, or broker 1's reads from the disk."""
    if case is cases.CHECKPOINTS:
        headers: set[bytes] = set()

        def distinct_headers() -> int:
            headers.update(map(journal_header, brokers.log_dir.glob("vltava-journal-[01]")))
            return len(headers)

        return distinct_headers
    if case is cases.DELETION:
        return lambda: -brokers.stored_bytes(backlog)
    io = Path(f"/proc/{brokers.pids[0]}/io")
    return lambda: int(re.findall(r"^read_bytes: (\d+)", io.read_text(), re.MULTILINE)[0])


def journal_header(file: Path) -> bytes:
    """The magic and the salt, which each checkpoint changes. The read is direct, as the broker's writes are."""
    descriptor = os.open(file, os.O_RDONLY | os.O_DIRECT)
    try:
        with mmap.mmap(-1, 4096) as block:
            os.preadv(descriptor, [block], 0)
            return block[:16]
    finally:
        os.close(descriptor)
