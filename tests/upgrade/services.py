"""Writes the data of a killed broker with a share group, schemas, a running mirror and a tiered topic.

The archive also holds the mirror's source and the bucket. From `tests/`:

    VLTAVA_BINARY=<the released binary> python -m upgrade.services upgrade/<release>-services.tar.gz
"""

import json
from contextlib import closing
from pathlib import Path
from typing import Any

from confluent_kafka import AcknowledgeType, Consumer, KafkaError, KafkaException, ShareConsumer, TopicPartition

from harness.object_store import FileStore
from harness.processes import Home, wait_for
from harness.startup import command
from schemas.rest import Registry, record, referring

from . import archives
from .all_features import Installation

#: The mirror's settings name its source, so the source returns to the same address. No other test uses this host.
SOURCE_HOST, SOURCE_PORT = "127.0.1.2", 27012
MIRRORED = [b"copy %d" % number for number in range(5)]
MIRRORED_POSITION = 3

#: Each job, and the acknowledgement that it gets.
JOBS = {
    b"accepted": AcknowledgeType.ACCEPT,
    b"in flight": None,
    b"accepted out of order": AcknowledgeType.ACCEPT,
    b"rejected": AcknowledgeType.REJECT,
    b"released": AcknowledgeType.RELEASE,
}

#: Subjects and their versions. The ids count from 1.
SCHEMAS: list[tuple[str, dict[str, Any]]] = [
    ("address", record("Address", city="string")),
    ("address", record("Address", "floor", city="string")),
    ("people-value", record("Person", home="Address") | referring(Address=("address", 2))),
    ("protobuf", {"schemaType": "PROTOBUF", "schema": 'syntax = "proto3";\n\nmessage Ping {\n  int64 at = 1;\n}\n'}),
    ("json", {"schemaType": "JSON", "schema": '{"type":"string"}'}),
    ("deleted", record("Deleted")),
]

ONLY_REMOTE = [b"remote %d" % number for number in range(6)]
ONLY_LOCAL = [b"local %d" % number for number in range(2)]
TIERED_POSITION = 2
QUICK_UPLOADS = {
    "remote.log.manager.task.interval.ms": "200",
    "vltava.remote.storage.upload.interval.ms": "200",
    "log.retention.check.interval.ms": "200",
    "log.segment.delete.delay.ms": "0",
}


class Services(Installation):
    """A broker with a registry and a bucket, and the source of its mirror."""

    def __init__(self, directory: Path) -> None:
        super().__init__(directory)
        self.store = FileStore(directory / "bucket")
        self.registry = Registry(self.broker)
        self.broker.settings |= self.store.settings | QUICK_UPLOADS | {
            "vltava.schema.registry.listener": "127.0.0.1:0",
            "vltava.schema.registry.listener.name": "PLAINTEXT",
            "group.share.assignment.interval.ms": "0",
        }
        self.source = Installation(directory / "source")
        source = self.source.broker
        random_address = source.address
        source.home, source.port = Home(SOURCE_HOST), SOURCE_PORT
        source.settings["listeners"] = source.settings["listeners"].replace(random_address, source.address)
        self.source.client["bootstrap.servers"] = source.address

    def start(self) -> None:
        self.source.cluster.start()
        self.cluster.start()

    def destroy(self) -> None:
        self.cluster.destroy()
        self.source.cluster.destroy()

    def queue_member(self) -> ShareConsumer:
        member = ShareConsumer({"bootstrap.servers": self.broker.address, "group.id": "workers", "log_level": 0,
                                "share.acknowledgement.mode": "explicit"})
        member.subscribe(["jobs"])
        return member

    def is_uploaded(self, value: bytes) -> bool:
        return any(value in self.store.get(key) for key in self.store.objects() if key.endswith(".log"))

    def wait_offloaded(self, last: bytes) -> None:
        """Waits until the tiered topic's records, up to `last`, are only in the bucket."""
        end_offset = next(it.offset() or 0 for it in self.read("history") if it.value() == last) + 1

        # The segments' contents are no evidence, because they are written after the journal.
        def is_deleted() -> bool:
            return all(int(file.stem) >= end_offset for file in self.broker.data.glob("history-0/*.log"))

        wait_for("local retention", lambda: self.is_uploaded(last) and is_deleted(), 60)


