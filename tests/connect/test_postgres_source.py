"""The source finds every row, or says which it cannot."""

import json
import re
from contextlib import contextmanager
from pathlib import Path

import pytest
from changes import expect_failure, expect_warnings, switch
from test_postgres import PLAIN_JSON, source

from harness.connect import TIMEOUT
from harness.processes import wait_for
from harness.topics import consume

BY_ID = {"mode": "incrementing", "incrementing_column_name": "id"}
BY_TIME = {"mode": "timestamp", "timestamp_column_name": "at"}


def rows(cluster, topic, count):
    return [json.loads(record.value()) for record in consume(cluster, topic, count)]


def ids(cluster, topic, count):
    return [row["id"] for row in rows(cluster, topic, count)]


def wait_for_task(worker, name, field):
    return wait_for(f"{field} of {name}", lambda: (task := worker.task(name))[field] and task, TIMEOUT)


def wait_for_polls(database):
    """Until the only source has begun several more queries."""
    starts = set()
    query = "SELECT max(query_start) FROM pg_stat_activity WHERE application_name = 'vltava-connect'"
    wait_for("polls", lambda: starts.add(database.sql(query)) or len(starts) > 3, TIMEOUT, interval=0.15)


@contextmanager
def open_transaction(database, statement):
    """Runs the statement now, and commits at the end."""
    with database.session() as session:
        print(f"BEGIN; {statement}; SELECT 'done';", file=session.stdin, flush=True)
        assert session.stdout.readline() == "done\n"
        yield
        print("COMMIT;", file=session.stdin, flush=True)
    assert session.returncode == 0


@pytest.mark.long
@pytest.mark.parametrize("mode", [BY_ID, BY_TIME], ids=["id", "time"])
def test_a_late_commit_is_awaited(make_worker, cluster, database, name, mode):
    """The source reads a view as a role without privileges, and the slow writer writes to a partition behind it."""
    database.sql(f"""CREATE TABLE {name}t (id serial, at timestamptz DEFAULT now()) PARTITION BY HASH (id);
        CREATE TABLE {name}p PARTITION OF {name}t FOR VALUES WITH (MODULUS 1, REMAINDER 0);
        CREATE VIEW {name} AS SELECT * FROM {name}t; INSERT INTO {name} DEFAULT VALUES;
        CREATE ROLE {name} LOGIN PASSWORD 'x'; GRANT SELECT ON {name} TO {name}""")
    login = {"connection_user": name, "connection_password": "x"}
    connector = source(database, name, **mode, **login, table_types="VIEW", validate_non_null=False)
    make_worker(PLAIN_JSON).start(connector)
    assert ids(cluster, name, 1) == [1]
    with open_transaction(database, f"INSERT INTO {name}p DEFAULT VALUES"):
        database.sql(f"INSERT INTO {name} DEFAULT VALUES")
        wait_for_polls(database)
        assert ids(cluster, name, 1) == [1]
    assert ids(cluster, name, 3) == [1, 2, 3]


def test_an_abandoned_writer_and_restarted_ids_are_gaps(make_worker, cluster, database, name):
    database.sql(f"CREATE TABLE {name} (id serial)")
    worker = make_worker(PLAIN_JSON).start(source(database, name, **BY_ID, vltava_transaction_wait_ms=300))
    with open_transaction(database, f"INSERT INTO {name} DEFAULT VALUES"):
        database.sql(f"INSERT INTO {name} DEFAULT VALUES")
        assert ids(cluster, name, 1) == [2]
        assert "may be missed" in wait_for_task(worker, f"{name}-source", "gaps")["last_gap"]["message"]
    # Unlike TRUNCATE, this keeps the table's file.
    database.sql(f"DELETE FROM {name}; SELECT setval(pg_get_serial_sequence('{name}', 'id'), 1, false)")
    wait_for_polls(database)
    database.sql(f"INSERT INTO {name} DEFAULT VALUES")
    wait_for("the gap", lambda: "ids started again" in worker.task(f"{name}-source")["last_gap"]["message"], TIMEOUT)
    assert ids(cluster, name, 2) == [2, 1]


