"""The sink writes each value unchanged to the table that its settings name, or refuses it with advice."""

import json

import pytest

from records import write_pairs
from test_postgres import PLAIN_JSON, encoded, expect_rows, sink

from harness.connect import TIMEOUT
from harness.processes import wait_for
from harness.topics import consume


def send(cluster, topic, *values):
    write_pairs(cluster, topic, encoded((None, value) for value in values))


def with_dead_letters(database, name, **settings):
    return sink(
        database,
        name,
        errors_tolerance="all",
        errors_deadletterqueue_topic_name=f"{name}-dead",
        errors_deadletterqueue_context_headers_enable=True,
        **settings,
    )


def causes(cluster, name, count):
    records = consume(cluster, f"{name}-dead", count)
    return [dict(record.headers())["__connect.errors.exception.message"].decode() for record in records]


def test_refusals_give_advice_that_works(make_worker, cluster, database, name):
    columns = "id serial, at timestamptz, price numeric(5, 2), body bytea, day date, tags real[], q tsquery"
    database.sql(f"""CREATE TABLE {name}_copy ({columns}); CREATE TABLE {name}_lenient ({columns});
        CREATE FUNCTION {name}() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE 'no negative ids'; END $$;
        CREATE TRIGGER t BEFORE INSERT ON {name}_copy FOR EACH ROW WHEN (new.id < 0) EXECUTE FUNCTION {name}()""")
    cases = [
        ({"at": 1767261015}, "timestamp.fields.list", "2026-01-01 09:50:15+00"),
        ({"price": 1.005}, "vltava.coercion.enable", "1.01"),
        ({"body": "3q2+7w=="}, "vltava.bytea.encoding", "\\xdeadbeef"),
        ({"day": "Jan 8 1999"}, "ISO 8601", "1999-01-08"),
        ({"day": "2026-01-01 12:34:56"}, "time of day", "2026-01-01"),
        ({"at": "2026-01-01T00:00:00.1234567Z"}, "round", "2026-01-01 00:00:00.123457+00"),
        ({"tags": [0.5, 16777217]}, "round", "{0.5,1.6777216e+07}"),
        ({"id": -1}, "no negative ids", ""),
        ({"q": "a &"}, "tsquery", None),
    ]
    send(cluster, name, *(value for value, _, _ in cases), {"price": 1.5})
    lenient = sink(
        database,
        name,
        name="lenient",
        table_name_format=f"{name}_lenient",
        errors_tolerance="all",
        timestamp_fields_list="at",
        timestamp_precision_mode="seconds",
        vltava_coercion_enable=True,
        vltava_bytea_encoding="base64",
    )
    make_worker(PLAIN_JSON).start(with_dead_letters(database, name), lenient)
    expect_rows(database, f"SELECT price FROM {name}_copy", "1.50")
    for cause, (_, advice, _) in zip(causes(cluster, name, len(cases)), cases, strict=True):
        assert advice in cause
    expected = ",".join([*(stored for _, _, stored in cases if stored), "1.50"])
    query = f"SELECT string_agg(concat(at, price, body, day, tags), ',' ORDER BY id) FROM {name}_lenient WHERE id > 0"
    expect_rows(database, query, expected)


@pytest.mark.long
def test_a_running_sink_follows_altered_columns(make_worker, cluster, database, name):
    table = f"{name}_copy"
    database.sql(f"CREATE TABLE {table} (id int, n int, at date, price numeric(8, 3))")
    make_worker(PLAIN_JSON).start(with_dead_letters(database, name))
    row = {"n": 1, "at": "2026-01-01", "price": 1}
    for number, (change, values, column, expected) in enumerate(
        [
            ("ADD other int", [{}], "n", "1"),
            ("ALTER n TYPE bigint", [{"n": 3_000_000_000}], "n", "3000000000"),
            ("ALTER at TYPE timestamp", [{"at": "2026-01-01 12:34:56"}], "at", "2026-01-01 12:34:56"),
            ("ALTER price TYPE numeric(8, 1)", [{"price": 1.25}, {"price": 1.5}], "price", "1.5"),
            ("ADD extra text", [{"extra": "x"}], "extra", "x"),
        ]
    ):
        database.sql(f"ALTER TABLE {table} {change}")
        send(cluster, name, *(row | value | {"id": number} for value in values))
        expect_rows(database, f"SELECT {column} FROM {table} WHERE id = {number}", expected)
    assert ['column "price"' in cause for cause in causes(cluster, name, 1)] == [True]


