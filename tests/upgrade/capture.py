"""Writes the offsets and records of change-capture connectors: three that stream, and one within its snapshot.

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
#: The tables that a test migrates, with their numbers of columns. The offset has the state of `wide` compressed.
MIGRATED = {"narrow": 2, "wide": 100}
#: The WAL position of each connector's offset.
POSITIONS = "positions.json"


class Shop(Database):
    """A database whose identity, table OIDs, transaction ids and WAL segments are the same whenever it is built."""

    def __init__(self) -> None:
        super().__init__()
        # The identifier is the file's first field. pg_resetwal corrects the checksum, and begins a WAL that matches.
        with (self.directory / "data/global/pg_control").open("r+b") as control:
            control.write(SYSTEM_IDENTIFIER.to_bytes(8, sys.byteorder))
        self.run(str(self.bin / "pg_resetwal"), "--force", f"--next-wal-file={1:08X}{FIRST_SEGMENT:016X}",
                 "--next-transaction-id=2000", "data")
        # An automatic ANALYZE would take a transaction id.
        (self.directory / "data/postgresql.auto.conf").write_text("autovacuum = off\n")

    def create_tables(self) -> None:
        """No record can hold the price of row 3 of `interrupted`, so that table's snapshot stops there."""
        for name in (INTERRUPTED, STREAMING):
            self.sql(f"CREATE TABLE {name} (id int PRIMARY KEY, price numeric(5, 2));"
                     f"CREATE PUBLICATION {name} FOR TABLE {name}")
        self.sql(f"INSERT INTO {INTERRUPTED} VALUES (1, 1), (2, 2), (3, 'NaN'), (4, 4);"
                 f"INSERT INTO {STREAMING} VALUES (1, 1), (2, 2)")
        for name, count in MIGRATED.items():
            columns = ", ".join(f"column_{number} int" for number in range(1, count))
            self.sql(f"CREATE TABLE {name} (id int PRIMARY KEY, {columns}); INSERT INTO {name} VALUES (1, 1);"
                     f"CREATE PUBLICATION {name} FOR TABLE {name}")
        for name in (INTERRUPTED, STREAMING, *MIGRATED):
            self.sql(f"SELECT pg_create_logical_replication_slot('{name}', 'pgoutput')")

    def make_captured_changes(self) -> None:
        self.sql(f"INSERT INTO {STREAMING} VALUES (3, 3); UPDATE {STREAMING} SET price = 10 WHERE id = 1")
        self.enter_segment(FIRST_SEGMENT + 1)

    def enter_segment(self, segment: int) -> None:
        """Switches to the next WAL segment, and commits a transaction there that changes no row."""
        self.sql("SELECT pg_switch_wal(); CREATE TEMPORARY TABLE flush ()")
        assert int(self.sql("SELECT pg_current_wal_lsn() - '0/0'")) // WAL_SEGMENT_BYTES == segment

    def advance_slots(self, positions: dict[str, int]) -> None:
        for name, position in positions.items():
            self.sql(f"SELECT pg_replication_slot_advance('{name}', '0/0'::pg_lsn + {position})")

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
    """`interrupted` runs exactly once, so its offset is in a topic. The other offsets are in a file."""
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
    names, captured_end = [STREAMING, *MIGRATED], (FIRST_SEGMENT + 1) * WAL_SEGMENT_BYTES
    shop.create_tables()
    try:
        streaming.start(*map(shop.connector, names))
        wait_for("the snapshots", lambda: [len(changes(old, name)) for name in names] == [2, 1, 1], 60)
        shop.make_captured_changes()
        wait_for("the offsets", lambda: all(offset(streaming, name)["lsn"] > captured_end for name in names))
        assert [offset(streaming, name)["vltava_tables"].startswith("{") for name in MIGRATED] == [True, False]
        positions = {name: offset(streaming, name)["lsn"] for name in names}
        streaming.stop()
        interrupted.start(shop.connector(INTERRUPTED))
        interrupted.wait_for_failure(INTERRUPTED)
        assert offset(interrupted, INTERRUPTED)["vltava_snapshot_key"] == '["2"]'
        positions[INTERRUPTED] = offset(interrupted, INTERRUPTED)["lsn"]
        (old.directory / POSITIONS).write_text(json.dumps(positions))
        interrupted.stop()
    finally:
        streaming.kill()
        interrupted.kill()


def main() -> None:
    with archives.workspace(__doc__, ["broker-1/data", "connect/offsets", POSITIONS]) as root:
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