def test_ids_wait_for_the_delay(make_worker, cluster, database, name):
    database.sql(f"CREATE TABLE {name} (id int NOT NULL); INSERT INTO {name} VALUES (2)")
    worker = make_worker(PLAIN_JSON).start()
    connector = source(database, name, **BY_ID, timestamp_delay_interval_ms=3_600_000)
    worker.create(connector)
    wait_for_polls(database)
    database.sql(f"INSERT INTO {name} VALUES (1)")
    # The rows do not wait for another poll.
    sooner = {"timestamp.delay.interval.ms": 200, "poll.interval.ms": 3_600_000}
    worker.call("PUT", f"/connectors/{name}-source/config", connector | sooner)
    assert ids(cluster, name, 2) == [1, 2]


@pytest.mark.long
def test_coarse_timestamps_lose_no_row(make_worker, cluster, database, name):
    """One column rounds to seconds, and the application truncates the other."""
    database.sql(f"""CREATE TABLE {name}1 (id serial, at timestamp(0) NOT NULL DEFAULT now());
        CREATE TABLE {name}2 (id serial, at timestamptz NOT NULL DEFAULT date_trunc('second', now()));
        INSERT INTO {name}1 (at) VALUES ('-infinity');
        INSERT INTO {name}2 (at) VALUES ('0001-01-01 00:00:00.000001')""")
    granularity = {"timestamp_granularity": "micros_iso_datetime_string"}
    make_worker(PLAIN_JSON).start(source(database, name, **BY_TIME, **granularity, table_whitelist=f"{name}1,{name}2"))
    assert ids(cluster, f"{name}2", 1) == [1]
    database.sql(f"INSERT INTO {name}1 DEFAULT VALUES; INSERT INTO {name}2 DEFAULT VALUES; SELECT pg_sleep(0.04);" * 39)
    for table in (f"{name}1", f"{name}2"):
        assert sorted(ids(cluster, table, 40)) == [*range(1, 41)]


@pytest.mark.long
@pytest.mark.parametrize("exactly_once", ["enabled", "disabled"])
def test_bad_rows(make_worker, cluster, database, name, exactly_once):
    """Row 500 is too large for the producer, and row 600 has no logical value."""
    database.sql(f"""CREATE TABLE {name} (id int PRIMARY KEY, body text, until date);
        INSERT INTO {name} SELECT n, 'x', '2024-01-01' FROM generate_series(1, 900) n;
        UPDATE {name} SET body = repeat('x', 2000000) WHERE id IN (500, 602);
        UPDATE {name} SET until = 'infinity' WHERE id IN (600, 601)""")
    connector = source(database, name, **BY_ID)
    worker = make_worker({"exactly.once.source.support": exactly_once, **PLAIN_JSON}).start(connector)
    assert '{"incrementing":500}' in worker.wait_for_failure(connector["name"])["trace"]
    assert ids(cluster, name, 499) == [*range(1, 500)]

    database.sql(f"UPDATE {name} SET body = 'x' WHERE id = 500")
    worker.call("POST", f"/connectors/{connector['name']}/tasks/0/restart")
    wait_for("row 600", lambda: '{"incrementing":600}' in worker.task(connector["name"]).get("trace", ""), TIMEOUT)
    assert 'column "until"' in worker.task(connector["name"])["trace"]
    assert ids(cluster, name, 599) == [*range(1, 600)]

    worker.call("PUT", f"/connectors/{connector['name']}/config", connector | {"errors.tolerance": "all"})
    assert ids(cluster, name, 897) == [*range(1, 600), *range(603, 901)]
    assert re.findall(r'skipped the row at \{"incrementing":(\d+)', worker.log_text()) == ["600", "601", "602"]


