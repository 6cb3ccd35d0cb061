"""With mode=incrementing, an offset is kept only for the rows that it has counted."""

import json
from dataclasses import dataclass, field

import pytest
from records import consume
from test_postgres import PLAIN_JSON, source
from test_postgres_source import BY_ID, open_transaction, wait_for_polls

from harness.connect import TIMEOUT
from harness.processes import wait_for

# In SQL, `@` stands for the name of the case. The source reads `@`.
TABLE = "CREATE TABLE @t (id int NOT NULL, note text);"
PARTITIONED = """CREATE TABLE @t (id int NOT NULL, note text) PARTITION BY RANGE (id);
    CREATE TABLE @a PARTITION OF @t FOR VALUES FROM (1) TO (3);
    CREATE TABLE @b PARTITION OF @t FOR VALUES FROM (3) TO (7);
    CREATE TABLE @c PARTITION OF @t FOR VALUES FROM (7) TO (100);"""
VIEW = "CREATE VIEW @ AS SELECT * FROM @t;"
GRANT, COLUMN_GRANT = "GRANT SELECT ON @ TO reader;", "GRANT SELECT (id, note) ON @ TO reader;"
#: After this, no checksum can show that the rows were read.
EDIT = "UPDATE @t SET note = 'x' WHERE id = 3; DELETE FROM @t WHERE id = 2;"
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
        return text.replace("@t", "@t" if VIEW in self.create else "@").replace("@", name)


REFILL = "TRUNCATE @t;" + fill(1, 5, "b")
CASES = {
    "refilled": Case(TABLE, REFILL, "bbbbb", True),
    "refilled_alike": Case(TABLE, "TRUNCATE @t;" + fill(1, 1, "b") + fill(2, 5, "a"), "baaaa", True),
    "refilled_unread": Case(TABLE, REFILL, "b", True, settings={"vltava.recreated.table.reread": False}),
    "continued": Case(TABLE, "TRUNCATE @t;" + fill(5, 5, "b"), "b"),
    "restored": Case(TABLE, "DROP TABLE @t;" + TABLE + fill(1, 4, "a") + fill(5, 5, "b"), "b"),
    "restored_edited": Case(TABLE, "DROP TABLE @t;" + TABLE + fill(2, 4, "a") + fill(5, 5, "b"), "aaab", True),
    "altered": Case(TABLE, "ALTER TABLE @t ALTER id TYPE bigint;" + fill(5, 5, "b"), "b"),
    "vacuumed": Case(TABLE, EDIT + "VACUUM FULL @t;" + fill(5, 5, "b"), "b"),
    "columns_vacuumed": Case(TABLE, "VACUUM FULL @t;" + fill(5, 5, "b"), "b", grant=COLUMN_GRANT),
    "columns_refilled": Case(TABLE, REFILL, "bbbbb", True, grant=COLUMN_GRANT),
    "parent_refilled": Case(PARTITIONED, REFILL, "bbbbb", True),
    "parent_vacuumed": Case(PARTITIONED, EDIT + "VACUUM FULL @t;" + fill(5, 5, "b"), "b"),
    "partition_refilled": Case(PARTITIONED, "TRUNCATE @b;" + fill(3, 5, "b"), "aabbb", True),
    "partition_emptied": Case(PARTITIONED, "TRUNCATE @b;" + fill(5, 5, "b"), "b"),
    "partition_swapped": Case(
        PARTITIONED,
        "DROP TABLE @b; CREATE TABLE @e PARTITION OF @t FOR VALUES FROM (3) TO (7);" + fill(3, 5, "b"),
        "aabbb",
        True,
    ),
    "partitions_rolled": Case(PARTITIONED, EDIT + ROLL + fill(99, 100, "b"), "bb"),
    "view_refilled": Case(TABLE + VIEW, REFILL, "bbbbb", True),
    "view_recreated": Case(TABLE + VIEW, "DROP TABLE @t CASCADE;" + TABLE + VIEW + fill(1, 5, "b"), "bbbbb", True),
    "view_vacuumed": Case(TABLE + VIEW, "VACUUM FULL @t;" + fill(5, 5, "b"), "b"),
    "view_partition_refilled": Case(PARTITIONED + VIEW, "TRUNCATE @b;" + fill(3, 5, "b"), "aabbb", True),
    "view_partitions_rolled": Case(PARTITIONED + VIEW, EDIT + ROLL + fill(99, 100, "b"), "bb"),
    "query_refilled": Case(TABLE, REFILL, "bbbbb", True, settings={"table.whitelist": "", "query": "SELECT * FROM @"}),
}


@pytest.fixture(scope="module")
def login(database):
    database.sql("CREATE ROLE reader LOGIN PASSWORD 'x'")
    return {"connection_user": "reader", "connection_password": "x"}


def notes(cluster, topic, count):
    return "".join(json.loads(record.value())["note"] for record in consume(cluster, topic, count))


QUICK = ["refilled", "vacuumed", "columns_vacuumed", "partition_refilled", "partitions_rolled", "view_recreated"]
RUNS = [
    pytest.param("down", QUICK, id="quick"),
    pytest.param("down", [name for name in CASES if name not in QUICK], id="down", marks=pytest.mark.long),
    pytest.param("up", list(CASES), id="up", marks=pytest.mark.long),
]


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
    # Only the checksum, which also covers the rows before the released offset, shows that these are the same rows.
    database.sql(f"ALTER TABLE {name} ALTER id TYPE bigint;" + fill(4, 4, "b", name))
    assert notes(cluster, name, 2) == "ab"


@pytest.mark.long
@pytest.mark.parametrize("create", [PARTITIONED, PARTITIONED + VIEW], ids=["table", "view"])
def test_a_partition_is_judged_after_its_refill_commits(make_worker, cluster, database, name, create):
    """Polls see the partition empty, and then with uncommitted rows. No id passes the offset."""
    case, name = Case(create, "", ""), f"{name[:20]}_{len(create)}"
    database.sql(case.sql(name, create + fill(1, 4, "a")))
    make_worker(PLAIN_JSON).start(source(database, name, **BY_ID, table_types="TABLE,VIEW", validate_non_null=False))
    assert notes(cluster, name, 4) == "aaaa"
    database.sql(case.sql(name, "TRUNCATE @a;" + fill(7, 7, "b")))
    assert notes(cluster, name, 5) == "aaaab"
    with open_transaction(database, case.sql(name, fill(1, 2, "c"))):
        wait_for_polls(database)
    assert notes(cluster, name, 10) == "aaaab" + "ccaab"


@pytest.mark.long
def test_deleted_rows_whose_ids_start_again_are_read(make_worker, cluster, database, name):
    database.sql((TABLE + fill(1, 4, "a")).replace("@t", name))
    make_worker(PLAIN_JSON).start(source(database, name, **BY_ID))
    assert notes(cluster, name, 4) == "aaaa"
    database.sql(f"BEGIN; DELETE FROM {name}; {fill(1, 1, 'b', name)} COMMIT")
    wait_for_polls(database)
    database.sql(fill(2, 2, "c", name))
    assert notes(cluster, name, 6) == "aaaabc"
