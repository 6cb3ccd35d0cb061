"""The sink's own tables follow the records' schemas. Other tables keep their columns, and refuse what would change."""

import json

import pytest
from change_tables import UUID, capture, debezium_sink, unwrap
from records import write_pairs
from test_postgres import expect_rows

from harness.connect import TIMEOUT
from harness.processes import wait_for
from harness.topics import consume, create_topic, produce

OTHER_UUID = "f" + UUID[1:]
WITHOUT_SCHEMAS = {
    f"{part}.converter{option}": value
    for part in ("key", "value")
    for option, value in (("", "org.apache.kafka.connect.json.JsonConverter"), (".schemas.enable", "false"))
}
#: As a sink creates them for the first row.
COLUMNS = """id integer NOT NULL, gone integer NOT NULL, old_name integer NOT NULL, maybe integer NOT NULL,
    postcode integer NOT NULL, answer boolean NOT NULL, weight real NOT NULL, PRIMARY KEY (id)"""
BEFORE = {
    "id": ("int32", 1),
    "gone": ("int32", 1),
    "old_name": ("int32", 1),
    "maybe": ("int32", 1),
    "postcode": ("int32", 10115),
    "answer": ("boolean", True),
    "weight": ("float", 1234.567),
}
AFTER = {
    "id": ("int64", 3_000_000_000),
    "new_name": ("int32", 2),
    "maybe": ("int32", None),
    "postcode": ("string", "01067"),
    "answer": ("string", "maybe"),
    "weight": ("int64", 2**53 + 1),
}


def send(cluster, topic, *rows):
    """Captured rows, out of their envelopes."""

    def struct(name, row):
        fields = [{"field": field, "type": kind, "optional": value is None} for field, (kind, value) in row.items()]
        schema = {"type": "struct", "name": f"shop.public.t.{name}", "fields": fields}
        return json.dumps({"schema": schema, "payload": {field: value for field, (_, value) in row.items()}}).encode()

    write_pairs(cluster, topic, [(struct("Key", {"id": row["id"]}), struct("Value", row)) for row in rows])


def evolving(database, topic, table):
    return debezium_sink(database, topic, table) | {"schema.evolution": "basic"}


def expect_respelling(worker, connector, column):
    trace = worker.wait_for_failure(connector)["trace"]
    assert f'column "{column}"' in trace and "would not keep the string" in trace and "vltava.coercion.enable" in trace


def test_only_the_sinks_own_tables_are_relaxed_and_widened(make_worker, cluster, database, name):
    database.sql(f"""CREATE TABLE own_unmarked ({COLUMNS});
        CREATE TABLE other_commented ({COLUMNS}); COMMENT ON TABLE other_commented IS 'Ours';
        CREATE TABLE other_default ({COLUMNS}, loaded timestamptz DEFAULT now());
        CREATE TABLE other_checked ({COLUMNS}, CHECK (id > 0))""")
    own, others = ["own_created", "own_unmarked"], ["other_commented", "other_default", "other_checked"]
    send(cluster, name, BEFORE, AFTER)
    worker = make_worker().start(*(evolving(database, name, table) for table in own + others))
    for table in own:
        rows = "1|1|1|1|10115|true|1234.567|\n3000000000||||01067|maybe|9007199254740993|2"
        expect_rows(database, f"SELECT * FROM {table} ORDER BY id", rows)
        gap = wait_for("the gap", lambda table=table: worker.task(table).get("last_gap"), TIMEOUT)
        assert 'null in the new columns "new_name"' in gap["message"]
    for table in others:
        assert "would not keep the string" in worker.wait_for_failure(table)["trace"]
        assert database.sql(f"SELECT id, pg_typeof(id), pg_typeof(postcode) FROM {table}") == "1|integer|integer"