@pytest.mark.long
def test_wide_rows_take_little_memory(make_worker, database, name):
    database.sql(f"CREATE TABLE {name} AS SELECT n AS id, repeat('x', 100000) FROM generate_series(1, 1000) n")
    compression = {"producer_override_compression_type": "lz4"}
    worker = make_worker().start(source(database, name, **BY_ID, **compression, validate_non_null=False))
    wait_for("the rows", lambda: worker.task(f"{name}-source")["records"] >= 200, TIMEOUT)
    status = Path(f"/proc/{worker.process.pid}/status").read_text()
    # Most of the resident set is the code of the debug build.
    peak_kb, code_kb = (int(re.search(rf"{field}:\s*(\d+)", status)[1]) for field in ("VmHWM", "RssFile"))
    assert peak_kb - code_kb < 20_000


def test_an_excluded_table_stays_withheld_through_a_rename_and_a_reset(make_worker, cluster, database, name):
    origin = database.create(name)
    origin.sql("""CREATE TABLE shown (id int PRIMARY KEY); INSERT INTO shown VALUES (1); CREATE VIEW v AS TABLE shown;
        CREATE TABLE secret (LIKE shown) PARTITION BY RANGE (id); CREATE TABLE part PARTITION OF secret DEFAULT;
        CREATE TABLE dropped (LIKE shown)""")
    settings = source(origin, "", name=name, topic_prefix=name, **BY_ID)

    def reconfigure(changes):
        return worker.call("PUT", f"/connectors/{name}/config", settings | changes)[0]

    worker = make_worker(PLAIN_JSON).start(settings)
    assert ids(cluster, f"{name}shown", 1) == [1]
    assert reconfigure({"column.exclude.list": "public.shown.id"}) == 400
    assert reconfigure({"table.blacklist": "secrets"}) == 200
    expect_failure(worker, name, "secrets in table.blacklist matches no table")
    assert reconfigure({"table.blacklist": "secret,dropped,v"}) == 200
    origin.sql("INSERT INTO secret VALUES (1); INSERT INTO shown VALUES (2)")
    assert ids(cluster, f"{name}shown", 2) == [1, 2]
    switch(worker, name, "stop")
    origin.sql("ALTER TABLE secret DETACH PARTITION part; ALTER TABLE secret RENAME TO renamed; DROP TABLE dropped")
    assert worker.call("DELETE", f"/connectors/{name}/offsets")[0] == 200
    assert reconfigure({"table.blacklist": "dropped", "table.exclude.list": ".*(secret|log)"}) == 200
    switch(worker, name, "resume")
    assert ids(cluster, f"{name}shown", 4) == [1, 2, 1, 2]
    expect_warnings(worker, name, '"renamed" stays withheld', '"part" stays withheld')
    elsewhere = database.create(f"{name}_elsewhere")
    elsewhere.sql("CREATE TABLE other (id int PRIMARY KEY); INSERT INTO other VALUES (1)")
    rules = {"table.blacklist": "dropped", "table.exclude.list": ".*(secret|log)"}
    assert reconfigure(rules | {"connection.url": elsewhere.url}) == 200
    assert ids(cluster, f"{name}other", 1) == [1]
    origin.sql("INSERT INTO shown VALUES (3)")
    assert reconfigure(rules) == 200
    assert ids(cluster, f"{name}shown", 5)[-1] == 3
    expect_warnings(worker, name, '"renamed" stays withheld', '"part" stays withheld')
    assert not cluster.topic(f"{name}part")
    origin.sql("BEGIN; DROP TABLE shown CASCADE; ALTER TABLE renamed RENAME TO shown; COMMIT")
    wait_for("the gap", lambda: "has replaced a table" in str(worker.task(name)), TIMEOUT)
    assert reconfigure({}) == 200
    assert ids(cluster, f"{name}part", 1) == [1]
    assert reconfigure({"table.exclude.list": ".*(secret|dropped|part)"}) == 200
    origin.sql("CREATE TABLE shown_1 PARTITION OF shown DEFAULT; INSERT INTO shown VALUES (7)")
    assert ids(cluster, f"{name}shown", 6)[-1] == 7


