"""What change capture refuses or reports, so that nothing is lost without a word."""

import json

import pytest
from changes import (
    PLAIN_JSON,
    capture,
    catch_up,
    events,
    expect_failure,
    expect_warnings,
    last_gap,
    offset,
    read,
    reconfigure,
    set_offset,
    stop,
    switch,
    wait_for_offset,
    wal_end,
)
from database import Database

from harness.connect import TIMEOUT
from harness.processes import wait_for

TABLE = "CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1);"
UNCHANGED = "__debezium_unavailable_value"


@pytest.fixture
def worker(make_worker):
    return make_worker({"offset.flush.interval.ms": 100, **PLAIN_JSON}).start()


@pytest.fixture
def source(database, name):
    return database.create(name)


def test_settings_that_would_change_records_are_refused(worker, database):
    for setting, value, advice in [
        ("time.precision.mode", "structured", "must be one of"),
        ("snapshot.mode", "custom", "must be one of"),
        ("column.mask.hash.SHA-256.with.salt.a", "public.t.a", "column.mask.with.N.chars"),
        ("converters", "a", "Java classes"),
        ("lsn.flush.mode", "manual", "must be one of"),
        ("topic.naming.strategy", "com.example.Names", "must be one of"),
        ("slot.name", "a'b", "lower-case"),
        ("table.include.lst", "public.t", "did you mean table.include.list"),
        ("table.include.list", "(", "table.include.list"),
        ("skipped.operations", "x", "c, u, d and t"),
        ("database.sslrootcert", "/etc/passwd", "database.sslrootcert"),
    ]:
        status, body = worker.call("PUT", "/connectors/a/config", capture(database, "a", {setting: value}))
        assert status == 400 and advice in body["message"], body


@pytest.mark.long
def test_publishing_breaks_no_table(worker, cluster, source, name):
    source.sql(f'{TABLE} CREATE TABLE "no key" (a int); INSERT INTO "no key" VALUES (1)')
    reconfigure(worker, source, name, {"plugin.name": "decoderbufs", "max.queue.size": 1})
    expect_failure(worker, name, 'ALTER TABLE "public"."no key" REPLICA IDENTITY FULL;')
    source.sql('UPDATE "no key" SET a = 2')
    assert source.sql(f"SELECT count(*) FROM pg_replication_slots WHERE slot_name = '{name}'") == "0"
    expect_warnings(worker, name, "plugin.name has no effect", "max.queue.size has no effect")

    filtered = {"publication.autocreate.mode": "filtered", "publication.name": "it's \"odd\""}
    reconfigure(worker, source, name, filtered | {"table.include.list": "public.t"})
    wait_for_offset(worker, name)
    reconfigure(worker, source, name, filtered)
    expect_failure(worker, name, "REPLICA IDENTITY FULL")
    source.sql('UPDATE "no key" SET a = 3; INSERT INTO t VALUES (2)')
    reconfigure(worker, source, name, filtered | {"replica.identity.autoset.values": "public.no.*:FULL"})
    wait_for("the added table", lambda: events(cluster, name, "public.no_key"), TIMEOUT)
    source.sql('UPDATE "no key" SET a = 4')
    catch_up(worker, source, name)
    assert events(cluster, name) == [("r", 1), ("c", 2)]
    assert events(cluster, name, "public.no_key") == [("r", 3), ("u", 4)] and not worker.task(name)["gaps"]

    reconfigure(worker, source, f"{name}_2", filtered | {"table.include.list": "public.t"})
    expect_failure(worker, f"{name}_2", "choose another publication.name")
    assert source.sql("SELECT count(*) FROM pg_publication_rel") == "2"

    reconfigure(worker, source, name, {})
    expect_failure(worker, name, "publication dbz_publication does not exist")


@pytest.mark.long
def test_a_table_that_leaves_the_publication_is_a_gap(worker, source, name):
    source.sql(TABLE)
    reconfigure(worker, source, name, {"publication.autocreate.mode": "filtered"})
    wait_for_offset(worker, name)
    source.sql("ALTER PUBLICATION dbz_publication DROP TABLE t")
    wait_for("the next survey", lambda: worker.task(name)["gaps"], TIMEOUT, interval=1)
    assert "public.t has left the publication" in last_gap(worker, name)


