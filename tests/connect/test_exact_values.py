"""What a source writes for one value, where a stage could change its unit, zone or digits."""

import pytest
from changes import capture, catch_up, wait_for_offset
from records import expect_text, file_sink, write_pairs
from test_chains import ISO, LOGICAL, LONG, Chain, avro, chain_sink, chain_source, cluster, given_schema, run, stages
from test_postgres import expect_rows, sink, source

from schemas.rest import Registry
from harness.topics import consume

__all__ = ["cluster"]

FINE, MICROS = "2026-07-01 12:00:00.123456", 1782907200123456
LOCAL, DEBEZIUM = avro("local-timestamp-micros"), {"type": "long", "connect.name": "io.debezium.time.MicroTimestamp"}
CAST = {"type": "Cast$Value", "spec": "v:string"}
FRACTIONS = {"vltava.fraction.enable": "true"}
IN_MICROS = FRACTIONS | {"format": "ss.SSSSSS", "unix.precision": "microseconds"}


def transforms(*steps):
    settings = {"transforms": ",".join(f"t{number}" for number in range(len(steps)))}
    for number, step in enumerate(steps):
        settings |= {f"transforms.t{number}.{key}": value for key, value in step.items()}
    return settings


def convert(target, **more):
    return {"type": "TimestampConverter$Value", "field": "v", "target.type": target, **more}


def avro_long(number):
    number, encoded = number << 1, b""
    while number > 127:
        number, encoded = number >> 7, encoded + bytes([number & 127 | 128])
    return encoded + bytes([number])


def case(column, value, ending, converter="Plain", given=None, granularity=LOGICAL, settings=None):
    """`ending` is the end of the record, or the text of its error."""
    return Chain(column, column, "UTC", "UTC", granularity, converter, given), value, ending, settings or {}


CASES = [
    case("timestamptz", FINE, avro_long(MICROS), "Avro", LOCAL, LONG),
    case("timestamptz", FINE, avro_long(MICROS), "Avro", LOCAL, ISO),
    case("timestamptz", FINE, b'.123456+00:00"}', granularity=ISO),
    case("timestamptz", FINE, b'.123456"}', granularity=ISO, settings={"vltava.utc.offset.enable": "false"}),
    case("timestamptz", "2026-07-01", b':"2026-07-01T00:00:00.000Z"}', settings=transforms(CAST)),
    case("date", "2026-07-01", b':"2026-07-01"}', settings=transforms(CAST)),
    case("timestamptz", FINE, b":%d}" % MICROS, granularity=LONG, settings=transforms(convert("unix"))),
    case("timestamptz", FINE, b'"00.123456"}', granularity=LONG,
         settings=transforms(convert("string", format="ss.SSSSSS", **FRACTIONS))),
    case("text", "01.000123", "more precise", settings=transforms(convert("unix", format="ss.SSSSSS", **FRACTIONS))),
    case("text", "01.123456", b":1123456}", settings=transforms(convert("unix", **IN_MICROS))),
    case("text", "01.1234567", "more precise than micro", settings=transforms(convert("unix", **IN_MICROS))),
    case("text", "01.000123", b":1123}", settings=transforms(convert("unix", format="ss.SSSSSS"))),
    case("text", "01.120000", b":1120}", settings=transforms(convert("unix", format="ss.SSSSSS", **FRACTIONS))),
    case("timestamp", "2026-07-01 12:00", avro_long(1782907200000000), "Avro", DEBEZIUM),
    case("date", "2026-07-01", "has no unit", "Avro", "double"),
    case("date", "2026-07-01", b':"2026-07-01"}', "JsonSchema", {"type": "string", "format": "date"}),
    case("numeric(12,2)", "12.50", b':"12.50"}', "JsonSchema", {"type": "string"},
         settings={"value.converter.decimal.format": "BASE64"}),
    case("bytea", "hi", b':"aGk="}', "JsonSchema", {"type": "string"}),
    case("text", "aGk=", b"\x04aGk=", "Protobuf", "bytes"),
    case("text", "aGk=", b"\x02hi", "Protobuf", "bytes", settings={"value.converter.vltava.bytes.encoding": "base64"}),
]


@pytest.mark.long
def test_a_source_writes_a_value_exactly_or_refuses_it(make_worker, cluster, database):
    registry, connectors = Registry(cluster.brokers[0]), []
    for number, (chain, value, _, settings) in enumerate(CASES):
        name = f"exact_{number}"
        database.sql(f"CREATE TABLE {name} AS SELECT 1 id, '{value}'::{chain.column} v")
        if chain.given:
            registry.register(f"{name}-value", given_schema(chain))
        reading = source(database, name, mode="bulk", poll_interval_ms=10**7, timestamp_granularity=chain.granularity)
        connectors.append(reading | stages(chain, cluster.brokers[0].registry_url, "UTC", None) | settings)
    worker = make_worker().start()
    tasks = run(worker, connectors, [1] * len(CASES))
    for number, ((chain, _, ending, _), task) in enumerate(zip(CASES, tasks, strict=True)):
        if isinstance(ending, str):
            assert ending in task["last_error"]["message"], chain
        else:
            assert task["records"] == 1, (chain, task)
            assert consume(cluster, f"exact_{number}", 1)[0].value().endswith(ending), chain
    assert worker.log_text().count("may be base64") == 1


