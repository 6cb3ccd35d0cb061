"""What a day brings: records, a topic, a group, a producer and a transactional id, of which most are soon abandoned.

The requests are written by hand, because real clients take the real time and need a second to start.
"""

import struct
from collections.abc import Callable
from typing import NamedTuple

from harness import wire
from harness.processes import Cluster, wait_for
from harness.skipping_clock import SkippingClock

CREATE_TOPICS, DELETE_TOPICS, OFFSET_COMMIT, FIND_COORDINATOR, INIT_PRODUCER_ID = 19, 20, 8, 10, 22
TOPIC_EXISTS, UNKNOWN_TOPIC = 36, 3
GROUP, TRANSACTION = 0, 1

#: `events` has the default retention of seven days.
EVENTS, TABLE, TIERED = "events", "table", "tiered"
TIERED_DAYS = 10
#: It is kept long enough for its remote segments to be merged.
HISTORY = "history"
TOPICS = {
    EVENTS: {},
    TABLE: {"cleanup.policy": "compact"},
    TIERED: {"remote.storage.enable": "true", "retention.ms": str(TIERED_DAYS * 86_400_000),
             "local.retention.ms": "86400000"},
    HISTORY: {"remote.storage.enable": "true", "retention.ms": str(32 * 86_400_000)},
}
ROWS, SCRATCH_DAYS = 20, 3


class Record(NamedTuple):
    day: int
    key: bytes
    value: bytes | None


class Applications:
    """`written` has the acknowledged records of each topic by offset."""

    def __init__(self, cluster: Cluster, clock: SkippingClock) -> None:
        self.cluster, self.clock = cluster, clock
        self.written: dict[str, dict[int, Record]] = {topic: {} for topic in TOPICS}
        for topic, configs in TOPICS.items():
            self.create(topic, configs)

    def work(self, day: int) -> None:
        producer = self.new_producer(f"batch-{day}")
        for topic in (EVENTS, TIERED):
            self.write(topic, producer, [Record(day, b"", f"{topic} {day} {it}".encode() * 20) for it in range(10)])
        rows = [Record(day, f"row-{it}".encode(), f"{day}".encode() * 100) for it in range(ROWS)]
        visitors = [Record(day, f"visitor-{day}".encode(), b"here"), Record(day, f"visitor-{day - 1}".encode(), None)]
        self.write(TABLE, producer, rows + visitors)
        self.create(f"scratch-{day}", {})
        self.write(f"scratch-{day}", producer, rows)
        self.delete(f"scratch-{day - SCRATCH_DAYS}")
        for group in (f"report-{day}", "billing"):
            self.commit(group, day)

    def note(self, day: int) -> None:
        self.write(HISTORY, self.new_producer(f"batch-{day}"), [Record(day, b"", b"a note")])

    def create(self, topic: str, configs: dict[str, str]) -> None:
        entries = b"".join(wire.string(name) + wire.string(value) for name, value in configs.items())
        body = struct.pack(">i", 1) + wire.string(topic) + struct.pack(">ihii", 1, 3, 0, len(configs)) + entries
        self.change_topic(CREATE_TOPICS, 2, body + struct.pack(">i?", 30_000, False), topic, TOPIC_EXISTS)

    def delete(self, topic: str) -> None:
        body = struct.pack(">i", 1) + wire.string(topic) + struct.pack(">i", 30_000)
        self.change_topic(DELETE_TOPICS, 1, body, topic, UNKNOWN_TOPIC)

    def change_topic(self, api: int, version: int, body: bytes, topic: str, if_done: int) -> None:
        def attempt(connection: wire.Connection) -> bool:
            (error,) = struct.unpack_from(">h", connection.call(api, version, body).data, 14 + len(topic))
            return error in (0, if_done)

        wait_for(f"the change of {topic}", lambda: self.cluster.ask(attempt), 60)

    def new_producer(self, transactional_id: str) -> int:
        """The transactional id is never used again. The result is a producer without one."""
        def initialize(name: bytes) -> Callable[[wire.Connection], tuple[int] | None]:
            def attempt(connection: wire.Connection) -> tuple[int] | None:
                answer = connection.call(INIT_PRODUCER_ID, 1, name + struct.pack(">i", 60_000))
                _, error, producer = struct.unpack_from(">ihq", answer.data, 4)
                return None if error else (producer,)

            return attempt

        self.ask_coordinator(TRANSACTION, transactional_id, initialize(wire.string(transactional_id)))
        return int(wait_for("a producer id", lambda: self.cluster.ask(initialize(b"\xff\xff")), 60)[0])

    def write(self, topic: str, producer: int, records: list[Record]) -> None:
        encoded = batch(records, producer, self.clock.now_ms())

        def attempt() -> tuple[int] | None:
            with self.cluster.leader(topic).connect() as connection:
                error, offset = wire.produce(connection, topic, 0, encoded)
            assert error != "INVALID_TIMESTAMP", "a record with the right time was refused"
            return (offset,) if offset >= 0 else None

        self.written.get(topic, {}).update(enumerate(records, wait_for(f"a write to {topic}", attempt, 60, 0.01)[0]))

    def commit(self, group: str, offset: int) -> None:
        body = wire.string(group) + struct.pack(">ihqi", -1, 0, -1, 1) + wire.string(EVENTS)
        body += struct.pack(">iiqh", 1, 0, offset, 0)
        self.ask_coordinator(GROUP, group, lambda broker: broker.call(OFFSET_COMMIT, 2, body).data[-2:] == b"\0\0")

    def ask_coordinator(self, kind: int, key: str, question: Callable[[wire.Connection], object]) -> None:
        def attempt() -> object:
            found = self.cluster.ask(lambda it: it.call(FIND_COORDINATOR, 1, wire.string(key) + bytes([kind])))
            _, error, _, node_id = found.int32(), found.int16(), found.string(), found.int32()
            if error:
                return None
            with self.cluster.broker(node_id).connect() as connection:
                return question(connection)

        wait_for(f"the coordinator of {key}", attempt, 60, 0.01)


def batch(records: list[Record], producer: int, timestamp: int) -> bytes:
    """The producer's first batch in a partition."""
    encoded = b""
    for index, (_, key, value) in enumerate(records):
        body = b"\0\0" + wire.varint(index) + wire.varint(len(key)) + key
        body += wire.varint(-1 if value is None else len(value)) + (value or b"") + b"\0"
        encoded += wire.varint(len(body)) + body
    checked = struct.pack(">hiqqqhii", 0, len(records) - 1, timestamp, timestamp, producer, 0, 0, len(records))
    checked += encoded
    return struct.pack(">qiibI", 0, len(checked) + 9, -1, 2, wire.crc32c(checked)) + checked