def test_a_text_key_keeps_the_count_of_days_that_earlier_releases_wrote(make_worker, cluster, database, name):
    database.sql(f"""CREATE TABLE {name} (day text PRIMARY KEY, v integer);
        INSERT INTO {name} VALUES ('20000', 1), ('20001', 1)""")
    day = {"field": "day", "type": "int32", "name": "io.debezium.time.Date"}

    def struct(*fields, **row):
        return json.dumps({"schema": {"type": "struct", "fields": fields}, "payload": row}).encode()

    value = struct(day, {"field": "v", "type": "int32"}, day=20000, v=2)
    write_pairs(cluster, name, [(struct(day, day=20000), value), (struct(day, day=20001), None)])
    make_worker().start(evolving(database, name, name))
    expect_rows(database, f"SELECT * FROM {name}", "20000|2")


@pytest.mark.long
def test_a_key_that_earlier_releases_respelled_adds_no_second_row(make_worker, cluster, database, name):
    database.sql(f"CREATE TABLE {name} (id uuid PRIMARY KEY); INSERT INTO {name} VALUES ('{UUID}')")
    send(cluster, name, {"id": ("string", UUID.upper())})
    worker = make_worker().start(evolving(database, name, name))
    expect_respelling(worker, name, "id")
    assert database.sql(f"SELECT id FROM {name}") == UUID
    coercing = evolving(database, name, name) | {"vltava.coercion.enable": "true"}
    assert worker.call("PUT", f"/connectors/{name}/config", coercing)[0] == 200
    send(cluster, name, {"id": ("string", OTHER_UUID.upper())})
    expect_rows(database, f"SELECT id FROM {name} ORDER BY id", f"{UUID}\n{OTHER_UUID}")


@pytest.mark.long
def test_captured_text_is_not_respelled_and_a_reread_column_is_no_gap(make_worker, database, name):
    own, other, columns = f"{name}_own", f"{name}_other", "id integer PRIMARY KEY, price double precision, token uuid"
    database.sql(f"""CREATE TABLE {name} (id integer PRIMARY KEY, price numeric, token uuid);
        INSERT INTO {name} VALUES (1, 1.10, '{UUID}');
        CREATE TABLE {other} ({columns})""")
    worker, topic = make_worker().start(), f"{name}.public.{name}"
    worker.create(capture(database, name, name) | {"decimal.handling.mode": "string"})
    worker.create(evolving(database, topic, own) | unwrap())
    worker.create(evolving(database, topic, other))
    for table, price in ((own, "1.10"), (other, "1.1")):
        expect_rows(database, f"SELECT * FROM {table}", f"1|{price}|{UUID}")
    database.sql(f"""ALTER TABLE {name} ALTER token TYPE text, ADD points integer DEFAULT 7;
        INSERT INTO {name} VALUES (2, 2.50, '{UUID.upper()}')""")
    expect_respelling(worker, other, "token")
    expect_rows(database, f"SELECT * FROM {own} ORDER BY id", f"1|1.10|{UUID}|7\n2|2.50|{UUID.upper()}|7")
    assert [worker.task(connector)["gaps"] for connector in (name, own, other)] == [0, 0, 0]


@pytest.mark.long
def test_text_in_flattened_rows_without_schemas_is_not_respelled(make_worker, database, name):
    own, other, columns = f"{name}_own", f"{name}_other", "id integer PRIMARY KEY, price double precision, paid boolean"
    database.sql(f"""CREATE TABLE {name} ({columns}); INSERT INTO {name} VALUES (1, 1.5, true);
        CREATE TABLE {other} ({columns}); COMMENT ON TABLE {other} IS 'Managed by Vltava'""")
    worker, topic = make_worker().start(), f"{name}.public.{name}"
    worker.create(capture(database, name, name) | WITHOUT_SCHEMAS | unwrap() | {"decimal.handling.mode": "string"})
    for table, evolution in ((own, "basic"), (other, "none")):
        worker.create(evolving(database, topic, table) | WITHOUT_SCHEMAS | {"schema.evolution": evolution})
        expect_rows(database, f"SELECT * FROM {table}", "1|1.5|t")
    database.sql(f"""ALTER TABLE {name} ALTER price TYPE text, ALTER paid TYPE text;
        INSERT INTO {name} VALUES (2, '1.10', 'no')""")
    expect_rows(database, f"SELECT * FROM {own} ORDER BY id", "1|1.5|true\n2|1.10|no")
    assert "would not keep the string" in worker.wait_for_failure(other)["trace"]
    assert database.sql(f"SELECT * FROM {other}") == "1|1.5|t"


