"""Seeded chains of a source, a transform, a converter and a sink, in several zones: each value ends equal or refused.

The source polls or captures, the converter has random settings, and the sink may create its table.

Python's `zoneinfo` and `decimal` are the judges. `--long` runs more chains, and `SEED` chooses others.
"""

import json
import os
import random
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from zoneinfo import ZoneInfo

import pytest
from changes import capture
from test_postgres import sink, source

from harness.connect import TIMEOUT
from harness.processes import SHORT_REBALANCE_DELAY, Cluster, running, wait_for
from schemas.rest import SETTINGS, Registry

SEED = int(os.environ.get("SEED", "1"))

ZONES = ["UTC", "Europe/Prague", "America/Sao_Paulo", "Australia/Lord_Howe", "Asia/Kolkata"]
LOGICAL, LONG, ISO = "connect_logical", "micros_long", "micros_iso_datetime_string"
#: The values of `time.precision.mode`.
PRECISIONS = ["adaptive", "adaptive_time_microseconds", "connect", "isostring", "microseconds", "nanoseconds"]

TIMES = ["date", "timestamp", "timestamptz"]
NUMBERS = ["bigint", "numeric(22,2)", "float8"]
STRINGS = ["text", "bytea"]

#: Prague, Sao Paulo and Lord Howe Island skip the first three local times, and repeat those of the next three instants.
CLOCK_CHANGES = ["2026-03-29 02:30", "2017-10-15 00:00", "2026-10-04 02:15"]
CLOCK_CHANGES += ["2026-10-25 00:30", "2018-02-18 01:30", "2026-04-04 14:45"]


def avro(logical, kind="long", **more):
    return {"type": kind, "logicalType": logical, **more}


def titled(name):
    return {"type": "integer", "title": f"org.apache.kafka.connect.data.{name}"}


#: The types that a given schema may have for the times, the numbers and the strings.
GIVEN = {
    "Avro": [
        [
            *map(avro, ["timestamp-millis", "timestamp-micros", "timestamp-nanos", "local-timestamp-micros"]),
            *[avro("date", "int"), avro("time-micros"), "string", ["null", avro("timestamp-micros")]],
        ],
        ["int", "long", "float", "double", avro("decimal", "bytes", precision=30, scale=1)],
        ["string", "bytes"],
    ],
    "Protobuf": [
        ["google.protobuf.Timestamp", "google.type.Date", "string"],
        ["int64", "uint32", "float", "double"],
        ["string", "bytes"],
    ],
    "JsonSchema": [
        [titled("Timestamp"), titled("Date")],
        [{"type": "integer"}, {"type": "number"}],
        [{"type": "string", "connect.type": "bytes"}],
    ],
}

#: The settings that are not the default, apart from those that ask for a loss or for another encoding of a string.
OF_REGISTRY = {
    "connect.meta.data": "false",
    "ignore.default.for.nullables": "true",
    "normalize.schemas": "true",
    "scrub.invalid.names": "true",
    "vltava.bytes.encoding": "utf8",
}
OPTIONS = {
    "Json": {"decimal.format": "BASE64", "replace.null.with.default": "false"},
    "Plain": {"replace.null.with.default": "false"},
    "Avro": OF_REGISTRY | {"enhanced.avro.schema.support": "true"},
    "Protobuf": OF_REGISTRY | {
        "enhanced.protobuf.schema.support": "true",
        "flatten.unions": "true",
        "int.for.enums": "true",
        "optional.for.nullables": "false",
        "vltava.timestamps.as.strings": "true",
        "wrapper.for.nullables": "true",
    },
    "JsonSchema": OF_REGISTRY | {
        "decimal.format": "BASE64",
        "json.fail.invalid.schema": "true",
        "object.additional.properties": "false",
        "use.optional.for.nonrequired": "true",
    },
}

#: The types of a column that the sink has created, as `TIMES` and `NUMBERS` have them.
CREATED = {
    "timestamp without time zone": "timestamp",
    "timestamp with time zone": "timestamptz",
    "numeric": "numeric(22,2)",
    "double precision": "float8",
}

