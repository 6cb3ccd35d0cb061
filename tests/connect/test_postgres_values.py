"""Seeded values of every column type go through each converter into each plausible column type: equal, or refused.

PostgreSQL is the judge: it reduces the original and the copy to a common form, and compares them. Each source type has
one table with a column for each target type. A row fills one column, so that a refusal concerns one value.
"""

import os
import random
import struct
import uuid
from dataclasses import dataclass

import pytest
from test_postgres import sink, source

from harness.connect import JSON_CONVERTER, TIMEOUT
from harness.processes import wait_for

SEED = int(os.environ.get("SEED", "1"))
DRAWS = int(os.environ.get("DRAWS", "4"))

TEXTS = ["text", "varchar(12)"]
TIMES = ["date", "timestamp", "timestamp(0)", "timestamptz", "timestamptz(1)"]
FLOATS = ["real", "float8"]
TARGETS = {
    "number": [
        *["smallint", "integer", "bigint", "oid", "numeric", "numeric(12,2)", "numeric(30,-2)", "price", "money"],
        *[*FLOATS, *TEXTS, "jsonb"],
    ],
    "instant": [*TIMES, *TEXTS],
    "time": ["time", "time(0)", "time(3)", "interval", "interval(1)", *TEXTS],
    "interval": [
        "interval",
        "interval(2)",
        "interval day",
        "interval year to month",
        "interval hour to minute",
        "text",
    ],
    "text": [*TEXTS, "name", '"char"'],
    "numbers": ["numeric[]", "numeric(12,2)[]", "price[]", "real[]", "integer[]", "text"],
    "instants": ["timestamptz[]", "timestamp[]", "timestamp(0)[]", "date[]", "text"],
    "period": ["tstzrange", "tsrange", "text"],
    "boolean": ["text", "jsonb"],
    "json": ["json", "jsonb", "text"],
    "other": ["text"],
}
#: No value of the family has a meaning in these.
FOREIGN = {
    "number": ["date", "timestamptz", "time", "interval", "bytea", "bit(3)"],
    "instant": ["time"],
    "time": ["date", "timestamp"],
    "boolean": ["bytea", "date"],
}
#: The type that holds any value of a family.
WIDEST = {
    "number": "numeric",
    "instant": "timestamptz",
    "time": "interval",
    "interval": "interval",
    "text": "text",
    "numbers": "numeric[]",
    "instants": "timestamptz[]",
    "period": "tstzrange",
    "boolean": "boolean",
    "json": "jsonb",
}


@dataclass
class Kind:
    type: str
    family: str
    values: list[str]

    @property
    def foreign(self):
        return [] if self.type == "text" or self.type in ("numeric", "money") else FOREIGN.get(self.family, [])

    @property
    def targets(self):
        return list(dict.fromkeys([self.type, *TARGETS[self.family], *self.foreign]))