@pytest.mark.long
@pytest.mark.parametrize("converters", [{}, WITHOUT_SCHEMAS])
def test_text_is_no_decimal(make_worker, database, name, converters):
    copy = f"{name}_copy"
    database.sql(f"""CREATE TABLE {name} (id integer PRIMARY KEY, note text, price numeric);
        CREATE TABLE {copy} (id integer PRIMARY KEY, note text, cost double precision);
        COMMENT ON TABLE {copy} IS 'For reports'; INSERT INTO {name} VALUES (1, 'a', 1.5)""")
    rename = {"transforms": "r", "transforms.r.type": "ReplaceField$Value", "transforms.r.renames": "price:cost"}
    worker = make_worker().start()
    worker.create(capture(database, name, name) | converters | unwrap() | {"decimal.handling.mode": "string"})
    worker.create(evolving(database, f"{name}.public.{name}", copy) | converters | rename)
    database.sql(f"INSERT INTO {name} VALUES (2, 'b', 2.50)")
    expect_rows(database, f"SELECT cost FROM {copy} ORDER BY id", "1.5\n2.5")
    assert worker.task(copy)["gaps"] == 0
    database.sql(f"ALTER TABLE {name} ALTER price TYPE text; INSERT INTO {name} VALUES (3, 'c', '1.10')")
    expect_respelling(worker, copy, "cost")


@pytest.mark.long(except_ids=["without-headers"])
@pytest.mark.parametrize(
    "steps, has_headers",
    [
        (["ExtractNewRecordState", "SetSchemaMetadata$Value schema.name=com.example.Order"], "true"),
        (["Flatten$Value", "ReplaceField$Value include=after.price renames=after.price:price"], "true"),
        (["ExtractNewRecordState", "Flatten$Value"], "false"),
    ],
    ids=["named", "flattened", "without-headers"],
)
def test_nulls_and_text_are_kept(make_worker, database, name, steps, has_headers):
    copy, transforms = f"{name}_copy", {"transforms": "0,1"}
    for alias, (kind, *settings) in enumerate(map(str.split, steps)):
        pairs = [("type", kind), *(setting.split("=") for setting in settings)]
        transforms |= {f"transforms.{alias}.{key}": value for key, value in pairs}
    database.sql(f"""CREATE TABLE {name} (id integer PRIMARY KEY, price double precision DEFAULT 7);
        INSERT INTO {name} VALUES (1, NULL)""")
    worker = make_worker().start()
    worker.create(capture(database, name, name) | transforms | {"extended.headers.enabled": has_headers})
    worker.create(evolving(database, f"{name}.public.{name}", copy))
    expect_rows(database, f"SELECT * FROM {copy}", "1|")
    database.sql(f"ALTER TABLE {name} ALTER price TYPE text; INSERT INTO {name} VALUES (2, '1.10')")
    expect_rows(database, f"SELECT * FROM {copy} ORDER BY id", "1|\n2|1.10")


def test_text_is_kept_in_the_key_and_the_old_row_of_a_flattened_envelope(make_worker, database, name):
    copy = f"{name}_copy"
    transforms = {
        "transforms": "f,r",
        "transforms.f.type": "Flatten$Value",
        "transforms.r.type": "ReplaceField$Value",
        "transforms.r.include": "before.paid,after.paid",
        "transforms.r.renames": "before.paid:was_paid,after.paid:paid",
    }
    database.sql(f"""CREATE TABLE {name} (id text PRIMARY KEY, paid text); ALTER TABLE {name} REPLICA IDENTITY FULL;
        CREATE TABLE {copy} (id uuid PRIMARY KEY, was_paid boolean, paid text);
        COMMENT ON TABLE {copy} IS 'Managed by Vltava'; INSERT INTO {name} VALUES ('{UUID.upper()}', 'no')""")
    worker = make_worker().start()
    worker.create(capture(database, name, name) | WITHOUT_SCHEMAS | transforms)
    worker.create(evolving(database, f"{name}.public.{name}", copy) | WITHOUT_SCHEMAS)
    expect_rows(database, f"SELECT * FROM {copy}", f"{UUID.upper()}||no")
    database.sql(f"UPDATE {name} SET paid = 'yes'")
    expect_rows(database, f"SELECT * FROM {copy}", f"{UUID.upper()}|no|yes")


