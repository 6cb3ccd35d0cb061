"""Writes the offsets and records of two change-capture connectors: one that streams, and one within its snapshot.

The archive omits the database, because `Shop` builds one in which the offsets are valid. It needs PostgreSQL 15 or
later. From `tests/`:

    VLTAVA_BINARY=<the released binary> python -m upgrade.capture upgrade/<release>-capture.tar.gz
"""

import json
import sys
from typing import Any

from connect.database import PASSWORD, Database
from harness.connect import Worker
from harness.debezium import CONNECTOR
from harness.processes import wait_for

from . import archives
from .all_features import Installation

SYSTEM_IDENTIFIER = 7_000_000_000_000_000_001
WAL_SEGMENT_BYTES = 16 << 20
#: The changes that the release has captured are in this WAL segment. Its offsets are in the next one, and later changes
#: in the one after that. The sizes of WAL records therefore do not matter.
FIRST_SEGMENT = 16

#: Each connector has a table, a slot, a publication and a topic prefix of its name.
STREAMING, INTERRUPTED = "streaming", "interrupted"


class Shop(Database):
    """A database whose identity, table OIDs and WAL segments are the same whenever it is built."""

    def __init__(self) -> None:
        super().__init__()
        # The identifier is the file's first field. pg_resetwal corrects the checksum, and begins a WAL that matches.
        with (self.directory / "data/global/pg_control").open("r+b") as control:
            control.write(SYSTEM_IDENTIFIER.to_bytes(8, sys.byteorder))
        self.run(str(self.bin / "pg_resetwal"), "--force", f"--next-wal-file={1:08X}{FIRST_SEGMENT:016X}", "data")

    def create_tables(self) -> None:
        """No record can hold the price of row 3 of `interrupted`, so that table's snapshot stops there."""
        for name in (INTERRUPTED, STREAMING):
            self.sql(f"CREATE TABLE {name} (id int PRIMARY KEY, price numeric(5, 2));"
                     f"CREATE PUBLICATION {name} FOR TABLE {name}")
        self.sql(f"INSERT INTO {INTERRUPTED} VALUES (1, 1), (2, 2), (3, 'NaN'), (4, 4);"
                 f"INSERT INTO {STREAMING} VALUES (1, 1), (2, 2)")
        for name in (INTERRUPTED, STREAMING):
            self.sql(f"SELECT pg_create_logical_replication_slot('{name}', 'pgoutput')")

    def make_captured_changes(self) -> None:
        self.sql(f"INSERT INTO {STREAMING} VALUES (3, 3); UPDATE {STREAMING} SET price = 10 WHERE id = 1")
        self.enter_segment(FIRST_SEGMENT + 1)

    def enter_segment(self, segment: int) -> None:
        """Switches to the next WAL segment, and commits a transaction there that changes no row."""
        self.sql("SELECT pg_switch_wal(); CREATE TEMPORARY TABLE flush ()")
        assert int(self.sql("SELECT pg_current_wal_lsn() - '0/0'")) // WAL_SEGMENT_BYTES == segment

    def connector(self, name: str) -> dict[str, object]:
        return {
            "connector.class": CONNECTOR,
            "database.hostname": "127.0.0.1",
            "database.port": self.port,
            "database.user": "connect",
            "database.password": PASSWORD,
            "database.dbname": self.name,
            "table.include.list": f"public.{name}",
            **dict.fromkeys(("name", "topic.prefix", "slot.name", "publication.name"), name),
        }


def worker_of(installation: Installation, name: str) -> Worker:
    """The offset of `streaming` is in a file. `interrupted` runs exactly once, so its offset is in a topic."""
    worker = installation.worker(exactly_once=name == INTERRUPTED)
    worker.settings |= {"key.converter.schemas.enable": "false", "offset.flush.interval.ms": 100,
                        "value.converter": worker.settings["key.converter"], "value.converter.schemas.enable": "false"}
    return worker


def offset(worker: Worker, name: str) -> dict[str, Any]:
    """Empty before the first commit."""
    offsets = worker.call("GET", f"/connectors/{name}/offsets")[1].get("offsets")
    return offsets[0]["offset"] if offsets else {}


def changes(installation: Installation, name: str) -> list[tuple[str, int]]:
    """The operation and the row's id of each committed record."""
    topic = f"{name}.public.{name}"
    records = installation.read(topic) if installation.cluster.topic(topic) else []
    return [(json.loads(it.value() or b"")["op"], json.loads(it.key() or b"")["id"]) for it in records]


def fill(old: Installation, shop: Shop) -> None:
    streaming, interrupted = worker_of(old, STREAMING), worker_of(old, INTERRUPTED)
    shop.create_tables()
    try:
        streaming.start(shop.connector(STREAMING))
        wait_for("the snapshot", lambda: len(changes(old, STREAMING)) == 2, 60)
        shop.make_captured_changes()
        wait_for("the offset", lambda: offset(streaming, STREAMING)["lsn"] > (FIRST_SEGMENT + 1) * WAL_SEGMENT_BYTES)
        streaming.stop()
        interrupted.start(shop.connector(INTERRUPTED))
        interrupted.wait_for_failure(INTERRUPTED)
        assert offset(interrupted, INTERRUPTED)["vltava_snapshot_key"] == '["2"]'
        interrupted.stop()
    finally:
        streaming.kill()
        interrupted.kill()


def main() -> None:
    with archives.workspace(__doc__, ["broker-1/data", "connect/offsets"]) as root:
        old, shop = Installation(root), Shop()
        try:
            shop.start()
            old.cluster.start()
            fill(old, shop)
        finally:
            old.cluster.destroy()
            shop.destroy()


if __name__ == "__main__":
    main()