def kinds():
    rng = random.Random(SEED)

    def draw(make, *extremes):
        return [*map(str, extremes), *(str(make()) for _ in range(DRAWS))]

    def integers(bits):
        def make():
            return rng.choice([-1, 1]) * rng.getrandbits(rng.randrange(1, bits))

        return draw(make, 0, 101, -(2 ** (bits - 1)), 2 ** (bits - 1) - 1)

    def decimal(whole, places):
        digits = f"{rng.randrange(10 ** rng.randint(1, whole))}.{rng.randrange(10**places):0{places}}"
        return rng.choice(["", "-"]) + digits[: len(digits) - rng.randrange(places)]

    def floats(code, *extremes):
        def make():
            return rng.choice([struct.unpack(code, rng.randbytes(struct.calcsize(code)))[0], decimal(4, 3)])

        return draw(make, "NaN", "Infinity", "-Infinity", "-0", 0.1, 16777216, *extremes)

    def day():
        year = rng.choice([rng.randint(1, 9999), rng.randint(1960, 2040)])
        return f"{year:04}-{rng.randint(1, 12):02}-{rng.randint(1, 28):02}"

    def clock(digits):
        fraction = f"{rng.randrange(10**digits):0{digits}}"[: rng.randint(0, digits)]
        return f"{rng.randrange(24):02}:{rng.randrange(60):02}:{rng.randrange(60):02}.{fraction}0"

    def instants(digits, zones=("",)):
        last = f"294276-12-31 23:59:59.{'9' * digits}"
        extremes = ["infinity", "-infinity", "4714-11-24 00:00 BC", "0001-01-01", "10000-01-01", last]
        return draw(lambda: f"{day()}T{clock(digits)}{rng.choice(zones)}", *extremes, "1969-12-31 23:59:59.001")

    def text():
        return "".join(rng.choices("ab \\'\"{},\n\tž😀%$", k=rng.choice([1, 12, 13, 70])))

    def interval():
        parts = [f"{rng.randint(-99, 99)} {unit}" for unit in ("years", "months", "days", "hours", "minutes")]
        return " ".join([*parts, f"{decimal(2, 6)} seconds"][: rng.randint(1, 6)])

    zones = ("Z", "+05:30", "-08", "")
    numerals = ["9007199254740993", "16777217", "1767261015", "123456", "20240101", "1.005", "5.00", "-1"]
    others = {
        "uuid": draw(lambda: uuid.UUID(int=rng.getrandbits(128))),
        "bytea": draw(lambda: "\\x" + rng.randbytes(rng.randrange(40)).hex(), "\\x", "\\xdeadbeef", "\\x5c783030"),
        "bytea[]": ['{"\\\\x00ff",NULL}'],
        "text[]": ['{{"a,b",NULL},{"NULL","\\"\\\\"}}', "[0:0]={x}", "{}"],
        "varchar(4)[]": ['{"a ",NULL,"NULL","","\\"\\\\"}'],
        "char(5)": ["a", "", "abcde"],
        "timetz": ["24:00:00-15:59", "00:00:00.000001+05:30"],
        "inet": ["10.1.2.3/8", "::ffff:1.2.3.4"],
        "cidr": ["10.0.0.0/8"],
        "macaddr": ["08:00:2b:01:02:03"],
        "macaddr8": ["08:00:2b:01:02:03:04:05"],
        "bit(3)": ["101"],
        "varbit": ["", "00101"],
        "xml": ["<a b='c'>ž</a>"],
        "point": ["(0.1,1e300)"],
        "line": ["{1,2,3}"],
        "lseg": ["[(0,0),(1,1)]"],
        "box[]": ["{(1,1),(0,0);(2,2),(1,1)}"],
        "path": ["[(0,0),(1,1)]"],
        "polygon": ["((0,0),(1,1),(1,0))"],
        "circle": ["<(0,0),0.1>"],
        "tsvector": ["'a b':1A c:2"],
        "tsquery": ["a & !b"],
        "pg_lsn": ["FFFFFFFF/FFFFFFFF"],
        "jsonpath": ["$.a[*] ? (@ > 1)"],
        "int8range": ["empty", "(,5]"],
        "nummultirange": ["{[1.5,2),(3,)}"],
        "daterange[]": ['{"[2024-01-01,infinity)",empty,"(,\\"0001-01-01 BC\\")"}'],
        "mood": ["so so"],
        "pair": ['(1,"a,""b")', "(,)"],
    }
    return [
        Kind("smallint", "number", integers(16)),
        Kind("integer", "number", [*integers(32), "1767261015", "123456", "20240101"]),
        Kind("bigint", "number", [*integers(64), "9007199254740993"]),
        Kind("real", "number", floats("f", "3.4028235e38", "1e-45")),
        Kind("float8", "number", floats("d", "1.7976931348623157e308", "5e-324", 0.1 + 0.2, 0.10000000149011612)),
        Kind("numeric", "number", draw(lambda: decimal(30, 20), "NaN", "Infinity", "1e400", "1e-400", *numerals)),
        Kind("numeric(18,2)", "number", draw(lambda: decimal(16, 2), "9999999999999999.99", "0", "NaN", "1200")),
        Kind(
            "numeric(40,3)",
            "number",
            draw(lambda: decimal(37, 3), "-" + "9" * 37 + ".999", "0.001", "98765432109876.547"),
        ),
        Kind("numeric(30,-2)", "number", ["1200", "0", "-1e31"]),
        Kind("price", "number", draw(lambda: decimal(6, 2))),
        Kind("money", "number", draw(lambda: decimal(9, 2), "-92233720368547758.08")),
        Kind("text", "number", draw(lambda: decimal(8, 8), "1e2", "+.5", " 7 ", *numerals)),
        Kind("date", "instant", draw(day, "infinity", "4714-11-24 BC", "0001-01-01", "1582-10-10", "5874897-12-31")),
        Kind("timestamp(3)", "instant", instants(3)),
        Kind("timestamptz(3)", "instant", instants(3, zones)),
        Kind("timestamp", "instant", instants(6)),
        Kind("timestamptz", "instant", instants(6, zones)),
        Kind("text", "instant", [*instants(6, zones), "2024-01-01T00:00:00+02:00", "2024-01-01 24:00:00"]),
        Kind("time(3)", "time", draw(lambda: clock(3), "00:00", "24:00", "23:59:59.999")),
        Kind("time", "time", draw(lambda: clock(6), "23:59:59.999999")),
        Kind("interval", "interval", draw(interval, "0", "178000000 years", "-0.000001 s", "1 day -1 hour", "90 s")),
        Kind("text", "text", draw(text, "", "null", "twelve chars   ", "x" * 64, "\\x00")),
        Kind("numeric[]", "numbers", draw(lambda: f"{{{decimal(3, 4)},NULL}}", "{}", "{{1,2},{3,4}}", "{16777217}")),
        Kind("timestamptz[]", "instants", draw(lambda: f"{{{day()}T{clock(6)}}}", "{2024-01-01,infinity}")),
        Kind("text", "instants", ['{"2024-01-01 00:00+02", NULL}', "{2024-01-01}"]),
        Kind("text", "period", ['["2024-01-01 00:00+02",)', "empty", "(2024-01-01,2024-01-02T00:00:00.5Z]"]),
        Kind("boolean", "boolean", ["true", "false"]),
        Kind("json", "json", ['{"a": [1e400, "\\u017e"]}', '"text"', "null", "0.10000000000000000001"]),
        Kind("jsonb", "json", ['{"a": {"b": null}}', "[]", '"1"']),
        *(Kind(name, "other", values) for name, values in others.items()),
    ]


