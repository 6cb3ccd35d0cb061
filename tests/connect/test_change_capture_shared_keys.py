"""Rows that share a key within a transaction. The records, applied in order, must equal the table."""

import json
import random

import pytest
from changes import capture, catch_up, offset, read, rows, switch, wait_for_offset, wal_end
from interruptions import LIMIT, TOO_LONG, apply, start

from harness.connect import TIMEOUT
from harness.processes import wait_for

FULL = "ALTER TABLE t REPLICA IDENTITY FULL"
SHIFT = "UPDATE t SET id = id + 1"


@pytest.mark.long
@pytest.mark.parametrize("exactly_once", ["enabled", pytest.param("disabled", marks=pytest.mark.long)])
def test_rows_that_share_a_deferrable_key_are_kept(make_worker, cluster, database, exactly_once):
    """The connector keeps up at first, and then reads transactions that are older than the table's definition."""
    name, worker = f"shared_{exactly_once}", start(make_worker, exactly_once)
    source, generator = database.create(name), random.Random(name)
    source.sql("""CREATE TABLE t (id int, part text, version int, note text, PRIMARY KEY (id, part) DEFERRABLE);
        ALTER TABLE t REPLICA IDENTITY FULL; INSERT INTO t SELECT n, 'a''b', n FROM generate_series(1, 900) n""")
    worker.create(capture(source, name))
    wait_for_offset(worker, name)

    def transact(*statements):
        source.sql(f"BEGIN; SET CONSTRAINTS ALL DEFERRED; {'; '.join(statements)}; COMMIT")

    def shuffle():
        for _ in range(4):
            a, b = generator.sample(range(100, 130), 2)
            transact(f"UPDATE t SET id = {a + b} - id WHERE id IN ({a}, {b})")
            transact(f"INSERT INTO t VALUES ({a + 30}, 'a''b', -1)", "DELETE FROM t WHERE version = -1")
            transact(f"UPDATE t SET version = version + 1000 WHERE id = {b}", f"DELETE FROM t WHERE id = {a + 300}")

    def check():
        catch_up(worker, source, name)
        applied = [row | {"extra": None} for row in apply(read(cluster, name)["public.t"], False)]
        assert applied == [row | {"extra": None} for row in sorted(rows(source, "t"), key=json.dumps)]
        assert "shared or changed a key" not in worker.log_text()

    transact("UPDATE t SET id = id + 1")
    shuffle()
    check()
    # The task stops between a delete and the end of its transaction.
    wide = f"INSERT INTO t VALUES (-1, '', 0, {TOO_LONG})"
    transact("INSERT INTO t VALUES (2, 'a''b', -1), (3, 'a''b', -2)", "DELETE FROM t WHERE version = -1", wide,
             "DELETE FROM t WHERE version = -2")  # fmt: skip
    worker.wait_for_failure(name)
    shuffle()
    source.sql("ALTER TABLE t ADD extra int; ALTER TABLE t RENAME TO u")
    raised = {"producer.override.max.request.size": 2 * LIMIT}
    assert worker.call("PUT", f"/connectors/{name}/config", capture(source, name, raised))[0] == 200
    wait_for("the restart", lambda: worker.task(name).get("state") == "RUNNING", TIMEOUT)
    catch_up(worker, source, name)
    source.sql("ALTER TABLE u DROP extra; ALTER TABLE u RENAME TO t")
    check()


def run_while_stopped(worker, source, name, table, statements, settings=None):
    source.sql(f"CREATE TABLE t {table}; INSERT INTO t SELECT n, n, repeat(n::text, 3000) FROM generate_series(1, 4) n")
    worker.create(capture(source, name, settings))
    wait_for_offset(worker, name)
    switch(worker, name, "stop")
    source.sql(statements)
    switch(worker, name, "resume")
    catch_up(worker, source, name)


