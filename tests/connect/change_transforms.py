"""Configurations of Debezium's transforms, each with a table of its own. A record's header `caseN` selects its case."""

from change_tables import constant

PACKAGE = "io.debezium.transforms"
MODE = "delete.tombstone.handling.mode"
KEEP = "replace.null.with.default=false"

UNWRAP = [
    "",
    f"{MODE}=drop",
    f"{MODE}=delete-to-tombstone add.headers=op,source.table:t",
    f"{MODE}=rewrite replace.null.with.default=true",
    f"{MODE}=rewrite-with-tombstone replace.null.with.default=false add.fields=op,table add.headers=op,db,txId",
    "add.fields=op:o,source.lsn,schema,connector,id,absent add.fields.prefix=x_ add.headers=total_order",
    "add.fields=table add.fields.prefix= add.headers=table add.headers.prefix=",
    f"{MODE}=rewrite replace.null.with.default=false route.by.field=place",
    "drop.fields.header.name=CASE drop.fields.from.key=true",
    "drop.fields.header.name=CASE drop.fields.keep.schema.compatible=false drop.fields.from.key=true",
]

#: Older settings, which Debezium has removed, and the current ones that mean the same.
OLD_UNWRAP = {
    "drop.tombstones=true": f"{MODE}=drop",
    "drop.tombstones=false": f"{MODE}=delete-to-tombstone",
    "delete.handling.mode=none": f"{MODE}=tombstone",
    "delete.handling.mode=rewrite": f"{MODE}=rewrite replace.null.with.default=false",
    "delete.handling.mode=rewrite drop.tombstones=false": f"{MODE}=rewrite-with-tombstone {KEEP}",
}

ROUTER = [
    "ByLogicalTableRouter topic.regex=(.*)[0-9]+ topic.replacement=$1_all",
    "ByLogicalTableRouter topic.regex=.+ topic.replacement=all key.field.name=k "
    "key.field.regex=.*(.) key.field.replacement=s$1",
    "ByLogicalTableRouter topic.regex=.+ topic.replacement=plain key.enforce.uniqueness=false",
]

EXPAND = "table.expand.json.payload=true"
OUTBOX = [
    "route.tombstone.on.empty.payload=true table.field.event.timestamp=at table.op.invalid.behavior=error",
    "route.by.field=type route.topic.regex=(.)(.*) route.topic.replacement=e.$2 table.field.event.key=version",
    "table.field.event.id=type table.field.event.payload=at table.fields.additional.placement=at:header,part:partition",
    "table.fields.additional.placement=type:envelope:kind,id:header:event table.field.event.schema.version=version",
    f"{EXPAND} table.fields.additional.placement=type:envelope,absent:header table.field.additional.missing=ignore",
    f"{EXPAND} table.json.payload.null.behavior=optional_bytes table.json.payload.empty.array.behavior=optional_string",
    EXPAND,
    "",
]

PAYLOADS = [
    '{"a": 1, "b": {"c": 3000000000, "d": [1.5, null], "e": null}, "f": [{"g": true}, {"g": false}], "h": []}',
    '{"mixed": [1, "a"]}',
    '{"nested": [["a"], ["b"]], "ž": "\\n"}',
    "not JSON",
    " ",
    None,
]

CASES = [
    *(f"ExtractNewRecordState {settings}" for settings in [*UNWRAP, *OLD_UNWRAP]),
    *ROUTER,
    *(f"outbox.EventRouter {settings}" for settings in OUTBOX),
]


def case_table(name: str, case: str) -> str:
    if case.startswith("outbox"):
        return f"""CREATE TABLE {name} (id integer PRIMARY KEY, aggregatetype text, aggregateid text, type text,
            payload text, at timestamp, version integer, part integer);"""
    default = "" if "drop.fields" in case else "DEFAULT 'none'"
    return f"""CREATE TABLE {name} (id integer PRIMARY KEY, note text, place text {default});
        ALTER TABLE {name} REPLICA IDENTITY FULL;"""


def case_changes(name: str, case: str) -> str:
    if not case.startswith("outbox"):
        # Debezium routes null by the column's default.
        place = "''" if "route.by" in case else "NULL"
        return f"""INSERT INTO {name} VALUES (1, 'a', 'north'), (2, NULL, {place}); UPDATE {name} SET note = 'b';
            UPDATE {name} SET id = 3 WHERE id = 1; DELETE FROM {name} WHERE id = 2;"""
    rows = [
        f"({index}, 'order', 'k{index}', 'Created', {constant(payload)}, '1999-01-01 00:00:00.123456', 2, 0)"
        for index, payload in enumerate(PAYLOADS)
    ]
    last = f"INSERT INTO {name} VALUES (99, 'last', 'k', 't', 'the end', NULL, 1, 0);" if case == CASES[-1] else ""
    return f"""INSERT INTO {name} VALUES {", ".join(rows)}; UPDATE {name} SET type = 'x' WHERE id = 0;
        DELETE FROM {name} WHERE id = 1; {last}"""


def case_settings(is_java: bool, is_source: bool) -> dict[str, object]:
    settings: dict[str, object] = {
        "transforms": ",".join(f"t{number}" for number in range(len(CASES))),
        "predicates": ",".join(f"p{number}" for number in range(len(CASES))),
    }
    for number, case in enumerate(CASES):
        kind, _, options = case.replace("CASE", f"case{number}").partition(" ")
        options = OLD_UNWRAP.get(options, options) if is_java else options
        settings |= {f"transforms.t{number}.{pair.split('=')[0]}": pair.split("=")[1] for pair in options.split()}
        settings |= {
            f"transforms.t{number}.type": f"{PACKAGE}.{kind}",
            f"transforms.t{number}.predicate": f"p{number}",
            f"predicates.p{number}.type": "org.apache.kafka.connect.transforms.predicates.HasHeaderKey",
            f"predicates.p{number}.name": f"case{number}",
        }
        if kind.startswith("outbox") and not is_source:
            # In a sink, Debezium's router fails without a partition.
            name = f"transforms.t{number}.table.fields.additional.placement"
            settings[name] = f"{settings.get(name, 'id:header')},part:partition"
    return settings
