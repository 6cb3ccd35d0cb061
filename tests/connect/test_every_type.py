"""Every type of PostgreSQL goes through each source, each converter and the sink. It arrives exactly, or a task stops.

PostgreSQL is the judge: it prints the original and the copy. Its time zone and date style are not the connectors'.
"""

import json

import pytest
from change_tables import UUID, constant, debezium_sink
from changes import capture, catch_up, expect_failure, offset, set_offset, stop, switch, wait_for_offset
from records import write_pairs
from test_postgres import expect_rows, source

from harness.connect import TIMEOUT
from harness.processes import SHORT_REBALANCE_DELAY, Cluster, running, wait_for
from harness.topics import consume
from schemas.rest import SETTINGS

PRELUDE = """CREATE EXTENSION hstore; CREATE EXTENSION ltree; CREATE EXTENSION citext; CREATE EXTENSION cube;
    CREATE TYPE mood AS ENUM ('calm', 'a,b'); CREATE TYPE address AS (street text, number int);
    CREATE DOMAIN price AS numeric(10, 2); CREATE TYPE floatrange AS RANGE (subtype = float8);"""

#: Each type also gets a null, and a column that is an array of its values.
TYPES = {
    "bool": ["t", "f"],
    "int2": ["-32768", "32767"],
    "int4": ["-2147483648", "2147483647"],
    "int8": ["-9223372036854775808", "9223372036854775807"],
    "float4": ["0.1", "3.4028235e38", "1e-45", "NaN"],
    "float8": ["0.30000000000000004", "5e-324", "-Infinity"],
    "numeric": ["12.50", "-0.000000000000000000000000000001", "123456789012345678901234567890"],
    "numeric(40, 2)": ["12.50", "0", "-12345678901234567890123456789012345678.99"],
    "numeric(5, -2)": ["1200"],
    "money": ["12.34", "-92233720368547758.08"],
    "text": ["", "ž😀 '\"\\ {a,b}\n", "NULL", "01067"],
    "varchar(5)": ["abc "],
    "char(4)": ["ab"],
    '"char"': ["a"],
    "name": ["a b"],
    "bytea": ["\\x00ff", "\\x"],
    "bit(1)": ["0", "1"],
    "bit(11)": ["00000000000", "00100000101"],
    "varbit": ["00101", "", "0"],
    "varbit(1)": ["", "1"],
    "date": ["2026-02-28", "1969-12-31", "0044-03-15 BC"],
    "time": ["23:59:59.999999", "00:00", "24:00"],
    "time(3)": ["12:34:56.789"],
    "timetz": ["09:00+02", "00:00:00.000001-05:30:15", "24:00+00"],
    "timestamp": ["2026-03-08 02:30:00.123456", "1969-12-31 23:59:59.999999", "infinity", "0044-03-15 12:00 BC"],
    "timestamp(3)": ["2026-11-01 01:30:00.123"],
    "timestamptz": ["2026-11-01 05:30:00.123456+02", "0044-03-15 12:00+00 BC", "-infinity", "12026-01-01Z"],
    "timestamptz(3)": ["2026-11-01 05:30:00.123Z"],
    "interval": ["1 month", "-1 year -2 mons +3 days -04:05:06.000007", "36:00:00", "0"],
    "uuid": [UUID],
    "json": ['{"b": 1e400,  "a": [null]}', "null"],
    "jsonb": ['{"a": 1.50}', '"x"'],
    "jsonpath": ["$.a[*] ? (@ > 1)"],
    "xml": ["<a b='c'>ž</a>"],
    "inet": ["10.0.0.1/8", "::1"],
    "cidr": ["10.0.0.0/8"],
    "macaddr": ["08:00:2b:01:02:03"],
    "macaddr8": ["08:00:2b:01:02:03:04:05"],
    "tsvector": ["'a b':1A c:2"],
    "tsquery": ["a & !b"],
    "point": ["(0.1,-2e300)"],
    "line": ["{1,-1,0.5}"],
    "circle": ["<(1,2),3.5>"],
    "box": ["(3,4),(1,2)"],
    "lseg": ["[(1,2),(3,4)]"],
    "path": ["[(1,2),(3,4)]", "((0,0),(1,1),(2,0))"],
    "polygon": ["((0,0),(1,1),(2,0))", "((0,0),(1,1),(2,0),(0,0))"],
    "int4range": ["[1,5)", "empty"],
    "int8range": ["(,5]"],
    "numrange": ["[1.50,2.5)"],
    "daterange": ["[2026-01-01,)"],
    "tsrange": ["[2026-01-01,2026-02-01 12:00:00.123456)"],
    "tstzrange": ["[2026-01-01 00:00+02,infinity)"],
    "int4multirange": ["{[1,2),[5,7)}", "{}"],
    "int8multirange": ["{[1,2)}"],
    "nummultirange": ["{[1.50,2),(3,)}"],
    "datemultirange": ["{[2024-01-01,2024-01-05)}"],
    "tsmultirange": ["{[2026-01-01 00:00:00.000001,)}"],
    "tstzmultirange": ["{[2026-01-01 00:00+02,)}"],
    "oid": ["4294967295"],
    "oidvector": ["1 2"],
    "int2vector": ["1 2"],
    "tid": ["(1,2)"],
    "xid": ["7"],
    "xid8": ["18446744073709551615"],
    "cid": ["7"],
    "pg_lsn": ["FFFFFFFF/A"],
    "pg_snapshot": ["10:20:10,14"],
    "txid_snapshot": ["10:20:10,14"],
    "aclitem": ["connect=r/connect"],
    "refcursor": ["a"],
    "regclass": ["pg_class"],
    "regcollation": ['"C"'],
    "regconfig": ["english"],
    "regdictionary": ["simple"],
    "regnamespace": ["public"],
    "regoper": ["||/"],
    "regoperator": ["+(int,int)"],
    "regproc": ["now"],
    "regprocedure": ["abs(int)"],
    "regrole": ["connect"],
    "regtype": ["int"],
    "hstore": ['a=>1, "b \\"c"=>NULL', ""],
    "ltree": ["a.b"],
    "citext": ["MiXed"],
    "cube": ["(1, 2),(3, 4.5)"],
    "mood": ["calm", "a,b"],
    "address": ['("Karlova, ""a""",1)', "(,)"],
    "price": ["12.50"],
    "floatrange": ["[0.1,2)"],
}