def commit(installation: Installation, topic: str, offset: int) -> None:
    """Commits in a group that has the topic's name."""
    with closing(Consumer({**installation.client, "group.id": topic})) as consumer:
        fetch_offset(consumer, topic)
        consumer.commit(offsets=[TopicPartition(topic, 0, offset)], asynchronous=False)


def committed(installation: Installation, topic: str) -> int:
    with closing(Consumer({**installation.client, "group.id": topic})) as consumer:
        return fetch_offset(consumer, topic)


def fetch_offset(consumer: Consumer, topic: str) -> int:
    """Waits for the group's coordinator, which may not have taken its role yet."""
    def attempt() -> list[TopicPartition]:
        try:
            return consumer.committed([TopicPartition(topic, 0)], 30)
        except KafkaException as error:
            if error.args[0].code() != KafkaError.NOT_COORDINATOR:
                raise
            return []

    return wait_for("the coordinator", attempt)[0].offset


def write_tiered_topic(old: Services) -> None:
    """Uploads several segments, an aborted transaction and a group's position. Ends the uploads afterwards."""
    command(old.broker, "topics", "create", "history", "--config", "remote.storage.enable=true",
            "--config", "local.retention.bytes=0")
    producer = old.transactional_producer("historian")
    producer.begin_transaction()
    producer.produce("history", b"aborted")
    assert producer.flush(30) == 0
    producer.abort_transaction(30)
    commit(old, "history", TIERED_POSITION)
    for values in (ONLY_REMOTE[:3], ONLY_REMOTE[3:]):
        old.write("history", *values)
        old.wait_offloaded(values[-1])
    wait_for("the saved position", lambda: any(
        json.loads(old.store.get(key))["content"] for key in old.store.objects() if "/groups/" in key))
    # A long task interval would end them too, but an unpacked copy waits for two of those before its first upload.
    command(old.broker, "configs", "set", "topic", "history", "local.retention.bytes=-2")
    old.broker.stop()
    old.broker.settings["vltava.remote.storage.upload.interval.ms"] = "3600000"
    old.cluster.start()
    old.write("history", *ONLY_LOCAL)


def register_schemas(old: Services) -> None:
    for schema_id, (subject, schema) in enumerate(SCHEMAS, 1):
        assert old.registry.register(subject, schema) == schema_id
    old.registry.call("PUT", "/config/address", {"compatibility": "FULL"})
    old.registry.call("DELETE", "/subjects/deleted")
    command(old.broker, "topics", "create", "people", "--config", "vltava.value.schema.validation=true")


def start_mirror(old: Services) -> None:
    command(old.source.broker, "topics", "create", "mirrored")
    old.source.write("mirrored", *MIRRORED)
    commit(old.source, "mirrored", MIRRORED_POSITION)
    command(old.broker, "mirror", "create", "migration", "--source", old.source.broker.address)
    command(old.broker, "mirror", "status", "migration", "--wait")


def kill_with_a_job_in_flight(old: Services) -> None:
    command(old.broker, "topics", "create", "jobs")
    command(old.broker, "queues", "create", "workers", "--topic", "jobs")
    old.write("jobs", *JOBS)
    with old.queue_member() as member:
        jobs = wait_for("the jobs", lambda: list(member.poll(0.2)))
        for job, acknowledgement in zip(jobs, JOBS.values(), strict=True):
            if acknowledgement is not None:
                member.acknowledge(job, acknowledgement)
        assert list(member.commit_sync().values()) == [None]
        old.write("jobs", b"waiting")
        old.wait_queue(in_flight=1, waiting=2, dead=1)
        old.broker.kill()


def main() -> None:
    with archives.workspace(__doc__, ["broker-1/data", "source/broker-1/data", "bucket"]) as root:
        old = Services(root)
        try:
            old.start()
            write_tiered_topic(old)
            register_schemas(old)
            start_mirror(old)
            kill_with_a_job_in_flight(old)
            old.source.cluster.stop()
        finally:
            old.destroy()


if __name__ == "__main__":
    main()