@pytest.mark.long
def test_usual_settings(make_worker, cluster, database, name):
    database.sql(f"""CREATE SCHEMA {name}; SET search_path = {name};
        CREATE TABLE t (n int, id int GENERATED ALWAYS AS IDENTITY, at timestamp NOT NULL, price numeric(20, 2));
        INSERT INTO t (at, price) VALUES ('2024-01-02 00:00:00.000001', 1.5), ('2024-07-02', 2);
        CREATE TABLE p (id int NOT NULL) PARTITION BY RANGE (id);
        CREATE TABLE p1 PARTITION OF p FOR VALUES FROM (0) TO (9); INSERT INTO p VALUES (1)""")
    january, july = 1704153600000, 1719878400000
    tuned = f"{database.url}?reWriteBatchedInserts=true&connectTimeout=10&options=-c%20work_mem=8MB"
    by_pattern = {"table_whitelist": "", "table_include_list": rf"{name}\..*", "table_exclude_list": ".*p"}
    in_millis = BY_TIME | {"timestamp_granularity": "connect_logical"}
    cases = [
        ({"connection_url": tuned, "connection_sslmode": "require", "catalog_pattern": "postgres"}, "id", [1, 2]),
        ({"incrementing_column_name": "", "table_whitelist": f"{name}.t,{name}.later"}, "id", [1, 2]),
        ({"incrementing_column_name": "ID", "quote_sql_identifiers": "never", "query_suffix": "LIMIT 1"}, "id", [1, 2]),
        ({**in_millis, "db_timezone": "Europe/Prague"}, "at", [january - 3_600_000, july - 7_200_000]),
        ({**BY_TIME, "db_timezone": "GMT+01:30"}, "at", ["2024-01-01T22:30:00.000001Z", "2024-07-01T22:30:00.000000Z"]),
        ({**BY_TIME, "timestamp_initial": january + 1}, "id", [2]),
        ({"timestamp_granularity": "micros_long"}, "at", [january * 1000 + 1, july * 1000]),
        ({"timestamp_granularity": "nanos_string"}, "at", [f"{january}001000", f"{july}000000"]),
        ({"numeric_mapping": "best_fit_eager_double"}, "price", [1.5, 2.0]),
        ({**by_pattern, "mode": "timestamp", "timestamp_columns_mapping": ".*:[at]"}, "id", [1, 2]),
    ]

    def connector(number, **settings):
        return source(database, f"{name}.t", **BY_ID | settings, name=f"c{number}", topic_prefix=f"{name}{number}-")

    worker = make_worker(PLAIN_JSON).start(
        *(connector(number, **settings) for number, (settings, _, _) in enumerate(cases)),
        connector("p", table_whitelist=f"{name}.p1"),
        connector("now", **BY_TIME, timestamp_initial=-1),
    )
    for number, (settings, field, expected) in enumerate(cases):
        assert [row[field] for row in rows(cluster, f"{name}{number}-t", len(expected))] == expected, settings
    assert ids(cluster, f"{name}p-p1", 1) == [1]
    database.sql(f"CREATE TABLE {name}.later AS SELECT 1 AS n; ALTER TABLE {name}.later ADD id serial")
    assert ids(cluster, f"{name}1-later", 1) == [1]

    # The start time survives a restart that comes before the first row.
    wait_for("the offset", lambda: worker.call("GET", "/connectors/cnow/offsets")[1]["offsets"], TIMEOUT)
    worker.stop()
    database.sql(f"INSERT INTO {name}.t (at) VALUES (now())")
    worker.start(connector("now", **BY_TIME, timestamp_initial=-1))
    assert ids(cluster, f"{name}now-t", 1) == [3]

    unsafe = connector("unsafe", connection_channelBinding="require")
    status, body = worker.call("PUT", "/connectors/cunsafe/config", unsafe)
    assert status == 400 and "channelBinding is not supported" in body["message"]


@pytest.mark.parametrize("offset", [7, {"incrementing": 1, "table_files": "x"}], ids=["place", "identity"])
def test_a_malformed_offset_stops_the_source(make_worker, database, offset):
    worker = make_worker()
    entry = {"partition": {"protocol": "1", "table": "postgres.public.malformed"}, "offset": offset}
    (worker.directory / "offsets").write_text(json.dumps({"malformed-source": [entry]}))
    worker.start(source(database, "malformed", mode="incrementing"))
    assert "an offset" in worker.wait_for_failure("malformed-source")["trace"]
