"""Interrupted snapshots and streams of change capture. The records, applied in order, must equal the tables."""

import json
import random
import threading

import pytest
from interruptions import LIMIT, TOO_LONG, apply, start
from changes import capture, catch_up, offset, read, rows, set_offset, switch, wait_for_offset

from harness.connect import TIMEOUT
from harness.processes import wait_for

#: The type of each table's key, and the key of row n. The keyless table has equal rows.
KEYS = {
    "integers": ("bigint PRIMARY KEY", "n - 500"),
    "words": ('text COLLATE "en-x-icu" PRIMARY KEY', "CASE n % 2 WHEN 0 THEN 'a''' ELSE 'B\\' END || n"),
    "keyless": ("int", "n / 3"),
}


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


@pytest.mark.long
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


def stop_in_a_table_of_large_notes(worker, source, name, last):
    """The snapshot stops after row 0. The note of row n is 3,000 times the digit n % 10."""
    source.sql(f"""CREATE TABLE t (id int PRIMARY KEY, version int, note text);
        ALTER TABLE t ALTER note SET STORAGE EXTERNAL; INSERT INTO t VALUES (0, 0, ''), (1, 0, {TOO_LONG});
        INSERT INTO t SELECT n, 0, repeat((n % 10)::text, 3000) FROM generate_series(2, {last}) n""")
    worker.create(capture(source, name, {"provide.transaction.metadata": "true"}))
    worker.wait_for_failure(name)
    source.sql("DELETE FROM t WHERE id = 1")


@pytest.mark.long
@pytest.mark.parametrize("exactly_once", ["enabled", "disabled"])
def test_unread_rows_never_get_toast_values_of_another_time(make_worker, cluster, database, exactly_once):
    """The task also stops between the changes of a transaction, and between the rows that have moved."""
    name, worker = f"moved_{exactly_once}", start(make_worker, exactly_once)
    source, wide = database.create(name), f"repeat('w', {2 * LIMIT})"
    stop_in_a_table_of_large_notes(worker, source, name, 6)
    source.sql(f"""UPDATE t SET version = 1 WHERE id = 2; UPDATE t SET version = 2, note = 'later' WHERE id = 2;
        UPDATE t SET id = -1, version = 3 WHERE id = 3; UPDATE t SET id = -2, version = 4 WHERE id = -1;
        INSERT INTO t VALUES (-1, 5, 'reused'), (-9, 0, {TOO_LONG});
        UPDATE t SET id = -5, version = 6 WHERE id = 4; UPDATE t SET version = 7, note = {wide} WHERE id = -5;
        UPDATE t SET id = -6, version = 8 WHERE id = 5; DELETE FROM t WHERE id = 6""")
    for limit, key in enumerate(['"-2"', '"-5"', ""], 1):
        settings = {"provide.transaction.metadata": "true", "producer.override.max.request.size": limit * LIMIT + 1}
        assert worker.call("PUT", f"/connectors/{name}/config", capture(source, name, settings))[0] == 200
        if key:
            cause = f"max.request.size of {limit * LIMIT + 1}"
            wait_for(cause, lambda cause=cause: cause in worker.task(name).get("trace", ""), TIMEOUT)
            assert key in offset(worker, name)["vltava_snapshot_moved"]
    catch_up(worker, source, name)
    changes, final = read(cluster, name)["public.t"], rows(source, "t")
    assert apply(changes, exactly_once == "enabled") == sorted(final, key=json.dumps)
    written = [change.value["after"] for change in changes if change.value and change.value["after"]]
    assert [(row["id"], row["version"]) for row in written if row not in final] == []


