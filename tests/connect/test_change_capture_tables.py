"""The state for each table: new tables, migrations and incremental snapshots."""

import json
import re
import subprocess

import pytest
from changes import (
    PLAIN_JSON,
    capture,
    catch_up,
    events,
    expect_failure,
    expect_warnings,
    offset,
    read,
    reconfigure,
    stop,
    switch,
    wait_for_offset,
)
from copies import compare, expect_copy, gaps

from harness.connect import TIMEOUT, DistributedWorker, group_settings
from harness.processes import binary, wait_for

SETTINGS = {"offset.flush.interval.ms": 100, **PLAIN_JSON}

PLAIN = "CREATE TABLE t (id int PRIMARY KEY, price int)"
PARTITIONED = f"""{PLAIN} PARTITION BY RANGE (id); CREATE TABLE t_1 PARTITION OF t FOR VALUES FROM (0) TO (10);
    CREATE TABLE t_2 PARTITION OF t FOR VALUES FROM (10) TO (20)"""
STAGED = "CREATE TABLE n (LIKE t INCLUDING ALL); INSERT INTO n VALUES (25, 9);"
ROOT = {"publish.via.partition.root": "true"}
ROUTER = {
    "table.include.list": "public.t_.*",
    "transforms": "r",
    "transforms.r.type": "io.debezium.transforms.ByLogicalTableRouter",
    "transforms.r.topic.regex": r"(.*)_\d",
    "transforms.r.topic.replacement": "$1",
    "transforms.r.key.enforce.uniqueness": "false",
}
#: Its tables cannot become unlogged.
FILTERED = {"publication.autocreate.mode": "filtered"}
TOASTED = "CREATE TABLE t (id int PRIMARY KEY, price int, note text)"
UNLOGGED = "ALTER TABLE t SET UNLOGGED; UPDATE t SET id = id + 4; ALTER TABLE t SET LOGGED"
RELOAD = "TRUNCATE t; INSERT INTO t VALUES (3), (12);"
THIRD = "CREATE TABLE t_3 PARTITION OF t FOR VALUES FROM (20) TO (30); INSERT INTO t VALUES (21);"
SIGNALS = "CREATE TABLE signals (id text PRIMARY KEY, type text NOT NULL, data text)"

#: The table with the rows 1 and 11, the settings, and the migration.
MIGRATIONS = {
    "swap": (PLAIN, {}, f"{STAGED} DROP TABLE t; ALTER TABLE n RENAME TO t"),
    "type": (PLAIN, {}, "ALTER TABLE t ALTER price TYPE bigint USING price * 100"),
    "values": (PLAIN, FILTERED, "ALTER TABLE t ALTER price TYPE int USING price * 100"),
    "column": (PLAIN, {}, "ALTER TABLE t RENAME price TO cost"),
    "filled": (PLAIN, {}, "ALTER TABLE t ADD a int; UPDATE t SET a = 1; ALTER TABLE t RENAME a TO b"),
    "default": (PLAIN, {}, "ALTER TABLE t ADD n int DEFAULT 7"),
    "django": (PARTITIONED, ROOT, "ALTER TABLE t ADD n int DEFAULT 7; ALTER TABLE t ALTER n DROP DEFAULT"),
    "readded": (PLAIN, {}, "ALTER TABLE t DROP price; ALTER TABLE t ADD price bigint"),
    "shifted": (PLAIN, {}, "ALTER TABLE t ALTER id TYPE int USING id + 100"),
    "widened": (PLAIN, {}, "ALTER TABLE t ALTER id TYPE bigint USING id + 100"),
    "unlogged": (TOASTED, {}, UNLOGGED),
    "truncated": (PLAIN, {}, "TRUNCATE t"),
    "label": (
        "CREATE TYPE mood AS ENUM ('sad'); CREATE TABLE t (id int PRIMARY KEY, price int, m mood DEFAULT 'sad')",
        {},
        "ALTER TYPE mood RENAME VALUE 'sad' TO 'glad'",
    ),
    "attach": (PARTITIONED, ROOT, f"{STAGED} ALTER TABLE t ATTACH PARTITION n FOR VALUES FROM (20) TO (30)"),
    "detach": (PARTITIONED, ROOT, "ALTER TABLE t DETACH PARTITION t_2"),
    "emptied": (PARTITIONED, ROOT, "TRUNCATE t_2"),
    "routed": (PARTITIONED, ROUTER, "TRUNCATE t_2"),
}

