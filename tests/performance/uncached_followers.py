"""What uncached writes on followers would cost consumers that fetch from a follower, or lag at a failover.

    just bench uncached-followers [--megabytes 500] [--rounds 3] [--directory DIR]

The followers' segments are dropped from the page cache, which leaves them as uncached writes would. It needs root, for
the limited volume.
"""

import argparse
import os
import re
import statistics
import struct
import tempfile
import time
from contextlib import nullcontext
from pathlib import Path

from harness import wire
from harness.processes import Broker, Cluster, benchmark_settings, running, wait_for
from harness.topics import create_topic

from .cluster.disks import volume
from .kafka_import import evict

TOPIC = "backlog"
BATCH = wire.record_batch([os.urandom(250_000)])
FETCH = 1


def fetch(connection: wire.Connection, offset: int) -> int:
    """The number of whole batches in a consumer's fetch of 1 MiB. Followers answer from version 11 on."""
    request = struct.pack(">iiiibiii", -1, 500, 1, 1 << 20, 0, 0, -1, 1) + wire.string(TOPIC)
    partition = struct.pack(">iiiqqi", 1, 0, -1, offset, -1, 1 << 20)
    response = connection.call(FETCH, 11, request + partition + struct.pack(">i", 0) + wire.string(""))
    return len(response.data) // len(BATCH)


def bytes_read(node: Broker) -> int:
    return int(re.findall(r"^read_bytes: (\d+)", Path(f"/proc/{node.pid}/io").read_text(), re.MULTILINE)[0])


def catch_up(node: Broker, batches: int, is_limited: bool) -> tuple[float, float]:
    """The consumer's MB/s, and the share of its bytes that came from the disk."""
    with node.connect(60) as connection:
        wait_for("the high watermark", lambda: fetch(connection, batches - 1))
        with volume.limited([node.pid], node.data) if is_limited else nullcontext():
            offset, read, begun = 0, bytes_read(node), time.monotonic()
            while offset < batches:
                offset += fetch(connection, offset)
            size = batches * len(BATCH)
            return size / 1e6 / (time.monotonic() - begun), (bytes_read(node) - read) / size


def run_round(directory: Path, batches: int) -> dict[tuple[str, str, str], tuple[float, float]]:
    results = {}
    with running(Cluster(directory, 3, **benchmark_settings(3))) as cluster:
        create_topic(cluster, TOPIC)
        leader = cluster.leader(TOPIC)
        with leader.connect(60) as connection:
            for _ in range(batches):
                assert wire.produce(connection, TOPIC, 0, BATCH)[0] == "NONE"
        os.sync()
        for writes in ["cached", "uncached"]:
            for reader in ["from a follower", "after a failover"]:
                old = cluster.leader(TOPIC)
                if reader == "after a failover":
                    old.kill()
                    cluster.wait_replaced(old, TOPIC)
                node = cluster.leader(TOPIC) if reader == "after a failover" else cluster.others(old)[0]
                for disk in ["unlimited", "125 MiB/s"]:
                    if writes == "uncached":
                        evict(node)
                    results[reader, disk, writes] = catch_up(node, batches, disk != "unlimited")
                if not old.runs():
                    old.start()
                    cluster.wait_in_sync(TOPIC)
    return results


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--megabytes", type=int, default=500)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--directory")
    options = parser.parse_args()
    rounds = []
    for _ in range(options.rounds):
        with tempfile.TemporaryDirectory(dir=options.directory) as directory:
            rounds.append(run_round(Path(directory), options.megabytes * 10**6 // len(BATCH)))
    print("| consumer | volume | follower's writes | MB/s | share from the disk |\n|---|---|---|--:|--:|")
    for case in sorted(rounds[0]):
        rate, share = (statistics.median(figures) for figures in zip(*(it[case] for it in rounds), strict=True))
        print(f"| {' | '.join(case)} | {rate:.0f} | {share:.2f} |")


if __name__ == "__main__":
    main()
