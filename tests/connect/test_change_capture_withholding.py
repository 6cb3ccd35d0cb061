"""Excluded, masked and not included tables and columns stay out of the topics."""

import subprocess

import pytest
from changes import capture, catch_up, expect_failure, expect_warnings, read, reconfigure, set_offset, stop, switch

from harness.connect import TIMEOUT
from harness.processes import binary, wait_for

SECRET = "078-05-1120"
#: The default fills each row, and would also be in the schema.
COLUMNS = f"(id int PRIMARY KEY, gone int, ssn text DEFAULT '{SECRET}', note text DEFAULT 'shown')"
PLAIN = f"CREATE TABLE t {COLUMNS}; ALTER TABLE t REPLICA IDENTITY FULL"
PARTITIONED = f"CREATE TABLE t {COLUMNS} PARTITION BY RANGE (id); CREATE TABLE t_1 PARTITION OF t DEFAULT"
EXCLUDED = {"column.exclude.list": "public.t.ssn"}
INCLUDED = {"column.include.list": "public.t.(id|note.*)"}
RENAME = "ALTER TABLE t RENAME ssn TO tax"
CHANGE = "INSERT INTO t VALUES (2); UPDATE t SET id = 3 WHERE id = 2; DELETE FROM t WHERE id = 3"

#: The table, the settings, a migration with changes, and whether the note of row 9 is published.
MIGRATIONS = {
    "twice": (PLAIN, EXCLUDED, f"{RENAME}; {CHANGE}; ALTER TABLE t RENAME tax TO x; ALTER TABLE t DROP gone", True),
    "masked": (PLAIN, {"column.mask.with.3.chars": "public.t.ssn"}, f"{RENAME}; {CHANGE}", True),
    "truncated": (PLAIN, {"column.truncate.to.3.chars": "public.t.ssn"}, f"{RENAME}; ALTER TABLE t ADD ssn text", True),
    "dropped": (PLAIN, EXCLUDED, f"{RENAME}; {CHANGE}; ALTER TABLE t DROP tax", True),
    "moved": (PLAIN, EXCLUDED, "CREATE SCHEMA s; ALTER TABLE t SET SCHEMA s; SET search_path = s", True),
    "omitted": (PLAIN, INCLUDED, f"ALTER TABLE t RENAME ssn TO note_2; {CHANGE}", True),
    "partition": (
        PARTITIONED,
        EXCLUDED,
        f"{RENAME}; CREATE TABLE t_2 PARTITION OF t FOR VALUES FROM (2) TO (99)",
        True,
    ),
    "inherited": (
        f"CREATE TABLE base {COLUMNS}; CREATE TABLE t (PRIMARY KEY (id)) INHERITS (base)",
        {"column.exclude.list": "public.base.ssn"},
        "ALTER TABLE base RENAME ssn TO tax; CREATE TABLE u (PRIMARY KEY (id)) INHERITS (t); INSERT INTO u VALUES (2)",
        True,
    ),
    "root": (PARTITIONED, {"column.exclude.list": "public.t_1.ssn", "table.include.list": "public.t"}, RENAME, True),
    "listed": (
        f"CREATE TABLE t {COLUMNS}; CREATE PUBLICATION dbz_publication FOR TABLE t (id, ssn, note)",
        EXCLUDED,
        RENAME,
        True,
    ),
    "table": (
        PARTITIONED,
        {"table.exclude.list": "public.t"},
        "ALTER TABLE t RENAME TO u; CREATE VIEW t AS TABLE u",
        False,
    ),
    "schema": (PLAIN, {"schema.exclude.list": "public"}, "ALTER SCHEMA public RENAME TO s; SET search_path = s", False),
    "unlisted": (
        PLAIN,
        {"table.include.list": "public.u.*"},
        "ALTER TABLE t RENAME TO u; CREATE VIEW t AS TABLE u",
        False,
    ),
}


@pytest.fixture
def worker(make_worker):
    return make_worker({"offset.flush.interval.ms": 100}).start()


@pytest.fixture
def source(database, name):
    return database.create(name)


