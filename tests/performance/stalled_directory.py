"""The latency of partitions in one log directory while the disk of another directory of the same broker is stalled.

Needs root, Go, mkfs.ext4 and fsfreeze:

    just bench stalled-directory
"""

import argparse
import statistics
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path

from harness.loop_disk import file_system, frozen

from .rig import client, programs
from .rig.brokers import Brokers
from .rig.load import Load
from .rig.results import Figures
from .rig.systems import FLUSH

HEALTHY = Load("healthy", "in the healthy directory", rate=200)
STALLED = Load("stalled", "in the stalled directory", rate=200)

#: Below `replica.lag.time.max.ms`, so that no replica leaves an ISR and no leader steps down.
SECONDS = 5


def create_topics(brokers: Brokers, second_directory: Path) -> dict[Load, str]:
    """A new log goes to the directory with the fewest, so the second topic fills the directory that is added."""
    brokers.start()
    topics = {HEALTHY: brokers.create_topic(HEALTHY)}
    brokers.cluster.wait_in_sync(topics[HEALTHY])
    for broker in brokers.cluster.brokers:
        broker.stop()
    brokers.cluster.broker(1).settings["log.dirs"] += f",{second_directory}"
    brokers.start()
    topics[STALLED] = brokers.create_topic(STALLED)
    brokers.cluster.wait_in_sync(*topics.values())
    placed = {path.name for path in second_directory.iterdir() if path.is_dir()}
    assert placed == {f"{topics[STALLED]}-{index}" for index in range(STALLED.partitions)}, placed
    return topics


def measure(brokers: Brokers, topics: dict[Load, str], to_freeze: Path | None) -> dict[Load, Figures]:
    """Each topic has clients of its own: a connection answers in order, so it waits for its slowest partition."""
    with ExitStack() as stack:
        running = {load: stack.enter_context(client.start(brokers.cluster.bootstrap, topic, load, 90, seconds=SECONDS,
                                                          warm_up_seconds=1, drain_seconds=20))
                   for load, topic in topics.items()}
        for each in running.values():
            each.expect("start")
        with ExitStack() as stall:
            if to_freeze:
                stall.enter_context(frozen(to_freeze))
            for each in running.values():
                each.expect("end")
        return {load: each.expect("result") for load, each in running.items()}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=3, choices=range(1, 21), metavar="1..20")
    parser.add_argument("--no-ext4-journal", action="store_true", help="format the stalled disk without a journal")
    options = parser.parse_args()
    programs.build_load_program()
    with ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        # The disk is a file on another file system. While that one is frozen, the disk completes no write.
        outer = stack.enter_context(file_system(directory / "outer.img", 6144, []))
        features = ["-O", "^has_journal"] if options.no_ext4_journal else []
        disk = stack.enter_context(file_system(outer / "disk.img", 4096, features))
        brokers = Brokers(FLUSH, directory, time.monotonic() + 120 + 60 * options.rounds, deletes_topics=False)
        stack.callback(brokers.cluster.destroy)
        topics = create_topics(brokers, disk / "data")
        stalls = {"no stall": None, "the disk completes no write": outer, "write(2) blocks too": disk}
        p99: dict[tuple[str, Load], list[float]] = {}
        for _ in range(options.rounds):
            for stall, to_freeze in stalls.items():
                brokers.cluster.wait_in_sync(*topics.values())
                for load, figures in measure(brokers, topics, to_freeze).items():
                    assert figures["drained"], f"writes did not resume after: {stall}"
                    p99.setdefault((stall, load), []).append(figures["p99_ms"])
        for (stall, load), values in p99.items():
            print(f"{stall}: p99 {load.title} {statistics.median(values):.1f} ms ({min(values):.1f}–{max(values):.1f})")


if __name__ == "__main__":
    main()
