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
from concurrent.futures import ThreadPoolExecutor
from contextlib import nullcontext
from pathlib import Path
from threading import Event

from harness import wire
from harness.processes import Broker, Cluster, benchmark_settings, running, wait_for
from harness.topics import create_topic

from .cluster.disks import volume

BATCHES = {"backlog": wire.record_batch([os.urandom(250_000)]), "live": wire.record_batch([os.urandom(16_000)])}
FETCH = 1
TAIL_BATCHES = 200


def produce(connection: wire.Connection, topic: str) -> int:
    error, offset = wire.produce(connection, topic, 0, BATCHES[topic])
    assert error == "NONE", error
    return offset


def fetch(connection: wire.Connection, topic: str, offset: int) -> int:
    """The number of whole batches in a consumer's fetch of 1 MiB. Followers answer from version 11 on."""
    request = struct.pack(">iiiibiii", -1, 5000, 1, 1 << 20, 0, 0, -1, 1) + wire.string(topic)
    partition = struct.pack(">iiiqqi", 1, 0, -1, offset, -1, 1 << 20)
    response = connection.call(FETCH, 11, request + partition + struct.pack(">i", 0) + wire.string(""))
    return len(response.data) // len(BATCHES[topic])


def evict(node: Broker, topic: str) -> None:
    for path in node.data.glob(f"{topic}-0/*.log"):
        with path.open("rb") as file:
            os.fdatasync(file.fileno())
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def bytes_read(node: Broker) -> int:
    return int(re.findall(r"^read_bytes: (\d+)", Path(f"/proc/{node.pid}/io").read_text(), re.MULTILINE)[0])


def p99_ms(seconds: list[float]) -> float:
    return sorted(seconds)[len(seconds) * 99 // 100] * 1000


def keep_producing(leader: Broker, stop: Event) -> float:
    latencies: list[float] = []
    with leader.connect(60) as connection:
        while not latencies or not stop.wait(0.002):
            begun = time.monotonic()
            produce(connection, "live")
            latencies.append(time.monotonic() - begun)
    return p99_ms(latencies)


def catch_up(cluster: Cluster, node: Broker, batches: int, is_uncached: bool) -> dict[str, float]:
    """Reads the backlog beside a producer."""
    with node.connect(60) as connection, ThreadPoolExecutor() as pool:
        wait_for("the high watermark", lambda: fetch(connection, "backlog", batches - 1))
        if is_uncached:
            evict(node, "backlog")
        stop, size = Event(), batches * len(BATCHES["backlog"])
        producer = pool.submit(keep_producing, cluster.leader("live"), stop)
        offset, read, begun = 0, bytes_read(node), time.monotonic()
        try:
            while offset < batches:
                fetched = fetch(connection, "backlog", offset)
                assert fetched
                offset += fetched
        finally:
            stop.set()
        rate = size / 1e6 / (time.monotonic() - begun)
        share = (bytes_read(node) - read) / size
        return {"MB/s": rate, "from the disk": share, "producer's p99, ms": producer.result()}


def follow(cluster: Cluster, is_uncached: bool) -> dict[str, float]:
    """Fetches each batch from a follower once it is acknowledged."""
    leader = cluster.leader("live")
    node, latencies = cluster.others(leader)[0], []
    with leader.connect(60) as writer, node.connect(60) as reader:
        read = bytes_read(node)
        for _ in range(TAIL_BATCHES):
            offset = produce(writer, "live")
            if is_uncached:
                evict(node, "live")
            begun = time.monotonic()
            wait_for("the batch", lambda offset=offset: fetch(reader, "live", offset), interval=0)
            latencies.append(time.monotonic() - begun)
    share = (bytes_read(node) - read) / (TAIL_BATCHES * len(BATCHES["live"]))
    return {"from the disk": share, "fetch's p99, ms": p99_ms(latencies)}


def run_round(cluster: Cluster, batches: int, is_uncached: bool) -> dict[str, dict[str, float]]:
    results = {"at the end, on a follower": follow(cluster, is_uncached)}
    old = cluster.leader("backlog")
    for place in ["on a follower", "after a failover"]:
        node = cluster.others(old)[0]
        if place == "after a failover":
            old.kill()
            for topic in BATCHES:
                cluster.wait_replaced(old, topic)
            node = cluster.leader("backlog")
        for disk in ["unlimited", "limited"]:
            with volume.limited([node.pid], node.data) if disk == "limited" else nullcontext():
                results[f"behind, {place}, {disk} volume"] = catch_up(cluster, node, batches, is_uncached)
    return results


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--megabytes", type=int, default=500)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--directory")
    options = parser.parse_args()
    batches = options.megabytes * 10**6 // len(BATCHES["backlog"])
    rounds: dict[bool, list[dict[str, dict[str, float]]]] = {False: [], True: []}
    for is_uncached in [False, True] * options.rounds:
        with (tempfile.TemporaryDirectory(dir=options.directory) as directory,
              running(Cluster(Path(directory), 3, **benchmark_settings(3))) as cluster):
            for topic in BATCHES:
                create_topic(cluster, topic)
            with cluster.leader("backlog").connect(60) as connection:
                for _ in range(batches):
                    produce(connection, "backlog")
            os.sync()
            rounds[is_uncached].append(run_round(cluster, batches, is_uncached))
    print("| consumer | measure | cached | uncached |\n|---|---|--:|--:|")
    for consumer, measures in rounds[False][0].items():
        for measure in measures:
            cached, uncached = (statistics.median(it[consumer][measure] for it in side) for side in rounds.values())
            print(f"| {consumer} | {measure} | {cached:.2f} | {uncached:.2f} |")


if __name__ == "__main__":
    main()
