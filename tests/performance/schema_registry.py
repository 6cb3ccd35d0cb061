"""The schema registry with 10,000 schemas, and what validating schema ids costs a broker.

    just bench schemas [--schemas 10000] [--seconds 0.5] [--rounds 25] [--durability flush]

The broker runs on one core, and this client on the others. Each rate is one sample. For validation the sides take
turns, and the figure is the median of the rounds, with their quartiles. VLTAVA_BINARY names the broker.
"""

import argparse
import itertools
import json
import os
import random
import socket
import statistics
import struct
import time
from collections.abc import Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager
from typing import Any, BinaryIO

from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, NewTopic

from harness import wire
from harness.log_files import batches, partition_directory
from harness.processes import Broker, Cluster, Home, cpu_seconds, free_ports, wait_for
from schemas.rest import Registry, framed, record

from .rig.systems import FLUSH, running

CORES = sorted(os.sched_getaffinity(0))
CONNECTIONS = 32
#: Produce requests that are sent at once. Two such windows are in flight.
WINDOW = 16
#: Bounds the disk space of one turn.
MAX_TURN_BYTES = 128 << 20
#: The codec, the bytes of a record and the records of a batch.
LOADS = [("none", 1000, 16), ("none", 100, 150), ("lz4", 100, 150), ("none", 100, 1)]


def report(measure: str, result: str, goal: str = "") -> None:
    print(f"| {measure} | {result} | {goal} |", flush=True)


def schema(number: int) -> dict[str, Any]:
    """About 1 kB."""
    return record(f"com.example.Event{number}", *(f"measurement_{index}" for index in range(20)))


def one_broker(has_registry: bool, durability: str = FLUSH) -> AbstractContextManager[Cluster]:
    settings = {"vltava.schema.registry.listener": f"127.0.0.1:{free_ports(1)[0]}" if has_registry else "",
                "log.segment.delete.delay.ms": "0", "broker.session.timeout.ms": "30000"}
    return running(durability, 1, settings, homes=[Home("127.0.0.1", ("taskset", "-c", str(CORES[0])))])


def idle_bytes(has_registry: bool) -> int:
    with one_broker(has_registry) as cluster:
        time.sleep(0.5)
        return cluster.brokers[0].resident_bytes()


def http_request(path: str, body: object = None) -> bytes:
    method, data = ("GET", "") if body is None else ("POST", json.dumps(body))
    return f"{method} {path} HTTP/1.1\r\nhost: localhost\r\ncontent-length: {len(data)}\r\n\r\n{data}".encode()


def read_response(stream: BinaryIO) -> None:
    status, length = stream.readline(), 0
    while line := stream.readline().strip():
        if line.startswith(b"content-length:"):
            length = int(line[15:])
    body = stream.read(length)
    assert status.startswith(b"HTTP/1.1 200"), (status, body)


def exchange(broker: Broker, requests: Iterator[bytes]) -> str:
    """Keeps one request in flight on each connection. Returns the rate and the broker's CPU time."""
    address = ("127.0.0.1", int(broker.registry_url.rpartition(":")[2]))
    with ExitStack() as stack:
        sockets = [stack.enter_context(socket.create_connection(address)) for _ in range(CONNECTIONS)]
        streams = [stack.enter_context(each.makefile("rb")) for each in sockets]
        count, cpu, started = 0, cpu_seconds(broker.pid), time.monotonic()
        for request in requests:
            if count >= CONNECTIONS:
                read_response(streams[count % CONNECTIONS])
            sockets[count % CONNECTIONS].sendall(request)
            count += 1
        for stream in streams[:count]:
            read_response(stream)
    micros = (cpu_seconds(broker.pid) - cpu) * 1e6 / count
    rate = count / (time.monotonic() - started)
    return f"{rate:,.0f}/s, {micros:,.0f} µs of CPU each, {rate * micros / 1e6:.0%} of the core"


def repeated(requests: list[bytes], seconds: float) -> Iterator[bytes]:
    deadline = time.monotonic() + seconds
    return itertools.takewhile(lambda _: time.monotonic() < deadline, itertools.cycle(requests))


def restart(broker: Broker, last_id: int) -> float:
    """The seconds from the start of the process until the last schema is served."""
    broker.stop()
    started = time.monotonic()
    broker.start()
    wait_for("the registry", lambda: Registry(broker).get(f"/schemas/ids/{last_id}"), 120, 0.005)
    return time.monotonic() - started