@pytest.mark.long
def test_a_transaction_is_counted_once_across_a_stop_in_the_catch_up(make_worker, cluster, database, name):
    source, worker = database.create(name), start(make_worker, "enabled")
    stop_in_a_table_of_large_notes(worker, source, name, 3)
    source.sql(f"""BEGIN; DELETE FROM t WHERE id = 0; UPDATE t SET id = 0 WHERE id = 2;
        INSERT INTO t VALUES (-1, 0, ''), (-2, 0, {TOO_LONG}); COMMIT""")
    worker.call("POST", f"/connectors/{name}/tasks/0/restart")
    wait_for("the stop", lambda: "WAL position" in worker.task(name).get("trace", ""), TIMEOUT)
    settings = {"provide.transaction.metadata": "true", "producer.override.max.request.size": 2 * LIMIT}
    assert worker.call("PUT", f"/connectors/{name}/config", capture(source, name, settings))[0] == 200
    catch_up(worker, source, name)
    topics = read(cluster, name)
    blocks = [change.value["transaction"] for change in topics["public.t"] if change.value]
    assert [block["total_order"] for block in blocks if block] == [1, 2, 3]
    assert topics["transaction"][-1].value["event_count"] == 3


@pytest.mark.long
def test_too_many_unread_rows_move(make_worker, cluster, database, name):
    source, worker = database.create(name), start(make_worker, "enabled")
    stop_in_a_table_of_large_notes(worker, source, name, 1100)
    source.sql("UPDATE t SET id = -id")
    worker.call("POST", f"/connectors/{name}/tasks/0/restart")
    wait_for("the advice", lambda: "vltava_snapshot_exact" in worker.task(name).get("trace", ""), TIMEOUT)
    switch(worker, name, "stop")
    set_offset(worker, name, offset(worker, name) | {"vltava_snapshot_exact": False})
    switch(worker, name, "resume")
    catch_up(worker, source, name)
    assert apply(read(cluster, name)["public.t"], False) == sorted(rows(source, "t"), key=json.dumps)


@pytest.mark.long
def test_a_row_that_moves_often_counts_once(make_worker, cluster, database, name):
    source, worker = database.create(name), start(make_worker, "enabled")
    stop_in_a_table_of_large_notes(worker, source, name, 3)
    source.sql(f"BEGIN; UPDATE t SET id = -1 WHERE id = 2; {'UPDATE t SET id = id - 1 WHERE id < 0;' * 1001} COMMIT")
    worker.call("POST", f"/connectors/{name}/tasks/0/restart")
    catch_up(worker, source, name)
    assert apply(read(cluster, name)["public.t"], True) == sorted(rows(source, "t"), key=json.dumps)


def route_outbox(name):
    return {
        "transforms": "route",
        "transforms.route.type": "io.debezium.transforms.outbox.EventRouter",
        "transforms.route.route.topic.replacement": f"{name}.events",
        "transforms.route.predicate": "outbox",
        "predicates": "outbox",
        "predicates.outbox.type": "org.apache.kafka.connect.transforms.predicates.TopicNameMatches",
        "predicates.outbox.pattern": ".*outbox",
    }


@pytest.mark.long
def test_events_that_come_and_go_before_the_snapshot_resumes_are_kept(make_worker, cluster, database, name):
    """`outbox` has the router and keeps a row. `log` is empty at first, and the task stops before its deletes."""
    source, worker = database.create(name), start(make_worker, "enabled")
    source.sql(f"""CREATE TABLE t (id int PRIMARY KEY, note text); INSERT INTO t VALUES (1, ''), (2, {TOO_LONG});
        CREATE TABLE outbox (id int PRIMARY KEY, aggregatetype text, aggregateid text, payload text);
        CREATE TABLE log (LIKE t INCLUDING ALL)""")
    settings = route_outbox(name)
    worker.create(capture(source, name, settings))
    worker.wait_for_failure(name)
    switch(worker, name, "stop")
    source.sql(f"""DELETE FROM t WHERE id = 2; INSERT INTO outbox SELECT n, 'a', 'b', n FROM generate_series(1, 4) n;
        DELETE FROM outbox WHERE id IN (1, 3); INSERT INTO log VALUES (1, ''), (2, {TOO_LONG}); DELETE FROM log""")
    switch(worker, name, "resume")
    wait_for("the stop", lambda: "WAL position" in worker.task(name).get("trace", ""), TIMEOUT)
    source.sql("INSERT INTO log VALUES (3, ''); DELETE FROM outbox WHERE id = 2")
    raised = settings | {"producer.override.max.request.size": 2 * LIMIT}
    assert worker.call("PUT", f"/connectors/{name}/config", capture(source, name, raised))[0] == 200
    catch_up(worker, source, name)
    topics = read(cluster, name)
    assert [change.value for change in topics["events"]] == ["1", "2", "3", "4", "4"]
    assert topics["public.log"][0].key == {"id": 1} and apply(topics["public.log"], False) == rows(source, "log")