TRANSFORMS = {
    "cast": {"type": "Cast$Value", "spec": "v:string"},
    "timestamp": {"type": "TimestampConverter$Value", "field": "v", "target.type": "Timestamp"},
    "unix": {"type": "TimestampConverter$Value", "field": "v", "target.type": "unix", "unix.precision": "nanoseconds"},
    "flatten": {"type": "Flatten$Value"},
}


@dataclass
class Chain:
    column: str
    #: With `None`, the sink creates the table.
    target: str | None
    source_zone: str = "UTC"
    sink_zone: str = "UTC"
    granularity: str = LOGICAL
    converter: str = "Avro"
    given: object = None
    source_transform: str | None = None
    sink_transform: str | None = None
    #: If it is known, the values that must be refused. All others must then arrive.
    refused: list[str] | None = None
    #: If it is given, the source is change capture, which has no zone and no granularity.
    precision: str | None = None
    options: dict[str, str] = field(default_factory=dict)
    #: Whether the sink has the field in `timestamp.fields.list`, with seconds as the unit of plain numbers.
    is_listed: bool = False

    def topic(self, name):
        return f"{name}.public.{name}" if self.precision else name

    def keeps_name(self):
        """Whether the sink gets the name of a captured string's type."""
        # JSON Schema has the name as its title, which is no metadata of Connect's.
        is_unnamed = "connect.meta.data" in self.options and self.converter != "JsonSchema"
        return not (self.given or self.source_transform == "cast" or is_unnamed)

    def keeps_type(self):
        """Whether no stage was asked to make a plain number or string of the value."""
        is_plain = self.given or self.converter == "Plain" or self.granularity != LOGICAL
        is_converted = {self.source_transform, self.sink_transform} & {"cast", "unix"}
        is_unnamed = self.options.keys() & {"connect.meta.data", "vltava.timestamps.as.strings"}
        return not (is_plain or is_converted or is_unnamed)


PINNED = [
    Chain("timestamptz", "timestamptz", "UTC", "Europe/Prague", ISO, "Plain", refused=[]),
    Chain("timestamptz", "timestamptz", "UTC", "Europe/Prague", converter="Json", source_transform="cast", refused=[]),
    Chain("timestamptz", "timestamp", "Asia/Kolkata", "Europe/Prague", refused=CLOCK_CHANGES[3:4]),
    Chain("timestamp", "timestamp", "Europe/Prague", "Europe/Prague", refused=CLOCK_CHANGES[:1]),
    Chain("timestamp", "timestamptz", "UTC", "Australia/Lord_Howe", ISO, refused=CLOCK_CHANGES[2:3]),
    Chain("timestamptz", "timestamptz", granularity=LONG, given=avro("timestamp-nanos"), refused=[]),
    Chain("timestamp", "timestamp", "UTC", "Asia/Kolkata", LONG, given=avro("local-timestamp-micros"), refused=[]),
    Chain("timestamptz", "timestamptz", granularity=LONG, given=avro("timestamp-micros"), sink_transform="timestamp",
          refused=[]),
    Chain("date", "date", given=avro("timestamp-millis"), refused=[]),
    Chain("timestamptz", "timestamp", "UTC", "Asia/Kolkata", converter="Protobuf", given="google.type.Date"),
    Chain("float8", "numeric(22,2)", converter="Protobuf", given="float"),
    Chain("bigint", "bigint", given="double", refused=[str(2**53 + 1), str(2**60)]),
    Chain("bytea", "bytea", given="string", refused=["\\xff00"]),
    Chain("text", "bytea", converter="Protobuf", given="bytes", refused=[]),
    Chain("timestamp", "timestamp", precision="nanoseconds", is_listed=True, refused=[]),
    Chain("timestamp", "timestamp", precision="adaptive", source_transform="timestamp", refused=[]),
    Chain("timestamp", "timestamp", precision="adaptive", given=avro("timestamp-nanos"), refused=[]),
    Chain("date", "date", precision="adaptive", given=avro("timestamp-millis"), refused=[]),
    Chain("date", None, converter="Protobuf", precision="adaptive", refused=[]),
    Chain("timestamp", None, "UTC", "Asia/Kolkata", converter="Protobuf", precision="adaptive", refused=[]),
    Chain("timestamptz", None, converter="Protobuf", precision="adaptive", refused=[]),
    Chain("timestamp", "timestamp", "UTC", "Asia/Kolkata", converter="Protobuf", precision="isostring", refused=[]),
    Chain("timestamp", "timestamp", "UTC", "Asia/Kolkata", converter="Plain", precision="isostring", refused=[]),
    Chain("timestamp", "timestamptz", "UTC", "Asia/Kolkata", given="string", precision="isostring", refused=[]),
]