def test_a_lost_slot_is_not_replaced_silently(worker, cluster, source, name):
    source.sql(TABLE)
    reconfigure(worker, source, name, {})
    catch_up(worker, source, name)
    stop(worker, source, name)
    source.sql(f"SELECT pg_drop_replication_slot('{name}'); INSERT INTO t VALUES (2)")
    switch(worker, name, "resume")
    create = f"SELECT pg_create_logical_replication_slot('{name}', 'pgoutput');"
    expect_failure(worker, name, "does not exist", create)
    source.sql(f"{create} INSERT INTO t VALUES (3)")
    expect_failure(worker, name, "created anew", "pg_drop_replication_slot")
    reconfigure(worker, source, name, {"offset.mismatch.strategy": "trust_slot"})
    catch_up(worker, source, name)
    assert worker.task(name)["gaps"] == 1 and events(cluster, name) == [("r", 1), ("c", 3)]

    stop(worker, source, name)
    stored = offset(worker, name)
    for change, message in [({"vltava_database": "1/2"}, "another database"), ({"lsn_commit": 1 << 50}, "restored")]:
        set_offset(worker, name, stored | change)
        switch(worker, name, "resume")
        expect_failure(worker, name, message)
        stop(worker, source, name)
    reconfigure(worker, source, name, {"snapshot.mode": "when_needed"})
    switch(worker, name, "resume")
    wait_for("a snapshot", lambda: events(cluster, name)[2:] == [("r", 1), ("r", 2), ("r", 3)], TIMEOUT)


@pytest.mark.long
def test_a_slot_that_cannot_be_read(worker, name):
    server = Database()
    try:
        server.start()
        server.sql(f"{TABLE} SELECT pg_create_logical_replication_slot('other', 'test_decoding')")
        reconfigure(worker, server, name, {"slot.name": "other"})
        expect_failure(worker, name, "uses the plugin test_decoding")
        reconfigure(worker, server, name, {})
        catch_up(worker, server, name)
        reconfigure(worker, server, "second", {"slot.name": name})
        expect_failure(worker, "second", "is in use by process")
        worker.call("DELETE", "/connectors/second")

        # A promotion starts a new timeline, which holds the offset, but not one from further on the old timeline.
        stop(worker, server, name)
        server.crash()
        server.run("touch", "data/standby.signal")
        server.start()
        server.sql("SELECT pg_promote(); INSERT INTO t SELECT generate_series(2, 1000)")
        stored = offset(worker, name)
        set_offset(worker, name, stored | {"lsn_commit": wal_end(server) - 1000})
        switch(worker, name, "resume")
        expect_failure(worker, name, "restored or replaced")
        stop(worker, server, name)
        set_offset(worker, name, stored)
        switch(worker, name, "resume")
        catch_up(worker, server, name)
        assert offset(worker, name)["vltava_timeline"] == 2

        stop(worker, server, name)
        server.sql("ALTER SYSTEM SET max_slot_wal_keep_size = 0; SELECT pg_reload_conf()")
        server.sql("UPDATE t SET id = 0 WHERE id < 2; SELECT pg_switch_wal(); CHECKPOINT;" * 3)
        switch(worker, name, "resume")
        expect_failure(worker, name, "was invalidated", f"pg_drop_replication_slot('{name}')")
    finally:
        server.destroy()


