//! Tells the sink which connector has captured a record.
//!
//! Vltava's change capture writes Debezium's format, which has no field for that. So it signs the one value that is
//! free: the last group of the UUID in the header [`RUN_ID`]. The header survives `ExtractNewRecordState`.

use vltava_connect_api::change_event::{Envelope, has_header};
use vltava_connect_api::{Record, Value};

pub(crate) const RUN_ID: &str = "__debezium.context.runId";
pub(crate) const CONNECTOR_NAME: &str = "__debezium.context.connectorName";
pub(crate) const CONNECTOR: &str = "postgresql";
/// `EventRouter` adds it to each record of an outbox.
const EVENT_ID: &str = "id";

/// The ASCII codes of `vltava`, and of `vltavs` for decimals as strings. Stored records have them, so they never change.
const SIGNED_ENDS: [&str; 2] = ["-766c74617661", "-766c74617673"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Sender {
    /// After a migration, it reads the table again or reports a gap. With `decimal.handling.mode=string`, its decimals
    /// have the schema of text.
    Vltava { has_string_decimals: bool },
    /// Debezium for another database than PostgreSQL.
    OtherDatabase,
    /// Debezium for PostgreSQL, an earlier release, or a connector whose headers are missing.
    Unknown,
}

impl Sender {
    pub(crate) fn of(record: &Record) -> Self {
        let header = |name: &str| {
            let header = record.headers.iter().find(|header| header.key == name.as_bytes())?;
            Some(String::from_utf8_lossy(header.value.as_deref()?))
        };
        // The header's converter may have put quotes or a schema around it.
        let run_id = header(RUN_ID).unwrap_or_default();
        if let Some(index) = SIGNED_ENDS.iter().position(|end| run_id.contains(end)) {
            return Self::Vltava { has_string_decimals: index == 1 };
        }
        let is_other = match Envelope::of(&record.value).and_then(|envelope| envelope.source("connector")) {
            Some(Value::String(name)) => name != CONNECTOR,
            _ => header(CONNECTOR_NAME).is_some_and(|name| !name.contains(CONNECTOR)),
        };
        if is_other { Self::OtherDatabase } else { Self::Unknown }
    }

    /// Whether a value without a schema may be a captured row. An outbox's payload keeps the signature, but is no row.
    pub(crate) fn may_have_flattened(self, record: &Record) -> bool {
        matches!(self, Self::Vltava { .. }) && !has_header(record, EVENT_ID)
    }
}

/// Replaces the last group of a random UUID.
pub(crate) fn sign(uuid: &str, has_string_decimals: bool) -> String {
    let (start, _) = uuid.rsplit_once('-').expect("a UUID has groups");
    start.to_owned() + SIGNED_ENDS[usize::from(has_string_decimals)]
}