def draw_chain(rng):
    index = rng.choice([0, 0, 0, 1, 2])
    family = [TIMES, NUMBERS, STRINGS][index]
    chain = Chain(rng.choice(family), "bytea" if family is STRINGS else rng.choice(family), *rng.choices(ZONES, k=2))
    chain.granularity = rng.choice([LOGICAL, LOGICAL, LONG, ISO])
    if rng.random() < 0.5:
        chain.precision, chain.granularity, chain.source_zone = rng.choice(PRECISIONS), LOGICAL, "UTC"
    chain.converter = rng.choice(["Json", "Plain", "Avro", *GIVEN, "Protobuf"])
    chain.options = {name: value for name, value in OPTIONS[chain.converter].items() if rng.random() < 0.25}
    if chain.converter in GIVEN and rng.random() < 0.5:
        chain.given = rng.choice(GIVEN[chain.converter][index])
    # TimestampConverter must be told the unit of a plain integer, and the format of a string.
    is_string = chain.granularity == ISO or chain.precision == "isostring"
    has_unit = family is TIMES and not is_string and not (chain.precision and chain.column == "timestamptz")
    casts = [] if family is STRINGS else ["cast"]
    chain.source_transform = rng.choice([None, "flatten", *casts, *(["timestamp", "unix"] if has_unit else [])])
    if family is TIMES and chain.converter == "Avro" and "timestamp" in str(chain.given):
        chain.sink_transform = rng.choice([None, "timestamp", "unix", "cast"])
    if family is not STRINGS and chain.keeps_type():
        chain.target = rng.choice([chain.target, None])
        chain.is_listed = has_unit and rng.random() < 0.3
    return chain


def draw_values(rng, chain):
    if chain.column in NUMBERS:
        wholes = [0, -7, 2**24 + 1, 2**53 + 1, 2**60, rng.getrandbits(40)]
        fractions = ["0.5", "-0.1", f"{rng.getrandbits(30)}.25", "12345678901234567.89"]
        return [*map(str, wholes), *([] if chain.column == "bigint" else fractions)]
    if chain.column in STRINGS:
        words = ["", "café", "YWJj", "ž😀"]
        return words if chain.column == "text" else ["\\xff00", *("\\x" + word.encode().hex() for word in words)]
    # These stages are asked for milliseconds.
    is_coarse = chain.precision == "connect" if chain.precision else chain.granularity == LOGICAL
    is_coarse |= "timestamp" in (chain.source_transform, chain.sink_transform)
    drawn = [datetime(1960, 1, 1) + timedelta(milliseconds=rng.randrange(2 * 10**12)) for _ in range(3)]
    fine = [] if is_coarse else ["2026-07-01 12:00:00.123456", "1969-12-31 23:59:59.999999"]
    return [*CLOCK_CHANGES, "2026-07-01 00:00", *map(str, drawn), *fine]