#: PostgreSQL accepts no value of these.
INTERNAL = {"gtsvector", "pg_node_tree", "pg_ndistinct", "pg_dependencies", "pg_mcv_list", "pg_brin_bloom_summary",
            "pg_brin_minmax_multi_summary"}

CONVERTERS = ["Json", "plain", "Avro", "JsonSchema", "Protobuf"]

#: A source, a converter, a column, a value that they cannot keep, and the advice of the task that stops.
STOPS = [
    ("capture", "Json", "numeric", "'NaN'", "decimal.handling.mode=string"),
    ("capture", "Json", "int[]", "'{{1},{2}}'", "column.exclude.list"),
    ("capture", "Json", "int[]", "'[0:0]={1}'", "column.exclude.list"),
    ("capture", "Json", "int GENERATED ALWAYS AS (2 * id) STORED", "DEFAULT", "column.exclude.list"),
    ("capture", "Json", "timestamp", "'294276-01-01'", "time.precision.mode=isostring"),
    ("capture", "Protobuf", "int[]", "NULL", "vltava.allow.lossy.conversion"),
    ("capture", "Protobuf", "int[]", "'{1,NULL}'", "use the converter of Avro or JSON"),
    ("polling", "Protobuf", "date", "'0044-03-15 BC'", "holds the years 1 to 9999"),
    ("polling", "Json", "date", "'infinity'", "as text in a query"),
    ("polling", "Json", "timestamp", "'294276-01-01'", "timestamp.granularity"),
]

#: A source, a column, a value that the compatible format keeps, its JSON, a value that it changes, and a choice.
COMPATIBLE = [
    ("capture", "interval", "1 day", 86_400_000_000, "1 month", ("interval.handling.mode", "numeric")),
    ("capture", "pg_lsn", None, None, "1/A", ("include.unknown.datatypes", "false")),
    ("capture", "timetz", "09:00Z", "09:00:00Z", "09:00+02", ("event.converting.failure.handling.mode", "warn")),
    ("capture", "varbit(3)", "101", "BQ==", "001", ("event.converting.failure.handling.mode", "warn")),
    ("polling", "timestamp", "1970-01-01 00:00:01", 1000, "2026-01-01 00:00:00.0001",
     ("timestamp.granularity", "connect_logical")),
    ("polling", "time", "00:00:01", 1000, "00:00:00.0001", ("timestamp.granularity", "connect_logical")),
]


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with running(Cluster(tmp_path_factory.mktemp("types"), 1, **SETTINGS, **SHORT_REBALANCE_DELAY)) as cluster:
        yield cluster


@pytest.fixture
def worker(make_worker):
    return make_worker({"offset.flush.interval.ms": 100, "consumer.metadata.max.age.ms": 500}).start()


