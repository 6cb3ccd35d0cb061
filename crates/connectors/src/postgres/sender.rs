//! Tells the sink which connector has captured a record.

use vltava_connect_api::change_event::Envelope;
use vltava_connect_api::{Record, Value, text_fields};

pub(crate) const CONNECTOR_NAME: &str = "__debezium.context.connectorName";
pub(crate) const CONNECTOR: &str = "postgresql";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Sender {
    /// It lists the row's text fields. After a migration, it reads the table again or reports a gap.
    Vltava,
    /// Debezium for another database than PostgreSQL.
    OtherDatabase,
    /// Debezium for PostgreSQL, an earlier release, or a connector whose headers are missing.
    Unknown,
}

impl Sender {
    pub(crate) fn of(record: &Record) -> Self {
        if text_fields::is_captured(&record.headers) {
            return Self::Vltava;
        }
        let header = || record.headers.iter().find(|header| header.key == CONNECTOR_NAME.as_bytes())?.value.as_deref();
        let is_other = match Envelope::of(&record.value).and_then(|envelope| envelope.source("connector")) {
            Some(Value::String(name)) => name != CONNECTOR,
            // The header's converter may have put quotes or a schema around it.
            _ => header().is_some_and(|name| !String::from_utf8_lossy(name).contains(CONNECTOR)),
        };
        if is_other { Self::OtherDatabase } else { Self::Unknown }
    }
}