@pytest.mark.long
def test_the_slot_follows_committed_offsets(worker, database, source, name):
    def confirmed():
        query = f"SELECT confirmed_flush_lsn - '0/0' FROM pg_replication_slots WHERE slot_name = '{name}'"
        return int(source.sql(query))

    source.sql("CREATE TABLE t (id int PRIMARY KEY, note text)")
    reconfigure(worker, source, name, {})
    catch_up(worker, source, name)
    # Only another database is busy.
    database.sql(f"CREATE TABLE {name} AS SELECT generate_series(1, 1000); DROP TABLE {name}")
    end = int(database.sql("SELECT pg_current_wal_flush_lsn() - '0/0'"))
    wait_for("the slot to advance", lambda: confirmed() >= end, TIMEOUT, interval=0.2)

    # An open transaction retains WAL.
    with source.session() as session:
        session.stdin.write("BEGIN; INSERT INTO t SELECT generate_series(10, 20000); SELECT 1;\n")
        session.stdin.flush()
        session.stdout.readline()
        wait_for("retained WAL", lambda: worker.task(name).get("retained_wal_bytes", 0) > 2_000_000, TIMEOUT)
        assert f'vltava_connect_retained_wal_bytes{{connector="{name}"}} ' in worker.call("GET", "/metrics")[1]

    source.sql("INSERT INTO t VALUES (1, repeat('x', 2000000))")
    end = wal_end(source)
    source.sql("INSERT INTO t VALUES (2)")
    expect_failure(worker, name, "max.request.size")
    assert confirmed() <= offset(worker, name)["lsn"] < end
    source.sql("CREATE TABLE more AS SELECT generate_series(1, 150000)")
    wait_for("a failed task's WAL", lambda: worker.task(name).get("retained_wal_bytes", 0) > 8_000_000, TIMEOUT)


@pytest.mark.long
def test_retained_wal_is_measured_during_a_pause_and_after_a_lost_connection(worker, source, name):
    reconfigure(worker, source, name, {})
    catch_up(worker, source, name)
    worker.call("PUT", f"/connectors/{name}/pause")
    source.sql(f"""SELECT pg_terminate_backend(pid) FROM pg_stat_activity
                       WHERE datname = '{name}' AND application_name = 'vltava-connect';
                   CREATE TABLE t AS SELECT generate_series(1, 150000)""")
    wait_for("the WAL", lambda: worker.task(name).get("retained_wal_bytes", 0) > 8_000_000, TIMEOUT)


@pytest.mark.long
def test_a_commit_that_waits_for_the_connector_ends(worker, cluster, database, source, name):
    source.sql(f"{TABLE} CREATE TABLE g (id int PRIMARY KEY, twice int GENERATED ALWAYS AS (2 * id) STORED)")
    heartbeats = {"heartbeat.interval.ms": 500, "heartbeat.action.query": "CREATE TABLE beat (); DROP TABLE beat"}
    reconfigure(worker, source, name, heartbeats | {"column.exclude.list": "public.g.twice"})
    catch_up(worker, source, name)
    try:
        database.sql("ALTER SYSTEM SET synchronous_standby_names = '*'; SELECT pg_reload_conf()")
        worker.call("POST", f"/connectors/{name}/tasks/0/restart")
        query = "SELECT 1 FROM pg_stat_replication WHERE sync_state = 'sync'"
        wait_for("the connector to be the standby", lambda: source.sql(query), TIMEOUT, interval=0.2)
        source.sql("INSERT INTO t VALUES (2)")
        source.sql("BEGIN; ALTER TABLE t ADD n int DEFAULT 1; INSERT INTO t VALUES (3); COMMIT")
        source.sql("BEGIN; ALTER TABLE g ADD n int; INSERT INTO g VALUES (1); COMMIT")
        source.sql("""BEGIN; CREATE TABLE late (id int PRIMARY KEY); ALTER TABLE late REPLICA IDENTITY FULL;
                      INSERT INTO late VALUES (1); COMMIT; INSERT INTO late VALUES (2)""")
        catch_up(worker, source, name)
        assert read(cluster, name)["public.late"][-1].key == {"id": 2}
        assert "may lack their key" in worker.task(name)["last_gap"]["message"]
        assert worker.task(name)["last_error"] is None
        expect_warnings(worker, name, "ALTER SYSTEM SET synchronous_standby_names")
    finally:
        database.sql("ALTER SYSTEM RESET synchronous_standby_names; SELECT pg_reload_conf()")


