"""Tiered storage on SeaweedFS, with the store, the brokers and the clients on this machine.

    just bench tiered

- catch-up: one connection fetches a partition that is only in the store, 1 MiB at a time, from a restarted broker. It
  takes turns with one connection that downloads the same objects whole. Both discard the bytes. The requests per GB
  come from the same run.
- latency: acks=all requests at a fixed rate, timed from when each was due. Rounds on a plain topic take turns with
  rounds on a tiered one, whose segments are uploaded as they close.
- replacement: the time from the start of a wiped broker until it is in sync, and the bytes that it copied.
- memory: the anonymous memory of a restarted node, before and after it uploaded many tiny segments to a directory.
"""

import argparse
import os
import statistics
import struct
import tempfile
import time
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path

from harness import wire
from harness.object_store import BUCKET, FileStore, S3Server, S3Store
from harness.processes import Broker, Cluster, wait_for
from tiered.tiering import LATEST, MIB, Topic, metric

from .rig.probes import anonymous_bytes
from .rig.systems import VLTAVA, running

RECORDS_PER_BATCH = 64
BATCH = wire.record_batch([os.urandom(1000) for _ in range(RECORDS_PER_BATCH)])
MAX_SEGMENT_SECONDS = 60
SETTINGS = {
    "remote.log.manager.task.interval.ms": "500",
    "log.retention.check.interval.ms": "500",
    "log.segment.delete.delay.ms": "0",
}


def restart(cluster: Cluster) -> None:
    cluster.stop()
    cluster.start()