def converters(cluster, converter):
    options = {"": converter, ".schema.registry.url": cluster.brokers[0].registry_url}
    if converter in ("Json", "plain"):
        options = {"": "Json", ".schemas.enable": converter == "Json"}
    return {f"{part}.converter{name}": value for name, value in options.items() for part in ("key", "value")}


def reader(kind, database, name):
    """Writes the table `t` to the topic `NAME.public.t`."""
    if kind == "capture":
        return capture(database, name)
    by_id = {"mode": "incrementing", "incrementing_column_name": "id"}
    return source(database, "t", name=name, topic_prefix=f"{name}.public.", **by_id)


def writer(database, name, table):
    keys = {"primary.key.mode": "record_value", "primary.key.fields": "id", "delete.enabled": "false"}
    settings = {"name": f"{name}_{table}", "schema.evolution": "basic"}
    return debezium_sink(database, f"{name}.public.t", table) | keys | settings


def columns(reader_kind, converter):
    """SQL for the values of each column, by its type. A column repeats them until the table is full."""
    found = {}
    for kind, texts in TYPES.items():
        # JSON Schema has no such numbers, and Protobuf no null array or element.
        texts = [text for text in texts if converter != "JsonSchema" or text not in ("NaN", "-Infinity")]
        if (reader_kind, converter, kind) == ("polling", "Protobuf", "date"):
            texts = [text for text in texts if "BC" not in text]
        nulls = [] if converter == "Protobuf" else ["NULL"]
        values = [f"{constant(text)}::{kind}" for text in texts]
        found[kind] = ["NULL", *values]
        # An array of these would have two dimensions.
        if kind not in ("oidvector", "int2vector"):
            found[f"{kind}[]"] = [*nulls, f"ARRAY[{', '.join(values + nulls)}]", "'{}'"]
    return found


def printed(kind, column, created_type, is_captured):
    """A column that the sink has created can have another type, whose value must convert back."""
    if kind.startswith("hstore") and is_captured and not created_type.startswith("hstore"):
        one = "(SELECT coalesce(hstore(array_agg(key), array_agg(value)), '') FROM json_each_text({0}::json) " \
              "HAVING {0} IS NOT NULL)"
        many = f"CASE WHEN {column} IS NOT NULL THEN ARRAY(SELECT {one.format('e')} FROM unnest({column}) e) END"
        return f"({many if kind.endswith('[]') else one.format(column)})::text"
    if kind.startswith("bit(1)") and is_captured and not created_type.startswith("bit"):
        array = kind.removeprefix("bit(1)")
        return f"{column}::boolean{array}::int{array}::text"
    return f"{column}::text::{kind}::text"


def differences(database, kinds, copy, is_captured):
    types = database.sql(f"SELECT attname, atttypid::regtype FROM pg_attribute WHERE attrelid = '{copy}'::regclass")
    types = dict(line.split("|") for line in types.splitlines())
    queries = []
    for number, kind in enumerate(kinds):
        own = f"t.c{number}::text::{kind}::text"
        copied = printed(kind, f"c.c{number}", types[f"c{number}"], is_captured)
        queries.append(f"""SELECT {constant(kind)}, '{types[f"c{number}"]}', {own}, {copied}
            FROM t JOIN {copy} c USING (id) WHERE {own} IS DISTINCT FROM {copied};""")
    done = database.psql("\\set ON_ERROR_STOP off\n" + "\n".join(queries))
    return done.stdout + done.stderr


def wait_for_records(worker, name, count):
    def has_records():
        task = worker.task(name)
        assert task.get("state") != "FAILED", task["trace"]
        return task.get("records", 0) >= count

    wait_for(f"{count} records of {name}", has_records, TIMEOUT)


def test_the_table_has_every_built_in_type(database):
    origin = database.create("built_in")
    listed = ", ".join(f"{constant(kind)}::regtype" for kind in TYPES)
    missing = origin.sql(f"""{PRELUDE} SELECT typname FROM pg_type t
        WHERE typnamespace = 'pg_catalog'::regnamespace AND typtype NOT IN ('c', 'p') AND oid NOT IN ({listed})
            AND NOT EXISTS (SELECT FROM pg_type WHERE typarray = t.oid)""")
    assert set(missing.split()) == INTERNAL


