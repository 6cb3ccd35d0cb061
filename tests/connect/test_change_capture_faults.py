"""Interrupted snapshots and streams of change capture. The records, applied in order, must equal the tables."""

import json
import random
import threading

import pytest
from changes import PLAIN_JSON, capture, catch_up, offset, read, rows, wait_for_offset

from harness.connect import TIMEOUT
from harness.processes import wait_for

#: A row with a longer note stops the task.
LIMIT = 20_000
TOO_LONG = f"repeat('x', {LIMIT})"

#: The type of each table's key, and the key of row n. The keyless table has equal rows.
KEYS = {
    "integers": ("bigint PRIMARY KEY", "n - 500"),
    "words": ('text COLLATE "en-x-icu" PRIMARY KEY', "CASE n % 2 WHEN 0 THEN 'a''' ELSE 'B\\' END || n"),
    "keyless": ("int", "n / 3"),
}


def start(make_worker, exactly_once):
    settings = {"exactly.once.source.support": exactly_once, "offset.flush.interval.ms": 50, **PLAIN_JSON}
    return make_worker({**settings, "producer.max.request.size": LIMIT}).start()


def apply(changes, is_strict, has_key=True):
    """The rows that a sink would hold. If `is_strict`, no record may repeat or skip a version."""
    table = {}
    for change in changes:
        if change.value is None:
            continue
        operation, before, after = change.value["op"], change.value["before"], change.value["after"]
        if not has_key:
            if before:
                table[json.dumps(before)].pop()
            if after:
                table.setdefault(json.dumps(after), []).append(after)
            continue
        old = table.pop(json.dumps(change.key), None)
        if is_strict:
            assert (old is None) == (operation in "rc"), change
            assert operation != "u" or after["version"] == old[0]["version"] + 1, change
        if after:
            table[json.dumps(change.key)] = [after]
    return sorted((row for copies in table.values() for row in copies), key=json.dumps)


@pytest.mark.parametrize("exactly_once", ["enabled", pytest.param("disabled", marks=pytest.mark.long)])
def test_an_interrupted_snapshot_continues(make_worker, cluster, database, exactly_once):
    """It stops in the middle of each table, and then rows change and move on both sides of that point."""
    name, source = f"resumed_{exactly_once}", database.create(f"resumed_{exactly_once}")
    for table, (definition, key) in KEYS.items():
        source.sql(f"""CREATE TABLE {table} (id {definition}, version int, note text);
                       INSERT INTO {table} SELECT {key}, 0, CASE n WHEN 600 THEN {TOO_LONG} END
                           FROM generate_series(1, 1200) n""")
    source.sql("ALTER TABLE keyless REPLICA IDENTITY FULL")
    worker = start(make_worker, exactly_once)
    connector = capture(source, name)
    worker.create(connector)
    for step, stopped_in in enumerate(KEYS, 1):
        assert f"topic {name}.public.{stopped_in}" in worker.wait_for_failure(name)["trace"]
        assert offset(worker, name)["snapshot_completed"] is False
        worker.kill()
        # The old row of this change would be too long for a record, but the snapshot has not read it.
        source.sql(f"DELETE FROM {stopped_in} WHERE note IS NOT NULL")
        for table, (_, key) in KEYS.items():
            chosen = f"note IS NULL AND abs(hashtext(id::text || {step})) % 10"
            mirrored = f"{10 ** (step + 4)} * sign(0.5 - id) - id"
            moved = "translate(id, 'aB', 'Ba') || '+'" if table == "words" else mirrored
            source.sql(f"""
                DELETE FROM {table} WHERE {chosen} = 0;
                UPDATE {table} SET version = version + 1 WHERE {chosen} = 1;
                UPDATE {table} SET id = {moved}, version = version + 1 WHERE {chosen} = 2;
                INSERT INTO {table} SELECT {key}, 0 FROM generate_series({step * 2000}, {step * 2000 + 20}) n""")
        if stopped_in == "keyless":
            connector["producer.override.max.request.size"] = 3 * LIMIT
        worker.start()
        worker.create(connector)
    catch_up(worker, source, name)
    topics = read(cluster, name)
    for table in KEYS if exactly_once == "enabled" else ["integers", "words"]:
        applied = apply(topics[f"public.{table}"], exactly_once == "enabled", table != "keyless")
        assert applied == sorted(rows(source, table), key=json.dumps)


