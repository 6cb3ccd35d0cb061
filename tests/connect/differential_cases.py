"""The transforms, converters and records that test_differential.py gives to both workers."""

import json
import random
import struct

PACKAGE = "org.apache.kafka.connect"

Settings = dict[str, str]


def chain(text: str, alias: str = "t") -> Settings:
    """Settings from `Class name=value ... | Class ...`. A `~` in a value is a blank."""
    settings: Settings = {}
    steps = [step.split() for step in text.split(" | ") if step]
    for index, (kind, *pairs) in enumerate(steps):
        settings[f"transforms.{alias}_{index}.type"] = f"{PACKAGE}.transforms.{kind}"
        for name, _, value in (pair.partition("=") for pair in pairs):
            settings[f"transforms.{alias}_{index}.{name}"] = value.replace("~", " ")
    return settings | {"transforms": ",".join(f"{alias}_{index}" for index in range(len(steps)))}


def converter(text: str, part: str = "value") -> Settings:
    """Settings from `Class name=value ...`."""
    kind, *pairs = text.split()
    package = {"Json": "json", "String": "storage", "SimpleHeader": "storage"}.get(kind, "converters")
    options = {f"{part}.converter.{name}": value for name, _, value in (pair.partition("=") for pair in pairs)}
    return {f"{part}.converter": f"{PACKAGE}.{package}.{kind}Converter", **options}


def field(name: str, kind: str, **rest: object) -> dict[str, object]:
    return {"field": name, "type": kind, **rest}


SCHEMA = {
    "type": "struct",
    "name": "row",
    "fields": [
        field("id", "int32"),
        field("at", "int64"),
        field("text", "string", optional=True),
        field("digits", "string"),
        field("ratio", "double"),
        field("flag", "boolean"),
        field("kind", "string", optional=True, default="plain"),
        field("tags", "array", items={"type": "int8"}),
        field("inner", "struct", optional=True, fields=[field("a.b", "int16"), field("c", "string", optional=True)]),
    ],
}


def rows(seed: int, count: int) -> list[dict[str, object]]:
    draw = random.Random(seed)
    return [
        {
            "id": draw.randrange(-128, 128),
            "at": draw.choice([1_767_225_600_000, 1_766_880_000_001, draw.randrange(-(10**12), 4 * 10**12)]),
            "text": draw.choice([None, "", 'a "b" \\', "žluťoučký😀"]),
            "digits": str(draw.randrange(-30_000, 30_000)),
            "ratio": draw.choice([0.0, -0.5, 2.75, 1e-5, 12345678.5, draw.randrange(10**6) / 1000]),
            "flag": draw.random() < 0.5,
            "kind": draw.choice([None, "rare"]),
            "tags": [draw.randrange(9) for _ in range(draw.randrange(3))],
            "inner": draw.choice([None, {"a.b": draw.randrange(9), "c": None}, {"a.b": 1, "c": "x"}]),
        }
        for _ in range(count)
    ]


def envelope(schema: object, payload: object) -> bytes:
    return json.dumps({"schema": schema, "payload": payload}).encode()


#: Each seeded row with and without a schema, a string of each kind, and a tombstone.
VALUES = [
    *(envelope(schema, row) for row in rows(1, 8) for schema in (SCHEMA, None)),
    envelope({"type": "string"}, "12"),
    envelope(None, "12"),
    None,
]

ALL_LETTERS = "G~y~yy~YYYY~M~MMM~MMMM~w~W~D~d~F~E~EEEE~u~a~H~k~K~hh~m~s~S~SSSS~z~Z~XXX~'o''clock'"
TIME = "TimestampConverter$Value field=at target.type="

