"""Connect's Avro, Protobuf and JSON Schema converters."""

import json
import re
import time
from decimal import Decimal

import pytest
from confluent_kafka.schema_registry import SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroDeserializer
from confluent_kafka.serialization import SerializationContext

from connect.database import Database
from console.pages import request
from harness.connect import TIMEOUT, Worker
from harness.processes import wait_for
from schemas import topics
from schemas.browser import shown_values
from schemas.nesting import nested_in_strings
from schemas.rest import Registry, framed, record
from schemas.test_message_indexes import EVENT
from schemas.tools import success, write

CLASSES = {"avro": "avro.AvroConverter", "protobuf": "protobuf.ProtobufConverter", "json": "json.JsonSchemaConverter"}
COLUMNS = """id bigint PRIMARY KEY, small smallint, flag boolean, single real, wide double precision,
    price numeric(30, 4), free numeric, name text, raw bytea, day date, clock time(3), moment timestamptz(3),
    document jsonb, tags int[]"""
ROWS = r"""(1, -32768, true, 0.1, 1e-300, -12345678901234567890123456.7890, 1e-40, 'Žluťoučký "kůň"', '\x00ff80',
        '0001-01-01', '23:59:59.999', '1969-12-31 23:59:59.001Z', '{"a": [1]}', '{1,NULL}'),
    (2, 0, false, 0, 0, 0, 0, '', '', '1970-01-01', '00:00', '1970-01-01Z', 'null', '{}'),
    (9223372036854775807""" + ", NULL" * 13 + ")"


@pytest.fixture(scope="module")
def database():
    database = Database()
    try:
        database.start()
        yield database
    finally:
        database.destroy()


@pytest.fixture
def worker(cluster, tmp_path):
    settings = {"vltava.rest.file.directory": tmp_path, "vltava.restart.backoff.ms": 200,
                "vltava.restart.backoff.max.ms": 500, "offset.storage.partitions": 1}
    worker = Worker(tmp_path / "worker", cluster.bootstrap, settings)
    try:
        yield worker.start()
    finally:
        worker.kill()
        print(worker.log_text()[-4000:])


def converter(url, kind="avro", part="value", **settings):
    options = {f"{part}.converter.{name.replace('_', '.')}": value for name, value in settings.items()}
    return {f"{part}.converter": f"io.confluent.connect.{CLASSES[kind]}",
            f"{part}.converter.schema.registry.url": url, **options}


def source(database, table):
    return {"name": table, "connector.class": "JdbcSourceConnector", **database.login, "table.whitelist": table,
            "mode": "incrementing", "incrementing.column.name": "id", "poll.interval.ms": 100}


def decoded(cluster, topic):
    lines = success(cluster, "consume", topic, "--values", "--decode", "--read-committed").splitlines()
    return list(map(json.loads, lines))


@pytest.mark.long
@pytest.mark.parametrize("kind", CLASSES)
def test_a_table_travels_unchanged(cluster, broker, database, worker, request, kind):
    table = f"travel_{kind}"
    database.sql(f"CREATE TABLE {table} ({COLUMNS}); CREATE TABLE {table}_copy ({COLUMNS});"
                 f"INSERT INTO {table} VALUES {ROWS}")
    success(cluster, "topics", "create", table, "--partitions", 1)
    converters = converter(broker.registry_url, kind) | converter(broker.registry_url, kind, "key")
    worker.create(source(database, table) | converters
                  | {"transforms": "key", "transforms.key.type": "ValueToKey", "transforms.key.fields": "id"})
    worker.create({"name": f"{table}-sink", "connector.class": "JdbcSinkConnector", **database.login, **converters,
                   "topics": table, "table.name.format": "${topic}_copy", "pk.mode": "record_key",
                   "insert.mode": "upsert"})
    wait_for("the copy", lambda: database.sql(f"SELECT count(*) FROM {table}_copy") == "3", TIMEOUT, interval=0.2)
    original, copy = (database.sql(f"SELECT t FROM {name} t ORDER BY id") for name in (table, f"{table}_copy"))
    assert copy == original
    if kind != "avro":
        return
    price = "-12345678901234567890123456.7890"
    with SchemaRegistryClient({"url": broker.registry_url}) as client:
        first = AvroDeserializer(client)(topics.read(cluster, table)[0].value(), SerializationContext(table, "value"))
    assert (first["price"], first["raw"], first["day"].year) == (Decimal(price), b"\0\xff\x80", 1)
    first, _, last = map(json.loads, shown_values(request.getfixturevalue("page"), broker, table, 3))
    assert (first["price"], first["name"], first["moment"]) == (price, 'Žluťoučký "kůň"', "1969-12-31T23:59:59.001Z")
    assert (last["id"], last["name"]) == (2**63 - 1, None)


