"""With mode=incrementing, replaced rows are read again or reported, and routine changes repeat none."""

import json
from dataclasses import dataclass, field

import pytest
from database import Database
from test_errors import wait_for_task
from test_postgres import PLAIN_JSON, source
from test_postgres_source import BY_ID, open_transaction, wait_for_polls

from harness.connect import TIMEOUT
from harness.processes import wait_for
from harness.topics import consume

# In SQL, `@` stands for the name of the case. The source reads `@`.
TABLE = "CREATE TABLE @t (id int NOT NULL, note text);"
WIDER = "CREATE TABLE @t (id int NOT NULL, note text, extra int);"
PARTITIONED = """CREATE TABLE @t (id int NOT NULL, note text) PARTITION BY RANGE (id);
    CREATE TABLE @a PARTITION OF @t FOR VALUES FROM (1) TO (3);
    CREATE TABLE @b PARTITION OF @t FOR VALUES FROM (3) TO (7);
    CREATE TABLE @c PARTITION OF @t FOR VALUES FROM (7) TO (100);"""
VIEW = "CREATE VIEW @ AS SELECT * FROM @t;"
GRANT, COLUMN_GRANT = "GRANT SELECT ON @ TO reader;", "GRANT SELECT (id, note) ON @ TO reader;"
LISTED = """CREATE TABLE @t (id int NOT NULL, note text) PARTITION BY LIST (note);
    CREATE TABLE @a PARTITION OF @t FOR VALUES IN ('a', 'b'); CREATE TABLE @b PARTITION OF @t DEFAULT;"""
LOOKUP = "CREATE TABLE @l (label text); INSERT INTO @l VALUES ('old'); CREATE VIEW @ AS SELECT * FROM @t, @l;"
RELOAD = "TRUNCATE @l; INSERT INTO @l VALUES ('new');"
EXCLUDING = "CREATE TABLE @l (id int); CREATE VIEW @ AS SELECT * FROM @t WHERE id NOT IN (SELECT id FROM @l);"
UNION = "CREATE TABLE @u (id int, note text); CREATE VIEW @ AS SELECT * FROM @u UNION ALL ({});"
NUMBERED = "SELECT id, note FROM (SELECT *, row_number() OVER (PARTITION BY note ORDER BY id) r FROM @t) x WHERE r < 99"
GROUPED = "SELECT max(id), note FROM @t GROUP BY note, id % 100"
UPDATE, BIGINT = "UPDATE @t SET note = 'x' WHERE id = 3;", "ALTER TABLE @t ALTER id TYPE bigint;"
EDIT = UPDATE + "DELETE FROM @t WHERE id = 2;"
ROLL = "DROP TABLE @a; CREATE TABLE @d PARTITION OF @t FOR VALUES FROM (100) TO (200);"


def fill(first, last, note, table="@t"):
    return f"INSERT INTO {table} SELECT n, '{note}' FROM generate_series({first}, {last}) n;"


@dataclass
class Case:
    """The source reads the rows `aaaa` before `change`, and then `expected`, which ends with a new row."""

    create: str
    change: str
    expected: str
    is_gap: bool = False
    grant: str = GRANT
    settings: dict = field(default_factory=dict)

    def sql(self, name, text):
        return text.replace("@t", "@t" if "CREATE VIEW" in self.create else "@").replace("@", name)


