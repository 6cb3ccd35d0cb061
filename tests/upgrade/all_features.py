"""Writes the data of a broker that lost power while every feature was in use, and of its Connect and Streams clients.

It needs Debian's libfaketime. From `tests/`:

    VLTAVA_BINARY=<the released binary> VLTAVA_EXAMPLES=<a directory with that release's word_count> \\
        python -m upgrade.all_features upgrade/<release>-all-features.tar.gz

Without VLTAVA_EXAMPLES the archive has no Streams application. That suits a release which has not changed its store.
"""

import os
import time
from pathlib import Path
from typing import Any

from confluent_kafka import Consumer, Message, Producer, TopicPartition

from harness.clocks import FAKE_CLOCK
from harness.connect import Worker
from harness.examples import Program, example_command
from harness.history import EAGER
from harness.processes import LOOPBACK, free_ports, wait_for
from harness.secure import AUTHORIZER, password
from harness.startup import command, rows
from harness.topics import consume

from . import archives, fixture
from .power_loss import drop_unsynced_tails

RELEASES = ["865f5ab", "b2f62a8", "db78b2b", "8ce3c53", "d3f33d2", "284705e"]
#: The Streams library of each later release writes its store and changelog with the code of b2f62a8.
STREAMS_RELEASES = ["865f5ab", "b2f62a8"]

#: A transaction times out by the wall clock, at most 25 days after its start. The fixture's broker therefore runs a
#: century ahead. A coordinator grants the whole timeout to a transaction that starts in its future.
CENTURY_AHEAD = (*FAKE_CLOCK, "FAKETIME=+100y")
#: For open transactions and absent group members. It must outlast the tests that share one broker.
TIMEOUT_MS = 900_000

ORDERS = [b"order %d" % number for number in range(10)]
COMMITTED_OFFSET, PENDING_OFFSET = 4, 6
STATIC_MEMBER = {"group.id": "billing", "group.protocol": "consumer", "group.instance.id": "billing-1"}
LINES = "first\nsecond\n"
SOURCE = {"name": "source", "connector.class": "FileStreamSource", "file": "input.txt", "topic": "lines"}
SINK = {"name": "sink", "connector.class": "FileStreamSink", "file": "output.txt", "topics": "lines"}
EXACTLY_ONCE_SOURCE = {**SOURCE, "name": "exactly-once", "topic": "lines-once"}
WORDS, COUNTS, CHANGELOG = "streams-plaintext-input", "streams-wordcount-output", "word-count-counts-changelog"


