//! The source offset, in Debezium's format. Debezium ignores the fields that start with `vltava_`.
//!
//! The positions of changes are neither unique nor ordered across transactions. So an offset names the end of the
//! complete transactions, and the last change of the one after them.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use anyhow::Context as _;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::Offsets;

/// A position in the WAL.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Lsn(pub(super) u64);

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Offset {
    pub(super) progress: Progress,
    /// Present until the snapshot is complete.
    pub(super) cursor: Option<Cursor>,
    /// Absent if Debezium wrote the offset.
    pub(super) history: Option<History>,
    /// The events of the incomplete transaction for each table, if a replay might count others.
    pub(super) counts: Option<Vec<(String, i64)>>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Progress {
    /// All transactions whose commit record starts before this position are complete.
    pub(super) end: Lsn,
    pub(super) time_us: i64,
    pub(super) partial: Option<Partial>,
}

/// The last message that was handled of an incomplete transaction. Within a transaction, positions never decrease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Partial {
    pub(super) transaction: u32,
    pub(super) lsn: Lsn,
    /// How many changes at `lsn` were handled. The rows of a `COPY` share positions.
    pub(super) count: u64,
    pub(super) kind: MessageKind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub(super) enum MessageKind {
    Begin,
    Insert,
    Update,
    Delete,
    Truncate,
    Message,
    #[serde(other)]
    Commit,
}

/// How far the snapshot has come. It reads tables in the order of their OIDs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Cursor {
    pub(super) table: u32,
    /// The last row that was read of `table`.
    pub(super) last: Option<Bound>,
    /// Whether the topics hold no row beyond the cursor. Only transactions ensure that.
    pub(super) is_exact: bool,
    /// The tables that are an exception to that.
    pub(super) streamed: BTreeSet<u32>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Bound {
    /// A checksum of the order's definition.
    pub(super) order: u32,
    pub(super) key: Vec<String>,
    /// Earlier keys that count as unread, because unread rows have moved to them.
    pub(super) moved: BTreeSet<Vec<String>>,
}

/// The WAL to which positions refer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct History {
    /// The server's system identifier and the database's OID.
    pub(super) database: String,
    pub(super) timeline: u32,
}

#[derive(Default, Serialize, Deserialize)]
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
    vltava_database: Option<String>,
    vltava_timeline: Option<u32>,
    vltava_event_counts: Option<String>,
    vltava_snapshot_table: Option<u32>,
    vltava_snapshot_order: Option<u32>,
    /// JSON in a string, because Kafka allows only primitives in an offset.
    vltava_snapshot_key: Option<String>,
    vltava_snapshot_moved: Option<String>,
    vltava_snapshot_streamed: Option<String>,
    vltava_snapshot_exact: Option<bool>,
}

impl Offset {
    pub(super) fn read(offsets: &Offsets, server: &str) -> anyhow::Result<Option<Self>> {
        let parse = |value| Self::from_stored(Stored::deserialize(value)?);
        offsets.get(&json!({"server": server})).map(parse).transpose().context("invalid offset")
    }

    pub(super) fn to_offsets(&self, server: &str) -> Offsets {
        let mut value = json!(self.to_stored());
        value.as_object_mut().expect("a struct").retain(|_, field| !field.is_null());
        let mut offsets = Offsets::default();
        offsets.insert(json!({"server": server}), value);
        offsets
    }

    fn from_stored(stored: Stored) -> anyhow::Result<Self> {
        // A change precedes its own commit, and every earlier commit is complete, so its position is an end too.
        let end = stored.lsn_commit.max(stored.lsn_proc).unwrap_or(stored.lsn);
        let partial = match (stored.transaction, stored.lsn_proc, stored.kind) {
            (Some(transaction), Some(lsn), Some(kind)) if kind != MessageKind::Commit => {
                let count = stored.lsn_events_processed.unwrap_or((kind == MessageKind::Message).into());
                Some(Partial { transaction: transaction as u32, lsn, count, kind })
            }
            _ => None,
        };
        let is_in_snapshot = stored.snapshot.is_some_and(|kind| kind == "INITIAL" || kind == true)
            && stored.snapshot_completed != Some(true)
            && stored.last_snapshot_record != Some(true);
        let key = stored.vltava_snapshot_key.as_deref().map(vltava_json::from_str).transpose()?;
        let moved = vltava_json::from_str(stored.vltava_snapshot_moved.as_deref().unwrap_or("[]"))?;
        let cursor = Cursor {
            table: stored.vltava_snapshot_table.unwrap_or(0),
            last: stored.vltava_snapshot_order.zip(key).map(|(order, key)| Bound { order, key, moved }),
            is_exact: stored.vltava_snapshot_exact == Some(true),
            streamed: vltava_json::from_str(stored.vltava_snapshot_streamed.as_deref().unwrap_or("[]"))?,
        };
        let history = stored.vltava_database.zip(stored.vltava_timeline);
        Ok(Self {
            progress: Progress { end, time_us: stored.ts_usec.unwrap_or(0), partial },
            cursor: is_in_snapshot.then_some(cursor),
            history: history.map(|(database, timeline)| History { database, timeline }),
            counts: stored.vltava_event_counts.as_deref().map(vltava_json::from_str).transpose()?,
        })
    }