@pytest.mark.long
def test_the_stream_outlasts_brokers_that_do_not_answer(worker, cluster, source, name):
    source.sql(f"{TABLE} ALTER DATABASE {name} SET wal_sender_timeout = '5s'")
    reconfigure(worker, source, name, {})
    catch_up(worker, source, name)
    sender = f"SELECT active_pid FROM pg_replication_slots WHERE slot_name = '{name}'"
    before = wait_for("the stream", lambda: source.sql(sender), TIMEOUT, interval=0.2)
    leader = cluster.leader(f"{name}.public.t")
    leader.pause()
    try:
        source.sql("INSERT INTO t SELECT generate_series(2, 50000); SELECT pg_sleep(7)")
    finally:
        leader.resume()
    catch_up(worker, source, name)
    assert source.sql(sender) == before and len(events(cluster, name)) == 50_000


@pytest.mark.long
def test_values_are_changed_only_on_request(worker, cluster, source, name):
    source.sql("""
        CREATE TABLE t (id int PRIMARY KEY, n numeric(30, 1), a int[], d int DEFAULT 7, at timestamp);
        INSERT INTO t VALUES (1, 'NaN')""")
    reconfigure(worker, source, name, {})
    expect_failure(worker, name, "column public.t.n", "decimal.handling.mode=string")
    lossy = {"decimal.handling.mode": "double", "time.precision.mode": "connect", **PLAIN_JSON}
    lossy |= {"value.converter": "JsonConverter", "value.converter.replace.null.with.default": "true"}
    reconfigure(worker, source, name, lossy)
    wait_for_offset(worker, name)
    source.sql("INSERT INTO t VALUES (2, 12345678901234567890.1, '{{1},{2}}', NULL, '1970-01-01 00:00:00.0015')")
    expect_failure(worker, name, "column public.t.a", "more than one dimension")
    reconfigure(worker, source, name, lossy | {"event.converting.failure.handling.mode": "warn"})
    catch_up(worker, source, name)
    assert events(cluster, name) == [("r", 1, "NaN", None, 7, None), ("c", 2, 1.2345678901234567e19, None, 7, 1)]
    assert "public.t.a became null" in last_gap(worker, name)
    assert worker.task(name)["warnings"] == []


def test_extreme_values_are_exact(worker, cluster, source, name):
    """Debezium rounds some of these, or writes null."""
    cases = [
        ("date", "4713-01-01 BC", -2440550),
        ("date", "5874897-12-31", 2145042905),
        ("time", "24:00", 86_400_000_000),
        ("timestamp", "infinity", 9223372036825200000),
        ("timestamp", "-infinity", -9223372036832400000),
        ("timestamp", "0001-12-31 23:59:59.999999 BC", -62135596800000001),
        ("timestamptz", "0002-01-01Z BC", "-0001-01-01T00:00:00.000000Z"),
        ("timestamptz", "294276-12-31Z", "+294276-12-31T00:00:00.000000Z"),
        ("interval", "1000000 days 0.000001 seconds", "P0Y0M1000000DT0H0M0.000001S"),
        ("money", "92233720368547758.07", "f/////////8="),
        ("numeric(3, -2)", "12300", "ew=="),
        ("name", "abc", "abc"),
        ("interval[]", "{1 day}", ["P0Y0M1DT0H0M0S"]),
    ]
    columns = ", ".join(f"c{index} {kind}" for index, (kind, _, _) in enumerate(cases))
    values = ", ".join(f"'{text}'" for _, text, _ in cases)
    source.sql(f"CREATE TABLE t (id int PRIMARY KEY, {columns}); INSERT INTO t VALUES (1, {values})")
    reconfigure(worker, source, name, {})
    wait_for_offset(worker, name)
    source.sql(f"INSERT INTO t VALUES (2, {values})")
    catch_up(worker, source, name)
    assert [list(event[2:]) for event in events(cluster, name)] == [[expected for _, _, expected in cases]] * 2