KINDS = kinds()


def is_equal(kind, target, original, copy):
    """SQL that compares a value with its copy."""
    if target in kind.foreign:
        # Plain JSON has infinity as a string, which dates have too.
        return f"{original}::text LIKE '%Infinity'"

    def meaning(column, declared):
        if kind.family == "other":
            return f"{column}::{kind.type}::text"
        if declared in (*TEXTS, "jsonb") and kind.type in ("date", "money", *FLOATS):
            column, declared = f"{column}::text::{kind.type}", kind.type
        if declared in TEXTS and kind.type.startswith("timestamptz") and kind.family == "instant":
            # PostgreSQL does not read the signed years of ISO 8601, in which -1 is 2 BC.
            era = f"substr({column}, 2, 4)::int + 1 || substr({column}, 6) || ' BC'"
            column = f"(CASE WHEN {column} ~ '^-[0-9]' THEN {era} ELSE ltrim({column}, '+') END)"
        if kind.family == "instant" and declared not in TEXTS:
            return f"extract(epoch FROM {column})"
        column = f"{column}{'' if declared == 'money' else '::text'}::{WIDEST[kind.family]}"
        return {"instant": f"extract(epoch FROM {column})", "interval": f"{column}::text"}.get(kind.family, column)

    tests = [f"{meaning(original, kind.type)} = {meaning(copy, target)}"]
    if kind.type in FLOATS and target in FLOATS:
        tests.append(f"{original} = {copy}")
    elif target == "float8" and kind.type.startswith("numeric("):
        # A double prints as its shortest digits, or as 17.
        tests.append(f"{original} = to_char({copy}, '9.{'9' * 16}EEEE')::numeric")
    return f"({' OR '.join(tests)})"


def literal(text):
    return "'" + text.replace("'", "''") + "'"


@pytest.fixture(scope="module")
def originals(database):
    """Row `1000 * column + n` has value n in that column."""
    statements = [
        "CREATE SCHEMA originals; CREATE TYPE mood AS ENUM ('so so'); CREATE TYPE pair AS (n int, t text)",
        "CREATE DOMAIN price AS numeric(10,2)",
    ]
    for number, kind in enumerate(KINDS):
        columns = ", ".join(f"c{column} {kind.type}" for column in range(len(kind.targets)))
        statements.append(f"CREATE TABLE originals.t{number} (id int PRIMARY KEY, {columns})")
        for column in range(len(kind.targets)):
            rows = ", ".join(f"({1000 * column + n}, {literal(value)})" for n, value in enumerate(kind.values))
            statements.append(f"INSERT INTO originals.t{number} (id, c{column}) VALUES {rows}")
    database.sql(";\n".join(statements))
    yield
    database.sql("DROP SCHEMA originals CASCADE")


def one_column(converter):
    """The value is column c0 alone, and the key has the id."""
    transforms = "org.apache.kafka.connect.transforms"
    return (
        {
            "value.converter": converter,
            "transforms": "key,value",
            "transforms.key.type": f"{transforms}.ValueToKey",
            "transforms.key.fields": "id",
            "transforms.value.type": f"{transforms}.ExtractField$Value",
            "transforms.value.field": "c0",
        },
        {
            "value.converter": converter,
            "pk.mode": "record_key",
            "transforms": "value",
            "transforms.value.type": f"{transforms}.HoistField$Value",
            "transforms.value.field": "c0",
        },
    )