#: Likewise, but one step erases the evidence of another.
HIDING_MIGRATIONS = {
    "untoasted": (PLAIN, {}, UNLOGGED),
    "both": (TOASTED, {}, f"{UNLOGGED}; ALTER TABLE t ALTER price TYPE bigint"),
    "reloaded": (PLAIN, {}, RELOAD),
    "reloaded_unlogged": (PLAIN, {}, f"{RELOAD} {UNLOGGED}"),
    "reloaded_shifted": (PLAIN, {}, f"{RELOAD} ALTER TABLE t ALTER id TYPE int USING id + 100"),
    "reloaded_emptied": (PARTITIONED, {}, f"{RELOAD} TRUNCATE t_2"),
    "emptied_altered": (PARTITIONED, {}, "TRUNCATE t_2; ALTER TABLE t ALTER price TYPE bigint"),
    "both_truncated": (f"CREATE TABLE u (id int PRIMARY KEY); {PLAIN}", {}, "SAVEPOINT a; TRUNCATE u, t"),
    "brief_partition": (PARTITIONED, ROOT, f"{THIRD} DROP TABLE t_3"),
    "new_partition": (PARTITIONED, {}, f"{THIRD} TRUNCATE t_3"),
    "widened_default": (PLAIN, {}, "ALTER TABLE t ADD n int DEFAULT 7, ALTER id TYPE bigint"),
    "widened_type": (PLAIN, {}, "ALTER TABLE t ALTER id TYPE bigint, ALTER price TYPE bigint USING price * 9"),
    "brief_column": (PLAIN, {}, "ALTER TABLE t ADD a int; UPDATE t SET a = 1; ALTER TABLE t DROP a, ADD a int"),
}

#: The table with the rows 1 and 11, the maintenance, and the rows that are read afterwards.
MAINTENANCE = {
    "vacuum": (PLAIN, "VACUUM FULL t", [1, 11]),
    "toasted": (TOASTED, "VACUUM FULL t", []),
    "defaulted": (f"{TOASTED}; ALTER TABLE t ADD n int DEFAULT 7", "VACUUM FULL t", []),
    "dropped": (PLAIN, "ALTER TABLE t DROP price; VACUUM FULL t", [1, 11]),
    "partitioned": (PARTITIONED, "VACUUM FULL t", [1, 11]),
    "empty": (PARTITIONED, "CREATE TABLE t_3 PARTITION OF t FOR VALUES FROM (20) TO (30)", []),
    "attached": (PARTITIONED, "CREATE TABLE n (LIKE t); ALTER TABLE t ATTACH PARTITION n DEFAULT", []),
    "filled": (PARTITIONED, f"{STAGED} ALTER TABLE t ATTACH PARTITION n DEFAULT", [25]),
    "widened": (PLAIN, "ALTER TABLE t ALTER id TYPE bigint", [1, 11]),
}


@pytest.fixture
def worker(make_worker):
    return make_worker(SETTINGS).start()


@pytest.fixture
def source(database, name):
    return database.create(name)


def signal(source, kind, data=None):
    text = "NULL" if data is None else f"$${json.dumps(data)}$$"
    source.sql(f"INSERT INTO signals VALUES (gen_random_uuid(), '{kind}', {text})")


def test_a_table_that_enters_the_list_is_read(worker, cluster, source, name):
    source.sql(f"{PLAIN}; CREATE TABLE u (LIKE t INCLUDING ALL); INSERT INTO t VALUES (1); INSERT INTO u VALUES (1)")
    for tables in ("t", "public.t", "public.t,public.u"):
        reconfigure(worker, source, name, {"table.include.list": tables})
        catch_up(worker, source, name)
    assert [expect_copy(worker, cluster, source, name, table) for table in "tu"] == [[], []]
    assert events(cluster, name) == [("r", 1, None)] and not worker.task(name)["gaps"]


@pytest.mark.long
def test_a_migration_is_copied(worker, cluster, database):
    source = migrate(worker, cluster, database, MIGRATIONS)["migration_swap"]
    source.sql("DROP TABLE t")
    wait_for("the stored gap", lambda: "vltava_gaps" in offset(worker, "migration_swap"), TIMEOUT)
    catch_up(worker, source, "migration_swap")
    worker.kill()
    worker.start(capture(source, "migration_swap", {"table.include.list": "public.t"}))
    gap = wait_for("the recorded gap", lambda: worker.task("migration_swap").get("last_gap"), TIMEOUT)
    assert "public.t was dropped" in gap["message"]


@pytest.mark.long
def test_a_migration_that_hides_another_is_copied(worker, cluster, database):
    migrate(worker, cluster, database, HIDING_MIGRATIONS)


