//! The schemas of Debezium's records, apart from a table's rows and keys.

use std::sync::Arc;

use vltava_connect_api::{Schema, Type, Value};

use crate::cdc::values::schemas::{enumeration, optional, structure};

const SNAPSHOT_MARKERS: &str = "true,first,first_in_data_collection,last_in_data_collection,last,false,incremental";

pub(crate) fn envelope_schema(name: &str, row: &Schema) -> Schema {
    let rows = [("before", row.clone()), ("after", row.clone())];
    let context = [("source", source_schema()), ("transaction", block_schema()), ("op", string())];
    let times = ["ts_ms", "ts_us", "ts_ns"].map(|name| (name, optional(Type::Int64)));
    structure(name, rows.into_iter().chain(context).chain(times)).with_version(2)
}

pub(crate) fn source_schema() -> Schema {
    let snapshot = enumeration(SNAPSHOT_MARKERS).with_optional(true).with_default(Some(text("false")));
    let fields = [
        ("version", string()),
        ("connector", string()),
        ("name", string()),
        ("ts_ms", long()),
        ("snapshot", snapshot),
        ("db", string()),
        ("sequence", optional(Type::String)),
        ("ts_us", optional(Type::Int64)),
        ("ts_ns", optional(Type::Int64)),
        ("schema", string()),
        ("table", string()),
        ("txId", optional(Type::Int64)),
        ("lsn", optional(Type::Int64)),
        ("xmin", optional(Type::Int64)),
        ("origin", optional(Type::String)),
        ("origin_lsn", optional(Type::Int64)),
    ];
    structure("io.debezium.connector.postgresql.Source", fields)
}

pub(crate) fn block_schema() -> Schema {
    let fields = [("id", string()), ("total_order", long()), ("data_collection_order", long())];
    structure("event.block", fields).with_optional(true)
}

pub(crate) fn collection_schema() -> Schema {
    structure("event.collection", [("data_collection", string()), ("event_count", long())]).with_optional(true)
}

pub(crate) fn message_schemas(content: Schema) -> [Schema; 2] {
    let prefix = || ("prefix", optional(Type::String));
    let message = [prefix(), ("content", content.with_optional(true))];
    let value = [
        ("op", string()),
        ("ts_ms", optional(Type::Int64)),
        ("source", source_schema()),
        ("transaction", block_schema()),
        ("message", structure("io.debezium.connector.postgresql.Message", message)),
    ];
    [
        structure("io.debezium.connector.postgresql.MessageKey", [prefix()]),
        structure("io.debezium.connector.postgresql.MessageValue", value),
    ]
}

pub(crate) fn boundary_schemas() -> [Schema; 2] {
    let value = [
        ("status", string()),
        ("id", string()),
        ("event_count", optional(Type::Int64)),
        ("data_collections", optional(Type::Array(Arc::new(collection_schema())))),
        ("ts_ms", long()),
    ];
    [
        structure("io.debezium.connector.common.TransactionMetadataKey", [("id", string())]),
        structure("io.debezium.connector.common.TransactionMetadataValue", value),
    ]
}

pub(crate) fn heartbeat_schemas() -> [Schema; 2] {
    [
        structure("io.debezium.connector.common.ServerNameKey", [("serverName", string())]),
        structure("io.debezium.connector.common.Heartbeat", [("ts_ms", long())]),
    ]
}

pub(crate) fn string() -> Schema {
    Schema::new(Type::String)
}

fn long() -> Schema {
    Schema::new(Type::Int64)
}

pub(crate) fn text(text: &str) -> Value {
    Value::String(text.to_owned())
}