REFILL, NEXT = "TRUNCATE @t;" + fill(1, 5, "b"), fill(5, 5, "b")
AROUND = fill(0, 0, "x") + fill(1, 4, "a") + NEXT
CASES = {
    "refilled": Case(TABLE, REFILL, "bbbbb", True),
    "refilled_alike": Case(TABLE, "TRUNCATE @t;" + fill(1, 1, "b") + fill(2, 5, "a"), "a", True),
    "refilled_unread": Case(TABLE, REFILL, "b", True, settings={"vltava.recreated.table.reread": False}),
    "refilled_after_seed": Case(TABLE, "TRUNCATE @t;" + fill(1, 1, "a") + fill(2, 5, "b"), "abbbb", True),
    "only_seed_is_back": Case(TABLE, "TRUNCATE @t;" + fill(1, 1, "a"), "a", True),
    "migrated": Case(TABLE, "DROP TABLE @t;" + WIDER + fill(1, 4, "a") + NEXT, "b", True),
    "recreated_wider": Case(TABLE, "DROP TABLE @t;" + WIDER + fill(1, 2, "b"), "bb", True),
    "clock_view_vacuumed": Case(TABLE + VIEW.replace("*", "*, now()::text"), "VACUUM FULL @t;" + NEXT, "b", True),
    "reloaded_around_samples": Case(TABLE, "TRUNCATE @t;" + AROUND, "b", True),
    "recreated_around_samples": Case(TABLE, "DROP TABLE @t;" + TABLE + AROUND, "b", True),
    "continued": Case(TABLE, "TRUNCATE @t;" + NEXT, "b"),
    "restored": Case(TABLE, "DROP TABLE @t;" + TABLE + fill(1, 4, "a") + NEXT, "b", True),
    "restored_edited": Case(TABLE, "DROP TABLE @t;" + TABLE + fill(2, 4, "a") + NEXT, "b", True),
    "altered": Case(TABLE, BIGINT + NEXT, "b", True),
    "updated_altered": Case(TABLE, UPDATE + BIGINT + NEXT, "b", True),
    "column_added": Case(TABLE, "ALTER TABLE @t ADD extra float8 DEFAULT random();" + NEXT, "b", True),
    "row_moved": Case(LISTED, UPDATE + NEXT, "b", True),
    "list_continued": Case(LISTED, fill(5, 5, "c"), "c"),
    "open_view_vacuumed": Case(TABLE + VIEW, "VACUUM FULL @t;" + NEXT, "b", grant="GRANT SELECT ON @, @t TO reader;"),
    "lookup_reloaded": Case(TABLE + LOOKUP, UPDATE + RELOAD + NEXT, "b"),
    "joined_refilled": Case(TABLE + LOOKUP, REFILL, "bbbbb", True),
    "union_limited": Case(TABLE + UNION.format("SELECT * FROM @t ORDER BY id LIMIT 99"), REFILL, "bbbbb", True),
    "union_numbered": Case(TABLE + UNION.format(NUMBERED), REFILL, "b", True),
    "union_grouped": Case(TABLE + UNION.format(GROUPED), REFILL, "b", True),
    "first_exclusion": Case(TABLE + EXCLUDING, "INSERT INTO @l VALUES (2);" + NEXT, "b"),
    "view_deleted_vacuumed": Case(TABLE + VIEW, "DELETE FROM @t WHERE id = 2; VACUUM FULL @t;" + NEXT, "b", True),
    "vacuumed": Case(TABLE, EDIT + "VACUUM FULL @t;" + NEXT, "b"),
    "columns_vacuumed": Case(TABLE, "VACUUM FULL @t;" + NEXT, "b", True, grant=COLUMN_GRANT),
    "columns_refilled": Case(TABLE, REFILL, "bbbbb", True, grant=COLUMN_GRANT),
    "parent_refilled": Case(PARTITIONED, REFILL, "bbbbb", True),
    "parent_vacuumed": Case(PARTITIONED, EDIT + "VACUUM FULL @t;" + NEXT, "b"),
    "partition_refilled": Case(PARTITIONED, "TRUNCATE @b;" + fill(3, 5, "b"), "b", True),
    "partition_emptied": Case(PARTITIONED, "TRUNCATE @b;" + NEXT, "b"),
    "partition_swapped": Case(
        PARTITIONED,
        "DROP TABLE @b; CREATE TABLE @e PARTITION OF @t FOR VALUES FROM (3) TO (7);" + fill(3, 5, "b"),
        "b",
        True,
    ),
    "partitions_rolled": Case(PARTITIONED, EDIT + ROLL + fill(99, 100, "b"), "bb"),
    "view_refilled": Case(TABLE + VIEW, REFILL, "bbbbb", True),
    "view_recreated": Case(TABLE + VIEW, "DROP TABLE @t CASCADE;" + TABLE + VIEW + fill(1, 5, "b"), "bbbbb", True),
    "view_vacuumed": Case(TABLE + VIEW, "VACUUM FULL @t;" + NEXT, "b", True),
    "view_partition_refilled": Case(PARTITIONED + VIEW, "TRUNCATE @b;" + fill(3, 5, "b"), "b", True),
    "view_partitions_rolled": Case(PARTITIONED + VIEW, EDIT + ROLL + fill(99, 100, "b"), "bb"),
    "query_refilled": Case(TABLE, REFILL, "bbbbb", True, settings={"table.whitelist": "", "query": "SELECT * FROM @"}),
}