@pytest.mark.long
def test_changes_that_are_older_than_the_catalog(worker, cluster, source, name):
    source.sql("""CREATE TYPE mood AS ENUM ('sad'); CREATE TABLE t (id int PRIMARY KEY, a int, m mood);
                  CREATE TABLE gone (id int PRIMARY KEY);
                  CREATE TABLE whole (id int PRIMARY KEY); ALTER TABLE whole REPLICA IDENTITY FULL""")
    reconfigure(worker, source, name, {"skipped.operations": "t"})
    catch_up(worker, source, name)
    stop(worker, source, name)
    source.sql("""
        INSERT INTO t VALUES (1, NULL, 'sad'); INSERT INTO gone VALUES (1); INSERT INTO whole VALUES (1);
        UPDATE t SET a = 5; ALTER TABLE t ALTER a SET NOT NULL; ALTER TABLE t RENAME id TO key;
        ALTER TABLE t DROP m; DROP TYPE mood; DROP TABLE gone; ALTER TABLE whole RENAME id TO key;
        INSERT INTO t VALUES (2, 6); TRUNCATE t""")
    switch(worker, name, "resume")
    catch_up(worker, source, name)
    assert events(cluster, name) == [("c", 1, None, "sad"), ("u", 1, 5, "sad"), ("c", 2, 6)]
    wait_for("the renamed column", lambda: len(events(cluster, name, "public.whole")) == 2, TIMEOUT)
    assert "public.gone was dropped" in last_gap(worker, name)
    keys = {topic: [change.key for change in changes] for topic, changes in read(cluster, name).items()}
    one = {"id": 1}
    assert keys == {"public.t": [one, one, {"key": 2}], "public.gone": [one], "public.whole": [one, {"key": 1}]}
    expect_warnings(worker, name, "TRUNCATE of public.t was left out")


def test_a_new_key_does_not_get_another_rows_toast_values(worker, cluster, source, name):
    source.sql("""CREATE TABLE t (id int PRIMARY KEY, other int, note text);
                  INSERT INTO t SELECT 1, 1, string_agg(md5(n::text), '') FROM generate_series(1, 500) n""")
    reconfigure(worker, source, name, {})
    wait_for_offset(worker, name)
    source.sql("BEGIN; UPDATE t SET id = 2; UPDATE t SET id = 3; INSERT INTO t VALUES (2, 2, 'new'); COMMIT")
    catch_up(worker, source, name)
    moves = [("d",), ("c", 2, 1, UNCHANGED), ("d",), ("c", 3, 1, UNCHANGED)]
    assert events(cluster, name)[1:] == [*moves, ("c", 2, 2, "new")]

    # Debezium would send this delete with a null in its key.
    reconfigure(worker, source, name, {"message.key.columns": "public.t:other"})
    source.sql("DELETE FROM t")
    expect_failure(worker, name, "key column other", "REPLICA IDENTITY FULL")
    skipping = {"message.key.columns": "public.t:other", "event.processing.failure.handling.mode": "warn"}
    reconfigure(worker, source, name, skipping)
    catch_up(worker, source, name)
    assert worker.log_text().count("skipped the change") == 2
    wait_for("the gap", lambda: "lacks a column of its key" in last_gap(worker, name), TIMEOUT)
    assert "gap in the data: table public.t has another key" in worker.log_text()


@pytest.mark.long
def test_keys_that_rows_can_share(worker, cluster, source, name):
    source.sql("""
        CREATE TABLE t (id int PRIMARY KEY DEFERRABLE, n int); INSERT INTO t VALUES (1), (2), (3);
        CREATE TABLE u (a int NOT NULL, b int UNIQUE); CREATE UNIQUE INDEX ON u (a) WHERE b > 0;
        CREATE TABLE v (a int NOT NULL, b int, UNIQUE (a) INCLUDE (b));
        INSERT INTO u VALUES (1), (1); INSERT INTO v VALUES (1)""")
    reconfigure(worker, source, name, {"replica.identity.autoset.values": ".*:FULL"})
    wait_for_offset(worker, name)
    source.sql("INSERT INTO t VALUES (9); DELETE FROM t WHERE id = 9; UPDATE t SET id = 3 - id WHERE id < 3")
    catch_up(worker, source, name)
    swap = [("d",), ("c", 2, None), ("d",), ("c", 1, None), ("r", 2, None)]
    assert events(cluster, name)[3:] == [("c", 9, None), ("d",), *swap]
    assert read(cluster, name)["public.t"][-1].value["source"]["snapshot"] == "incremental"
    topics = read(cluster, name)
    assert [change.key for change in topics["public.u"] + topics["public.v"]] == [None, None, {"a": 1}]