@pytest.mark.long
def test_routine_maintenance_is_no_gap_and_reads_only_what_may_differ(worker, cluster, database):
    sources = {f"routine_{case}": database.create(f"routine_{case}") for case in MAINTENANCE}
    cases = [(*pair, *case) for pair, case in zip(sources.items(), MAINTENANCE.values(), strict=True)]
    settings = {"table.include.list": "public.t", "signal.data.collection": "public.signals"}
    for name, source, table, *_ in cases:
        source.sql(f"{table}; {SIGNALS}; INSERT INTO t VALUES (1, 1), (11, 2)")
        reconfigure(worker, source, name, settings)
    for name, source, _, maintenance, *_ in cases:
        wait_for_offset(worker, name)
        source.sql(f"{maintenance}; INSERT INTO t VALUES (2)")
        # A signal is carried out at a survey.
        signal(source, "resume-snapshot")
    for name, source, _, _, reread in cases:
        catch_up(worker, source, name)
        task, changes = worker.task(name), [event[:2] for event in events(cluster, name)]
        assert [change for change in changes[2:] if change != ("r", 2)] == [("c", 2), *(("r", id) for id in reread)]
        assert not task["gaps"] and not task["warnings"]


@pytest.mark.long
def test_a_wider_key_is_a_gap_only_if_its_bytes_change_and_its_topic_depends_on_them(worker, database):
    """The connector may not remove rows, so no erasure repairs that."""
    schemas = {"key.converter": "org.apache.kafka.connect.json.JsonConverter"}
    single = {"topic.creation.default.partitions": 1, "topic.creation.default.replication.factor": 1}
    single |= {"topic.creation.default.cleanup.policy": "delete", "skipped.operations": "t"}
    several = single | {"topic.creation.default.partitions": 3}
    compacted = single | {"topic.creation.default.cleanup.policy": "compact"}
    router = {"type": "org.apache.kafka.connect.transforms.RegexRouter", "regex": "(.*)", "replacement": "$1.x"}
    routed = {"transforms": "r"} | {f"transforms.r.{name}": value for name, value in router.items()}
    #: The key's types, the settings, the number of rows, and the number of gaps.
    cases = {
        "wider_several": ("int", "bigint", schemas | several, 1, 1),
        "wider_compacted": ("int", "bigint", schemas | compacted, 1, 1),
        "wider_single": ("int", "bigint", schemas | single, 1, 0),
        "wider_routed": ("int", "bigint", schemas | single | routed, 1, 0),
        "wider_routed_several": ("int", "bigint", schemas | several | routed, 1, 1),
        "wider_empty": ("int", "bigint", schemas | several, 0, 0),
        "wider_plain": ("int", "bigint", several, 1, 0),
        "wider_text": ("varchar(5)", "text", schemas | several, 1, 0),
    }
    sources = {name: database.create(name) for name in cases}
    for name, (old, _, settings, rows, _) in cases.items():
        sources[name].sql(f"CREATE TABLE t (id {old} PRIMARY KEY); INSERT INTO t SELECT generate_series(1, {rows})")
        sources[name].sql(SIGNALS)
        signals = {"table.include.list": "public.t", "signal.data.collection": "public.signals"}
        reconfigure(worker, sources[name], name, settings | signals)
    for name, (_, new, *_) in cases.items():
        wait_for_offset(worker, name)
        sources[name].sql(f"ALTER TABLE t ALTER id TYPE {new}")
        # A signal is carried out at a survey.
        signal(sources[name], "resume-snapshot")
    for name, (_, new, _, rows, count) in cases.items():
        catch_up(worker, sources[name], name)
        task = worker.task(name)
        is_read = new != "text"
        expected = (2 * rows if is_read else rows, count, is_read)
        assert (task["records"], task["gaps"], bool(task["warnings"])) == expected, (name, task)
        assert ("the keys of table public.t" in offset(worker, name).get("vltava_gaps", "")) == bool(count)


@pytest.mark.long
def test_partitions_are_read_once_under_the_names_of_their_changes(worker, cluster, database):
    for name, settings, topics in [("leaves", {}, {"public.t_1", "public.t_2"}), ("roots", ROOT, {"public.t"})]:
        source = database.create(name)
        source.sql(f"{PARTITIONED}; INSERT INTO t VALUES (1), (11)")
        reconfigure(worker, source, name, settings)
        wait_for_offset(worker, name)
        assert set(read(cluster, name)) == topics and not worker.task(name)["gaps"]