#: Each runs in a sink on all of VALUES.
SINK_CHAINS = [
    "",
    "Cast$Value spec=id:int8,digits:int16,ratio:int64,flag:int32,at:float64,missing:string",
    "Cast$Value spec=id:boolean,digits:float32,ratio:string,flag:string,kind:string,at:string",
    "Cast$Value spec=ratio:float32,flag:float64 replace.null.with.default=false",
    "Cast$Value spec=ratio:boolean",
    "Cast$Value spec=int64",
    "Cast$Value spec=tags:string",
    "Cast$Value spec=text:int32",
    "ExtractField$Value field=kind",
    "ExtractField$Value field=kind replace.null.with.default=false",
    "ExtractField$Value field=missing",
    "ExtractField$Value field=inner.`a.b` field.syntax.version=V2",
    "Flatten$Value",
    "Flatten$Value delimiter=_",
    "HoistField$Value field=all | Flatten$Value delimiter=",
    "HeaderFrom$Value fields=id,inner headers=a,b operation=move",
    "HeaderFrom$Value fields=missing headers=a operation=copy",
    "InsertField$Value partition.field=p! offset.field=o static.field=s static.value=",
    "MaskField$Value fields=id,text,ratio,flag,kind,tags,missing",
    "MaskField$Value fields=id,at,text,ratio replacement=7",
    "MaskField$Value fields=flag replacement=true",
    "MaskField$Value fields=inner",
    "ReplaceField$Value include=id,kind,text exclude=text renames=id:number",
    "ReplaceField$Value include=kind replace.null.with.default=false",
    "HoistField$Value field=all | SetSchemaMetadata$Value schema.name=other schema.version=2",
    f"{TIME}string format={ALL_LETTERS}",
    f"{TIME}Timestamp unix.precision=microseconds | {TIME}string format=yyyy-MM-dd'T'HH:mm:ss.SSSX",
    f"{TIME}Date | {TIME}unix unix.precision=seconds",
    f"{TIME}Time | {TIME}unix unix.precision=nanoseconds",
    f"{TIME}string format=yyyyMMddHHmm | {TIME}unix format=yyyyMMddHHmm",
    "TimestampConverter$Value target.type=unix format=HH",
    "TimestampRouter topic.format=${timestamp}_${topic} timestamp.format=yyyy.MM | InsertField$Value topic.field=t",
    "RegexRouter regex=(.*)-(?<end>.) replacement=${end}$1_ | InsertField$Value topic.field=t",
    "ValueToKey fields=id,missing",
    "DropHeaders headers=a | InsertHeader header=a value.literal=1",
    "Filter",
]

NUMBERS = [struct.pack(kind, 1.5 if kind[1] in "fd" else -2) for kind in (">h", ">i", ">q", ">f", ">d")]

#: Converters of a sink, each with the values that it reads.
SINK_CONVERTERS = {
    **{kind: [*NUMBERS, b"\0", b"\1", b"\2", b"", None] for kind in ("Short", "Integer", "Long", "Float", "Boolean")},
    "Double": [struct.pack(">d", number) for number in (0.1, -1e7, 1e-4, float("inf"), float("nan"))] + [b"\0"],
    "String converter.encoding=ISO-8859-1": [b"\xe9", None],
    "String converter.encoding=UTF-16": ["ž😀".encode(name) for name in ("utf-16", "utf-16-be")],
    "Json schemas.enable=false": [b"1e10", b"[1,null,true]", b'"a"', b"null", b"word", b"{", None],
    'Json schema.content={"type":"struct","fields":[{"field":"a","type":"int8"}]}': [b'{"a":1}', b"{}", None],
}

HOIST = "HoistField$Value field=a"
STRUCT = f'{HOIST} | InsertField$Value static.field=b static.value=x"y | Cast$Value spec=a:float64'
WHEN = "TimestampConverter$Value target.type="
ISO = "format=yyyy-MM-dd'T'HH:mm:ss.SSSXXX"
TIMES = ["2026-01-02T03:04:05.678+01:30", "!2026", "2026-01-02T00:00:00.000Z"]