def measure_registry(broker: Broker, count: int, seconds: float, baseline: float) -> None:
    numbers = random.Random(1).sample(range(1, count + 1), count)
    registrations = [http_request(f"/subjects/s{n}/versions", schema(n)) for n in numbers]
    report("registrations", exchange(broker, iter(registrations)))
    ready = statistics.median(restart(broker, count) for _ in range(3))
    report("from the broker's start to the first answer", f"{ready:.2f} s", "1 s")
    for name, goal, requests in [
        ("lookups by id", "20,000/s", [http_request(f"/schemas/ids/{n}") for n in numbers]),
        ("lookups of the latest version", "", [http_request(f"/subjects/s{n}/versions/latest") for n in numbers]),
        ("lookups by a text that must be parsed", "", [http_request(f"/subjects/s{n}", schema(n)) for n in numbers]),
    ]:
        report(name, exchange(broker, repeated(requests, seconds)), goal)
    added = broker.resident_bytes() - baseline
    report("memory after the lookups, above a broker without a registry", f"{added / 1e6:.1f} MB", "50 MB")


@contextmanager
def topic(cluster: Cluster, name: str, is_validated: bool) -> Iterator[None]:
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap, "log_level": 0})
    configs = {"vltava.value.schema.validation": "true"} if is_validated else {}
    admin.create_topics([NewTopic(name, 1, config=configs)])[name].result(60)
    yield
    admin.delete_topics([name])[name].result(60)


def sample_batch(cluster: Cluster, schema_id: int, codec: str, size: int, count: int) -> bytes:
    """A batch as librdkafka writes it. Half of each record is random."""
    with topic(cluster, "sample", False):
        producer = Producer({"bootstrap.servers": cluster.bootstrap, "compression.type": codec, "linger.ms": 1000})
        producer.list_topics("sample", 60)
        for _ in range(count):
            producer.produce("sample", framed(schema_id, os.urandom(size // 2)).ljust(size))
        assert producer.flush(60) == 0
        _, batch = wait_for("the segment", lambda: batches(partition_directory(cluster.brokers[0], "sample", 0)))[0]
    assert struct.unpack_from(">i", batch, 57) == (count,)
    return batch


def produce_micros(cluster: Cluster, batch: bytes, is_validated: bool, seconds: float) -> float:
    """The broker's CPU time for one request with acks=all."""
    broker, body = cluster.brokers[0], wire.produce_body("load", 0, batch)
    window = (struct.pack(">ihhih", 10 + len(body), wire.PRODUCE, 7, 0, -1) + body) * WINDOW
    success = wire.string("load") + struct.pack(">iih", 1, 0, 0)
    with topic(cluster, "load", is_validated), broker.connect(60) as connection:
        assert (wire.produce(connection, "load", 0, wire.record_batch([b"plain"]))[0] != "NONE") == is_validated
        response_bytes = 4 + len(connection.call(wire.PRODUCE, 7, body).data)
        cpu, count = cpu_seconds(broker.pid), 0
        connection.socket.sendall(window)
        for following in itertools.chain(itertools.islice(repeated([window], seconds), MAX_TURN_BYTES // len(window)),
                                         [b""]):
            connection.socket.sendall(following)
            assert connection.read_exactly(response_bytes * WINDOW).count(success) == WINDOW
            count += WINDOW
        return (cpu_seconds(broker.pid) - cpu) * 1e6 / count


def measure_validation(cluster: Cluster, seconds: float, rounds: int) -> None:
    schema_id = Registry(cluster.brokers[0]).register("load-value", schema(0))
    for codec, size, count in LOADS:
        batch = sample_batch(cluster, schema_id, codec, size, count)
        turns: dict[bool, list[float]] = {False: [], True: []}
        for number in range(rounds):
            for is_validated in (number % 2 == 0, number % 2 == 1):
                turns[is_validated].append(produce_micros(cluster, batch, is_validated, seconds))
        # Neighboring turns share the machine's state, so their ratio is steadier than that of two medians.
        low, added, high = statistics.quantiles(on / off - 1 for off, on in zip(*turns.values(), strict=True))
        report(f"CPU of validation, batches of {count} × {size} bytes, compression {codec}",
               f"{added:+.1%} ({low:+.1%} to {high:+.1%}) on {statistics.median(turns[False]):.1f} µs a request",
               "10 %")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--schemas", type=int, default=10_000)
    parser.add_argument("--seconds", type=float, default=0.5, help="the longest turn of producing")
    parser.add_argument("--rounds", type=int, default=25)
    parser.add_argument("--durability", choices=["flush", "page-cache"], default="flush")
    arguments = parser.parse_args()
    if len(CORES) < 2:
        parser.error("the broker and the client each need a core")
    os.sched_setaffinity(0, CORES[1:])
    print("| measure | result | goal |\n|---|---|---|")
    off, on = (statistics.median(idle_bytes(has_registry) for _ in range(3)) for has_registry in (False, True))
    report("memory of an unused registry", f"{(on - off) / 1e6:.1f} MB", "2 MB")
    with one_broker(True, arguments.durability) as cluster:
        measure_registry(cluster.brokers[0], arguments.schemas, 10 * arguments.seconds, off)
        measure_validation(cluster, arguments.seconds, arguments.rounds)


if __name__ == "__main__":
    main()