@pytest.mark.long
def test_dots_name_the_schema(make_worker, cluster, database):
    database.sql("""CREATE SCHEMA sales; CREATE TABLE sales.orders (id int); CREATE TABLE sales.items (id int);
                    CREATE TABLE "shop.Notes" (id int);
                    CREATE TABLE "sales.orders" (id int); CREATE TABLE "released.a.b.c" (id int)""")
    cases = {
        "sales.orders": ("${topic}", "sales.orders"),
        "Items": ("postgres.Sales.${topic}", "sales.items"),
        "shop.Notes": ('"${topic}"', '"shop.Notes"'),
        "released.a.b.c": ("${topic}", '"released.a.b.c"'),
        "nowhere.orders": ("${topic}", None),
        "server.sales.orders": ("${topic}", None),
    }
    worker = make_worker(PLAIN_JSON).start()
    for topic, (name, _) in cases.items():
        send(cluster, topic, {"ID": 1})
        settings = {"auto_create": True, "errors_tolerance": "all", "quote_sql_identifiers": "never"}
        worker.create(sink(database, topic, table_name_format=name, **settings))
    for topic, (_, table) in cases.items():
        if table:
            expect_rows(database, f"SELECT * FROM {table}", "1")
        else:
            assert 'write "${topic}"' in worker.wait_for_failure(f"{topic}-sink")["trace"]


def test_instants_become_local_times(make_worker, cluster, database, name):
    database.sql(f"CREATE TABLE {name}_copy (id serial, local timestamp, zoned timestamptz)")

    def envelope(schema, value):
        fields = [{"field": field, **schema} for field in ("local", "zoned")]
        return {"schema": {"type": "struct", "fields": fields}, "payload": {"local": value, "zoned": value}}

    logical, string = {"type": "int64", "name": "org.apache.kafka.connect.data.Timestamp"}, {"type": "string"}
    values = [(logical, 1719878400000), (string, "2024-07-01T20:00:00-04:00"), (string, "2024-07-02 02:00")]
    send(cluster, name, *(envelope(*value) for value in values))
    make_worker().start(sink(database, name, db_timezone="Europe/Prague"))
    query = f"SELECT count(*), local, zoned FROM {name}_copy GROUP BY 2, 3"
    expect_rows(database, query, "3|2024-07-02 02:00:00|2024-07-02 00:00:00+00")


def test_an_update_without_a_row_is_a_gap(make_worker, cluster, database, name):
    database.sql(f"CREATE TABLE {name}_copy AS SELECT 1 AS id, '' AS note")
    write_pairs(cluster, name, [(json.dumps({"id": key}).encode(), b'"new"') for key in (1, 2, 3)])
    settings = {"insert_mode": "update", "pk_mode": "record_key", "string_output_value_column_name": "note"}
    worker = make_worker(PLAIN_JSON).start(sink(database, name, **settings))
    gap = wait_for("the gap", lambda: worker.task(f"{name}-sink").get("last_gap"), TIMEOUT)
    assert f"no row for 2 records, the first at topic {name}, partition 0, offset 1" in gap["message"]
    assert database.sql(f"SELECT * FROM {name}_copy") == "1|new"


@pytest.mark.long
def test_members_of_composites_are_not_rounded(make_worker, cluster, database, name):
    columns = "id serial, one item, many item[], named item_domain, lists item_list[], nested parcel, span seg, s seg[]"
    database.sql(f"""CREATE EXTENSION seg; CREATE TYPE size AS ENUM ('big');
        CREATE TYPE item AS (note text, gone int, price numeric(5, 2), at timestamp(0), zoned timestamptz);
        ALTER TYPE item DROP ATTRIBUTE gone; CREATE DOMAIN item_domain AS item; CREATE DOMAIN item_list AS item[];
        CREATE TYPE parcel AS (items item[], size size, weights real[], body bytea);
        CREATE TABLE {name}_copy ({columns}); CREATE TABLE {name}_lenient ({columns})""")

    def quoted(text):
        return '"' + text.replace("\\", "\\\\").replace('"', '\\"') + '"'

    def places(item):
        array = f"{{{quoted(item)},NULL}}"
        nested = f'({quoted(array)},big,{{0.5}},"\\\\x00")'
        arrays = [{"many": array}, {"many": [item]}, {"lists": [array]}]
        return [{"one": item}, {"named": item}, *arrays, {"nested": nested}]

    exact = [*places('(" a,""b\\\\)",1.50,"2026-01-01 12:00:01",2026-01-01T00:00Z)'), *places('("",,,)')]
    rounded = [*places("(a,1.005,,)"), *places("(a,1,2026-01-01 12:00:00.5,)"), {"nested": "(,,{16777217},)"}]
    refused = [(value, "would round") for value in rounded] + [
        ({"one": "(,,,2026-03-29 02:30)"}, "db.timezone"),
        ({"one": "(,,2026-01-01T00:00Z,)"}, "db.timezone"),
        ({"one": "(,,,,1)"}, "more members"),
        ({"one": "(a,1"}, "parenthesis"),
    ]
    send(cluster, name, *exact, *(value for value, _ in refused))
    zone = {"db_timezone": "Europe/Prague"}
    lenient = sink(database, name, table_name_format=f"{name}_lenient", vltava_coercion_enable=True, **zone)
    worker = make_worker(PLAIN_JSON).start(with_dead_letters(database, name, **zone))
    for cause, (value, problem) in zip(causes(cluster, name, len(refused)), refused, strict=True):
        assert problem in cause, value
    warnings = [line for line in worker.log_text().splitlines() if "cannot check whether" in line]
    assert ['"seg"' in line for line in warnings] == [True]

    # With coercion, the server reads the literals as they were sent.
    worker.create(lenient | {"name": "lenient", "errors.tolerance": "all"})
    expect_rows(database, f"SELECT count(*) FROM {name}_lenient WHERE (one).price = 1.01", "1")
    rows = "SELECT one, many, named, lists, nested FROM {} ORDER BY id LIMIT {}"
    expected = database.sql(rows.format(f"{name}_lenient", len(exact)))
    assert database.sql(rows.format(f"{name}_copy", "ALL")) == expected