#: Sources: the transforms, further settings, and the lines. Both workers must skip those that start with `!`.
SOURCES: list[tuple[str, Settings, list[str]]] = [
    ("", {"value.converter.schemas.enable": "false"}, ["inherits the worker's converter"]),
    ("", converter("Json schemas.enable=false"), ["plain"]),
    ("", converter("String converter.encoding=UTF-16"), ["ž😀", ""]),
    ("", converter("String converter.encoding=ISO-8859-1"), ["é"]),
    ("Cast$Value spec=int16", converter("Short"), ["!40000", "!1.5", "-2"]),
    ("Cast$Value spec=int32", converter("Integer"), ["! 1", "+70000"]),
    ("Cast$Value spec=int64", converter("Long"), ["-9223372036854775808"]),
    ("Cast$Value spec=float32", converter("Float"), ["0.1", "!inf", "Infinity"]),
    ("Cast$Value spec=float64", converter("Double"), ["0.1", " 1e300"]),
    ("Cast$Value spec=boolean", converter("Boolean"), ["TRUE", "false"]),
    (STRUCT, {}, ["1e10", "NaN", "0.00001", "-0.0", "12.5"]),
    (STRUCT, converter("String"), ["1e10"]),
    (f"{STRUCT} | HoistField$Value field=o | Flatten$Value | SetSchemaMetadata$Value schema.name=n", {}, ["1"]),
    (f"{STRUCT} | ValueToKey fields=b,a | MaskField$Key fields=a | ReplaceField$Key renames=b:c", {}, ["1"]),
    (f"{STRUCT} | ValueToKey fields=a | ExtractField$Key field=a | Cast$Key spec=int8", {}, ["1"]),
    ("HoistField$Key field=k | InsertField$Key topic.field=t | ReplaceField$Key exclude=k", {}, ["no key"]),
    (f"{STRUCT} | HeaderFrom$Value fields=a,b headers=x,y operation=move | DropHeaders headers=z", {}, ["1e10"]),
    (f"{STRUCT} | HoistField$Value field=o | HeaderFrom$Value fields=o headers=x operation=copy", {}, ["1"]),
    (f"{STRUCT} | HeaderFrom$Value fields=a headers=x operation=copy", converter("Json", "header"), ["1"]),
    (
        "InsertHeader header=a value.literal=300 | InsertHeader header=a value.literal=x",
        converter("Json", "header"),
        ["1"],
    ),
    (
        "InsertHeader header=a value.literal=1.5 | InsertHeader header=b value.literal= | DropHeaders headers=c",
        {},
        ["1"],
    ),
    ("InsertHeader header=a value.literal=1 | DropHeaders headers=a", {}, ["1"]),
    (f"{WHEN}Timestamp {ISO}", {}, TIMES),
    (f"{WHEN}Date {ISO} | {HOIST} | HeaderFrom$Value fields=a headers=x operation=copy", {}, TIMES),
    (f"{WHEN}Time {ISO} | {HOIST} | Cast$Value spec=a:string", {}, TIMES),
    # Kafka drops the zone of midnight.
    (f"{WHEN}Timestamp {ISO} | {HOIST} | Cast$Value spec=a:string", {}, TIMES[:-1]),
    (f"{WHEN}unix format=dd/MMM/yyyy:HH:mm:ss~Z", {}, ["!1/Foo/2026:0:0:0 +0000", "10/oct/2025:13:55:36 -0700"]),
    (
        f"{WHEN}unix format=EEE,~d~MMMM~yy~h:mm~a~z",
        {},
        ["Fri, 2 January 26 12:05 AM GMT", "Fri, 2 Jan 1998 1:05 pm PST"],
    ),
    (f"{WHEN}unix format=yyyy-MM-dd", {}, ["2026-1-2", "2026-01-02T10:00"]),
]

#: Connector settings that both workers must refuse.
INVALID = [
    chain("Cast$Value spec=bytes"),
    chain("Cast$Value spec=int8,a:int8"),
    chain("Cast$Value"),
    chain("ExtractField$Value field=a field.syntax.version=V3"),
    chain("HeaderFrom$Value fields=a headers=a operation=swap"),
    chain("MaskField$Value fields="),
    chain("Missing"),
    chain("RegexRouter regex=( replacement=a"),
    chain("ReplaceField$Value renames=a"),
    chain("TimestampConverter$Value target.type=Instant"),
    converter("Json decimal.format=HEX"),
    converter("Missing"),
    {"errors.tolerance": "some"},
    {"tasks.max": "0"},
    {"topics.regex": ".*"},
]
