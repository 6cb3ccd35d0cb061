"""What a keyed target would hold after the records of change capture."""

import json
from typing import Any

from changes import Change, read, rows
from database import Database

from harness.connect import TIMEOUT, Worker
from harness.processes import Cluster, wait_for

UNCHANGED = "__debezium_unavailable_value"

#: The names and values of a key's columns.
Key = frozenset[tuple[str, Any]]
Rows = dict[Key, dict[str, Any]]


def replay(changes: list[Change]) -> Rows:
    """By their records' keys, without nulls. A placeholder keeps the value of the row's key, or of its old key."""
    table: Rows = {}
    # As in the sink, a repeated change of a key takes the values that its first delivery found.
    deleted: dict[int, dict[str, Any]] = {}
    for change in changes:
        if change.value is None:
            continue
        if (cut := change.cut) is not None:
            mentioned = {frozenset(it.key.items()) for it in changes if cut <= it.offset < change.offset and it.key}
            table = {key: row for key, row in table.items() if key in mentioned}
            continue
        if change.value["op"] == "t":
            table.clear()
            continue
        key = frozenset(change.key.items())
        earlier, lsn = table.pop(key, {}), change.value["source"]["lsn"]
        if change.value["op"] == "d":
            deleted.setdefault(lsn, earlier)
            continue
        earlier = deleted[lsn] if "__debezium.oldkey" in dict(change.headers) else earlier
        row = {name: earlier.get(name) if it == UNCHANGED else it for name, it in change.value["after"].items()}
        table[key] = {name: value for name, value in row.items() if value is not None}
    return table


def keyed(server: Database, table: str) -> Rows:
    """By the primary key, without nulls."""
    names = server.sql(f"""SELECT attname FROM pg_index JOIN pg_attribute ON attrelid = indrelid
        WHERE indrelid = '{table}'::regclass AND indisprimary AND attnum = ANY (indkey)""").splitlines()
    assert names, f"{table} has no primary key"
    present = [{name: value for name, value in row.items() if value is not None} for row in rows(server, table)]
    return {frozenset((name, row[name]) for name in names): row for row in present}


def compare(cluster: Cluster, source: Database, name: str, table: str) -> tuple[list[int], list[int]]:
    """The ids of the source's rows that the copy lacks or has wrong, and those of the rows that only the copy has."""
    copy, wanted = replay(read(cluster, name, True).get(f"public.{table}", [])), keyed(source, table)
    wrong = [row["id"] for key, row in wanted.items() if copy.get(key) != row]
    return wrong, sorted(row["id"] for key, row in copy.items() if key not in wanted)


def gaps(worker: Worker, name: str) -> str:
    """Every gap that the worker has logged for a connector, one in a line."""
    lines = worker.log_text().splitlines()
    return "\n".join(line for line in lines if "gap in the data" in line and json.dumps(name) in line)


def expect_copy(worker: Worker, cluster: Cluster, source: Database, name: str, table: str = "t") -> list[int]:
    """Waits until the copy has every row, and a gap names the table if it has more. Returns the ids of those."""

    def is_right() -> bool:
        wrong, extra = compare(cluster, source, name, table)
        return not wrong and (not extra or f"public.{table}" in gaps(worker, name))

    try:
        wait_for(f"the copy of {table}", is_right, TIMEOUT / 4, interval=0.5)
    except AssertionError as error:
        raise AssertionError(f"{error}: {compare(cluster, source, name, table)}, {worker.task(name)}") from None
    return compare(cluster, source, name, table)[1]