def notes(cluster, name):
    """The published notes by id. Fails if a key, a value, a schema or a header has the secret."""
    topics = read(cluster, name)
    assert SECRET not in str(topics), name
    rows = [change.value["payload"]["after"] for changes in topics.values() for change in changes if change.value]
    return {row["id"]: row["note"] for row in rows if row}


def test_a_renamed_column_stays_withheld_until_its_rule_is_removed(worker, cluster, source, name):
    source.sql(f"{PARTITIONED}; INSERT INTO t VALUES (1)")
    reconfigure(worker, source, name, {"column.exclude.list": "public.t.ssn,t.gone"})
    expect_failure(worker, name, "t.gone in column.exclude.list matches nothing")
    assert read(cluster, name) == {}
    reconfigure(worker, source, name, EXCLUDED)
    catch_up(worker, source, name)
    stop(worker, source, name)
    source.sql(f"{RENAME}; {CHANGE}; ALTER TABLE t RENAME tax TO code; ALTER TABLE t RENAME TO u")
    switch(worker, name, "resume")
    catch_up(worker, source, name)
    assert notes(cluster, name) == {1: "shown", 2: "shown", 3: "shown"}
    expect_warnings(worker, name, "column public.u.code stays withheld")

    reconfigure(worker, source, name, {})
    source.sql("INSERT INTO u VALUES (4)")
    catch_up(worker, source, name)
    assert SECRET in str(read(cluster, name))


@pytest.mark.long(except_ids=["reset"])
@pytest.mark.parametrize("case", ["reset", "null", "prefix"])
def test_a_new_beginning_releases_no_renamed_column(worker, cluster, database, case):
    name = f"beginning_{case}"
    source, rules = database.create(name), {"column.exclude.list": ".*ssn"}
    source.sql(f"{PLAIN}; INSERT INTO t VALUES (1); CREATE TABLE other (ssn text, id int PRIMARY KEY)")
    reconfigure(worker, source, name, rules)
    catch_up(worker, source, name)
    stop(worker, source, name)
    source.sql(f"{RENAME}; INSERT INTO t VALUES (2)")
    if case == "prefix":
        reconfigure(worker, source, name, rules | {"topic.prefix": f"{name}.new"})
    elif case == "null":
        set_offset(worker, name, None)
    else:
        for _ in range(2):
            assert worker.call("DELETE", f"/connectors/{name}/offsets")[0] == 200
    switch(worker, name, "resume")
    wait_for("the snapshot", lambda: notes(cluster, name) == {1: "shown", 2: "shown"}, TIMEOUT)


@pytest.mark.long
def test_no_offset_has_a_withheld_primary_key(make_worker, cluster, source, name):
    source.sql(f"""CREATE TABLE t (id int UNIQUE, ssn text PRIMARY KEY); ALTER TABLE t REPLICA IDENTITY FULL;
        INSERT INTO t SELECT g, '{SECRET}' || g FROM generate_series(1, 1100) g""")
    topic = f"{name}-offsets"
    worker = make_worker({"exactly.once.source.support": "enabled", "offset.storage.topic": topic})
    worker.start(capture(source, name, EXCLUDED | {"message.key.columns": "public.t:id"}))
    catch_up(worker, source, name)
    subprocess.run([binary(), "connect", "snapshot", name, "public.t", "--url", worker.url], check=True)
    wait_for("the reread", lambda: len(read(cluster, name)["public.t"]) >= 2200, TIMEOUT)
    catch_up(worker, source, name)
    offsets = subprocess.check_output(["kcat", "-Cqe", "-b", cluster.bootstrap, "-t", topic], text=True)
    assert "vltava_backfills" in offsets and SECRET not in offsets


