"""Writes a bucket with backup points, and the data of the killed broker that took them. From `tests/`:

    VLTAVA_BINARY=<the released binary> python -m upgrade.backup upgrade/<release>-backup.tar.gz
"""

import re
from pathlib import Path

from confluent_kafka import TopicPartition
from confluent_kafka.admin import AdminClient

from harness.commands import vltava
from harness.object_store import FileStore
from harness.processes import wait_for
from harness.startup import command
from schemas.rest import Registry, record

from . import archives
from .all_features import Installation, write_security
from .services import QUICK_UPLOADS, commit

EARLY = [b"early %d" % number for number in range(4)]
LATE = [b"late %d" % number for number in range(3)]
#: Between the two points, `orders` loses the records below this offset.
START_OFFSET = 2
EARLY_POSITION, LATE_POSITION = 1, 5
#: The subjects. Their ids count from 1.
SCHEMAS = {"orders-value": record("Order", cents="long"), ":.eu:orders-value": record("Order", euros="long")}
#: The arguments of `kafka-configs` for an entity, and a config that it has.
CONFIGS = {
    "--topic orders": "max.message.bytes=12345",
    "--entity-type brokers --entity-default": "max.decompressed.message.bytes=9000000",
    "--entity-type groups --entity-name orders": "consumer.session.timeout.ms=1000000",
    "--ip 192.0.2.7": "connection_creation_rate=20",
    "--user bob": "controller_mutation_rate=5",
}


class Backups(Installation):
    """A broker with a registry, and a bucket in `root` from which no point expires."""

    def __init__(self, root: Path, name: str = ".") -> None:
        super().__init__(root / name)
        self.store = FileStore(root / "bucket")
        self.registry = Registry(self.broker)
        self.early_point_file = root / "early-point"
        self.broker.settings |= self.store.settings | QUICK_UPLOADS | {
            "vltava.remote.storage.deletion.grace.ms": str(100 * 365 * 86_400_000),
            "vltava.schema.registry.listener": "127.0.0.1:0",
            "vltava.schema.registry.listener.name": "PLAINTEXT",
            "group.consumer.max.session.timeout.ms": "1000000",
        }

    def enable_backups(self) -> None:
        self.broker.settings |= {"vltava.backup.enable": "true", "vltava.backup.users.enable": "true",
                                 "vltava.backup.interval.ms": "1000", "vltava.backup.max.pause.ms": "10000"}

    def points(self) -> list[int]:
        """Their times, oldest first."""
        found = (re.search(r"/points/(\d+)-whole\.json$", key) for key in self.store.objects())
        return sorted(int(match[1]) for match in found if match)

    def wait_point(self) -> int:
        """The time of a point that has everything that happened before the call."""
        # The next point may have begun already.
        count = len(self.points()) + 1
        return wait_for("a backup point", lambda: self.points()[count:], 90)[0]


def fill(old: Backups) -> None:
    command(old.broker, "topics", "create", "orders", "payments", "jobs")
    command(old.broker, "topics", "create", "history", "--config", "remote.storage.enable=true")
    for topic in ("orders", "history"):
        old.write(topic, *EARLY)
    commit(old, "orders", EARLY_POSITION)
    wait_for("the upload", lambda: any("/topics/" in key and key.endswith(".log") for key in old.store.objects()))
    old.broker.stop()
    old.enable_backups()
    old.cluster.start()
    old.early_point_file.write_text(str(old.wait_point()))

    for topic in ("orders", "history", "jobs"):
        old.write(topic, *LATE)
    commit(old, "orders", LATE_POSITION)
    admin = AdminClient(old.client)
    [deletion] = admin.delete_records([TopicPartition("orders", 0, START_OFFSET)]).values()
    deletion.result(30)
    command(old.broker, "queues", "create", "workers", "--topic", "jobs")
    command(old.broker, "consume", "jobs", "--queue", "workers", "--max", "1")
    for schema_id, (subject, schema) in enumerate(SCHEMAS.items(), 1):
        assert old.registry.register(subject, schema) == schema_id
    write_security(old)
    for entity, config in CONFIGS.items():
        vltava(old.cluster, "kafka-configs", "--alter", *entity.split(), "--add-config", config)
    for outcome in ("aborted", "committed", "open"):
        producer = old.transactional_producer(outcome)
        producer.begin_transaction()
        producer.produce("payments", outcome.encode())
        assert producer.flush(30) == 0
        if outcome == "aborted":
            producer.abort_transaction(30)
        elif outcome == "committed":
            producer.commit_transaction(30)
    old.wait_point()


def main() -> None:
    with archives.workspace(__doc__, ["broker-1/data", "bucket", "early-point"]) as root:
        old = Backups(root)
        try:
            old.cluster.start()
            fill(old)
        finally:
            old.cluster.destroy()


if __name__ == "__main__":
    main()
