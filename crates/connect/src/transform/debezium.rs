//! Debezium's transforms. Each passes on the values that are no envelopes, such as heartbeats.

mod json_payload;
mod logical_topic;
mod new_record_state;
mod outbox;

use anyhow::{Context as _, bail};
use vltava_connect_api::{Data, Value, change_event};

pub(super) use logical_topic::LogicalTopicRouter;
pub(super) use new_record_state::ExtractNewRecordState;
pub(super) use outbox::EventRouter;

fn is_envelope(data: &Data) -> bool {
    data.schema.as_deref().is_some_and(change_event::is_envelope)
}

/// Null if there is no such field.
fn field<'a>(of: &'a Value, name: &str) -> &'a Value {
    match of {
        Value::Object(fields) => fields.get(name).unwrap_or(&Value::Null),
        _ => &Value::Null,
    }
}

/// Leaves null in the field's place.
fn take_field(of: &mut Value, name: &str) -> Value {
    match of {
        Value::Object(fields) => fields.get_mut(name).map(std::mem::take).unwrap_or_default(),
        _ => Value::Null,
    }
}

/// The string in the field that `route.by.field` names.
fn route<'a>(row: &'a Value, name: &str) -> anyhow::Result<Option<&'a str>> {
    let Value::Object(fields) = row else { bail!("the envelope has no row") };
    match fields.get(name).with_context(|| format!("the row has no field {name:?}; change route.by.field"))? {
        Value::Null => Ok(None),
        Value::String(text) => Ok(Some(text)),
        other => bail!("route.by.field must name a string, not {}", other.type_name()),
    }
}