@pytest.mark.long(except_ids=["capture-plain", "capture-Avro", "polling-Json"])
@pytest.mark.parametrize("converter", CONVERTERS)
@pytest.mark.parametrize("kind", ["capture", "polling"])
def test_every_value_arrives_exactly(worker, cluster, database, kind, converter):
    """In a table with the source's types, and in one that the sink creates from a row of nulls."""
    name, values = f"{kind}_{converter.lower()}", columns(kind, converter)
    origin, count = database.create(name), max(map(len, values.values()))

    def insert(first):
        rows = ([str(first + n), *(its[n % len(its)] for its in values.values())] for n in range(count))
        origin.sql("".join(f"INSERT INTO t VALUES ({', '.join(row)});" for row in rows))

    definitions = ", ".join(f"c{number} {column}" for number, column in enumerate(values))
    origin.sql(f"{PRELUDE} CREATE TABLE t (id int PRIMARY KEY, {definitions})")
    insert(0)
    target = {"table.include.list": "public.t"} if kind == "capture" else {}
    worker.create(reader(kind, origin, name) | converters(cluster, converter) | target)
    wait_for_records(worker, name, count)
    insert(count)
    wait_for_records(worker, name, 2 * count)
    origin.sql("CREATE TABLE same (LIKE t INCLUDING ALL)")
    copies = ["same", "created"]
    for copy in copies:
        worker.create(writer(origin, name, copy) | converters(cluster, converter))
    for copy in copies:
        wait_for_records(worker, f"{name}_{copy}", 2 * count)
        expect_rows(origin, f"SELECT count(*) FROM {copy}", str(2 * count))
        assert differences(origin, values, copy, kind == "capture") == "", copy
    assert [worker.task(task)["gaps"] for task in (name, *(f"{name}_{copy}" for copy in copies))] == [0, 0, 0]


@pytest.mark.long
def test_a_value_that_cannot_arrive_stops_the_task(worker, cluster, database):
    for number, (kind, converter, column, value, _) in enumerate(STOPS):
        origin = database.create(f"stops_{number}")
        origin.sql(f"CREATE TABLE t (id int PRIMARY KEY, v {column}); INSERT INTO t VALUES (1, {value})")
        worker.create(reader(kind, origin, origin.name) | converters(cluster, converter))
    for number, (*_, advice) in enumerate(STOPS):
        expect_failure(worker, f"stops_{number}", advice)
        assert worker.task(f"stops_{number}")["records"] == 0


@pytest.mark.long(except_ids=["interval", "timestamp"])
@pytest.mark.parametrize("case", COMPATIBLE, ids=[case[1] for case in COMPATIBLE])
def test_a_topic_with_data_keeps_its_format_until_a_value_would_change(worker, cluster, database, case):
    kind, column, kept, encoded, changed, (setting, choice) = case
    name = f"kept_{COMPATIBLE.index(case)}"
    origin, topic = database.create(name), f"{name}.public.t"
    origin.sql(f"""CREATE TABLE t (id int PRIMARY KEY, v {column});
        INSERT INTO t VALUES (1, {constant(kept)}), (2, '{changed}')""")
    write_pairs(cluster, topic, [(b"0", b"{}")])
    # The row is valid, so it must not be skipped.
    settings = reader(kind, origin, name) | converters(cluster, "plain") | {"errors.tolerance": "all"}
    worker.create(settings)
    expect_failure(worker, name, setting)
    row = json.loads(consume(cluster, topic, 2)[1].value())
    assert row.get("after", row).get("v") == encoded
    assert worker.call("PUT", f"/connectors/{name}/config", settings | {setting: choice})[0] == 200
    row = json.loads(consume(cluster, topic, 3)[2].value())
    assert row.get("after", row)["id"] == 2
    assert (worker.task(name)["gaps"], worker.task(name)["warnings"]) == (0, [])


@pytest.mark.long
def test_the_format_follows_the_offset_and_outlasts_a_reset(worker, cluster, database):
    for name, expected in [("format_old", 86_400_000_000), ("format_new", "P0Y0M1DT0H0M0S")]:
        origin = database.create(name)
        origin.sql("CREATE TABLE t (id int PRIMARY KEY, v interval)")
        worker.create(capture(origin, name) | converters(cluster, "plain"))
        wait_for_offset(worker, name)
        if name == "format_old":
            stop(worker, origin, name)
            set_offset(worker, name, {key: it for key, it in offset(worker, name).items() if key != "vltava_format"})
            switch(worker, name, "resume")
        origin.sql("INSERT INTO t VALUES (1, '1 day')")
        catch_up(worker, origin, name)
        stop(worker, origin, name)
        assert worker.call("DELETE", f"/connectors/{name}/offsets")[0] == 200
        switch(worker, name, "resume")
        records = consume(cluster, f"{name}.public.t", 2)
        assert [json.loads(record.value())["after"]["v"] for record in records] == [expected] * 2