@pytest.mark.long
def test_only_an_outbox_repeats_and_it_keeps_rows_that_an_update_moves(make_worker, cluster, database, name):
    """Neither table has a key, so an update changes a row's place in the snapshot."""
    source, worker = database.create(name), start(make_worker, "enabled")
    source.sql(f"""CREATE TABLE outbox (id int, aggregatetype text, aggregateid text, "event-data" text, seen bool);
        CREATE TABLE audit (event_data text); INSERT INTO audit VALUES ('old');
        INSERT INTO outbox SELECT n, 'a', 'b', CASE n WHEN 100 THEN {TOO_LONG} ELSE '' END
            FROM generate_series(1, 200) n""")
    settings = route_outbox(name) | {"replica.identity.autoset.values": ".*:FULL", "field.name.adjustment.mode": "avro"}
    settings["transforms.route.table.field.event.payload"] = "event_data"
    worker.create(capture(source, name, settings))
    worker.wait_for_failure(name)
    switch(worker, name, "stop")
    source.sql("""INSERT INTO outbox SELECT n, 'a', 'b', '' FROM generate_series(201, 300) n;
        DELETE FROM outbox WHERE id = 300; UPDATE outbox SET seen = true; INSERT INTO audit VALUES ('new')""")
    raised = settings | {"producer.override.max.request.size": 3 * LIMIT}
    assert worker.call("PUT", f"/connectors/{name}/config", capture(source, name, raised))[0] == 200
    switch(worker, name, "resume")
    catch_up(worker, source, name)
    topics = read(cluster, name)
    assert {int(dict(change.headers)["id"]) for change in topics["events"]} == set(range(1, 301))
    assert sorted(change.value["after"]["event_data"] for change in topics["public.audit"]) == ["new", "old"]


@pytest.mark.long
def test_a_row_leaves_the_part_that_was_read_without_its_key(make_worker, cluster, database, name):
    source, worker = database.create(name), start(make_worker, "enabled")
    source.sql(f"""CREATE TABLE t (id int PRIMARY KEY, code int NOT NULL UNIQUE, note text);
        ALTER TABLE t REPLICA IDENTITY USING INDEX t_code_key; INSERT INTO t VALUES (1, 1, ''), (2, 2, {TOO_LONG})""")
    worker.create(capture(source, name))
    worker.wait_for_failure(name)
    source.sql("UPDATE t SET code = 9 WHERE id = 1; UPDATE t SET note = ''")
    worker.call("POST", f"/connectors/{name}/tasks/0/restart")
    catch_up(worker, source, name)
    assert apply(read(cluster, name)["public.t"], False) == sorted(rows(source, "t"), key=json.dumps)


@pytest.mark.long
def test_a_second_snapshot_streams_the_deletes_of_unread_rows(make_worker, cluster, database, name):
    source, worker = database.create(name), start(make_worker, "enabled")
    source.sql("CREATE TABLE t (id int PRIMARY KEY, note text); INSERT INTO t VALUES (1), (2), (3)")
    worker.create(capture(source, name, {"snapshot.mode": "when_needed"}))
    wait_for_offset(worker, name)
    switch(worker, name, "stop")
    drop = f"SELECT pg_drop_replication_slot('{name}')"
    wait_for("the slot's release", lambda: source.psql(drop).returncode == 0, TIMEOUT, interval=0.1)
    source.sql(f"UPDATE t SET note = {TOO_LONG} WHERE id = 2")
    switch(worker, name, "resume")
    worker.wait_for_failure(name)
    source.sql("DELETE FROM t WHERE id > 1")
    worker.call("POST", f"/connectors/{name}/tasks/0/restart")
    catch_up(worker, source, name)
    assert apply(read(cluster, name)["public.t"], False) == rows(source, "t")


@pytest.mark.long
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
    # The rewrite also causes a reread.
    assert {topic: len(changes) for topic, changes in read(cluster, name).items()} == {"public.a": 1, "public.b": 2}
