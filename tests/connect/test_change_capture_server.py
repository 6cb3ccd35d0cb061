"""Change capture through the life of a server: restores, failovers, shutdowns, and the application beside it."""

import time

import pytest
from changes import (
    PLAIN_JSON,
    capture,
    catch_up,
    events,
    expect_failure,
    offset,
    read,
    reconfigure,
    stop,
    switch,
    wait_for_offset,
)
from copies import compare, expect_copy, gaps

from harness.connect import TIMEOUT
from harness.processes import wait_for

TABLE = "CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1);"
NOISE = "CREATE TABLE noise AS SELECT generate_series(1, 20000); DROP TABLE noise"


@pytest.fixture
def worker(make_worker):
    return make_worker({"offset.flush.interval.ms": 100, **PLAIN_JSON}).start()


@pytest.fixture
def source(database, name):
    return database.create(name)


@pytest.mark.long
@pytest.mark.parametrize("is_watching", [False, True])
def test_a_restore_stays_a_loss(worker, cluster, make_server, is_watching):
    """The new WAL grows past the offset, before or after the connector has seen that it is short."""
    server, name = make_server(), f"restored_{is_watching}".lower()
    server.sql(TABLE)
    reconfigure(worker, server, name, {})
    catch_up(worker, server, name)
    server.back_up()
    server.sql("INSERT INTO t SELECT generate_series(2, 500)")
    catch_up(worker, server, name)
    if not is_watching:
        stop(worker, server, name)
    server.restore()
    if is_watching:
        expect_failure(worker, name, "restored or replaced")
    server.sql(f"INSERT INTO t VALUES (1000); {NOISE}; INSERT INTO t VALUES (1001)")
    switch(worker, name, "resume")
    expect_failure(worker, name, "restored or replaced")
    worker.kill()
    worker.start(capture(server, name))
    expect_failure(worker, name, "restored or replaced")
    assert len(events(cluster, name)) == 500

    reconfigure(worker, server, name, {"snapshot.mode": "when_needed"})
    wait_for("the snapshot", lambda: events(cluster, name)[500:] == [("r", 1), ("r", 1000), ("r", 1001)], TIMEOUT)
    assert "restored or replaced" in gaps(worker, name)


@pytest.mark.long
def test_a_restore_that_undoes_only_records_beyond_the_offset_is_reported(make_worker, cluster, make_server, name):
    """A restart of the database is not, unless the worker has died with it."""
    server, worker = make_server(), make_worker({"offset.flush.interval.ms": 60_000, **PLAIN_JSON}).start()
    server.sql(TABLE)
    reconfigure(worker, server, name, {})
    wait_for_offset(worker, name)
    server.sql("INSERT INTO t VALUES (2)")
    catch_up(worker, server, name)
    server.back_up()
    catch_up(worker, server, name)
    assert worker.task(name)["warnings"] == []

    # The worker dies before it can commit an offset for a record that the broker has.
    server.sql("INSERT INTO t VALUES (3)")
    wait_for("the record", lambda: events(cluster, name)[-1] == ("c", 3), TIMEOUT, interval=0)
    worker.kill()
    server.restore()
    server.sql(NOISE)
    worker.start(capture(server, name))

    def outcome():
        task = worker.task(name)
        return "all tables are read again" in worker.log_text() or "restored or" in task.get("trace", "")

    wait_for("a report", outcome, TIMEOUT)
    if worker.task(name)["state"] == "RUNNING":
        wait_for("an equal copy", lambda: compare(cluster, server, name, "t") == ([], []), TIMEOUT)


@pytest.mark.long
def test_a_position_after_a_message_tells_a_restore_from_a_restart(worker, cluster, make_server, name):
    server = make_server()
    server.sql(TABLE)
    reconfigure(worker, server, name, {"table.include.list": "public.t"})
    wait_for_offset(worker, name)
    server.sql("INSERT INTO t VALUES (2)")
    for _ in range(2):
        server.sql("SELECT pg_logical_emit_message(false, 'heartbeat', repeat('x', 10000))")
        catch_up(worker, server, name)
        server.back_up()
    catch_up(worker, server, name)
    assert not worker.task(name)["gaps"] and worker.task(name)["warnings"] == []

    server.sql(f"{NOISE}; SELECT pg_logical_emit_message(false, 'heartbeat', '')")
    catch_up(worker, server, name)
    stop(worker, server, name)
    position = offset(worker, name)["lsn"]
    server.restore()
    server.sql("INSERT INTO t VALUES (3)")
    server.sql(f"{NOISE}; {NOISE}")
    switch(worker, name, "resume")
    expect_failure(worker, name, "lacks the delivered message")
    assert events(cluster, name) == [("r", 1), ("c", 2), ("c", 3)] and len(read(cluster, name)["message"]) == 3
    assert offset(worker, name)["lsn"] >= position, "the slot of the right database would be ahead"


@pytest.mark.long
def test_a_snapshot_on_an_older_slot_tells_a_restore_from_a_restart(worker, cluster, make_server, name):
    server = make_server()
    server.sql(TABLE)
    server.sql(f"SELECT pg_create_logical_replication_slot('{name}', 'pgoutput')")
    server.sql("INSERT INTO t VALUES (2)")
    server.sql("CREATE PUBLICATION dbz_publication FOR ALL TABLES")
    server.back_up()
    server.sql(f"INSERT INTO t VALUES (3); {NOISE}")
    reconfigure(worker, server, name, {"table.include.list": "public.t"})
    wait_for_offset(worker, name)
    server.shut_down()
    server.start()
    catch_up(worker, server, name)
    assert not worker.task(name)["gaps"] and worker.task(name)["warnings"] == []

    stop(worker, server, name)
    server.restore()
    server.sql("INSERT INTO t VALUES (4)")
    server.sql(f"{NOISE}; {NOISE}")
    switch(worker, name, "resume")
    wait_for("an equal copy", lambda: compare(cluster, server, name, "t") == ([], []), TIMEOUT)
    assert not worker.task(name)["gaps"]