@pytest.mark.long
def test_unchanged_values_of_partitions_and_decimal_arrays(worker, cluster, source, name):
    source.sql("""
        CREATE TABLE t (id int PRIMARY KEY, note text) PARTITION BY RANGE (id); ALTER TABLE t REPLICA IDENTITY FULL;
        CREATE TABLE leaf PARTITION OF t DEFAULT;
        INSERT INTO t SELECT 1, string_agg(md5(n::text), '') FROM generate_series(1, 500) n;
        CREATE TABLE d (id int PRIMARY KEY, a numeric(10, 2)[]); ALTER TABLE d ALTER a SET STORAGE EXTERNAL;
        INSERT INTO d SELECT 1, array_agg(n) FROM generate_series(1, 1000) n""")
    reconfigure(worker, source, name, {"publish.via.partition.root": "true"})
    wait_for_offset(worker, name)
    expect_warnings(worker, name, "public.d.a has no placeholder")
    source.sql("UPDATE t SET id = 2; UPDATE d SET id = 1")
    expect_failure(worker, name, "column public.d.a", "decimal.handling.mode=string")
    expect_warnings(worker, name, 'ALTER TABLE "public"."leaf" REPLICA IDENTITY FULL')
    reconfigure(worker, source, name, {"decimal.handling.mode": "string"})
    catch_up(worker, source, name)
    assert events(cluster, name)[1:] == [("d",), ("c", 2, UNCHANGED)]
    assert events(cluster, name, "public.d")[1:] == [("u", 1, [UNCHANGED])]


@pytest.mark.long
def test_an_unknown_signal_and_a_partitioned_tables_topic_get_warnings(worker, source, name):
    source.sql(f"{TABLE} CREATE TABLE p (LIKE t INCLUDING ALL) PARTITION BY RANGE (id)")
    source.sql("CREATE TABLE leaf PARTITION OF p DEFAULT")
    settings = {"signal.data.collection": "public.t", "signal.enabled.channels": "source,kafka"}
    reconfigure(worker, source, name, settings | {"lsn.flush.mode": "connector_and_driver"})
    wait_for_offset(worker, name)
    source.sql("INSERT INTO t VALUES (2)")
    catch_up(worker, source, name)
    expect_warnings(worker, name, "signal 2 was ignored", "channels has no effect", "topics of its partitions")


@pytest.mark.long
def test_an_outbox_snapshot_gets_a_warning(worker, source, name):
    source.sql("""CREATE TABLE t (id int PRIMARY KEY, aggregatetype text, aggregateid text, payload text);
                  INSERT INTO t VALUES (1, 'a', 'b', 'c'), (2, 'a', 'b', 'd')""")
    outbox = {"transforms": "t", "transforms.t.type": "io.debezium.transforms.outbox.EventRouter"}
    reconfigure(worker, source, name, outbox)
    wait_for_offset(worker, name)
    assert worker.log_text().count("may not be in the order of their inserts") == 1


def test_an_incomplete_update_of_an_unread_row_is_left_to_the_snapshot(worker, cluster, source, name):
    source.sql("""CREATE TABLE t (id int PRIMARY KEY, n numeric(1), note text);
                  INSERT INTO t SELECT 1, 'NaN', string_agg(md5(n::text), '') FROM generate_series(1, 500) n""")
    reconfigure(worker, source, name, {})
    expect_failure(worker, name, "a row of the snapshot of public.t")
    source.sql("UPDATE t SET n = NULL")
    worker.call("POST", f"/connectors/{name}/tasks/0/restart")
    catch_up(worker, source, name)
    assert events(cluster, name) == [("r", 1, None, source.sql("SELECT note FROM t"))]