@pytest.mark.long
def test_json_that_an_application_derives_with_the_captured_headers_is_accepted(make_worker, cluster, database, name):
    copy, topic = f"{name}_copy", f"{name}.public.{name}"
    database.sql(f"""CREATE TABLE {name} (id integer PRIMARY KEY, note text, at timestamptz);
        CREATE TABLE {copy} (LIKE {name} INCLUDING ALL, total real); INSERT INTO {name} VALUES (1, 'a', now())""")
    for each in (topic, copy):
        create_topic(cluster, each, replicas=1)
    worker = make_worker().start()
    worker.create(capture(database, name, name) | WITHOUT_SCHEMAS | unwrap())
    row = wait_for("the captured row", lambda: consume(cluster, topic), TIMEOUT)[0]
    derived = json.loads(row.value()) | {"at": "2026-01-01T02:00:00+02:00", "total": "1.10"}
    produce(cluster, copy, [{"key": row.key(), "value": json.dumps(derived), "headers": row.headers()}])
    worker.create(evolving(database, copy, copy) | WITHOUT_SCHEMAS)
    expect_rows(database, f"SELECT at AT TIME ZONE 'UTC', total FROM {copy}", "2026-01-01 00:00:00|1.1")
    assert worker.task(copy)["gaps"] == 0


@pytest.mark.long
def test_a_column_that_another_task_has_widened_is_not_narrowed(make_worker, cluster, database, name):
    database.sql(f"CREATE TABLE {name} (id integer PRIMARY KEY, v integer)")
    send(cluster, name, {"id": ("int32", 1), "v": ("int64", 3_000_000_000)})
    waiting = f"SELECT 1 FROM pg_locks WHERE relation = '{name}'::regclass AND NOT granted"
    with database.session() as other:
        other.stdin.write(f"BEGIN; ALTER TABLE {name} ALTER v TYPE text; INSERT INTO {name} VALUES (2, '01');")
        other.stdin.write("SELECT 1;\n")
        other.stdin.flush()
        other.stdout.readline()
        make_worker().start(evolving(database, name, name))
        wait_for("the sink's statement", lambda: database.sql(waiting), TIMEOUT)
        other.communicate("COMMIT;")
    expect_rows(database, f"SELECT * FROM {name} ORDER BY id", "1|3000000000\n2|01")


@pytest.mark.long
def test_a_renamed_key_waits_for_the_user(make_worker, cluster, database, name):
    database.sql(f"CREATE TABLE {name} (old_id integer PRIMARY KEY); INSERT INTO {name} VALUES (1)")
    send(cluster, name, {"id": ("int32", 2)})
    worker = make_worker().start(evolving(database, name, name))
    assert "rename the old column" in worker.wait_for_failure(name)["trace"]
    database.sql(f"ALTER TABLE {name} RENAME old_id TO id")
    expect_rows(database, f"SELECT * FROM {name} ORDER BY id", "1\n2")


def test_a_new_key_is_named_and_waits_for_the_user(make_worker, cluster, database, name):
    database.sql(f"CREATE TABLE {name} (team integer PRIMARY KEY, id integer); INSERT INTO {name} VALUES (1, 10)")
    send(cluster, name, {"id": ("int32", 10), "team": ("int32", 2)})
    worker = make_worker().start(evolving(database, name, name))
    trace = worker.wait_for_failure(name)["trace"]
    assert name in trace and 'make ("id") its primary key' in trace
    database.sql(f"ALTER TABLE {name} DROP CONSTRAINT {name}_pkey, ADD PRIMARY KEY (id)")
    expect_rows(database, f"SELECT * FROM {name}", "2|10")
