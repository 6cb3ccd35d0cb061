"""Writes the data directories that tests/cluster/upgrades/test_upgrade.py opens.

From `tests/`: VLTAVA_BINARY=<the released binary> python -m upgrade.fixture upgrade/<release>.tar.gz
"""

from pathlib import Path

from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient
from harness import wire
from harness.history import read_all
from harness.processes import Broker, Cluster, wait_for
from harness.startup import command

from . import archives

GROUP, COMMITTED_OFFSET = "readers", 7
PRODUCER_ID, EVENTS = 1_000_000, 10
KEYS, ROUNDS = 5, 4
LONGEST_TOPIC = "a" * 249

#: Nothing may expire, however old the fixture is when a test opens it.
SETTINGS = {
    "log.retention.ms": "-1",
    "offsets.retention.minutes": str(2**31 - 1),
    "log.retention.check.interval.ms": str(2**31 - 1),
    "offsets.topic.num.partitions": "1",
    "group.initial.rebalance.delay.ms": "0",
    "vltava.metadata.reserve.bytes": "0",
}


def single_broker(directory: Path) -> Cluster:
    cluster = Cluster(directory, 1)
    cluster.broker(1).settings.update(SETTINGS)
    return cluster


def send_event(broker: Broker, sequence: int) -> tuple[str, int]:
    """Sends one idempotent batch to `events`; returns the error and the offset."""
    batch = wire.record_batch([b"event %d" % sequence], producer_id=PRODUCER_ID, producer_epoch=0,
                              base_sequence=sequence)
    with broker.connect() as connection:
        return wire.produce(connection, "events", 0, batch)


def fill(cluster: Cluster) -> None:
    broker = cluster.broker(1)
    command(broker, "topics", "create", "table", "--config", "cleanup.policy=compact", "--config", "segment.ms=1000",
            "--config", "min.cleanable.dirty.ratio=0.01")
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "enable.idempotence": True})
    for version in range(ROUNDS):
        for key in range(KEYS):
            # The timestamps roll a segment in each round. The last round has new keys and stays active.
            name = key + KEYS * (version == ROUNDS - 1)
            producer.produce("table", f"value {version * KEYS + key}", f"key {name}", timestamp=1 + version * 10_000)
        assert producer.flush(30) == 0
    wait_for("compaction", lambda: len(read_all(cluster.bootstrap, "table", 1)) == 2 * KEYS)

    command(broker, "topics", "create", "events", "--config", "max.message.bytes=12345")
    for sequence in range(EVENTS):
        assert send_event(broker, sequence) == ("NONE", sequence)
    consumer = Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": GROUP})
    consumer.commit(offsets=[TopicPartition("events", 0, COMMITTED_OFFSET)], asynchronous=False)
    consumer.close()
    for number in range(10, -1, -1):
        command(broker, "configs", "set", "broker", "1", f"message.max.bytes={54321 + number}")
    wait_for("a metadata snapshot", lambda: list(broker.data.glob("__cluster_metadata-0/*.checkpoint")))


def delete_longest_topic(cluster: Cluster) -> None:
    """The first release cannot rename this topic's directory, and exits."""
    broker = cluster.broker(1)
    command(broker, "topics", "create", LONGEST_TOPIC)
    wait_for("the log", (broker.data / f"{LONGEST_TOPIC}-0" / "partition.metadata").exists)
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap})
    admin.delete_topics([LONGEST_TOPIC])
    wait_for("the deletion", lambda: not broker.runs() or not (broker.data / f"{LONGEST_TOPIC}-0").exists())


def main() -> None:
    endings = {"stopped": Cluster.stop, "killed": Cluster.destroy, "longest-topic-deleted": delete_longest_topic}
    with archives.workspace(__doc__, [f"{name}/broker-1/data" for name in endings]) as root:
        for name, end in endings.items():
            cluster = single_broker(root / name)
            broker = cluster.broker(1)
            broker.settings.update({"log.cleaner.backoff.ms": "100", "vltava.metadata.snapshot.interval.entries": "10"})
            try:
                fill(cluster.start())
                end(cluster)
            finally:
                cluster.destroy()


if __name__ == "__main__":
    main()