def command(worker, *arguments):
    done = subprocess.run([binary(), "connect", *arguments, "--url", worker.url], capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    return done.stderr


def expect_gaps(worker, name, count):
    try:
        wait_for(f"{count} gaps", lambda: worker.task(name).get("gaps") == count, TIMEOUT)
    except AssertionError as error:
        raise AssertionError(f"{error}: {worker.task(name)}, {gaps(worker, name)}") from None
    assert bool(worker.task(name)["last_gap"]) == bool(count)


@pytest.mark.long
def test_a_backfill_clears_only_the_gaps_that_it_repairs(worker, source, name):
    source.sql(f"{PLAIN}; CREATE TABLE u (LIKE t INCLUDING ALL); INSERT INTO t VALUES (1)")
    reconfigure(worker, source, name, {"snapshot.mode": "no_data"})
    wait_for_offset(worker, name)
    source.sql("ALTER TABLE t ADD n int DEFAULT 7; INSERT INTO t VALUES (2)")
    expect_gaps(worker, name, 1)
    for table, count in [("u", 1), ("t", 0)]:
        command(worker, "snapshot", name, f"public.{table}")
        catch_up(worker, source, name)
        expect_gaps(worker, name, count)
    assert "vltava_gaps" not in offset(worker, name)

    # The table has other columns, which a backfill repairs, and another key, which it does not.
    source.sql("ALTER TABLE t RENAME id TO code")
    expect_gaps(worker, name, 2)
    command(worker, "snapshot", name, "public.t")
    catch_up(worker, source, name)
    expect_gaps(worker, name, 2)


def test_an_offset_that_passes_the_cause_of_a_gap_records_it(worker, source, name):
    source.sql("CREATE TABLE t (id int PRIMARY KEY, optional numeric(1), required numeric(1) NOT NULL)")
    reconfigure(worker, source, name, {"event.converting.failure.handling.mode": "warn"})
    wait_for_offset(worker, name)
    source.sql("INSERT INTO t VALUES (1, 'NaN', 0), (2, 0, 'NaN')")
    expect_failure(worker, name, "public.t.required")
    assert "became null" in offset(worker, name).get("vltava_gaps", "")


@pytest.mark.parametrize("kind", ["standalone", pytest.param("distributed", marks=pytest.mark.long)])
def test_the_command_acknowledges_gaps(make_worker, cluster, database, kind):
    name, source = f"acknowledged_{kind}", database.create(f"acknowledged_{kind}")
    # With the default interval, the status shows a gap long before the stored offset has it.
    if kind == "distributed":
        worker = make_worker(PLAIN_JSON | group_settings(name), DistributedWorker).start()
    else:
        worker = make_worker(PLAIN_JSON).start()
    source.sql(f"{PLAIN}; INSERT INTO t VALUES (1)")
    reconfigure(worker, source, name, {})
    wait_for_offset(worker, name)
    for is_stopped in (False, True):
        source.sql("CREATE TABLE u (id int PRIMARY KEY); INSERT INTO u VALUES (1); DROP TABLE u")
        expect_gaps(worker, name, 1)
        if is_stopped:
            switch(worker, name, "stop")
        assert ("when it is resumed" in command(worker, "acknowledge-gaps", name)) == is_stopped
        switch(worker, name, "resume")
        expect_gaps(worker, name, 0)
    command(worker, "acknowledge-gaps", name)
    (stored,) = worker.call("GET", f"/connectors/{name}/offsets")[1]["offsets"]
    assert "vltava_gaps" not in stored["offset"] and events(cluster, name) == [("r", 1, None)]


def migrate(worker, cluster, database, migrations):
    sources = {f"migration_{case}": database.create(f"migration_{case}") for case in migrations}
    cases = [(*pair, *case) for pair, case in zip(sources.items(), migrations.values(), strict=True)]
    for name, source, table, settings, _ in cases:
        source.sql(f"{table}; INSERT INTO t VALUES (1, 1), (11, 2)")
        reconfigure(worker, source, name, {"table.include.list": "public.t"} | settings)
    for name, source, _, _, migration in cases:
        wait_for_offset(worker, name)
        source.sql(f"BEGIN; {migration}; COMMIT; INSERT INTO t VALUES (2, 3)")
    for name, source, *_ in cases:
        assert expect_copy(worker, cluster, source, name) == [], name
        assert not worker.task(name)["gaps"], worker.task(name)
    return sources


@pytest.mark.long
def test_what_no_single_survey_shows_is_a_gap_that_keeps_its_name(worker, database):
    """By case: the tables, the settings, what happens after the start, and the gap."""
    numeric = "CREATE TABLE t (id numeric(5, 2) PRIMARY KEY)"
    identity = """CREATE TABLE t (id int PRIMARY KEY, n int NOT NULL UNIQUE);
        ALTER TABLE t REPLICA IDENTITY USING INDEX t_n_key"""
    publication = "CREATE PUBLICATION dbz_publication FOR TABLE t WITH (publish = 'insert, update, delete')"
    rename = "ALTER TABLE t RENAME id TO code; INSERT INTO t VALUES (1)"
    cases = {
        "root": (PARTITIONED, {"publish.via.partition.root": "false"}, "", "not published under its name"),
        "operations": (f"{PLAIN}; {publication}", {}, "", "leaves out"),
        "unlogged": (f"{PARTITIONED}; ALTER TABLE t_2 SET UNLOGGED", ROOT, "", "unlogged partition"),
        "identity": (identity, {}, "", "lacks a column of its key"),
        "key_back": (PLAIN, {}, f"{rename}; ALTER TABLE t RENAME code TO id", "has another key"),
        "new_key": ("SELECT", {}, f"{PLAIN}; INSERT INTO t VALUES (2); {rename}", "has another key"),
        "mode": (numeric, {"decimal.handling.mode": "double"}, "", "has another key"),
    }  # fmt: skip
    sources = {case: database.create(f"brief_{case}") for case in cases}
    for case, (tables, settings, _, _) in cases.items():
        sources[case].sql(tables)
        reconfigure(worker, sources[case], f"brief_{case}", {"table.include.list": "public.[tu]"} | settings)
    for case, (_, _, migration, _) in cases.items():
        wait_for_offset(worker, f"brief_{case}")
        sources[case].sql(migration or "SELECT")
    reconfigure(worker, sources["mode"], "brief_mode", {"table.include.list": "public.[tu]"})
    for case, (*_, gap) in cases.items():
        wait_for(f"the gap of {case}", lambda case=case, gap=gap: gap in gaps(worker, f"brief_{case}"), TIMEOUT)

    sources["mode"].sql("CREATE TABLE u (id int PRIMARY KEY); INSERT INTO u VALUES (1); DROP TABLE u")
    last = wait_for("a later gap", lambda: re.search("public.u.*", worker.task("brief_mode")["last_gap"]["message"]))
    assert last[0].endswith("(earlier gaps concern public.t)")

    command(worker, "acknowledge-gaps", "brief_identity")
    wait_for("the lasting cause", lambda: "lacks a column" in str(worker.task("brief_identity").get("warnings")))


@pytest.mark.long
def test_a_rewrite_from_before_a_table_is_captured_is_no_gap(worker, cluster, source, name):
    source.sql(f"{PLAIN}; CREATE TABLE u (id serial PRIMARY KEY); INSERT INTO u DEFAULT VALUES")
    source.sql("VACUUM FULL u")
    reconfigure(worker, source, name, {"table.include.list": "public.t"})
    wait_for_offset(worker, name)
    switch(worker, name, "stop")
    source.sql("INSERT INTO u DEFAULT VALUES")
    reconfigure(worker, source, name, {"table.include.list": "public.[tu]"})
    switch(worker, name, "resume")
    assert expect_copy(worker, cluster, source, name, "u") == [] and not worker.task(name)["gaps"]


@pytest.mark.long
def test_a_new_partition_of_a_published_root_is_no_gap(worker, source, name):
    source.sql(f"{PARTITIONED}; {SIGNALS}")
    reconfigure(worker, source, name, ROOT | {"snapshot.mode": "no_data", "signal.data.collection": "public.signals"})
    wait_for_offset(worker, name)
    source.sql("CREATE TABLE t_3 PARTITION OF t FOR VALUES FROM (20) TO (30)")
    source.sql("INSERT INTO t VALUES (21)")
    signal(source, "stop-snapshot")
    catch_up(worker, source, name)
    assert not worker.task(name)["gaps"]


@pytest.mark.long
def test_a_label_that_is_renamed_before_a_survey_is_read_again(worker, cluster, source, name):
    source.sql("CREATE TYPE mood AS ENUM ('sad'); CREATE TABLE t (id int PRIMARY KEY, m mood)")
    reconfigure(worker, source, name, {})
    wait_for_offset(worker, name)
    source.sql("ALTER TYPE mood ADD VALUE 'gald'")
    source.sql("INSERT INTO t VALUES (1, 'gald'); ALTER TYPE mood RENAME VALUE 'gald' TO 'glad'")
    assert expect_copy(worker, cluster, source, name) == [] and not worker.task(name)["gaps"]


@pytest.mark.long
@pytest.mark.parametrize(("kind", "migration"), [
    ("int", "ALTER id TYPE numeric(9, 2)"),
    ("bigint", "RENAME id TO code"),
    ("numeric(10, 0)", "ALTER id TYPE numeric"),
    ("time(3)", "ALTER id TYPE time"),
])  # fmt: skip
def test_another_form_of_the_key_is_a_gap(worker, database, kind, migration):
    name = f"key_{kind.partition('(')[0]}"
    source = database.create(name)
    source.sql(f"CREATE TABLE t (id {kind} PRIMARY KEY); INSERT INTO t VALUES ('101010')")
    reconfigure(worker, source, name, {})
    wait_for_offset(worker, name)
    source.sql(f"ALTER TABLE t {migration}")
    wait_for("the gap", lambda: "public.t has another key" in gaps(worker, name), TIMEOUT)


@pytest.mark.long
@pytest.mark.parametrize("is_stopped", [False, True])
def test_a_key_that_keeps_its_values_is_a_gap_only_if_the_topic_depends_on_its_bytes(worker, database, is_stopped):
    """By case: the key's type, the migration, the topic's partitions, and the gap. The keys have no schemas."""
    to_text = "ALTER TABLE t DROP CONSTRAINT t_pkey, ALTER id TYPE text, ADD PRIMARY KEY (id)"
    twin = """ALTER TABLE t ADD big bigint; UPDATE t SET big = id;
        ALTER TABLE t DROP id; ALTER TABLE t RENAME big TO id; ALTER TABLE t ADD PRIMARY KEY (id)"""
    cases = {
        "int": ("int", to_text, 1, None),
        "spread": ("int", to_text, 3, "and so other bytes"),
        "uuid": ("uuid", to_text, 3, None),
        "twin": ("int", twin, 3, None),
        "renumbered": ("int", "ALTER TABLE t DROP id; ALTER TABLE t ADD id bigserial PRIMARY KEY", 1, "another key"),
    }
    names = {case: f"kept_{case}_{is_stopped:d}" for case in cases}
    sources = {case: database.create(name) for case, name in names.items()}
    for case, (kind, _, partitions, _) in cases.items():
        sources[case].sql(f"CREATE TABLE t (id {kind} PRIMARY KEY, n int); INSERT INTO t VALUES ('{7:032}', 0)")
        topics = {"topic.creation.default.partitions": partitions, "topic.creation.default.replication.factor": 1}
        # No erasure repairs the topic of a connector that may not remove rows.
        keeping = {"topic.creation.default.cleanup.policy": "delete", "skipped.operations": "t"}
        reconfigure(worker, sources[case], names[case], topics | keeping)
    for case, (_, migration, _, _) in cases.items():
        wait_for_offset(worker, names[case])
        if is_stopped:
            switch(worker, names[case], "stop")
        sources[case].sql(f"BEGIN; {migration}; COMMIT; UPDATE t SET n = 1")
        switch(worker, names[case], "resume")
    for case, (*_, gap) in cases.items():
        name = names[case]
        if gap:
            wait_for(f"the gap of {case}", lambda name=name, gap=gap: gap in gaps(worker, name), TIMEOUT)
        else:
            wait_for(f"{case} to warn", lambda name=name: "key's values changed" in str(worker.task(name)), TIMEOUT)
            catch_up(worker, sources[case], name)
            assert not worker.task(name)["gaps"], gaps(worker, name)
        stop(worker, sources[case], name)


@pytest.mark.long
def test_a_new_table_that_gets_its_key_after_its_rows_is_read(worker, cluster, source, name):
    reconfigure(worker, source, name, {})
    catch_up(worker, source, name)
    worker.call("PUT", f"/connectors/{name}/stop")
    wait_for("the stop", lambda: not worker.call("GET", f"/connectors/{name}/status")[1]["tasks"], TIMEOUT)
    source.sql("CREATE TABLE t (id int); INSERT INTO t VALUES (1)")
    source.sql("ALTER TABLE t ADD PRIMARY KEY (id)")
    worker.call("PUT", f"/connectors/{name}/resume")
    wait_for("the keyed row", lambda: {"id": 1} in [it.key for it in read(cluster, name).get("public.t", [])], TIMEOUT)


@pytest.mark.long
def test_autovacuum_does_not_keep_a_table_from_being_published(worker, cluster, source, name):
    source.sql("""CREATE TABLE t (id int PRIMARY KEY, note text)
            WITH (autovacuum_vacuum_cost_delay = 100, autovacuum_vacuum_cost_limit = 1);
        INSERT INTO t SELECT n, repeat('x', 500) FROM generate_series(1, 20000) n; DELETE FROM t WHERE id > 1""")
    source.sql("ALTER SYSTEM SET autovacuum_naptime = 1")
    source.sql("SELECT pg_reload_conf()")
    try:
        running = "SELECT count(*) FROM pg_stat_progress_vacuum WHERE relid = 't'::regclass"
        wait_for("autovacuum", lambda: int(source.sql(running)), 2 * TIMEOUT, interval=0.5)
        reconfigure(worker, source, name, {"publication.autocreate.mode": "filtered"})
        assert expect_copy(worker, cluster, source, name) == []
    finally:
        source.sql("ALTER SYSTEM RESET autovacuum_naptime")
        source.sql("SELECT pg_reload_conf()")


@pytest.mark.long
def test_a_table_that_leaves_its_published_schema_for_a_moment_is_read_again(worker, cluster, source, name):
    source.sql(f"{PLAIN}; INSERT INTO t VALUES (1); CREATE PUBLICATION dbz_publication FOR TABLES IN SCHEMA public")
    reconfigure(worker, source, name, {})
    catch_up(worker, source, name)
    assert not worker.task(name)["gaps"]
    source.sql("""CREATE SCHEMA s; ALTER TABLE t SET SCHEMA s; DELETE FROM s.t; ALTER TABLE s.t SET SCHEMA public;
        INSERT INTO t VALUES (2)""")
    assert expect_copy(worker, cluster, source, name) == []


def test_the_tables_of_a_sink_are_not_captured(worker, cluster, source, name):
    source.sql(f"""{PLAIN}; CREATE TABLE vltava_moved_rows (LIKE t INCLUDING ALL);
        INSERT INTO t VALUES (1); INSERT INTO vltava_moved_rows VALUES (1)""")
    reconfigure(worker, source, name, {})
    catch_up(worker, source, name)
    assert set(read(cluster, name)) == {"public.t"}


@pytest.mark.long
def test_what_changes_no_row_reads_no_table(worker, cluster, source, name):
    source.sql(f"""{PARTITIONED}; INSERT INTO t VALUES (1); CREATE TYPE mood AS ENUM ('sad'); {SIGNALS};
        CREATE TABLE u (id int PRIMARY KEY, a varchar(5), b int, m mood, note text, n numeric(5, 2), at time(6));
        INSERT INTO u VALUES (1); CREATE TABLE w (id int PRIMARY KEY); INSERT INTO w VALUES (1)""")
    settings = {"signal.data.collection": "public.signals", "table.include.list": "public.[tuvw]"}
    reconfigure(worker, source, name, ROOT | settings | {"skipped.operations": "none"})
    wait_for_offset(worker, name)
    source.sql("CREATE TABLE t_3 PARTITION OF t FOR VALUES FROM (20) TO (30)")
    source.sql("""TRUNCATE w; INSERT INTO t VALUES (21);
        CREATE TABLE v (id int PRIMARY KEY); INSERT INTO v VALUES (1); VACUUM FULL u; ALTER TYPE mood ADD VALUE 'a'""")
    widen = "ALTER TABLE u ALTER n TYPE numeric(9, 2), ALTER at TYPE time"
    for statement in ("ALTER TABLE u ALTER a TYPE text, DROP b, ADD c int; ANALYZE", widen, "CREATE INDEX ON u (a)"):
        # A signal is carried out at a survey.
        signal(source, "stop-snapshot")
        catch_up(worker, source, name)
        source.sql(statement)
    operations = {topic: [it.value["op"] for it in changes] for topic, changes in read(cluster, name).items()}
    assert operations == {"public.t": ["r", "c"], "public.u": ["r"], "public.v": ["c"], "public.w": ["r", "t"]}
    assert not worker.task(name)["gaps"]


def test_signals_start_pause_and_stop_incremental_snapshots(worker, cluster, source, name):
    source.sql(f"{PLAIN}; {SIGNALS}; INSERT INTO t SELECT n, n FROM generate_series(1, 10) n")
    settings = {"signal.data.collection": "public.signals", "table.include.list": "public.t"}
    settings |= {"publication.autocreate.mode": "filtered", "incremental.snapshot.chunk.size": "3"}
    reconfigure(worker, source, name, settings | {"snapshot.mode": "no_data"})
    wait_for_offset(worker, name)

    def execute(condition):
        conditions = [{"data-collection": "public.t", "filter": condition}]
        signal(source, "execute-snapshot", {"data-collections": ["public.t", "t"], "additional-conditions": conditions})

    execute("price > 3")
    catch_up(worker, source, name)
    assert events(cluster, name) == [("r", n, n) for n in range(4, 11)]
    assert {it.value["source"]["snapshot"] for it in read(cluster, name)["public.t"]} == {"incremental"}
    expect_warnings(worker, name, "a signal names t, which matches no")

    # The snapshot waits for the table's open writer, and the stream goes on.
    with source.session() as session:
        session.stdin.write("BEGIN; INSERT INTO t VALUES (20, 0); SELECT 1;\n")
        session.stdin.flush()
        session.stdout.readline()
        execute("id = 1")
        signal(source, "stop-snapshot", {"data-collections": ["public.*"]})
        execute("id = 2")
        signal(source, "pause-snapshot")
        source.sql("INSERT INTO t VALUES (11, 0)")
        wait_for("the pause", lambda: '"is_paused":true' in offset(worker, name).get("vltava_backfills", ""), TIMEOUT)
    signal(source, "resume-snapshot")
    catch_up(worker, source, name)
    assert events(cluster, name)[7:] == [("c", 11, 0), ("r", 2, 2)]

    for condition, cause in [("1 / (id - 1) > 0", "division by zero"), ("unknown", '"unknown" does not exist')]:
        execute(condition)
        catch_up(worker, source, name)
        assert cause in gaps(worker, name)
    assert worker.task(name)["last_error"] is None


@pytest.mark.long
@pytest.mark.parametrize("kind", ["standalone", "distributed"])
def test_the_command_starts_a_snapshot_that_continues_after_a_failure(make_worker, cluster, database, kind):
    name, source = f"command_{kind}", database.create(f"command_{kind}")
    if kind == "distributed":
        worker = make_worker(SETTINGS | group_settings(name), DistributedWorker).start()
    else:
        worker = make_worker(SETTINGS).start()
    source.sql("""CREATE TABLE t (id int PRIMARY KEY, n numeric(1), note text);
        ALTER TABLE t ALTER note SET STORAGE EXTERNAL;
        INSERT INTO t SELECT n, CASE n WHEN 5 THEN 'NaN'::numeric END, repeat(n::text, 3000)
            FROM generate_series(1, 8) n""")
    reconfigure(worker, source, name, {"snapshot.mode": "no_data", "incremental.snapshot.chunk.size": 2})
    wait_for_offset(worker, name)
    command(worker, "snapshot", name, "public.t")
    expect_failure(worker, name, "a row that was read from public.t")
    # An unread row moves to a key that was passed, and the stream lacks its note.
    source.sql("DELETE FROM t WHERE id = 5; UPDATE t SET id = 0 WHERE id = 8")
    worker.call("POST", f"/connectors/{name}/tasks/0/restart")
    catch_up(worker, source, name)
    assert compare(cluster, source, name, "t") == ([], [])
    assert [event[1] for event in events(cluster, name) if event[0] == "r"] == [1, 2, 3, 4, 0, 6, 7]
    assert len(worker.call("GET", f"/connectors/{name}/offsets")[1]["offsets"]) == 1


@pytest.mark.long
def test_generated_columns_are_those_of_the_stream(worker, cluster, source, name):
    source.sql("""CREATE TABLE t (id int PRIMARY KEY, card text, digits text GENERATED ALWAYS AS (card || '') STORED);
        CREATE TABLE u (id int, a text, b text GENERATED ALWAYS AS (lower(a)) STORED, PRIMARY KEY (id, b));
        INSERT INTO t VALUES (1, 'x'); CREATE PUBLICATION dbz_publication FOR TABLE t (id), u""")
    reconfigure(worker, source, name, {})
    expect_failure(worker, name, "key column public.u.b is not published")
    reconfigure(worker, source, name, {"table.exclude.list": "public.u"})
    catch_up(worker, source, name)
    assert set(events(cluster, name)) == {("r", 1)}

    reconfigure(worker, source, f"{name}_2", {"snapshot.mode": "no_data"})
    wait_for_offset(worker, f"{name}_2")
    source.sql("INSERT INTO u VALUES (1, 'A'), (1, 'B')")
    expect_failure(worker, f"{name}_2", "key column public.u.b is not published")


def test_a_value_that_a_partition_did_not_log_is_not_a_null_key(worker, source, name):
    source.sql("""CREATE TABLE t (id int PRIMARY KEY, code int) PARTITION BY RANGE (id);
        CREATE TABLE leaf PARTITION OF t DEFAULT; ALTER TABLE t REPLICA IDENTITY FULL; INSERT INTO t VALUES (1, 7)""")
    reconfigure(worker, source, name, ROOT | {"message.key.columns": "public.t:code"})
    wait_for_offset(worker, name)
    source.sql("DELETE FROM t")
    expect_failure(worker, name, "key column code is not in the replica identity")


@pytest.mark.long
def test_a_table_that_leaves_the_list_for_a_while_is_read_again(worker, cluster, source, name):
    source.sql(f"{PLAIN}; INSERT INTO t VALUES (1), (2)")
    reconfigure(worker, source, name, {})
    catch_up(worker, source, name)
    stop(worker, source, name)
    source.sql("DELETE FROM t WHERE id = 1; INSERT INTO t VALUES (3)")
    reconfigure(worker, source, name, {"table.exclude.list": "public.t"})
    switch(worker, name, "resume")
    catch_up(worker, source, name)
    confirmed = f"SELECT confirmed_flush_lsn - '0/0' FROM pg_replication_slots WHERE slot_name = '{name}'"
    end = offset(worker, name)["lsn"]
    wait_for("the slot", lambda: int(source.sql(confirmed)) >= end, TIMEOUT, interval=0.2)
    reconfigure(worker, source, name, {})
    assert expect_copy(worker, cluster, source, name) == []