class Installation:
    """One broker with an authorizer, and the directories of a Connect worker and a Streams application."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.cluster = fixture.single_broker(directory)
        self.broker = self.cluster.broker(1)
        self.sasl_address = f"127.0.0.1:{free_ports(1)[0]}"
        self.client: dict[str, Any] = {"bootstrap.servers": self.broker.address, "log_level": 0, **EAGER}
        self.state_dir = directory / "streams"
        settings = self.broker.settings
        settings["listeners"] += f",SASL_PLAINTEXT://{self.sasl_address}"
        settings["listener.security.protocol.map"] += ",SASL_PLAINTEXT:SASL_PLAINTEXT"
        settings |= {
            "sasl.enabled.mechanisms": "SCRAM-SHA-256,SCRAM-SHA-512",
            "authorizer.class.name": AUTHORIZER,
            "super.users": "User:ANONYMOUS",
            "transaction.state.log.num.partitions": "1",
            "group.consumer.session.timeout.ms": str(TIMEOUT_MS),
            "group.consumer.max.session.timeout.ms": str(TIMEOUT_MS),
        }

    @classmethod
    def unpack(cls, release: str, directory: Path) -> "Installation":
        archives.unpack(f"{release}-all-features", directory)
        return cls(directory)

    def write(self, topic: str, *values: bytes, age_seconds: float = 0) -> None:
        """Writes each value in a batch of its own."""
        producer = Producer({**self.client, "linger.ms": 0})
        for value in values:
            producer.produce(topic, value, timestamp=int((time.time() - age_seconds) * 1000))
            assert producer.flush(30) == 0

    def read(self, topic: str, isolation: str = "read_committed") -> list[Message]:
        """The records of partition 0, up to the last stable offset or the high watermark."""
        return consume(self.cluster, topic, is_strict=True, isolation_level=isolation)

    def values(self, topic: str, isolation: str = "read_committed") -> list[bytes | None]:
        return [record.value() for record in self.read(topic, isolation)]

    def wait_queue(self, **counts: int) -> None:
        wait_for(f"the counts {counts}", lambda: counts.items() <= rows(self.broker, "queues", "list")[0].items())

    def transactional_producer(self, transactional_id: str) -> Producer:
        producer = Producer({**self.client, "transactional.id": transactional_id, "transaction.timeout.ms": TIMEOUT_MS})
        producer.init_transactions(30)
        return producer

    def worker(self, exactly_once: bool = False) -> Worker:
        """A Connect worker that has not started yet."""
        directory = self.directory / "connect"
        settings = {"value.converter": "org.apache.kafka.connect.storage.StringConverter",
                    "vltava.rest.file.directory": str(directory)}
        if exactly_once:
            # This worker copies its offsets to a file too. The archive omits that file, so only the topic has them.
            settings |= {"exactly.once.source.support": "enabled", "offset.storage.file.filename": "copied-offsets"}
        return Worker(directory, self.broker.address, settings)

    def count_words(self, line: bytes) -> dict[bytes | None, int]:
        """Runs the word count until it has processed `line`. Returns the latest count of each word."""
        expected = len(self.read(COUNTS)) + len(line.split())
        # The library discards a store after twelve hours, so the program's clock resumes where the store was written.
        age = max((time.time() - file.stat().st_mtime for file in self.state_dir.rglob("*.redb")), default=0)
        clock = [*FAKE_CLOCK, f"FAKETIME={-age:+.0f}"]
        self.write(WORDS, line, age_seconds=age)
        settings = {"bootstrap.servers": self.broker.address, "state.dir": self.state_dir, "commit.interval.ms": 100}
        program = Program(clock + example_command("word_count", settings), self.directory / "word-count.log")

        def has_counted() -> bool:
            program.assert_running()
            return len(self.read(COUNTS)) >= expected

        try:
            wait_for("the counts", has_counted, timeout=120)
            program.stop()
        finally:
            program.kill()
        return {record.key(): int.from_bytes(record.value() or b"") for record in self.read(COUNTS)}


def write_security(old: Installation) -> None:
    for user in ("alice", "bob"):
        file = old.directory / "password"
        file.write_text(password(user))
        command(old.broker, "users", "set", user, "--password-file", str(file))
    command(old.broker, "acls", "allow", "*", "write", "--topic", "audit", "--prefix")
    command(old.broker, "acls", "deny", "bob", "write", "--topic", "audit-log")
    command(old.broker, "quotas", "set", "--user", "alice", "producer_byte_rate=1048576")


def run_connectors(old: Installation) -> None:
    """Leaves source offsets in a file and in a topic, and a sink's offsets in its group."""
    worker, exactly_once = old.worker(), old.worker(exactly_once=True)
    (worker.directory / "input.txt").write_text(LINES)
    try:
        worker.start(SOURCE, SINK)
        wait_for("the copy", lambda: (worker.directory / "output.txt").read_text() == LINES)
        worker.stop()
        exactly_once.start(EXACTLY_ONCE_SOURCE)
        wait_for("the commit", lambda: len(old.read("lines-once")) == len(LINES.split()))
        exactly_once.stop()
    finally:
        worker.kill()
        exactly_once.kill()


def join_consumer_group(old: Installation) -> None:
    """A static member keeps its place in the group when it closes."""
    consumer = Consumer({**old.client, **STATIC_MEMBER, "auto.offset.reset": "earliest", "enable.auto.commit": False})
    consumer.subscribe(["orders"])
    assert consumer.poll(30) is not None
    consumer.commit(offsets=[TopicPartition("orders", 0, COMMITTED_OFFSET)], asynchronous=False)
    consumer.close()


def write_transactions(old: Installation) -> None:
    """Each transaction writes its own id. `open` and `abandoned` stay open, and `open` has a pending offset."""
    def begin(transactional_id: str) -> Producer:
        producer = old.transactional_producer(transactional_id)
        producer.begin_transaction()
        producer.produce("payments", transactional_id.encode())
        assert producer.flush(30) == 0
        return producer

    begin("aborted").abort_transaction(30)
    begin("committed").commit_transaction(30)
    group = Consumer({**old.client, "group.id": "payer"})
    offsets = [TopicPartition("orders", 0, PENDING_OFFSET)]
    begin("open").send_offsets_to_transaction(offsets, group.consumer_group_metadata(), 30)
    group.close()
    begin("abandoned")
    begin("later").commit_transaction(30)


def fill(old: Installation, has_streams: bool) -> None:
    for topic in ("orders", "payments", "audit-log", "lines", "lines-once", WORDS, COUNTS):
        command(old.broker, "topics", "create", topic, "--partitions", "1")
    write_security(old)
    run_connectors(old)
    if has_streams:
        assert old.count_words(b"kafka prague kafka") == {b"kafka": 2, b"prague": 1}
    old.write("orders", *ORDERS)
    join_consumer_group(old)
    write_transactions(old)


def main() -> None:
    has_streams = "VLTAVA_EXAMPLES" in os.environ
    names = ["broker-1/data", "connect/input.txt", "connect/output.txt", "connect/offsets"]
    with archives.workspace(__doc__, [*names, "streams"] if has_streams else names) as root:
        old = Installation(root)
        old.broker.home = LOOPBACK._replace(enter=CENTURY_AHEAD)
        try:
            old.cluster.start()
            fill(old, has_streams)
        finally:
            old.cluster.destroy()
        drop_unsynced_tails(old.broker.data)


if __name__ == "__main__":
    main()