@pytest.mark.long
def test_partitions_row_filters_and_inheritance(worker, cluster, source, name):
    source.sql("""
        CREATE TABLE t (id int PRIMARY KEY, hidden int) PARTITION BY HASH (id);
        CREATE TABLE t0 PARTITION OF t FOR VALUES WITH (MODULUS 2, REMAINDER 0);
        CREATE TABLE t1 PARTITION OF t FOR VALUES WITH (MODULUS 2, REMAINDER 1);
        CREATE TABLE parent (id int PRIMARY KEY); CREATE TABLE child () INHERITS (parent);
        INSERT INTO t SELECT generate_series(1, 3); INSERT INTO child VALUES (1); INSERT INTO parent VALUES (2)""")
    settings = {"publication.autocreate.mode": "disabled", "table.include.list": "public.t,public.parent"}
    reconfigure(worker, source, name, settings)
    expect_failure(worker, name, 'CREATE PUBLICATION "dbz_publication" FOR TABLE')
    source.sql("CREATE PUBLICATION dbz_publication FOR TABLE t (id) WHERE (id <> 2) WITH (publish_via_partition_root)")
    wait_for_offset(worker, name)
    source.sql("INSERT INTO t VALUES (4)")
    catch_up(worker, source, name)
    assert events(cluster, name) == [("r", 1), ("r", 3), ("c", 4)]
    assert events(cluster, name, "public.parent") == [("r", 2)]
    expect_warnings(worker, name, 'ADD TABLE "public"."parent"')


@pytest.mark.long
def test_snapshot_modes_and_heartbeats(worker, cluster, source, name):
    source.sql(f"{TABLE} CREATE TABLE beats (id serial PRIMARY KEY)")
    beats = {"heartbeat.interval.ms": 200, "heartbeat.action.query": "INSERT INTO beats DEFAULT VALUES"}
    modes = {"always": [("r", 1), ("c", 2), ("r", 1), ("r", 2)], "initial_only": [("r", 1)], "no_data": [("c", 2)]}
    for mode in modes:
        reconfigure(worker, source, f"{name}_{mode}", {"snapshot.mode": mode, **beats})
        wait_for_offset(worker, f"{name}_{mode}")
        switch(worker, f"{name}_{mode}", "stop")
    source.sql("INSERT INTO t VALUES (2)")
    for mode, expected in modes.items():
        switch(worker, f"{name}_{mode}", "resume")
        wait_for(mode, lambda mode=mode, wanted=expected: events(cluster, f"{name}_{mode}") == wanted, TIMEOUT)
    wait_for("heartbeats", lambda: len(events(cluster, f"{name}_no_data", "public.beats")) > 2, TIMEOUT)
    heartbeats = wait_for("a heartbeat", lambda: read(cluster, "__debezium-heartbeat").get(f"{name}_no_data"), TIMEOUT)
    assert heartbeats[0].key == {"serverName": f"{name}_no_data"}
    assert source.sql(f"SELECT count(*) FROM pg_replication_slots WHERE database = '{name}'") == "2"
    assert events(cluster, f"{name}_initial_only") == [("r", 1)]


@pytest.mark.long
def test_rights_and_certificates(worker, cluster, database, source, name, tmp_path):
    source.sql(f"""{TABLE} CREATE ROLE {name} LOGIN PASSWORD 'a'; ALTER TABLE t ENABLE ROW LEVEL SECURITY""")
    (tmp_path / "root.crt").write_bytes(database.certificate.read_bytes())
    settings = {"database.user": name, "database.password": "b", "database.sslmode": "verify-full"}
    settings |= {"database.sslrootcert": str(tmp_path / "root.crt")}
    for change, message in [
        ({}, "certificate"),
        ({"database.hostname": "localhost"}, "password authentication failed"),
        ({"database.password": "a"}, f'ALTER ROLE "{name}" REPLICATION'),
    ]:
        settings |= change
        reconfigure(worker, source, name, settings)
        expect_failure(worker, name, message)
    for statement, message in [
        (f"ALTER ROLE {name} REPLICATION", 'run CREATE PUBLICATION "dbz_publication" FOR ALL TABLES;'),
        ("CREATE PUBLICATION dbz_publication FOR ALL TABLES", "row-level security"),
        (f"ALTER ROLE {name} BYPASSRLS", 'GRANT SELECT ON "public"."t"'),
    ]:
        source.sql(statement)
        expect_failure(worker, name, message)
    source.sql(f"GRANT SELECT ON t TO {name}")
    wait_for_offset(worker, name)
    assert events(cluster, name) == [("r", 1)]
    assert '"a"' not in json.dumps(worker.call("GET", f"/connectors/{name}/config")[1])