@pytest.mark.long
@pytest.mark.parametrize("exactly_once", ["enabled", "disabled"])
def test_kills_during_the_snapshot_and_a_large_transaction(make_worker, cluster, database, exactly_once):
    """A row that is too long keeps the snapshot and the transaction from ending before the kills."""
    name, size = f"killed_{exactly_once}", 12_000
    source, generator = database.create(name), random.Random(name)
    source.sql(f"""CREATE TABLE t (id int PRIMARY KEY, version int, note text);
                   INSERT INTO t SELECT n, 0 FROM generate_series(1, {size}) n;
                   INSERT INTO t VALUES ({10 * size}, 0, {TOO_LONG})""")
    worker, connector, is_done = start(make_worker, exactly_once), capture(source, name), threading.Event()

    def write():
        while not is_done.wait(0.2):
            some = [f"id % 500 = {generator.randrange(500)} AND id <= {size}" for _ in range(3)]
            source.psql(f"""BEGIN; DELETE FROM t WHERE {some[0]}; UPDATE t SET version = version + 1 WHERE {some[1]};
                INSERT INTO t SELECT id, 0 FROM generate_series(1, {size}) id WHERE {some[2]} ON CONFLICT DO NOTHING;
                COMMIT""")

    def interrupt(is_inside):
        for victim in ("worker", "database", "worker"):
            seen = offset(worker, name)
            wait_for(
                "progress",
                lambda seen=seen: is_inside(now := offset(worker, name))
                and (now != seen or "max.request.size" in worker.task(name).get("trace", "")),
                TIMEOUT,
            )
            if victim == "database":
                database.crash()
                database.start()
            else:
                worker.kill()
                worker.start().create(connector)

    def allow(limit):
        connector["producer.override.max.request.size"] = limit
        assert worker.call("PUT", f"/connectors/{name}/config", connector)[0] == 200

    writer = threading.Thread(target=write)
    writer.start()
    try:
        worker.create(connector)
        interrupt(lambda stored: "vltava_snapshot_key" in stored)
        allow(2 * LIMIT)
        wait_for_offset(worker, name)
        copied = "".join(f"{size + n}\t0\t\\N\n" for n in range(1, size))
        transaction = source.sql(f"""BEGIN; COPY t FROM STDIN;\n{copied}\\.
            INSERT INTO t VALUES (-1, 0, {TOO_LONG} || {TOO_LONG}); SELECT txid_current(); COMMIT""")
        interrupt(lambda stored: str(stored.get("txId")) == transaction)
        allow(3 * LIMIT)
    finally:
        is_done.set()
        writer.join()
    catch_up(worker, source, name)
    applied = apply(read(cluster, name)["public.t"], exactly_once == "enabled")
    assert applied == sorted(rows(source, "t"), key=json.dumps)


def test_a_snapshot_query_keeps_its_order_and_is_committed_whole(make_worker, cluster, database, name):
    source, overrides = database.create(name), "snapshot.select.statement.overrides"
    source.sql(f"""CREATE TABLE a (id int PRIMARY KEY, other int NOT NULL, note text);
        CREATE TABLE b (LIKE a INCLUDING ALL);
        INSERT INTO a SELECT n, n, CASE n WHEN 1 THEN {TOO_LONG} END FROM generate_series(1, 1200) n;
        INSERT INTO b VALUES (1, 1, {TOO_LONG})""")
    query = "SELECT note, 1 AS unknown, id FROM a ORDER BY id DESC"
    worker = start(make_worker, "enabled")
    worker.create(capture(source, name, {overrides: "public.a", f"{overrides}.public.a": query}))
    for table in "ab":
        wait_for(table, lambda table=table: f"public.{table}" in worker.task(name).get("trace", ""), TIMEOUT)
        source.sql(f"UPDATE {table} SET note = NULL WHERE id = 1")
        worker.call("POST", f"/connectors/{name}/tasks/0/restart")
    catch_up(worker, source, name)
    snapshot = [change.value["after"] for change in read(cluster, name)["public.a"] if change.value["op"] == "r"]
    assert snapshot == [{"id": n, "other": None, "note": None} for n in range(1200, 0, -1)]


def test_a_row_that_moves_into_the_part_that_was_read_is_whole(make_worker, cluster, database, name):
    source, large = database.create(name), "x" * 5000
    source.sql(f"""CREATE TABLE t (id int PRIMARY KEY, note text); ALTER TABLE t ALTER note SET STORAGE EXTERNAL;
        INSERT INTO t VALUES (5, ''), (6, {TOO_LONG}), (7, '{large}')""")
    worker = start(make_worker, "enabled")
    worker.create(capture(source, name))
    worker.wait_for_failure(name)
    source.sql("DELETE FROM t WHERE id = 6; UPDATE t SET id = 1 WHERE id = 7; UPDATE t SET id = 2 WHERE id = 1")
    worker.call("POST", f"/connectors/{name}/tasks/0/restart")
    catch_up(worker, source, name)
    assert apply(read(cluster, name)["public.t"], True) == [{"id": 2, "note": large}, {"id": 5, "note": ""}]


def test_a_table_that_is_rewritten_during_the_snapshot_is_not_read_as_empty(make_worker, cluster, database):
    name, source = "rewritten", database.create("rewritten")
    source.sql("CREATE TABLE a (id int PRIMARY KEY); CREATE TABLE b (LIKE a INCLUDING ALL); INSERT INTO b VALUES (1)")
    query = "SELECT a.* FROM a, pg_advisory_xact_lock_shared(1)"
    overrides = "snapshot.select.statement.overrides"
    source.sql("INSERT INTO a VALUES (1)")
    with source.session() as session:
        session.stdin.write("SELECT 1 FROM pg_advisory_lock(1);\n")
        session.stdin.flush()
        session.stdout.readline()
        worker = start(make_worker, "enabled")
        worker.create(capture(source, name, {overrides: "public.a", f"{overrides}.public.a": query}))
        waiting = "SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND NOT granted"
        wait_for("the snapshot to wait", lambda: source.sql(waiting) == "1", TIMEOUT, interval=0.2)
        source.sql("ALTER TABLE b ALTER id TYPE bigint")
    catch_up(worker, source, name)
    assert "rewritten" in worker.task(name)["last_error"]["message"]
    assert {topic: len(changes) for topic, changes in read(cluster, name).items()} == {"public.a": 1, "public.b": 1}