def is_equal(chain, original, copy):
    """Compares two values as PostgreSQL prints them in UTC."""
    if chain.column in NUMBERS:
        return Decimal(original) == Decimal(copy)
    if chain.column in STRINGS:
        return copy == (original if chain.column == "bytea" else "\\x" + original.encode().hex())
    original, copy, sink_zone = *map(datetime.fromisoformat, (original, copy)), ZoneInfo(chain.sink_zone)

    def has_local_time():
        return original == (copy.astimezone(sink_zone).replace(tzinfo=None) if copy.tzinfo else copy)

    def has_instant(instant):
        if chain.target != "timestamp":
            return instant == copy.replace(tzinfo=UTC)
        # PostgreSQL reads a repeated local time as the later instant.
        is_read_back = copy.replace(tzinfo=sink_zone, fold=1).astimezone(UTC) == instant
        return instant.astimezone(sink_zone).replace(tzinfo=None) == copy and is_read_back

    is_given_local = any(word in str(chain.given).lower() for word in ("local-timestamp", "date"))
    if chain.column == "timestamptz" and is_given_local:
        # The source's zone is the one whose local time the schema asks for.
        local = original.astimezone(ZoneInfo(chain.source_zone)).replace(tzinfo=None)
        is_utc, original = local == original.replace(tzinfo=None), local
        return is_utc and has_local_time()
    if chain.column == "timestamptz":
        return has_instant(original)
    if chain.column == "timestamp" and chain.precision == "isostring":
        # Debezium ends the text with Z. Without the name of its type, it is the same as that of a timestamptz.
        return has_local_time() if chain.keeps_name() or is_given_local else has_instant(original.replace(tzinfo=UTC))
    # Debezium's own types are local times, which other stages take to be in UTC.
    is_converted = chain.given or chain.is_listed or chain.source_transform in ("timestamp", "unix")
    if chain.column == "timestamp" and chain.precision not in (None, "connect") and not is_converted:
        return has_local_time()
    if chain.column == "date" or (chain.precision and (chain.given or chain.precision == "connect")):
        return has_local_time() or has_instant(original.replace(tzinfo=UTC))
    if chain.granularity == ISO or is_given_local:
        return has_local_time()
    source_zone = ZoneInfo(chain.source_zone)
    instant = original.replace(tzinfo=source_zone, fold=1).astimezone(UTC)
    return instant.astimezone(source_zone).replace(tzinfo=None) == original and has_instant(instant)


def given_schema(chain):
    if chain.converter == "Avro":
        fields = [{"name": "id", "type": "int"}, {"name": "v", "type": chain.given}]
        return {"schema": json.dumps({"type": "record", "name": "Row", "fields": fields})}
    if chain.converter == "Protobuf":
        imports = 'import "google/protobuf/timestamp.proto"; import "google/type/date.proto";'
        text = f'syntax = "proto3"; {imports} message Row {{ int32 id = 1; {chain.given} v = 2; }}'
        return {"schemaType": "PROTOBUF", "schema": text}
    properties = {"id": {"type": "integer"}, "v": chain.given}
    return {"schemaType": "JSON", "schema": json.dumps({"type": "object", "properties": properties})}


def stages(chain, registry_url, zone, transform):
    """The settings that a source and a sink share."""
    if chain.converter in GIVEN:
        options = {"schema.registry.url": registry_url, "latest.compatibility.strict": "false"}
        options |= {"auto.register.schemas": "false", "use.latest.version": "true"} if chain.given else {}
    else:
        options = {"schemas.enable": chain.converter == "Json", "decimal.format": "NUMERIC"}
    settings = {f"value.converter.{name}": value for name, value in (options | chain.options).items()}
    settings["value.converter"] = chain.converter if chain.converter in GIVEN else "Json"
    if transform:
        settings |= {"transforms": "t"} | {f"transforms.t.{key}": value for key, value in TRANSFORMS[transform].items()}
    return settings | {"db.timezone": zone, "errors.tolerance": "all"}


def chain_source(database, name, chain, registry_url):
    shared = stages(chain, registry_url, chain.source_zone, chain.source_transform)
    if not chain.precision:
        reading = source(database, name, mode="bulk", poll_interval_ms=10**7, timestamp_granularity=chain.granularity)
        return reading | shared
    del shared["db.timezone"]
    return capture(database, name, shared | {
        "table.include.list": f"public.{name}",
        "publication.name": name,
        "publication.autocreate.mode": "filtered",
        "time.precision.mode": chain.precision,
        "transforms": "row,t" if chain.source_transform else "row",
        "transforms.row.type": "ExtractNewRecordState",
    })