@pytest.fixture(scope="module")
def login(database):
    database.sql("CREATE ROLE reader LOGIN PASSWORD 'x'")
    return {"connection_user": "reader", "connection_password": "x"}


def notes(cluster, topic, count):
    return "".join(json.loads(record.value())["note"] for record in consume(cluster, topic, count))


QUICK = ["refilled", "vacuumed", "reloaded_around_samples", "list_continued", "lookup_reloaded", "view_recreated"]
RUNS = [
    pytest.param("down", QUICK, id="quick"),
    pytest.param("down", [name for name in CASES if name not in QUICK], id="down", marks=pytest.mark.long),
    pytest.param("up", list(CASES), id="up", marks=pytest.mark.long),
]


@pytest.mark.long
@pytest.mark.parametrize(("when", "names"), RUNS)
def test_replaced_rows_are_read_and_others_are_not_repeated(make_worker, cluster, database, login, when, names):
    cases, connectors = {f"{name}_{when}": CASES[name] for name in names}, []
    for name, case in cases.items():
        settings = {key: str(value).replace("@", name) for key, value in case.settings.items()}
        settings |= {"topic.prefix": name} if "query" in settings else {}
        reading = source(database, name, **BY_ID, **login, table_types="TABLE,VIEW", validate_non_null=False)
        connectors.append(reading | {"poll.interval.ms": 500} | settings)
    database.sql("".join(case.sql(name, case.create + fill(1, 4, "a") + case.grant) for name, case in cases.items()))
    worker = make_worker(PLAIN_JSON).start(*connectors)

    def wait_for_records(name, count):
        wait_for(name, lambda: worker.task(f"{name}-source")["records"] >= count, TIMEOUT)

    for name in cases:
        wait_for_records(name, 4)
    if when == "down":
        worker.stop()
    for name, case in cases.items():
        # A poll must not find a table without its grant. VACUUM cannot run in a transaction.
        change = case.change if "VACUUM" in case.change else f"BEGIN; {case.change} {case.grant} COMMIT;"
        database.sql(case.sql(name, change))
    if when == "down":
        worker.start(*connectors)
    for name, case in cases.items():
        assert notes(cluster, name, 4 + len(case.expected)) == "aaaa" + case.expected, name
        task = worker.task(f"{name}-source")
        assert (task["gaps"], task["last_error"]) == (case.is_gap, None), name


def test_a_released_offset_belongs_to_the_rows_that_it_finds(make_worker, cluster, database, name):
    database.sql((TABLE + fill(1, 3, "a")).replace("@t", name))
    worker, connector = make_worker(PLAIN_JSON), source(database, name, **BY_ID)
    offset = {"partition": {"protocol": "1", "table": f"public.{name}"}, "offset": {"incrementing": 2}}
    (worker.directory / "offsets").write_text(json.dumps({f"{name}-source": [offset]}))
    worker.start(connector)
    assert notes(cluster, name, 1) == "a"
    # Only the samples keep this from a second read.
    database.sql(f"ALTER TABLE {name} ALTER id TYPE bigint;" + fill(4, 4, "b", name))
    assert notes(cluster, name, 2) == "ab"


@pytest.mark.long
@pytest.mark.parametrize("create", [PARTITIONED, PARTITIONED + VIEW], ids=["table", "view"])
def test_a_partition_is_judged_after_its_refill_commits(make_worker, cluster, database, name, create):
    """Polls see the partition empty, and then with uncommitted rows. No id passes the offset."""
    case, name = Case(create, "", ""), f"{name[:20]}_{len(create)}"
    database.sql(case.sql(name, create + fill(1, 4, "a")))
    connector = source(database, name, **BY_ID, table_types="TABLE,VIEW", validate_non_null=False)
    worker = make_worker(PLAIN_JSON).start(connector)
    assert notes(cluster, name, 4) == "aaaa"
    database.sql(case.sql(name, "TRUNCATE @a;" + fill(7, 7, "b")))
    assert notes(cluster, name, 5) == "aaaab"
    with open_transaction(database, case.sql(name, fill(1, 2, "c"))):
        wait_for_polls(database)
        assert worker.task(f"{name}-source")["gaps"] == 0
    wait_for_task(worker, f"{name}-source", gaps=1)
    # Another refill at the same offset is another gap.
    database.sql(case.sql(name, f"BEGIN; TRUNCATE @a; {fill(1, 2, 'd')} COMMIT;"))
    wait_for_task(worker, f"{name}-source", gaps=2, records=5)