@pytest.mark.long
@pytest.mark.parametrize("is_stopped", [False, True])
def test_no_migration_reveals_a_withheld_value(worker, cluster, database, is_stopped):
    cases = {f"withheld_{case}_{int(is_stopped)}": migration for case, migration in MIGRATIONS.items()}
    for name, (table, settings, migration, is_published) in cases.items():
        source = database.create(name)
        source.sql(f"{table}; INSERT INTO t VALUES (1)")
        reconfigure(worker, source, name, settings)
        catch_up(worker, source, name)
        if is_stopped:
            stop(worker, source, name)
        source.sql(f"{migration}; INSERT INTO t VALUES (9)")
        switch(worker, name, "resume")
        catch_up(worker, source, name)
        # A start surveys the catalog, and reads the changed tables again.
        stop(worker, source, name)
        switch(worker, name, "resume")
        catch_up(worker, source, name)
        assert notes(cluster, name).get(9) == ("shown" if is_published else None), name
        stop(worker, source, name)
        source.sql(f"SELECT pg_drop_replication_slot('{name}')")


@pytest.mark.long
def test_a_withheld_value_that_would_be_published_stops_the_task(worker, cluster, source, name):
    source.sql(f"CREATE TABLE t (ssn text PRIMARY KEY, id int, note text); INSERT INTO t VALUES ('{SECRET}', 1, 'a')")
    transform = {"transforms": "t", "transforms.t.type": "MaskField$Value", "transforms.t.fields": "ssn"}
    for settings, failure in [
        (EXCLUDED, "key column public.t.ssn is excluded or masked"),
        (INCLUDED, "column.include.list leaves out key column public.t.ssn"),
        ({"column.truncate.to.3.chars": "public.t.ssn"}, "key column public.t.ssn is excluded or masked"),
        ({"table.exclude.list": "t"}, "t in table.exclude.list matches nothing"),
        (transform, '"ssn" is a column of a change event'),
    ]:
        reconfigure(worker, source, name, settings)
        expect_failure(worker, name, failure)
        assert SECRET not in str(worker.task(name))
    reconfigure(worker, source, name, EXCLUDED | {"message.key.columns": "public.t:id"})
    catch_up(worker, source, name)
    assert notes(cluster, name) == {1: "a"} and SECRET not in worker.log_text()


def test_an_unknown_rule_is_refused(worker, database):
    for setting in ("column.blacklist", "column.hide", "Column.Mask.With.3.Chars", "table.blacklist"):
        status, body = worker.call("PUT", "/connectors/a/config", capture(database, "a", {setting: "public.t.ssn"}))
        assert status == 400 and setting in body["message"], body


@pytest.mark.long
def test_a_number_that_cannot_be_truncated_stops_the_task(worker, cluster, source, name):
    source.sql("""CREATE TABLE t (id uuid PRIMARY KEY, card bigint, pin numeric(9), note text);
        INSERT INTO t VALUES (gen_random_uuid(), 1, 2, repeat('a', 41));
        CREATE TABLE child (PRIMARY KEY (id)) INHERITS (t); INSERT INTO child TABLE t""")
    for column in ("card", "pin"):
        reconfigure(worker, source, name, {"column.truncate.to.4.chars": f"public.t.{column}"})
        expect_failure(worker, name, f"column public.t.{column} is neither text nor bytes")
    assert read(cluster, name) == {}
    # A limit on the size of every column hides none.
    reconfigure(worker, source, name, {"column.truncate.to.40.chars": "public.t.*"})
    catch_up(worker, source, name)
    assert list(notes(cluster, name).values()) == ["a" * 40]


@pytest.mark.long
def test_a_column_that_replaces_a_listed_one_stops_the_task(worker, cluster, source, name):
    source.sql("CREATE TABLE t (id int PRIMARY KEY, note text, next text); INSERT INTO t VALUES (1, 'a', 'a')")
    listed = "public.t.id,public.t.note"
    reconfigure(worker, source, name, {"column.include.list": listed})
    catch_up(worker, source, name)
    stop(worker, source, name)
    source.sql("ALTER TABLE t DROP note; ALTER TABLE t RENAME next TO note; INSERT INTO t VALUES (2, 'b')")
    switch(worker, name, "resume")
    expect_failure(worker, name, "add the pattern (public.t.note)")
    reconfigure(worker, source, name, {"column.include.list": f"{listed},(public.t.note)"})
    catch_up(worker, source, name)
    assert notes(cluster, name) == {1: "a", 2: "b"}