@pytest.mark.long
@pytest.mark.parametrize("threshold", [5, 0])
def test_generated_columns_end_with_the_records_values_or_refuse_them(make_worker, cluster, database, threshold):
    name = f"generated_{threshold}"
    columns = """id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, serial int GENERATED ALWAYS AS IDENTITY, n int,
        twice numeric(9, 2) GENERATED ALWAYS AS (2 * n) STORED, place point GENERATED ALWAYS AS (point(n, 0)) STORED"""
    rows = [
        {"id": 70, "serial": 7, "n": 1, "twice": 2, "place": "(1.0,0)"},
        {"id": 80, "serial": 8, "n": 1, "twice": 3},
        {"id": 80, "serial": 8, "n": 1, "place": "(2,0)"},
        {"id": 70, "serial": 9, "n": 5},
        {"id": 70, "twice": 3},
        {"id": 70, "serial": 7, "n": 2, "twice": None},
        {"id": 90, "serial": 9, "n": 3, "twice": 6},
    ]
    send(cluster, name, *rows)
    worker = make_worker().start()
    for mode, expected, refused in [
        ("insert", "70|7|1|2.00\n90|9|3|6.00", ["twice", "place", "duplicate", "duplicate", "duplicate"]),
        ("upsert", "70|7|2|4.00\n90|9|3|6.00", ["twice", "place", "serial", "twice"]),
        ("update", "70|7|2|4.00\n80|8|0|0.00\n90|9|3|6.00", ["twice", "place", "serial", "twice"]),
    ]:
        table = f"{name}_{mode}"
        database.sql(f"CREATE TABLE {table} ({columns})")
        if mode == "update":
            database.sql(f"INSERT INTO {table} OVERRIDING SYSTEM VALUE VALUES (70, 7, 0), (80, 8, 0), (90, 9, 0)")
        settings = with_dead_letters(database, table, insert_mode=mode, pk_mode="record_value", pk_fields="id")
        settings |= {"topics": name, "table.name.format": table, "connection.prepareThreshold": threshold}
        worker.create(settings | PLAIN_JSON)
        expect_rows(database, f"SELECT id, serial, n, twice FROM {table} ORDER BY id", expected)
        for cause, word in zip(causes(cluster, table, len(refused)), refused, strict=True):
            assert word in cause


def test_a_null_leaves_an_identity_column_to_the_table(make_worker, cluster, database, name):
    database.sql(f"CREATE TABLE {name}_copy (id int PRIMARY KEY, serial int GENERATED ALWAYS AS IDENTITY, n int)")
    send(cluster, name, {"id": 7, "serial": None, "n": 1}, {"id": 7, "serial": None, "n": 2})
    settings = sink(database, name, insert_mode="upsert", pk_mode="record_value", pk_fields="id")
    make_worker().start(settings | PLAIN_JSON)
    expect_rows(database, f"SELECT * FROM {name}_copy", "7|1|2")


def test_a_key_can_have_a_computed_column(make_worker, cluster, database, name):
    database.sql(f"""CREATE TABLE {name}_copy
        (id int, half int GENERATED ALWAYS AS (id / 2) STORED, note text, PRIMARY KEY (id, half))""")
    keys = [{"id": number, "half": half} for number, half in [(4, 2), (4, 2), (6, 3), (8, 5), (4, 3), (6, 3)]]
    values = [{"note": "old"}, {"note": "new"}, {"note": "deleted"}, {"note": "other key"}, {}, None]
    write_pairs(cluster, name, encoded(zip(keys, values, strict=True)))
    settings = with_dead_letters(database, name, insert_mode="upsert", pk_mode="record_key", delete_enabled=True)
    make_worker().start(settings | PLAIN_JSON)
    assert ['"half" is GENERATED ALWAYS' in cause for cause in causes(cluster, name, 2)] == [True, True]
    expect_rows(database, f"SELECT * FROM {name}_copy", "4|2|new")