@pytest.mark.long
def test_equal_files_of_another_cluster_are_other_files(make_worker, cluster, name):
    worker = make_worker(PLAIN_JSON)
    for last, note, expected in [(2, "a", "aa"), (3, "b", "aabbb")]:
        database = Database()
        try:
            database.start()
            database.sql((TABLE + fill(1, last, note)).replace("@t", name))
            worker.start(source(database, name, **BY_ID))
            wait_for("the rows", lambda: worker.task(f"{name}-source")["records"], TIMEOUT)
            worker.stop()
            assert notes(cluster, name, 0) == expected
        finally:
            database.destroy()


@pytest.mark.long
def test_deleted_rows_whose_ids_start_again_are_read(make_worker, cluster, database, name):
    database.sql((TABLE + fill(1, 4, "a")).replace("@t", name))
    make_worker(PLAIN_JSON).start(source(database, name, **BY_ID))
    assert notes(cluster, name, 4) == "aaaa"
    database.sql(f"BEGIN; DELETE FROM {name}; {fill(1, 1, 'b', name)} COMMIT")
    wait_for_polls(database)
    database.sql(fill(2, 2, "c", name))
    assert notes(cluster, name, 6) == "aaaabc"


@pytest.mark.long
def test_ids_that_return_to_the_offset_repeat_no_row(make_worker, cluster, database, name):
    """A standby that catches up looks the same."""
    database.sql((TABLE + fill(1, 4, "a")).replace("@t", name))
    worker = make_worker(PLAIN_JSON).start(source(database, name, **BY_ID))
    assert notes(cluster, name, 4) == "aaaa"
    database.sql(f"DELETE FROM {name} WHERE id = 4")
    wait_for_polls(database)
    database.sql(fill(4, 4, "x", name))
    gap = wait_for("the gap", lambda: worker.task(f"{name}-source")["last_gap"], TIMEOUT)
    assert "may have unread rows up to the offset 4" in gap["message"]
    database.sql(fill(5, 5, "b", name))
    assert notes(cluster, name, 5) == "aaaab"


@pytest.mark.long
def test_a_check_that_times_out_does_not_stop_delivery(make_worker, cluster, database, name):
    """After the first read, the policy makes each old row slow, as if there were millions."""
    database.sql(
        f"""{PARTITIONED} {fill(1, 4, "a")} CREATE INDEX ON @t (id); CREATE TABLE @slow (seconds int);
        CREATE FUNCTION @f(id int) RETURNS bool LANGUAGE sql
            AS 'SELECT count(pg_sleep(seconds)) >= 0 FROM @slow WHERE id < 4';
        ALTER TABLE @t ENABLE ROW LEVEL SECURITY; CREATE POLICY slow ON @t USING (@f(id));
        CREATE ROLE @ LOGIN PASSWORD 'x'; ALTER ROLE @ SET statement_timeout = '5s';
        ALTER ROLE @ SET enable_seqscan = off;
        GRANT SELECT ON @t, @slow TO @""".replace("@t", name).replace("@", name)
    )
    login = {"connection_user": name, "connection_password": "x"}
    worker = make_worker(PLAIN_JSON).start(source(database, name, **BY_ID, **login))
    assert notes(cluster, name, 4) == "aaaa"
    database.sql(f"INSERT INTO {name}slow VALUES (60);" + fill(7, 7, "b", name))
    assert notes(cluster, name, 5) == "aaaab"
    assert (worker.task(f"{name}-source")["gaps"], "statement timeout" in worker.log_text()) == (0, True)
    database.sql(f"VACUUM FULL {name};" + fill(8, 8, "c", name))
    assert notes(cluster, name, 6) == "aaaabc"
    task = worker.task(f"{name}-source")
    assert (task["gaps"], task["last_error"]) == (1, None)