@pytest.mark.long
def test_a_failover_that_loses_nothing_captured_goes_on(worker, cluster, make_server, name):
    server = make_server()
    server.sql(f"{TABLE} CREATE TABLE other (id int PRIMARY KEY)")
    reconfigure(worker, server, name, {"table.include.list": "public.t"})
    wait_for_offset(worker, name)
    server.sql("INSERT INTO t VALUES (2)")
    catch_up(worker, server, name)
    server.back_up()
    server.sql(f"INSERT INTO other VALUES (1); {NOISE}")
    catch_up(worker, server, name)
    server.restore(is_promoted=True)
    server.sql("INSERT INTO t VALUES (3)")
    wait_for("the row", lambda: len(events(cluster, name)) > 2, TIMEOUT)
    catch_up(worker, server, name)
    assert events(cluster, name) == [("r", 1), ("c", 2), ("c", 3)] and not worker.task(name)["gaps"]


@pytest.mark.long
def test_the_newest_server_sends_generated_columns_and_skips_a_missing_publication(worker, cluster, make_server, name):
    server = make_server("newest")
    server.sql("""CREATE TABLE t (id int PRIMARY KEY, twice int GENERATED ALWAYS AS (2 * id) STORED);
        CREATE TABLE v (id int, twice int GENERATED ALWAYS AS (2 * id) VIRTUAL); INSERT INTO t VALUES (1);
        ALTER TABLE t REPLICA IDENTITY FULL; ALTER TABLE v REPLICA IDENTITY FULL""")
    reconfigure(worker, server, name, {})
    expect_failure(worker, name, "on public.v, whose replica identity has a generated column")
    server.sql("DELETE FROM v; DROP TABLE v")
    wait_for_offset(worker, name)
    server.sql("UPDATE t SET id = 2")
    assert expect_copy(worker, cluster, server, name) == []
    server.sql("""DROP PUBLICATION dbz_publication; INSERT INTO t VALUES (3);
        CREATE PUBLICATION dbz_publication FOR ALL TABLES WITH (publish_generated_columns = stored);
        INSERT INTO t VALUES (4)""")
    assert expect_copy(worker, cluster, server, name) == []
    assert gaps(worker, name) == ""


@pytest.mark.long
def test_an_identity_that_would_break_updates_is_not_set(worker, source, name):
    source.sql("""CREATE TABLE t (id int PRIMARY KEY, n int, private text); CREATE TABLE u (LIKE t INCLUDING ALL);
        ALTER TABLE u REPLICA IDENTITY FULL; CREATE PUBLICATION other FOR TABLE t (id, n), u WHERE (n > 0)""")
    for identity, cause in [("public.t:FULL", "column list"), ("public.u:DEFAULT", "row filter")]:
        reconfigure(worker, source, name, {"replica.identity.autoset.values": identity})
        expect_failure(worker, name, f'{cause} of publication "other"')
        source.sql("UPDATE t SET n = 1; UPDATE u SET n = 1")


@pytest.mark.long
def test_a_start_that_waits_says_so_and_outlasts_a_lock_timeout(worker, cluster, source, name):
    source.sql(f"{TABLE} ALTER DATABASE {name} SET lock_timeout = '200ms'")
    with source.session() as session:
        session.stdin.write("BEGIN; INSERT INTO t VALUES (2); SELECT pg_backend_pid();\n")
        session.stdin.flush()
        warning = f"waits for the open transaction of process {session.stdout.readline().strip()}"
        reconfigure(worker, source, name, {})

        def has_outcome():
            task = worker.task(name)
            return (task.get("last_error") or warning in "".join(task.get("warnings", []))) and task

        assert wait_for("the warning", has_outcome, TIMEOUT)["last_error"] is None
        session.communicate("COMMIT")
    wait_for_offset(worker, name)
    assert events(cluster, name) == [("r", 1), ("r", 2)] and worker.task(name)["warnings"] == []


def test_a_byte_that_is_not_utf8_is_one_invalid_value(worker, cluster, database, name):
    source = database.create(name, "ENCODING SQL_ASCII TEMPLATE template0")
    source.sql("CREATE TABLE t (id int PRIMARY KEY, note text)")
    reconfigure(worker, source, name, {"event.converting.failure.handling.mode": "warn"})
    wait_for_offset(worker, name)
    source.sql(r"INSERT INTO t VALUES (1, E'caf\xe9'), (2, 'café')")
    wait_for("an outcome", lambda: worker.task(name)["last_error"] or events(cluster, name), TIMEOUT)
    assert worker.task(name)["last_error"] is None
    catch_up(worker, source, name)
    assert events(cluster, name) == [("c", 1, None), ("c", 2, "café")] and "not valid UTF-8" in gaps(worker, name)


@pytest.mark.long
def test_brokers_that_do_not_answer_do_not_hold_up_a_shutdown(worker, cluster, make_server, name):
    server = make_server()
    server.sql(TABLE)
    reconfigure(worker, server, name, {})
    catch_up(worker, server, name)
    for node in cluster.nodes:
        node.pause()
    try:
        server.sql("INSERT INTO t VALUES (2)")
        # The task must be waiting for the brokers, which nothing outside it shows.
        time.sleep(2)
        server.shut_down()
    finally:
        for node in cluster.nodes:
            node.resume()
    cluster.wait_ready()
    server.start()
    assert expect_copy(worker, cluster, server, name) == []