@pytest.mark.long
def test_a_source_waits_for_its_schema_and_skips_nothing(cluster, broker, registry, database, worker):
    database.sql("CREATE TABLE given (id int PRIMARY KEY, at timestamptz NOT NULL);"
                 "INSERT INTO given VALUES (1, '2024-05-31 14:30:00.123Z')")
    success(cluster, "topics", "create", "given", "--partitions", 1)
    worker.create(source(database, "given") | {"errors.tolerance": "all"}
                  | converter(broker.registry_url, auto_register_schemas="false", use_latest_version="true"))
    wait_for("the refusal", lambda: "no schema for topic given" in worker.log_text(), TIMEOUT)
    micros = {"type": "long", "logicalType": "timestamp-micros"}
    registry.register("given-value", record("given", "added", id="long", at=micros))
    assert wait_for("the record", lambda: decoded(cluster, "given"), TIMEOUT, interval=0.3) == [
        {"id": 1, "at": "2024-05-31T14:30:00.123Z", "added": 0}]
    database.sql("ALTER TABLE given ADD plain timestamptz NOT NULL DEFAULT 'epoch';"
                 "INSERT INTO given VALUES (2, 'epoch', '1970-01-02Z')")
    wait_for("the refusal", lambda: "field plain: the schema has no such field" in worker.log_text(), TIMEOUT)
    registry.register("given-value", record("given", "plain", id="long", at=micros))
    expected = {"id": 2, "at": "1970-01-01T00:00:00Z", "plain": 86_400_000}
    wait_for("the wider record", lambda: expected in decoded(cluster, "given"), TIMEOUT, interval=0.3)


def test_protobuf_fields_keep_their_numbers_through_changes_of_a_table(broker, registry, database, worker):
    def numbers(version):
        found = wait_for("the schema", lambda: registry.get("/schemas?subjectPrefix=altered-")[version - 1:], TIMEOUT)
        return re.findall(r"\w+ = \d", found[0]["schema"])

    database.sql("CREATE TABLE altered (id int PRIMARY KEY, a text, b text, c text); INSERT INTO altered VALUES (1)")
    worker.create(source(database, "altered") | converter(broker.registry_url, "protobuf"))
    assert numbers(1) == ["id = 1", "a = 2", "b = 3", "c = 4"]
    database.sql("ALTER TABLE altered DROP a, DROP c; INSERT INTO altered VALUES (2)")
    assert numbers(2) == ["id = 1", "b = 3"]
    database.sql("ALTER TABLE altered ADD d int; INSERT INTO altered VALUES (3)")
    assert numbers(3) == ["id = 1", "b = 3", "d = 5"]


def test_avro_keeps_long_decimals_and_the_units_of_timestamps(cluster, broker, registry, database, worker):
    database.sql("CREATE TABLE vast (id int PRIMARY KEY, n numeric(80)); INSERT INTO vast VALUES (1, 1e70)")
    success(cluster, "topics", "create", "vast")
    worker.create(source(database, "vast") | converter(broker.registry_url))
    registry.register("units-value", record("Units", a={"type": "long", "logicalType": "timestamp-micros"},
                                            b={"type": "long", "logicalType": "local-timestamp-millis"}))
    success(cluster, "produce", "units", '{"a": 1, "b": 1}', "--schema")
    worker.create({"name": "units", "connector.class": "JdbcSinkConnector", **database.login, "topics": "units",
                   "auto.create": "true"} | converter(broker.registry_url))
    assert wait_for("the record", lambda: decoded(cluster, "vast"), TIMEOUT, 0.3) == [{"id": 1, "n": str(10**70)}]
    wait_for("the table", lambda: "units" in str(database.sql("SELECT to_regclass('units')::text")), TIMEOUT)
    row = str(wait_for("the row", lambda: database.sql("SELECT a || '/' || b FROM units"), TIMEOUT))
    assert "1970-01-01 00:00:00.000001/1970-01-01 00:00:00.001" in row