@pytest.mark.long
def test_a_local_timestamp_gets_no_zone(make_worker, cluster, tmp_path):
    chain, registry = Chain("timestamp", "text", given=LOCAL), Registry(cluster.brokers[0])
    schema_id = registry.register("local-value", given_schema(chain))
    write_pairs(cluster, "local", [(None, b"\0" + schema_id.to_bytes(4) + avro_long(1) + avro_long(MICROS))])
    connectors = [
        file_sink("local", tmp_path / name) | {"name": name}
        | transforms(convert("string", format=pattern, **FRACTIONS))
        | stages(chain, cluster.brokers[0].registry_url, "UTC", None)
        for name, pattern in {"zoned": "HH:mmXXX", "plain": "HH:mm:ss.SSSSSS"}.items()
    ]
    zoned, _ = run(make_worker().start(), connectors, [1, 1])
    assert "has no time zone" in zoned["last_error"]["message"]
    expect_text(tmp_path / "plain", "Struct{id=1,v=12:00:00.123456}\n")


@pytest.mark.long
def test_protobuf_names_its_times_but_keeps_the_id_of_a_registered_key(make_worker, cluster, database):
    """Without `connect.meta.data`, the converter writes the schemas that Confluent's does."""
    origin, registry, topic = database.create("named"), Registry(cluster.brokers[0]), "named.public.t"
    origin.sql("CREATE TABLE t (day date PRIMARY KEY); INSERT INTO t VALUES ('2026-07-01')")

    def settings(keeps_metadata):
        options = {"": "Protobuf", ".schema.registry.url": cluster.brokers[0].registry_url}
        options[".connect.meta.data"] = keeps_metadata
        converters = {f"{part}.converter{name}": value for name, value in options.items() for part in ("key", "value")}
        return capture(origin, "named", converters)

    worker = make_worker().start()
    worker.create(settings(False))
    catch_up(worker, origin, "named")
    assert worker.call("PUT", "/connectors/named/config", settings(True))[0] == 200
    origin.sql("UPDATE t SET day = day")
    catch_up(worker, origin, "named")
    before, after = consume(cluster, topic, 2)
    assert before.key() == after.key()
    assert "io.debezium.time.Date" in registry.get(f"/subjects/{topic}-value/versions/2")["schema"]


@pytest.mark.long
def test_an_infinite_time_survives_a_change_of_its_type(make_worker, cluster, database):
    origin = database.create("infinite")
    origin.sql("""CREATE TABLE infinite (id int PRIMARY KEY, v timestamp); CREATE TABLE infinite_copy (LIKE infinite);
        INSERT INTO infinite VALUES (1, 'infinity'), (2, '-infinity')""")
    chain = Chain("timestamp", "timestamp", precision="adaptive", given=avro("timestamp-micros"))
    Registry(cluster.brokers[0]).register(f"{chain.topic('infinite')}-value", given_schema(chain))
    stage = origin, "infinite", chain, cluster.brokers[0].registry_url
    make_worker().start(chain_source(*stage), chain_sink(*stage))
    expect_rows(origin, "SELECT v FROM infinite_copy ORDER BY id", "infinity\n-infinity")


TIME_ARRAYS = """id int PRIMARY KEY, day date, days date[], times time[], stamps timestamp[], instants timestamptz[],
    numbers int[]"""
UNWRAP = {"type": "ExtractNewRecordState"}


@pytest.mark.long
@pytest.mark.parametrize("precision", ["adaptive", "connect"])
def test_a_captured_row_keeps_its_arrays_through_protobuf(make_worker, cluster, database, precision):
    """The source or the sink unwraps the envelopes, for a table that exists or that the sink creates."""
    name, url = f"arrays_{precision}", cluster.brokers[0].registry_url
    database = database.create(name)
    values = """'2026-07-01', '{2026-07-01,1969-12-31}', '{12:00:00.123}', '{2026-07-01 12:00:00.123}',
        '{2026-07-01 12:00+02}', '{1,2}'"""
    database.sql(f"""CREATE TABLE {name} ({TIME_ARRAYS}); ALTER TABLE {name} REPLICA IDENTITY FULL;
        INSERT INTO {name} VALUES (1, {values}), (2, {values});
        CREATE TABLE {name}_existing (LIKE {name} INCLUDING ALL)""")
    protobuf = {"value.converter": "Protobuf", "value.converter.schema.registry.url": url}
    selected = {"table.include.list": f"public.{name}", "time.precision.mode": precision}
    worker = make_worker().start()
    for prefix, steps in {"whole": [], "rows": [UNWRAP]}.items():
        worker.create(capture(database, f"{name}_{prefix}", protobuf | selected | transforms(*steps)))
        wait_for_offset(worker, f"{name}_{prefix}")
    database.sql(f"UPDATE {name} SET days = '{{}}', id = 3 WHERE id = 2")
    renamed = {"type": "SetSchemaMetadata$Value", "schema.name": "Row"}
    without_numbers = {"type": "ReplaceField$Value", "exclude": "numbers"}
    cases = {
        "existing": ("whole", [UNWRAP]),
        "marked": ("whole", [UNWRAP | {"add.fields": "table"}]),
        "unwrapped": ("rows", []),
        # Connect's own dates also come from other sources, whose arrays fill JSON columns.
        **({"renamed": ("rows", [renamed, without_numbers])} if precision == "adaptive" else {}),
    }
    for table, (prefix, steps) in cases.items():
        settings = sink(database, f"{name}_{table}", topics=f"{name}_{prefix}.public.{name}", auto_create=True)
        settings |= {"table.name.format": f"{name}_{table}", "insert.mode": "upsert", "pk.mode": "record_key"}
        worker.create(settings | {"delete.enabled": True} | protobuf | transforms(*steps))
    for table in cases:
        columns = "id, day, days, times, stamps, instants" + ("" if table == "renamed" else ", numbers")
        expected = database.sql(f"SELECT {columns} FROM {name} ORDER BY id")
        expect_rows(database, f"SELECT {columns} FROM {name}_{table} ORDER BY id", expected)
    assert database.sql(f"SELECT DISTINCT __table FROM {name}_marked") == name
