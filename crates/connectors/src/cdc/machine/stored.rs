//! The stored form of an offset, which is Debezium's. Debezium ignores the fields that start with `vltava_`.
//!
//! Kafka allows only primitives in an offset, so structured fields are JSON in a string.

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use vltava_connect_api::format::Format;

use super::backfill::Backfills;
use super::cursor::{Bound, Cursor};
use super::offset::{Offset, SharedTables};
use super::position::{Delivered, History, Lsn, MessageKind, Partial, Progress};
use super::signal::Signal;
use crate::compressed;

#[derive(Debug, thiserror::Error)]
pub(crate) enum OffsetError {
    #[error("invalid offset: {0}")]
    Malformed(#[from] serde_json::Error),
    #[error("invalid offset: {field} is malformed: {cause}")]
    MalformedField { field: &'static str, cause: String },
    #[error("invalid offset: {0} needs {1}")]
    Incomplete(&'static str, &'static str),
}

#[derive(Serialize, Deserialize)]
struct Stored {
    lsn: Lsn,
    lsn_proc: Option<Lsn>,
    lsn_commit: Option<Lsn>,
    lsn_events_processed: Option<u64>,
    #[serde(rename = "txId")]
    transaction: Option<u64>,
    #[serde(rename = "messageType")]
    kind: Option<MessageKind>,
    ts_usec: Option<i64>,
    snapshot: Option<Value>,
    snapshot_completed: Option<bool>,
    last_snapshot_record: Option<bool>,
    incremental_snapshot_collections: Option<String>,
    vltava_database: Option<String>,
    vltava_timeline: Option<u32>,
    vltava_delivered: Option<String>,
    vltava_event_counts: Option<String>,
    vltava_snapshot_table: Option<u32>,
    vltava_snapshot_order: Option<u32>,
    vltava_snapshot_key: Option<String>,
    vltava_snapshot_moved: Option<String>,
    vltava_snapshot_streamed: Option<String>,
    vltava_snapshot_exact: Option<bool>,
    vltava_tables: Option<String>,
    vltava_withheld: Option<String>,
    vltava_new_tables: Option<String>,
    vltava_sightings: Option<String>,
    vltava_backfills: Option<String>,
    vltava_signals: Option<String>,
    vltava_gaps: Option<String>,
    vltava_loss: Option<String>,
    vltava_format: Option<Format>,
    vltava_doubt: Option<String>,
    vltava_began_empty: Option<bool>,
}

#[derive(Serialize, Deserialize)]
struct StoredDelivered {
    /// The offset's position. If that differs, an operator has moved the offset, and it is taken at its word.
    at: Lsn,
    #[serde(flatten)]
    delivered: Delivered,
    read_end: Lsn,
    #[serde(default)]
    sent_end: Lsn,
    server_start_us: Option<i64>,
}

/// A table of Debezium's incomplete incremental snapshot.
#[derive(Deserialize)]
struct Collection {
    #[serde(rename = "incremental_snapshot_collections_id")]
    name: String,
    #[serde(rename = "incremental_snapshot_collections_additional_condition")]
    filter: Option<String>,
}

pub(crate) fn decode(value: &Value) -> Result<Offset, OffsetError> {
    let stored = Stored::deserialize(value)?;
    let history = match (&stored.vltava_database, stored.vltava_timeline) {
        (Some(database), Some(timeline)) => Some(History { database: database.clone(), timeline }),
        (Some(_), None) => return Err(OffsetError::Incomplete("vltava_database", "vltava_timeline")),
        (None, _) => None,
    };
    let end = stored.end();
    let delivered = field::<StoredDelivered>("vltava_delivered", &stored.vltava_delivered)?;
    // Without its database, as after `pg_upgrade`, the offset's commits and files mean nothing.
    let (delivered, read_end, sent_end, server_start_us) =
        match delivered.filter(|it| it.at == end && history.is_some()) {
            Some(stored) => (stored.delivered, stored.read_end, stored.sent_end, stored.server_start_us),
            None => (Progress::at(end).delivered, Lsn(0), Lsn(0), None),
        };
    let tables = stored.vltava_tables.as_deref().map(|text| decode_compressed("vltava_tables", text)).transpose()?;
    Ok(Offset {
        progress: Progress { end, time_us: stored.ts_usec.unwrap_or(0), partial: stored.partial(), delivered },
        read_end,
        sent_end,
        server_start_us,
        cursor: stored.cursor()?,
        counts: field("vltava_event_counts", &stored.vltava_event_counts)?,
        tables: tables.filter(|_| history.is_some()).map(SharedTables::new),
        history,
        withheld: stored.vltava_withheld.as_deref().map(Into::into),
        newcomers: field("vltava_new_tables", &stored.vltava_new_tables)?.unwrap_or_default(),
        sightings: field("vltava_sightings", &stored.vltava_sightings)?.unwrap_or_default(),
        backfills: field("vltava_backfills", &stored.vltava_backfills)?.unwrap_or_default(),
        signals: stored.signals()?,
        gaps: field("vltava_gaps", &stored.vltava_gaps)?,
        format: stored.vltava_format,
        loss: stored.vltava_loss,
        doubt: stored.vltava_doubt,
        began_empty: stored.vltava_began_empty == Some(true),
    })
}

/// The [`Progress::end`] that [`decode`] would give, without the cost of the other fields.
pub(crate) fn decode_end(value: &Value) -> Result<Lsn, OffsetError> {
    Ok(Stored::deserialize(value)?.end())
}

pub(crate) fn encode(offset: &Offset) -> Value {
    let Progress { end, time_us, partial, delivered } = offset.progress;
    let cursor = offset.cursor.as_ref();
    let lsn = partial.map_or(end, |partial| partial.lsn);
    let last = cursor.and_then(|cursor| cursor.last.as_ref());
    let Offset { read_end, sent_end, server_start_us, .. } = *offset;
    let delivered = StoredDelivered { at: lsn.max(end), delivered, read_end, sent_end, server_start_us };
    let mut value = json!(Stored {
        lsn,
        lsn_proc: Some(lsn),
        lsn_commit: Some(end),
        lsn_events_processed: partial.map(|partial| partial.count),
        transaction: partial.map(|partial| partial.transaction.into()),
        kind: Some(partial.map_or(MessageKind::Commit, |partial| partial.kind)),
        ts_usec: Some(time_us),
        snapshot: cursor.map(|_| "INITIAL".into()),
        snapshot_completed: cursor.map(|_| false),
        last_snapshot_record: cursor.map(|_| false),
        incremental_snapshot_collections: None,
        vltava_database: offset.history.as_ref().map(|history| history.database.clone()),
        vltava_timeline: offset.history.as_ref().map(|history| history.timeline),
        vltava_delivered: offset.history.as_ref().map(|_| text(&delivered)),
        vltava_event_counts: offset.counts.as_ref().filter(|_| partial.is_some()).map(text),
        vltava_snapshot_table: cursor.map(|cursor| cursor.table),
        vltava_snapshot_order: last.map(|last| last.order),
        vltava_snapshot_key: last.map(|last| text(&last.key)),
        vltava_snapshot_moved: last.map(|last| &last.moved).filter(|moved| !moved.is_empty()).map(text),
        vltava_snapshot_streamed: cursor.map(|cursor| &cursor.streamed).filter(|it| !it.is_empty()).map(text),
        vltava_snapshot_exact: cursor.map(|cursor| cursor.is_exact),
        vltava_tables: offset.tables.as_ref().map(|tables| tables.encoded(compressed::encode).to_owned()),
        vltava_withheld: offset.withheld.as_deref().map(str::to_owned),
        vltava_new_tables: Some(&offset.newcomers).filter(|newcomers| !newcomers.is_empty()).map(text),
        vltava_sightings: Some(&offset.sightings).filter(|sightings| !sightings.is_empty()).map(text),
        vltava_backfills: Some(&offset.backfills).filter(|backfills| **backfills != Backfills::default()).map(text),
        vltava_signals: Some(&offset.signals).filter(|signals| !signals.is_empty()).map(text),
        vltava_gaps: offset.gaps.as_ref().map(text),
        vltava_loss: offset.loss.clone(),
        vltava_format: offset.format,
        vltava_doubt: offset.doubt.clone(),
        vltava_began_empty: offset.began_empty.then_some(true),
    });
    value.as_object_mut().expect("a struct").retain(|_, field| !field.is_null());
    value
}

/// Reads the signal that `vltava connect snapshot` has stored in a source partition of its own.
pub(crate) fn decode_request(value: &Value) -> Result<Option<Signal>, OffsetError> {
    let kind = String::deserialize(&value["type"])?;
    let data = String::deserialize(&value["data"])?;
    Signal::parse(&kind, &data).map_err(|error| malformed("the signal", error))
}

/// The size of the largest fields.
pub(crate) fn tables_bytes(offset: &Offset) -> usize {
    let withheld = offset.withheld.as_deref().map_or(0, str::len);
    withheld + offset.tables.as_ref().map_or(0, |tables| tables.encoded(compressed::encode).len())
}

impl Stored {
    /// A change precedes its own commit, and every earlier commit is complete, so its position is an end too.
    fn end(&self) -> Lsn {
        self.lsn_commit.max(self.lsn_proc).unwrap_or(self.lsn)
    }

    fn partial(&self) -> Option<Partial> {
        let kind = self.kind.filter(|kind| *kind != MessageKind::Commit)?;
        let count = self.lsn_events_processed.unwrap_or((kind == MessageKind::Message).into());
        Some(Partial { transaction: self.transaction? as u32, lsn: self.lsn_proc?, count, kind })
    }

    fn cursor(&self) -> Result<Option<Cursor>, OffsetError> {
        let is_in_snapshot = match self.snapshot.as_ref().unwrap_or(&Value::Bool(false)) {
            kind if *kind == "INITIAL" || *kind == true => true,
            kind if *kind == "INCREMENTAL" || *kind == "BLOCKING" || *kind == false => false,
            kind => return Err(malformed("snapshot", format!("{kind} is no kind of snapshot"))),
        };
        let moved = field("vltava_snapshot_moved", &self.vltava_snapshot_moved)?.unwrap_or_default();
        let last = match (self.vltava_snapshot_order, field("vltava_snapshot_key", &self.vltava_snapshot_key)?) {
            (Some(order), Some(key)) => Some(Bound { order, key, moved, is_withheld: false }),
            (Some(_), None) => return Err(OffsetError::Incomplete("vltava_snapshot_order", "vltava_snapshot_key")),
            (None, Some(_)) => return Err(OffsetError::Incomplete("vltava_snapshot_key", "vltava_snapshot_order")),
            (None, None) => None,
        };
        if last.is_some() && self.vltava_snapshot_table.is_none() {
            return Err(OffsetError::Incomplete("vltava_snapshot_key", "vltava_snapshot_table"));
        }
        let cursor = Cursor {
            table: self.vltava_snapshot_table.unwrap_or(0),
            last,
            is_exact: self.vltava_snapshot_exact == Some(true),
            streamed: field("vltava_snapshot_streamed", &self.vltava_snapshot_streamed)?.unwrap_or_default(),
        };
        let is_complete = self.snapshot_completed == Some(true) || self.last_snapshot_record == Some(true);
        Ok((is_in_snapshot && !is_complete).then_some(cursor))
    }

    /// The tables of Debezium's incomplete incremental snapshot are read from their start.
    fn signals(&self) -> Result<Vec<Signal>, OffsetError> {
        let mut signals: Vec<Signal> = field("vltava_signals", &self.vltava_signals)?.unwrap_or_default();
        let collections = field("incremental_snapshot_collections", &self.incremental_snapshot_collections)?;
        let execute = |Collection { name, filter }| Signal::execute(name, filter.filter(|filter| !filter.is_empty()));
        signals.extend(collections.into_iter().flat_map(Vec::into_iter).map(execute));
        signals.iter().try_for_each(Signal::check).map_err(|error| malformed("vltava_signals", error))?;
        Ok(signals)
    }
}

pub(crate) fn decode_compressed<T: DeserializeOwned>(field: &'static str, text: &str) -> Result<T, OffsetError> {
    compressed::decode(text).map_err(|error| malformed(field, error))
}

fn text(value: &impl Serialize) -> String {
    serde_json::to_string(value).expect("keys are numbers or strings")
}

fn field<T: DeserializeOwned>(name: &'static str, text: &Option<String>) -> Result<Option<T>, OffsetError> {
    text.as_deref().map(|text| parse(name, text)).transpose()
}

fn parse<T: DeserializeOwned>(field: &'static str, text: &str) -> Result<T, OffsetError> {
    vltava_json::from_str(text).map_err(|error| malformed(field, error))
}

fn malformed(field: &'static str, cause: impl ToString) -> OffsetError {
    OffsetError::MalformedField { field, cause: cause.to_string() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn debeziums_snapshot_is_complete_only_with_its_last_record() {
        let offset = |is_done| {
            decode(&json!({"lsn": 7, "txId": 3, "snapshot": "INITIAL", "snapshot_completed": is_done})).unwrap()
        };
        assert_eq!(offset(false).cursor, Some(Cursor::default()));
        assert_eq!(offset(true), Offset { progress: Progress::at(Lsn(7)), ..Offset::default() });
    }

    #[test]
    fn a_transaction_that_began_before_the_last_commit_resumes_after_its_last_change() {
        let offset = decode(&json!({
            "lsn": 5, "lsn_proc": 5, "lsn_commit": 9, "lsn_events_processed": 2, "txId": 3, "messageType": "INSERT"
        }))
        .unwrap();
        assert_eq!(offset.progress.end, Lsn(9));
        let last = offset.progress.partial.unwrap();
        let includes = |(transaction, lsn, count)| last.includes(Partial { transaction, lsn: Lsn(lsn), count, ..last });
        assert_eq!([(3, 4, 9), (3, 5, 2), (3, 5, 3), (4, 4, 1)].map(includes), [true, true, false, false]);
        assert_eq!(decode(&encode(&offset)).unwrap(), offset);
    }

    #[test]
    fn an_offset_that_an_operator_has_moved_is_taken_at_its_word() {
        let history = Some(History { database: "1/2".into(), timeline: 1 });
        let progress = Progress { end: Lsn(20), ..Progress::at(Lsn(10)) };
        let mut value = encode(&Offset { progress, history, ..Offset::default() });
        assert_eq!(decode(&value).unwrap().required_end(), Lsn(10));
        value["lsn_commit"] = json!(30);
        assert_eq!(decode(&value).unwrap().required_end(), Lsn(30));
    }

    #[test]
    fn malformed_state_is_an_error() {
        for (field, value) in [
            ("messageType", json!("INSRT")),
            ("snapshot", json!("INITAL")),
            ("vltava_database", json!("1/2")),
            ("vltava_snapshot_key", json!("[\"1\"]")),
            ("vltava_snapshot_order", json!(1)),
            ("vltava_delivered", json!("{}")),
            ("vltava_tables", json!("AAAA")),
            ("vltava_new_tables", json!("[")),
            ("vltava_backfills", json!("{}")),
            ("vltava_signals", json!("[{\"type\": \"execute-snapshot\"}]")),
            ("vltava_gaps", json!("1")),
        ] {
            assert!(decode(&json!({"lsn": 1, field: value})).is_err(), "{field}");
        }
    }
}