def fill(topic: Topic, mib: int) -> None:
    body = wire.produce_body(topic.name, 0, BATCH)
    with topic.cluster.leader(topic.name).connect(60) as connection:
        for _ in range(mib):
            for _ in [connection.send(wire.PRODUCE, 3, body) for _ in range(MIB // len(BATCH))]:
                assert wire.produce_result(connection.receive())[0] == "NONE"


def summary(values: list[float], digits: int = 0) -> str:
    return f"{statistics.median(values):.{digits}f} ({min(values):.{digits}f} to {max(values):.{digits}f})"


def ratio(values: list[float], baseline: list[float]) -> str:
    return f"ratio {statistics.median(values) / statistics.median(baseline):.2f}"


def download_seconds(store: S3Store, keys: list[str]) -> float:
    buffer, begun = bytearray(MIB), time.perf_counter()
    with closing(HTTPConnection("127.0.0.1", store.server.port, timeout=60)) as connection:
        for key in keys:
            path = f"/{BUCKET}/{store.prefix}{key}"
            connection.request("GET", path, headers=store.server.signed_headers("GET", path))
            response = connection.getresponse()
            assert response.status == 200
            while response.readinto(buffer):
                pass
    return time.perf_counter() - begun


def fetch_seconds(topic: Topic) -> float:
    buffer, offset, end = memoryview(bytearray(2 * MIB)), 0, topic.offset(LATEST)
    head = struct.pack(">iiiibi", -1, 500, 1, MIB, 0, 1) + wire.string(topic.name)
    with topic.cluster.broker(1).connect(60) as connection, connection.socket.makefile("rb") as responses:
        begun = time.perf_counter()
        while offset < end:
            connection.send(1, 6, head + struct.pack(">iiqqi", 1, 0, offset, -1, MIB))
            responses.readinto(buffer[:int.from_bytes(responses.read(4), "big")])
            error, size = struct.unpack_from(">h28xi", buffer, 22 + len(topic.name))
            assert error == 0, error
            offset += max(size, 0) // len(BATCH) * RECORDS_PER_BATCH
        return time.perf_counter() - begun


def print_requests(what: str, broker: Broker, size: float) -> None:
    counts = {kind: metric(broker, "vltava_remote_requests_total", kind) for kind in ("put", "get", "list")}
    print(f"requests per GB {what}:", ", ".join(f"{count * 1e9 / size:.0f} {kind}" for kind, count in counts.items()))


def catch_up(options: argparse.Namespace, store: S3Store) -> None:
    settings = SETTINGS | store.settings | {"remote.log.manager.task.interval.ms": "3000"}
    with running(VLTAVA, 1, settings, options.directory) as cluster:
        topic, broker = Topic(cluster, segment_bytes=1 << 30), cluster.broker(1)
        fill(topic, options.history_mib)
        topic.alter(local_retention_ms=1)
        topic.wait_offloaded(0)
        size, keys = topic.offset(LATEST) // RECORDS_PER_BATCH * len(BATCH), topic.objects(store, ".log")
        print_requests("uploaded", broker, size)
        os.sync()
        plain, fetched = [], []
        for _ in range(options.rounds):
            restart(cluster)
            plain.append(size / 1e6 / download_seconds(store, keys))
            fetched.append(size / 1e6 / fetch_seconds(topic))
        print_requests("read", broker, size)
        print(f"catch-up, MB/s: download {summary(plain)}, fetch {summary(fetched)}, {ratio(fetched, plain)}")


def produce_p99_ms(topic: Topic, options: argparse.Namespace) -> float:
    latencies, interval = [], len(BATCH) / (options.produce_mib * MIB)
    with topic.cluster.broker(1).connect(60) as connection:
        begun = time.perf_counter()
        for index in range(int(options.seconds / interval)):
            due = begun + index * interval
            time.sleep(max(0, due - time.perf_counter()))
            assert wire.produce(connection, topic.name, 0, BATCH)[0] == "NONE"
            latencies.append(time.perf_counter() - due)
    return statistics.quantiles(latencies, n=100)[-1] * 1000


def latency(options: argparse.Namespace, store: S3Store) -> None:
    # Each round waits until the objects of its topic are gone.
    deletion = {"vltava.remote.storage.deletion.grace.ms": "200", "vltava.remote.storage.sweep.interval.ms": "500"}
    with running(VLTAVA, 1, SETTINGS | deletion | store.settings, options.directory) as cluster:
        p99: dict[bool, list[float]] = {False: [], True: []}
        for index, is_tiered in enumerate([False, True] * options.rounds):
            topic = Topic(cluster, f"round-{index}", remote_storage_enable=is_tiered, local_retention_bytes=-2,
                          segment_bytes=options.segment_mib * MIB)
            os.sync()
            p99[is_tiered].append(produce_p99_ms(topic, options))
            assert bool(topic.objects(store)) == is_tiered, "the round is too short for an upload"
            topic.admin.delete_topics([topic.name])[topic.name].result(60)
            wait_for("the deletion", lambda: not any(key.endswith(".log") for key in store.objects()))
        print(f"produce p99, ms: plain {summary(p99[False], 2)}, uploading {summary(p99[True], 2)},",
              ratio(p99[True], p99[False]))


def replacement(options: argparse.Namespace, store: S3Store) -> None:
    with running(VLTAVA, 3, SETTINGS | store.settings, options.directory) as cluster:
        tenth = options.history_mib // 10
        segment = max(1, tenth // 8) * MIB
        topic, results = Topic(cluster, segment_bytes=segment, local_retention_bytes=4 * segment), []
        for step in range(1, 11):
            fill(topic, tenth)
            wait_for("local retention", lambda: max(map(topic.local_bytes, cluster.brokers)) <= 5 * segment, 120)
            if step in (1, 10):
                followers = cluster.others(cluster.leader(topic.name))
                broker = next(it for it in followers if it.node_id != cluster.controller())
                results.append([replacement_seconds(topic, broker) for _ in range(options.rounds)])
                print(f"replacement with {step * tenth} MiB of history, s: {summary(results[-1], 2)},",
                      f"{topic.local_bytes(broker) / MIB:.0f} MiB copied")
        print("replacement:", ratio(results[1], results[0]))


def replacement_seconds(topic: Topic, broker: Broker) -> float:
    broker.stop()
    broker.wipe()
    os.sync()
    begun = time.perf_counter()
    broker.start()
    topic.cluster.wait_in_sync(topic.name)
    return time.perf_counter() - begun


def memory(options: argparse.Namespace, _: S3Store) -> None:
    settings = {"remote.log.manager.task.interval.ms": "10", "vltava.remote.storage.upload.interval.ms": "0",
                # Entries since the last snapshot are in memory too. Their number does not grow with the segments.
                "vltava.metadata.snapshot.interval.entries": "1000"}
    # In memory, because the syncs of so many files would take minutes.
    with (tempfile.TemporaryDirectory(dir="/dev/shm") as directory,
          running(VLTAVA, 1, SETTINGS | FileStore(Path(directory, "store")).settings | settings, directory) as cluster):
        topic = Topic(cluster, partitions=100)
        few, before = memory_with(topic, options.segments // 10)
        many, after = memory_with(topic, options.segments)
        print(f"memory: {before / MIB:.1f} MiB with {few:.0f} segments, {after / MIB:.1f} MiB with {many:.0f},",
              f"{(after - before) / (many - few):.0f} bytes per segment")


def memory_with(topic: Topic, segments: int) -> tuple[float, float]:
    broker, batch, sizes = topic.cluster.broker(1), wire.record_batch([b"x"]), []
    body = struct.pack(">hhii", -1, -1, 60_000, 1) + wire.string(topic.name) + struct.pack(">i", len(topic.partitions))
    body += b"".join(struct.pack(">ii", partition, len(batch)) + batch for partition in topic.partitions)
    deadline = time.monotonic() + MAX_SEGMENT_SECONDS
    with broker.connect(60) as connection:
        while metric(broker, "vltava_remote_segments") < segments and time.monotonic() < deadline:
            for _ in range(20):
                connection.call(wire.PRODUCE, 3, body)
                time.sleep(0.02)
    topic.wait_uploaded()
    count = metric(broker, "vltava_remote_segments")
    for _ in range(3):
        restart(topic.cluster)
        time.sleep(1)
        sizes.append(anonymous_bytes(broker.pid))
    return count, statistics.median(sizes)


def main() -> None:
    parts = {"catch-up": catch_up, "latency": latency, "replacement": replacement, "memory": memory}
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--only", nargs="+", choices=parts, default=list(parts))
    parser.add_argument("--directory", help="for the brokers' data")
    parser.add_argument("--store-directory", help="for SeaweedFS's data, best on another device")
    parser.add_argument("--store-core", type=int, help="a core for SeaweedFS alone")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--history-mib", type=int, default=1000)
    parser.add_argument("--seconds", type=float, default=8, help="of each latency round")
    parser.add_argument("--produce-mib", type=float, default=10, help="per second, in the latency rounds")
    parser.add_argument("--segment-mib", type=int, default=32, help="in the latency rounds")
    parser.add_argument("--segments", type=int, default=150_000, help="for the memory figure, as far as time allows")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory(dir=options.store_directory or options.directory) as directory:
        cores = os.sched_getaffinity(0)
        os.sched_setaffinity(0, cores if options.store_core is None else {options.store_core})
        server = S3Server(Path(directory)).start()
        try:
            os.sched_setaffinity(0, cores - {options.store_core})
            for name in options.only:
                begun = time.monotonic()
                parts[name](options, S3Store(server, name))
                print(f"({name} took {time.monotonic() - begun:.0f} s)", flush=True)
        finally:
            server.kill()


if __name__ == "__main__":
    main()