@pytest.mark.long
def test_other_ways_to_share_a_key(make_worker, cluster, database):
    worker, columns = start(make_worker, "enabled"), "id int, code int NOT NULL, note text"
    chosen = {"message.key.columns": "public.t:code,id"}
    migration = f"BEGIN; ALTER TABLE t DROP CONSTRAINT t_pkey; {SHIFT}; ALTER TABLE t ADD PRIMARY KEY (id); COMMIT"
    duplicate = """ALTER TABLE t DROP CONSTRAINT t_pkey; INSERT INTO t VALUES (1, 9, ''); DELETE FROM t WHERE code = 1;
        ALTER TABLE t ADD PRIMARY KEY (id)"""
    by_index = """ALTER TABLE t ALTER note SET STORAGE EXTERNAL; CREATE UNIQUE INDEX i ON t (id, code);
        ALTER TABLE t REPLICA IDENTITY USING INDEX i"""
    cases = {
        "reordered": (f"({columns}, PRIMARY KEY (id, code) DEFERRABLE); {FULL}", f"{SHIFT}, code = code + 1", chosen),
        "unique": (
            f"({columns}, PRIMARY KEY (code), UNIQUE (id) DEFERRABLE); {FULL}",
            SHIFT,
            {"message.key.columns": "public.t:id"},
        ),
        "migration": (f"({columns}, PRIMARY KEY (id)); {FULL}", migration, None),
        "duplicate": (f"({columns}, PRIMARY KEY (id)); {FULL}", duplicate, None),
        "spelling": (
            f"(id numeric PRIMARY KEY DEFERRABLE, code int, note text); {FULL}",
            f"{SHIFT}.0",
            {"decimal.handling.mode": "double"},
        ),
        "toast": (f"({columns}, PRIMARY KEY (id) DEFERRABLE); {by_index}", SHIFT, None),
    }
    for case, (table, statements, settings) in cases.items():
        name, source = f"sharing_{case}", database.create(f"sharing_{case}")
        run_while_stopped(worker, source, name, table, statements, settings)
        assert apply(read(cluster, name)["public.t"], False) == sorted(rows(source, "t"), key=json.dumps), case
        assert not worker.task(name).get("gaps")
        switch(worker, name, "stop")


@pytest.mark.long
def test_the_transaction_that_adds_the_index_begins_first(make_worker, cluster, database, name):
    source, worker = database.create(name), start(make_worker, "enabled")
    source.sql(f"CREATE TABLE t (id int, code int); {FULL}; INSERT INTO t VALUES (1, 1), (1, 2)")
    worker.create(capture(source, name, {"message.key.columns": "public.t:id"}))
    wait_for_offset(worker, name)
    assert "has no unique index" in "".join(worker.task(name)["warnings"])
    switch(worker, name, "stop")
    with source.session() as session:

        def run(statements):
            session.stdin.write(statements + "\n")
            session.stdin.flush()
            session.stdout.readline()

        run("BEGIN; SELECT txid_current();")
        source.sql("DELETE FROM t WHERE code = 1")
        run("ALTER TABLE t ADD PRIMARY KEY (id); COMMIT; SELECT 1;")
    switch(worker, name, "resume")
    catch_up(worker, source, name)
    assert apply(read(cluster, name)["public.t"], False) == [{"id": 1, "code": 2}]


@pytest.mark.long
def test_an_unread_row_shares_the_key_of_a_row_that_was_read(make_worker, cluster, database, name):
    """The snapshot's order is not that of the records' key, and it stops twice at row 2."""
    source, worker = database.create(name), start(make_worker, "enabled")
    source.sql(f"""CREATE TABLE t (code int PRIMARY KEY, id int UNIQUE DEFERRABLE INITIALLY DEFERRED, note text);
        {FULL}; INSERT INTO t VALUES (0, 0, ''), (1, 1, ''), (2, 2, {TOO_LONG}), (3, 3, ''), (4, 4, '')""")
    connector = capture(source, name, {"message.key.columns": "public.t:id"})
    worker.create(connector)
    worker.wait_for_failure(name)
    source.sql("""BEGIN; UPDATE t SET id = 7 WHERE code = 1; UPDATE t SET id = 7 WHERE code = 3;
            DELETE FROM t WHERE code = 1; COMMIT;
        BEGIN; UPDATE t SET id = 0 WHERE code = 4; UPDATE t SET id = 4 WHERE code = 4; COMMIT""")
    end = wal_end(source)
    worker.call("POST", f"/connectors/{name}/tasks/0/restart")
    wait_for("the catch-up", lambda: offset(worker, name)["lsn"] >= end, TIMEOUT)
    source.sql("DELETE FROM t WHERE code IN (2, 3)")
    raised = connector | {"producer.override.max.request.size": 2 * LIMIT}
    assert worker.call("PUT", f"/connectors/{name}/config", raised)[0] == 200
    wait_for("the restart", lambda: worker.task(name).get("state") == "RUNNING", TIMEOUT)
    catch_up(worker, source, name)
    assert apply(read(cluster, name)["public.t"], False) == sorted(rows(source, "t"), key=json.dumps)


@pytest.mark.long
@pytest.mark.parametrize(
    ("later", "cause"),
    [
        ("ALTER TABLE t ALTER id TYPE uuid USING md5(id::text)::uuid", "has another key"),
        ("ALTER PUBLICATION dbz_publication DROP TABLE t", "has left the publication"),
        ("DROP TABLE t", "was dropped"),
    ],
)
def test_a_key_that_cannot_be_read_is_a_gap(make_worker, database, later, cause):
    name, worker = f"gap_{cause.split()[-1]}", start(make_worker, "enabled")
    table = f"""(id int PRIMARY KEY DEFERRABLE, code int, note text); {FULL};
        CREATE PUBLICATION dbz_publication FOR TABLE t"""
    run_while_stopped(worker, database.create(name), name, table, f"{SHIFT}; {later}")
    assert cause in worker.task(name)["last_gap"]["message"]
