"""What ACLs cost a broker: requests per second and processor time per request, against a broker without an authorizer.

    just bench acls [--acls 10000] [--requests 100000] [--rounds 9]

Requests carry one small record and are pipelined, so that the authorizer's share is as large as it can be. The two
brokers take turns, and each figure is the median of its rounds. VLTAVA_BINARY names the broker.
"""

import argparse
import statistics
import struct
import time
from collections.abc import Iterator
from contextlib import ExitStack

from harness import wire
from harness.processes import Broker, cpu_seconds, wait_for

from .rig.systems import PAGE_CACHE, running

FETCH, CREATE_ACLS = 1, 30
TOPIC_TYPE, LITERAL, PREFIXED, READ, WRITE, ALLOW = 2, 3, 4, 3, 4, 3
TOPIC_AUTHORIZATION_FAILED = "29"
WRITTEN, FETCHED = "team-1234-orders-written", "team-1234-orders-fetched"
#: Requests that are sent at once. Two such windows are in flight.
WINDOW = 250
AUTHORIZER = {
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    # Only so that the client may create the ACLs. The measured topics have ACLs, which decide.
    "allow.everyone.if.no.acl.found": "true",
}


def acls(count: int) -> Iterator[tuple[str, int, str, int]]:
    """Name, pattern type, user and operation. A third is for the measured topics, and the rest for their neighbors."""
    yield "team-1234-", PREFIXED, "ANONYMOUS", READ
    yield WRITTEN, LITERAL, "ANONYMOUS", WRITE
    for index in range(count - 2):
        name, pattern = [
            (f"team-{index}-orders", LITERAL),
            (f"team-{index}-", PREFIXED),
            [(WRITTEN, LITERAL), (FETCHED, LITERAL), ("team-", PREFIXED), ("*", LITERAL)][index % 4],
        ][index % 3]
        yield name, pattern, f"service-{index}", (READ, WRITE)[index % 2]


def create_acls(connection: wire.Connection, count: int) -> None:
    entries = [
        bytes([TOPIC_TYPE]) + wire.string(name) + bytes([pattern]) + wire.string(f"User:{user}") + wire.string("*")
        + bytes([operation, ALLOW])
        for name, pattern, user, operation in acls(count)
    ]
    for start in range(0, count, 1000):
        part = entries[start:start + 1000]
        reader = connection.call(CREATE_ACLS, 1, struct.pack(">i", len(part)) + b"".join(part))
        reader.int32()
        for _ in range(reader.int32()):
            error, message = reader.int16(), reader.string()
            assert error == 0, message
    assert wire.produce(connection, FETCHED, 0, wire.record_batch([b""]))[0] == TOPIC_AUTHORIZATION_FAILED


def prepare(broker: Broker, count: int) -> None:
    with broker.connect(60) as connection:
        wait_for("the topics", lambda: all(wire.metadata(connection, [WRITTEN, FETCHED], True)["topics"].values()))
        for topic in (WRITTEN, FETCHED):
            assert wire.produce(connection, topic, 0, wire.record_batch([b"x" * 10]))[0] == "NONE"
        if count:
            create_acls(connection, count)


def measure(broker: Broker, api: str, requests: int) -> tuple[float, float]:
    """Requests per second, and the broker's processor microseconds per request."""
    if api == "Produce":
        key, version, topic, body = wire.PRODUCE, 3, WRITTEN, wire.produce_body(
            WRITTEN, 0, wire.record_batch([b"x" * 10]), acks=1)
    else:
        key, version, topic = FETCH, 4, FETCHED
        body = struct.pack(">iiiibi", -1, 0, 1, 1 << 20, 0, 1) + wire.string(topic)
        body += struct.pack(">iiqi", 1, 0, 0, 1024)
    window = (struct.pack(">ihhih", 10 + len(body), key, version, 0, -1) + body) * WINDOW
    # Each response names its topic, one partition, partition 0 and no error.
    success = wire.string(topic) + struct.pack(">iih", 1, 0, 0)
    windows = max(1, requests // WINDOW)
    with broker.connect(60) as connection:
        response_bytes = 4 + len(connection.call(key, version, body).data)
        processor, started = cpu_seconds(broker.pid), time.monotonic()
        connection.socket.sendall(window)
        for left in reversed(range(windows)):
            if left:
                connection.socket.sendall(window)
            assert connection.read_exactly(response_bytes * WINDOW).count(success) == WINDOW
        elapsed, used = time.monotonic() - started, cpu_seconds(broker.pid) - processor
    return windows * WINDOW / elapsed, used * 1e6 / (windows * WINDOW)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--acls", type=int, default=10_000)
    parser.add_argument("--requests", type=int, default=100_000, help="for each broker and API in a round")
    parser.add_argument("--rounds", type=int, default=9)
    arguments = parser.parse_args()
    with ExitStack() as stack:
        brokers = []
        for count, settings in ((0, {}), (arguments.acls, AUTHORIZER)):
            brokers += stack.enter_context(running(PAGE_CACHE, 1, settings, log_format=None)).brokers
            prepare(brokers[-1], count)
        print(f"| request | figure | no authorizer | {arguments.acls:,} ACLs | change |\n|---|---|---|---|---|")
        for api in ("Produce", "Fetch"):
            rounds: list[list[tuple[float, float]]] = [[], []]
            for index in range(arguments.rounds):
                for side in (index % 2, 1 - index % 2):
                    rounds[side].append(measure(brokers[side], api, arguments.requests))
            for column, (figure, digits) in enumerate((("requests/s", 0), ("CPU µs/request", 2))):
                without, with_acls = (statistics.median(each[column] for each in side) for side in rounds)
                print(f"| {api} | {figure} | {without:,.{digits}f} | {with_acls:,.{digits}f} "
                      f"| {with_acls / without - 1:+.1%} |", flush=True)


if __name__ == "__main__":
    main()