@pytest.mark.long
def test_a_table_that_was_created_for_plain_json_keeps_its_counts_and_gets_no_base64(worker, cluster, database):
    name, plain = "older_table", converters(cluster, "plain")
    origin = database.create(name)
    origin.sql("""CREATE TABLE t (id int PRIMARY KEY, day date, price numeric(9, 2));
        INSERT INTO t VALUES (1, '1970-01-03', NULL), (2, NULL, 12.50);
        CREATE TABLE older (id bigint PRIMARY KEY, day bigint, price text);
        COMMENT ON TABLE older IS 'Managed by Vltava'""")
    worker.create(reader("polling", origin, name) | plain)
    compatible = {"extended.headers.enabled": "false", "table.include.list": "public.t"}
    worker.create(reader("capture", origin, f"{name}_2") | compatible | plain)
    worker.create(writer(origin, f"{name}_2", "older") | plain | {"errors.tolerance": "all"})
    expect_failure(worker, f"{name}_2_older", 'column "price"', "vltava.coercion.enable")
    assert origin.sql("SELECT * FROM older") == "1|2|"
    origin.sql("CREATE TABLE texts (id int PRIMARY KEY, day text, price text); COMMENT ON TABLE texts IS 'Ours'")
    worker.create(writer(origin, name, "texts") | plain)
    expect_rows(origin, "SELECT * FROM texts ORDER BY id", "1|1970-01-03|\n2||12.50")
    rename = {"transforms": "r", "transforms.r.type": "ReplaceField$Value", "transforms.r.renames": "price:cost"}
    worker.create(writer(origin, name, "renamed") | plain | rename)
    expect_rows(origin, "SELECT * FROM renamed ORDER BY id", "1|1970-01-03|\n2||12.50")


@pytest.mark.long
def test_a_tolerant_sink_skips_no_record_that_waits_for_a_choice(worker, cluster, database, name):
    origin, tolerant = database.create(name), {"errors.tolerance": "all"}
    origin.sql("""CREATE TABLE t (id int PRIMARY KEY, v text); INSERT INTO t VALUES (1, 'abc'), (2, '1.10');
        CREATE TABLE respelled (id int PRIMARY KEY, v float8)""")
    worker.create(reader("capture", origin, name) | {"table.include.list": "public.t"})
    worker.create(writer(origin, name, "respelled") | tolerant | {"schema.evolution": "none"})
    expect_failure(worker, f"{name}_respelled", "offset 1", "vltava.coercion.enable")
    schema = {"type": "struct", "fields": [{"field": "id", "type": "int32"}]}
    record = json.dumps({"schema": schema, "payload": {"id": 1, "v": 2}}).encode()
    write_pairs(cluster, f"{name}_json.public.t", [(None, record)])
    worker.create(writer(origin, f"{name}_json", "wider") | tolerant)
    expect_failure(worker, f"{name}_json_wider", "vltava.allow.lossy.conversion")


def test_polling_asks_for_the_zone_of_the_servers_local_times(worker, database, name):
    origin = database.create(name)
    origin.sql("""CREATE TABLE t (id int, at timestamp NOT NULL);
        INSERT INTO t VALUES (1, now() AT TIME ZONE 'America/New_York')""")
    settings = source(origin, "t", name=name, topic_prefix=name, mode="timestamp", timestamp_column_name="at")
    worker.create(settings)
    expect_failure(worker, name, "db.timezone=America/New_York")
    assert worker.call("PUT", f"/connectors/{name}/config", settings | {"db.timezone": "America/New_York"})[0] == 200
    wait_for("the row", lambda: worker.task(name).get("records"), TIMEOUT)


@pytest.mark.long
def test_polling_with_an_offset_goes_on_east_of_its_zone(worker, database, name):
    origin = database.create(name)
    origin.sql(f"""ALTER DATABASE {origin.name} SET timezone = 'Asia/Tokyo';
        CREATE TABLE t (id int, at timestamp NOT NULL); INSERT INTO t VALUES (1, now() - interval '1 day')""")
    worker.create(source(origin, "t", name=name, topic_prefix=name, mode="timestamp", timestamp_column_name="at"))
    wait_for_records(worker, name, 1)
    origin.sql("INSERT INTO t VALUES (2, now() AT TIME ZONE 'Asia/Tokyo')")
    wait_for("advice", lambda: "db.timezone=Asia/Tokyo" in str(worker.task(name)), TIMEOUT)
    assert worker.task(name)["state"] == "RUNNING"
