//! Everything that a connector keeps between its runs. It is committed as one value, together with the records.
//!
//! Invariant: the topics hold the state at `progress` of exactly those rows that precede the snapshot's cursor. The
//! exceptions are the tables that have a backfill or a gap, and migrations that no survey has shown yet.

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};

use serde::{Deserialize, Serialize};
use vltava_connect_api::format::Format;

use super::backfill::Backfills;
use super::cursor::Cursor;
use super::position::{History, Lsn, Progress};
use super::sightings::Sightings;
use super::signal::Signal;
use super::tables::{Newcomers, Tables};

/// At least once, records precede their offset. Only a run that stops in good order can say how far they reach.
pub(crate) const SENDING: Lsn = Lsn(u64::MAX);

const MAX_GAP_BYTES: usize = 1000;

/// Beyond this many, gaps count as those of all tables.
const MAX_TABLES_WITH_GAPS: usize = 200;

const ALL_TABLES: &str = "all tables";

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Offset {
    pub(crate) progress: Progress,
    /// The rows that were read after the first snapshot's start are from before this position.
    pub(crate) read_end: Lsn,
    /// Changes up to here may have been sent, also if the progress is earlier. [`SENDING`] while a run may send any.
    pub(crate) sent_end: Lsn,
    /// When the server that was read had started. No restore has happened for as long as that stays the same.
    pub(crate) server_start_us: Option<i64>,
    /// Present until the snapshot is complete.
    pub(crate) cursor: Option<Cursor>,
    /// Absent if Debezium wrote the offset.
    pub(crate) history: Option<History>,
    /// The events of the incomplete transaction for each table, if a replay might count others.
    pub(crate) counts: Option<Vec<(String, i64)>>,
    /// Absent before the first survey.
    pub(crate) tables: Option<SharedTables>,
    /// The memory of withheld tables and columns, in its stored form. Absent if the offset's writer kept none.
    pub(crate) withheld: Option<Arc<str>>,
    pub(crate) newcomers: Newcomers,
    pub(crate) sightings: Sightings,
    pub(crate) backfills: Backfills,
    /// They are carried out at the next survey, which knows the tables that they name.
    pub(crate) signals: Vec<Signal>,
    pub(crate) gaps: Option<Gaps>,
    /// Why the database's log cannot be continued. The evidence vanishes as that log grows.
    pub(crate) loss: Option<String>,
    /// Absent if Debezium or an earlier release wrote the offset.
    pub(crate) format: Option<Format>,
    /// Why any table may differ from its topic. The next survey has the tables read again, or else reports this gap.
    pub(crate) doubt: Option<String>,
    /// Whether the connector has begun without offsets or records. Then no reader relies on a topic's keeping all rows.
    pub(crate) began_empty: bool,
}

/// The tables and their stored form. Most offsets of a run have the same.
#[derive(Clone, Debug)]
pub(crate) struct SharedTables(Arc<(Tables, OnceLock<String>)>);

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Gaps {
    pub(crate) count: u64,
    pub(crate) last_time_ms: i64,
    pub(crate) last: String,
    /// The tables that the last gap concerns.
    #[serde(default)]
    tables: BTreeSet<String>,
    #[serde(default)]
    earlier_tables: BTreeSet<String>,
    /// Backfills of these tables repair all the gaps. Empty if they cannot.
    #[serde(default)]
    pub(crate) unread_tables: BTreeSet<String>,
}

impl Offset {
    /// The end of the log that the database must have for the topics to be right.
    pub(crate) fn required_end(&self) -> Lsn {
        let delivered = self.progress.delivered;
        let last_end = delivered.last.map(|last| Lsn(last.lsn.0.saturating_add(1)));
        let ends = [last_end, delivered.message.map(|message| message.end)];
        ends.into_iter().flatten().fold(delivered.end.max(self.read_end), Lsn::max)
    }

    pub(crate) fn tables(&self) -> Option<&Tables> {
        self.tables.as_ref().map(SharedTables::get)
    }

    /// Without `tables`, it concerns the tables that `description` names, or else all. Returns the text for the status.
    pub(crate) fn record_gap(
        &mut self,
        description: &str,
        mut tables: BTreeSet<String>,
        is_repairable: bool,
        time_ms: i64,
    ) -> String {
        if tables.is_empty() {
            let known = self.tables().into_iter().flat_map(|tables| tables.by_id.values());
            let words = BTreeSet::from_iter(description.split(' ').map(|word| word.trim_end_matches([',', ':', ';'])));
            tables.extend(known.map(|state| &state.name).filter(|name| words.contains(name.as_str())).cloned());
        }
        let limit =
            |tables: BTreeSet<_>| if tables.len() > MAX_TABLES_WITH_GAPS { [ALL_TABLES.into()].into() } else { tables };
        let gaps = self.gaps.get_or_insert_default();
        let are_repairable = is_repairable && (gaps.count == 0 || !gaps.unread_tables.is_empty());
        gaps.unread_tables = if are_repairable { limit(&gaps.unread_tables | &tables) } else { BTreeSet::new() };
        gaps.earlier_tables = limit(&gaps.tables | &gaps.earlier_tables);
        gaps.tables = if tables.is_empty() { [ALL_TABLES.into()].into() } else { limit(tables) };
        (gaps.count, gaps.last_time_ms) = (gaps.count.saturating_add(1), time_ms);
        gaps.last = description[..description.floor_char_boundary(MAX_GAP_BYTES)].to_owned();
        gaps.with_earlier(description)
    }
}

impl Gaps {
    /// The status shows only the last gap, which must not hide the tables of the others.
    pub(crate) fn with_earlier(&self, last: &str) -> String {
        match Vec::from_iter(self.earlier_tables.iter().map(String::as_str)).join(", ") {
            earlier if earlier.is_empty() => last.to_owned(),
            earlier => format!("{last} (earlier gaps concern {earlier})"),
        }
    }
}

impl SharedTables {
    pub(crate) fn new(tables: Tables) -> Self {
        Self(Arc::new((tables, OnceLock::new())))
    }

    pub(crate) fn get(&self) -> &Tables {
        &self.0.0
    }

    pub(crate) fn encoded(&self, encode: impl FnOnce(&Tables) -> String) -> &str {
        self.0.1.get_or_init(|| encode(self.get()))
    }
}

impl PartialEq for SharedTables {
    fn eq(&self, other: &Self) -> bool {
        self.get() == other.get()
    }
}

impl Eq for SharedTables {}