def chain_sink(database, name, chain, registry_url):
    settings = sink(database, name, topics=chain.topic(name), table_name_format=f"{name}_copy", auto_create=True)
    if chain.is_listed:
        settings |= {"timestamp.fields.list": "v", "timestamp.precision.mode": "seconds"}
    return settings | stages(chain, registry_url, chain.sink_zone, chain.sink_transform)


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with running(Cluster(tmp_path_factory.mktemp("chains"), 1, **SETTINGS, **SHORT_REBALANCE_DELAY)) as cluster:
        yield cluster


def run(worker, connectors, counts):
    """The statuses of the tasks, once each has taken its count of records."""

    def finished(name, count):
        task = worker.task(name)
        assert task["state"] != "FAILED", task
        return task["records"] + task["skipped_records"] >= count and task

    for connector in connectors:
        worker.create(connector)
    names = [connector["name"] for connector in connectors]
    for name, count in zip(names, counts, strict=True):
        wait_for(name, lambda name=name, count=count: finished(name, count), TIMEOUT)
    # A sink reports its gaps when it commits, and a stop makes it commit.
    for name in names:
        assert worker.call("PUT", f"/connectors/{name}/pause")[0] == 202
    return [worker.task(name) for name in names]


@pytest.mark.long
@pytest.mark.parametrize("batch", range(11))
def test_a_chain_ends_equal_or_refused(make_worker, cluster, database, batch):
    rng, registry = random.Random(f"{SEED} {batch}"), Registry(cluster.brokers[0])
    drawn = [*([] if batch else PINNED), *(draw_chain(rng) for _ in range(40 if batch else 6))]
    chains = {f"chain_{batch}_{number}": chain for number, chain in enumerate(drawn)}
    values = {name: draw_values(rng, chain) for name, chain in chains.items()}
    statements, sources, sinks = [], [], []
    for name, chain in chains.items():
        rows = ", ".join(f"({number}, '{value}')" for number, value in enumerate(values[name]))
        statements.append(f"""CREATE TABLE {name} (id int PRIMARY KEY, v {chain.column} NOT NULL);
            INSERT INTO {name} VALUES {rows};""")
        if chain.target:
            statements.append(f"CREATE TABLE {name}_copy (id int, v {chain.target});")
        if chain.given:
            registry.register(f"{chain.topic(name)}-value", given_schema(chain))
        url = cluster.brokers[0].registry_url
        sources.append(chain_source(database, name, chain, url))
        sinks.append(chain_sink(database, name, chain, url))
    database.sql("\n".join(statements))

    worker = make_worker().start()
    produced = run(worker, sources, map(len, values.values()))
    written = run(worker, sinks, [task["records"] for task in produced])

    for name, chain in chains.items():
        if not chain.target:
            created = database.sql(f"SELECT pg_typeof((SELECT v FROM {name}_copy LIMIT 1))")
            chain.target = CREATED.get(created, created)
            assert chain.target in (TIMES if chain.column in TIMES else NUMBERS), f"{name}: {chain}"
    copies = {name: {} for name in chains}
    selects = [f"SELECT '{name}', id, a.v, b.v FROM {name} a JOIN {name}_copy b USING (id);" for name in chains]
    for line in database.sql("\n".join(selects)).splitlines():
        name, number, *pair = line.split("|")
        copies[name][int(number)] = pair
    problems = []
    for (name, chain), task in zip(chains.items(), written, strict=True):
        changed = [pair for pair in copies[name].values() if not is_equal(chain, *pair)]
        refused = [value for number, value in enumerate(values[name]) if number not in copies[name]]
        if changed or chain.refused not in (None, refused) or len(copies[name]) != task["records"]:
            problems.append(f"{name}: {chain} changed {changed} and refused {refused}")
    assert not problems, "\n".join(problems)
    arrived, total = sum(map(len, copies.values())), sum(map(len, values.values()))
    print(f"{arrived} of {total} values arrived")
    assert arrived > total / 4, "refusing everything is no success"