def test_a_sink_skips_bad_records_but_none_for_a_failing_registry(cluster, broker, registry, worker, tmp_path):
    topic, file, schema_id = "tolerant", tmp_path / "out", registry.register("tolerant-value", {"schema": '"string"'})
    success(cluster, "produce", topic, '"first"', "--schema")
    write(cluster, topic, [b"text", framed(2**31 - 1), framed(schema_id, b"\x7e"), framed(schema_id, b"\x08last")])
    sink = {"name": topic, "connector.class": "FileStreamSink", "topics": topic, "file": str(file),
            "errors.tolerance": "all"}
    created = worker.create(sink | converter(f"{broker.registry_url}/wrong", basic_auth_user_info="ann:sesame"))
    wait_for("the failure", lambda: f"cannot get schema {schema_id}" in worker.log_text(), TIMEOUT)
    assert "sesame" not in json.dumps(created) + worker.log_text()
    assert worker.call("PUT", f"/connectors/{topic}/config", sink | converter(broker.registry_url))[0] == 200
    wait_for("the valid records", lambda: file.exists() and file.read_text() == "first\nlast\n", TIMEOUT)


@pytest.mark.long
def test_a_sink_reads_an_id_in_its_topics_context_and_warns_of_an_ambiguous_record(new_cluster, tmp_path):
    cluster = new_cluster().start()
    registry, file = Registry(cluster.brokers[0]), tmp_path / "out"
    registry.import_id("us-value", 1, record("R", dollars="int"))
    registry.import_id(":.eu:eu-value", 1, record("R", euros="int"))
    registry.import_id("both-value", 2, {"schemaType": "PROTOBUF", "schema": EVENT})
    success(cluster, "topics", "create", "us", "eu", "both", "--partitions", 1)
    for topic in ("us", "eu"):
        write(cluster, topic, [framed(1, b"\2")])
    write(cluster, "both", [framed(2, bytes([4, 0, 2, 8, 5]))] * 2)
    worker = Worker(tmp_path / "worker", cluster.bootstrap,
                    {"vltava.rest.file.directory": tmp_path, "offset.storage.partitions": 1})
    try:
        worker.start().create({"name": "contexts", "connector.class": "FileStreamSink", "topics": "us,eu,both",
                               "file": str(file)} | converter(cluster.brokers[0].registry_url))
        wait_for("the records", lambda: file.exists() and file.read_text().count("\n") == 4, TIMEOUT)
    finally:
        worker.kill()
    assert set(file.read_text().split()) == {"Struct{dollars=1}", "Struct{euros=1}", "Struct{paid=5}"}
    assert worker.log_text().count("are read as Outer.Paid, but are Outer.Refunded") == 1


def test_a_source_writes_no_id_that_its_topics_readers_would_misread(cluster, broker, registry, worker, tmp_path):
    schema_id = registry.register("Line", record("Line", line="string"))
    registry.import_id(":.eu:shadowed-value", schema_id, record("Other", other="string"))
    assert "Other" in registry.get(f"/schemas/ids/{schema_id}?subject=shadowed-value")["schema"]
    (tmp_path / "in").write_text("a\n")
    options = converter(broker.registry_url, auto_register_schemas="false", use_schema_id=schema_id,
                        value_subject_name_strategy="io.confluent.kafka.serializers.subject.RecordNameStrategy")
    options |= {"transforms": "wrap,name", "transforms.wrap.type": "HoistField$Value", "transforms.wrap.field": "line",
                "transforms.name.type": "SetSchemaMetadata$Value", "transforms.name.schema.name": "Line"}
    worker.create({"name": "shadowed", "connector.class": "FileStreamSource", "topic": "shadowed",
                   "file": str(tmp_path / "in")} | options)
    task = wait_for("an outcome", lambda: (it := worker.task("shadowed"))["records"] or it["last_error"] and it, 60)
    assert "another context to the readers of shadowed-value" in str(task)


