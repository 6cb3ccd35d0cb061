//! The records of an item. A first pass finds the outcomes of their transactions, since the indexes may be missing.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use serde::Serialize;
use vltava_cli::console::Console;
use vltava_protocol::batch::{ControlKind, MAX_DECOMPRESSED_BYTES, Record, records};
use vltava_storage::{Salvage, SalvagedBatch};
use vltava_types::{Offset, ProducerId};

pub struct Contents {
    path: PathBuf,
    pub logs: BTreeSet<String>,
    /// The markers of each log and producer. Of consecutive ones with the same outcome, only the last is kept.
    markers: BTreeMap<(String, ProducerId), Vec<Marker>>,
}

/// The offsets that it decides, and their outcome.
type Marker = (Range<Offset>, Transaction);

pub struct StoredRecord {
    pub log: String,
    pub transaction: Option<Transaction>,
    pub record: Record,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Transaction {
    Committed,
    Aborted,
    /// The item has no marker for it, or may have lost that marker.
    Open,
}

impl Contents {
    /// Warns of damaged files.
    pub fn survey(path: &Path, console: &mut Console<'_>) -> anyhow::Result<Self> {
        let mut contents = Self { path: path.to_owned(), logs: BTreeSet::new(), markers: BTreeMap::new() };
        let mut salvage = Salvage::of(path)?;
        // A marker says nothing about the records before a loss, because their own marker may be among the lost batches.
        let mut intact_from = Offset(0);
        for batch in &mut salvage {
            let batch = batch?;
            if batch.follows_loss {
                intact_from = batch.header.base_offset;
            }
            if let Some(outcome) = outcome_of(&batch)? {
                let markers = contents.markers.entry((batch.log.clone(), batch.header.producer_id)).or_default();
                markers.pop_if(|(decided, last)| *last == outcome && decided.start == intact_from);
                markers.push((intact_from..batch.header.base_offset, outcome));
            }
            contents.logs.insert(batch.log);
        }
        for file in salvage.damaged_files() {
            console.complain(format_args!("warning: skipped a corrupt part of {}", file.display()))?;
        }
        Ok(contents)
    }

    /// All but the control records.
    pub fn records(&self) -> anyhow::Result<impl Iterator<Item = anyhow::Result<StoredRecord>>> {
        let batches = Salvage::of(&self.path)?.map(|batch| self.records_of(&batch?));
        Ok(batches.flat_map(|batch| match batch {
            Ok(records) => records.into_iter().map(Ok).collect(),
            Err(error) => vec![Err(error)],
        }))
    }

    fn records_of(&self, batch: &SalvagedBatch) -> anyhow::Result<Vec<StoredRecord>> {
        let SalvagedBatch { log, header, .. } = batch;
        if header.is_control() {
            return Ok(vec![]);
        }
        let transaction = header.is_transactional().then(|| {
            let markers = self.markers.get(&(log.clone(), header.producer_id)).map_or(&[][..], Vec::as_slice);
            let next = markers.partition_point(|(decided, _)| decided.end < header.base_offset);
            let marker = markers.get(next).filter(|(decided, _)| decided.contains(&header.base_offset));
            marker.map_or(Transaction::Open, |(_, outcome)| *outcome)
        });
        Ok(decode(batch)?.into_iter().map(|record| StoredRecord { log: log.clone(), transaction, record }).collect())
    }
}

/// The first and last offset of each log in an item, as far as it can be read.
pub fn offsets(path: &Path) -> BTreeMap<String, (Offset, Offset)> {
    let mut logs = BTreeMap::new();
    for SalvagedBatch { log, header, .. } in Salvage::of(path).into_iter().flatten().map_while(Result::ok) {
        let (first, last) = logs.entry(log).or_insert((header.base_offset, header.base_offset));
        (*first, *last) = (header.base_offset.min(*first), header.next_offset().plus(-1).max(*last));
    }
    logs
}

/// `None` unless the batch is a transaction marker.
fn outcome_of(batch: &SalvagedBatch) -> anyhow::Result<Option<Transaction>> {
    if !batch.header.is_control() {
        return Ok(None);
    }
    Ok(match decode(batch)?.first().and_then(|record| ControlKind::from_key(record.key.as_ref()?)) {
        Some(ControlKind::Commit) => Some(Transaction::Committed),
        Some(ControlKind::Abort) => Some(Transaction::Aborted),
        _ => None,
    })
}

fn decode(batch: &SalvagedBatch) -> anyhow::Result<Vec<Record>> {
    let decoded = records(&batch.bytes, MAX_DECOMPRESSED_BYTES).and_then(Iterator::collect);
    decoded.with_context(|| format!("cannot decode the batch at offset {} of {}", batch.header.base_offset, batch.log))
}