ISO = {"timestamp.granularity": "micros_iso_datetime_string"}
NUMERIC = {"value.converter": JSON_CONVERTER, "value.converter.decimal.format": "NUMERIC"}
PLAIN = {**NUMERIC, "value.converter.schemas.enable": "false"}
#: The settings of the source and of the sink.
ROUTES = {
    "logical": ({}, {}),
    "best_fit": ({**ISO, **NUMERIC, "numeric.mapping": "best_fit"}, {}),
    "plain": ({**ISO, **PLAIN}, {**PLAIN, "vltava.bytea.encoding": "base64"}),
    "string": one_column("org.apache.kafka.connect.storage.StringConverter"),
    "bytes": one_column("org.apache.kafka.connect.converters.ByteArrayConverter"),
}


def takes(route, kind):
    if route == "bytes":
        return kind.type in ("bytea", "uuid")
    if route == "string":
        # The converter prints logical types and bytes as Java does. Other strings need no further cases.
        return kind.family != "other" and kind.type not in ("time(3)", "date")
    return True


def may_be_refused(route, kind, value):
    """In a column of its own type. Everything else must arrive there."""
    has_no_logical_value = value.endswith("infinity") and (route == "logical" or kind.type == "date")
    return (
        (has_no_logical_value and kind.type != "text")
        or (value == "NaN" and kind.type == "numeric(18,2)")
        or (route == "best_fit" and kind.type == "numeric(18,2)" and len(value.strip("-")) > 16)
        or (route == "logical" and kind.type == "timestamp" and value.startswith("294276"))
        or (route == "bytes" and kind.type != "bytea")
    )


@pytest.mark.long
@pytest.mark.usefixtures("originals")
@pytest.mark.parametrize("route", ROUTES)
def test_a_value_is_equal_or_refused(make_worker, database, route):
    taken = {number: kind for number, kind in enumerate(KINDS) if takes(route, kind)}
    is_single = route in ("string", "bytes")
    tables = [
        f'CREATE TABLE {route}."{route}-t{number}" (id int PRIMARY KEY, '
        + ", ".join(f"c{column} {target}" for column, target in enumerate(kind.targets))
        + ")"
        for number, kind in taken.items()
    ]
    database.sql(";".join([f"CREATE SCHEMA {route}", *tables]))
    worker = make_worker({"consumer.metadata.max.age.ms": 500}).start()

    def run(connector, count):
        def done():
            task = worker.task(connector["name"])
            assert task["state"] != "FAILED", task
            return task["records"] + task["skipped_records"] >= count and task

        worker.create(connector | {"errors.tolerance": "all"})
        return wait_for(connector["name"], done, TIMEOUT)["records"]

    reading = source(
        database,
        route,
        mode="incrementing",
        incrementing_column_name="id",
        table_whitelist=",".join(f"originals.t{number}" for number in taken),
        topic_prefix=f"{route}-",
        poll_interval_ms=1000,
        topic_creation_default_partitions=1,
        topic_creation_default_replication_factor=1,
    )
    total = sum(len(kind.values) * len(kind.targets) for kind in taken.values())
    produced = run(reading | (ISO if is_single else {}) | ROUTES[route][0], total)
    writing = sink(database, route, topics="", topics_regex=f"{route}-t.*", table_name_format=f"{route}.${{topic}}")
    written = run(writing | ROUTES[route][1], produced)

    changed, absent, counts = [], [], []
    for number, kind in taken.items():
        tables = f'originals.t{number} a LEFT JOIN {route}."{route}-t{number}" b USING (id)'
        counts.append(f'(SELECT count(*) FROM {route}."{route}-t{number}")')
        absent.append(f"SELECT {number}, id FROM {tables} WHERE id < 1000 AND b.id IS NULL")
        for column, target in enumerate(kind.targets[: 1 if is_single else None]):
            original, copy = f"a.c{column}", f"b.c{column}"
            changed.append(
                f"SELECT {literal(f'{kind.type} to {target}')}, {original}::text, {copy}::text FROM {tables} "
                f"WHERE b.id / 1000 = {column} AND {is_equal(kind, target, original, copy)} IS NOT TRUE"
            )
    assert database.sql(";\n".join(changed)) == ""
    refused = [map(int, line.split("|")) for line in database.sql(";\n".join(absent)).splitlines()]
    refused = [(KINDS[number], KINDS[number].values[n]) for number, n in refused]
    assert [(kind.type, value) for kind, value in refused if not may_be_refused(route, kind, value)] == []
    assert int(database.sql("SELECT " + " + ".join(counts))) == written
    print(f"{written} of {total} values arrived")