def test_json_within_strings_overflows_no_stack_of_connect_or_the_console(worker, broker):
    body = {"name": "nested", "config": nested_in_strings()}
    for method, path in [("POST", "/connectors"), ("PATCH", "/connectors/c/config"), ("PUT", "/admin/loggers/root")]:
        status, answer = worker.call(method, path, body)
        assert status == 400 and "is reserved" in answer["message"]
    for path in ("/api/login", "/api/records", "/api/produce", "/api/connector/change"):
        assert request(broker, path, body)[0] == 422


@pytest.mark.long
def test_avro_decimals_have_the_precision_of_their_columns(cluster, broker, registry, database, worker):
    database.sql("CREATE TABLE digits (id int PRIMARY KEY, a numeric(10, 2) NOT NULL, b numeric(2, -3) NOT NULL);"
                 "INSERT INTO digits VALUES (1, 99999999.99, 99000)")
    success(cluster, "topics", "create", "digits", "--partitions", 1)
    worker.create(source(database, "digits") | converter(broker.registry_url)
                  | {"key.converter": "JsonConverter", "key.converter.schemas.enable": "true",
                     "transforms": "key", "transforms.key.type": "ValueToKey", "transforms.key.fields": "a"})
    rows = wait_for("the record", lambda: decoded(cluster, "digits"), TIMEOUT, 0.3)
    assert rows == [{"id": 1, "a": "99999999.99", "b": "99000"}]
    fields = registry.get("/subjects/digits-value/versions/1/schema")["fields"]
    assert [field["type"]["precision"] for field in fields[1:]] == [10, 5]
    assert json.loads(topics.read(cluster, "digits")[0].key())["schema"]["fields"][0]["parameters"] == {"scale": "2"}
    database.sql("ALTER TABLE digits ALTER a TYPE numeric(12, 2); INSERT INTO digits VALUES (2, 1e9, 0)")
    wider = {"id": 2, "a": "1000000000.00", "b": "0"}
    wait_for("the wider record", lambda: wider in decoded(cluster, "digits"), TIMEOUT, 0.3)


@pytest.mark.long
def test_a_source_takes_the_new_latest_version_only_after_its_ttl(cluster, broker, registry, database, worker):
    def insert(table, number):
        database.sql(f"INSERT INTO {table} VALUES ({number})")
        return wait_for("the record", lambda: decoded(cluster, table)[number - 1:], TIMEOUT, 0.3)[0]

    lifetimes = {"ttl_none": -1, "ttl_long": 1000, "ttl_short": 1}
    for table, seconds in lifetimes.items():
        database.sql(f"CREATE TABLE {table} (id int PRIMARY KEY)")
        success(cluster, "topics", "create", table, "--partitions", 1)
        registry.register(f"{table}-value", record(table, id="int"))
        worker.create(source(database, table) | converter(
            broker.registry_url, auto_register_schemas="false", use_latest_version="true",
            latest_cache_ttl_sec=seconds))
        assert insert(table, 1) == {"id": 1}
        registry.register(f"{table}-value", record(table, "added", id="int"))
    time.sleep(lifetimes["ttl_short"])
    assert [table for table in lifetimes if "added" in insert(table, 2)] == ["ttl_short"]


def test_a_record_that_would_lose_data_stops_its_sink_or_is_a_dead_letter(cluster, broker, registry, worker, tmp_path):
    registry.register("lossy-value", {"schemaType": "JSON", "schema": '{"properties": {"a": {"type": "integer"}}}'})
    success(cluster, "topics", "create", "lossy", "lossy-dead", "--partitions", 1)
    success(cluster, "produce", "lossy", '{"a": 1, "b": 2}', '{"a": 3}', "--schema")
    file = tmp_path / "out"
    sink = {"name": "lossy", "connector.class": "FileStreamSink", "topics": "lossy", "file": str(file),
            **converter(broker.registry_url, "json")}
    worker.create(sink)
    assert "vltava.allow.lossy.conversion" in str(worker.wait_for_failure("lossy"))
    tolerant = {"errors.tolerance": "all", "errors.deadletterqueue.topic.name": "lossy-dead"}
    assert worker.call("PUT", "/connectors/lossy/config", sink | tolerant)[0] == 200
    wait_for("the intact record", lambda: file.exists() and file.read_text() == "Struct{a=3}\n", TIMEOUT)
    assert wait_for("the dead letter", lambda: decoded(cluster, "lossy-dead"), TIMEOUT, 0.3) == [{"a": 1, "b": 2}]