    fn to_stored(&self) -> Stored {
        let (Progress { end, time_us, partial }, cursor) = (self.progress, self.cursor.as_ref());
        let (lsn, last) = (partial.map_or(end, |partial| partial.lsn), cursor.and_then(|cursor| cursor.last.as_ref()));
        Stored {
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
            vltava_database: self.history.as_ref().map(|history| history.database.clone()),
            vltava_timeline: self.history.as_ref().map(|history| history.timeline),
            vltava_event_counts: self
                .counts
                .as_ref()
                .filter(|_| partial.is_some())
                .map(|counts| json!(counts).to_string()),
            vltava_snapshot_table: cursor.map(|cursor| cursor.table),
            vltava_snapshot_order: last.map(|last| last.order),
            vltava_snapshot_key: last.map(|last| json!(last.key).to_string()),
            vltava_snapshot_moved: last.filter(|last| !last.moved.is_empty()).map(|last| json!(last.moved).to_string()),
            vltava_snapshot_streamed: cursor
                .filter(|cursor| !cursor.streamed.is_empty())
                .map(|cursor| json!(cursor.streamed).to_string()),
            vltava_snapshot_exact: cursor.map(|cursor| cursor.is_exact),
        }
    }
}

impl Partial {
    /// Whether `message` is this one or precedes it in the same transaction.
    pub(super) fn includes(self, message: Self) -> bool {
        self.transaction == message.transaction
            && (message.kind == MessageKind::Begin
                || (self.kind != MessageKind::Begin && (message.lsn, message.count) <= (self.lsn, self.count)))
    }
}

impl fmt::Display for Lsn {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{:X}/{:X}", self.0 >> 32, self.0 as u32)
    }
}

impl FromStr for Lsn {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> anyhow::Result<Self> {
        let (high, low) = text.split_once('/').context("not a WAL position")?;
        Ok(Self(u64::from(u32::from_str_radix(high, 16)?) << 32 | u64::from(u32::from_str_radix(low, 16)?)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(value: Value) -> Offset {
        Offset::from_stored(Stored::deserialize(value).unwrap()).unwrap()
    }

    #[test]
    fn debeziums_snapshot_is_complete_only_with_its_last_record() {
        let offset = |is_done| read(json!({"lsn": 7, "txId": 3, "snapshot": "INITIAL", "snapshot_completed": is_done}));
        assert_eq!(offset(false).cursor, Some(Cursor::default()));
        assert_eq!(
            offset(true),
            Offset { progress: Progress { end: Lsn(7), ..Progress::default() }, ..Offset::default() }
        );
    }

    #[test]
    fn a_transaction_that_began_before_the_last_commit_resumes_after_its_last_change() {
        let offset = read(json!({
            "lsn": 5, "lsn_proc": 5, "lsn_commit": 9, "lsn_events_processed": 2, "txId": 3, "messageType": "INSERT"
        }));
        assert_eq!(offset.progress.end, Lsn(9));
        let last = offset.progress.partial.unwrap();
        let includes = |(transaction, lsn, count)| last.includes(Partial { transaction, lsn: Lsn(lsn), count, ..last });
        assert_eq!([(3, 4, 9), (3, 5, 2), (3, 5, 3), (4, 4, 1)].map(includes), [true, true, false, false]);
        assert_eq!(Offset::read(&offset.to_offsets("s"), "s").unwrap(), Some(offset));
    }
}
