//! Lets the simulator inspect every open metadata log, including those of nodes that have not finished starting.

use std::cell::RefCell;
use std::ops::RangeInclusive;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use vltava_types::{DirectoryId, Uuid};

use super::log_store::Shared;
use crate::membership::history::EntryDigest;
use crate::raft::types::{broker_id, term_of};

thread_local! {
    static LOGS: RefCell<Vec<Weak<Mutex<Shared>>>> = const { RefCell::new(Vec::new()) };
}

/// A metadata log as its node sees it.
#[derive(Clone, Debug)]
pub struct ObservedLog {
    pub node_id: u64,
    pub directory_id: DirectoryId,
    pub formation_id: Option<Uuid>,
    pub commit_index: Option<u64>,
    /// Whether the log or its snapshot holds the entry at `commit_index`.
    pub holds_commit_point: bool,
    /// The index, term and payload CRC of each entry that has not been purged.
    pub entries: Vec<(u64, u64, u32)>,
}

pub(crate) fn register(log: &Arc<Mutex<Shared>>) {
    LOGS.with_borrow_mut(|logs| {
        logs.retain(|log| log.strong_count() > 0);
        logs.push(Arc::downgrade(log));
    });
}

/// Clears the registry before another run on this thread.
pub fn forget_all() {
    LOGS.take();
}

/// The logs that were opened on this thread and are still in use, oldest first.
#[must_use]
pub fn logs() -> Vec<ObservedLog> {
    LOGS.with_borrow(|logs| logs.iter().filter_map(Weak::upgrade).map(|log| observe(&log.lock())).collect())
}

/// The node and the indexes of the entries of each of those logs, unless it is empty.
#[must_use]
pub fn retained() -> Vec<(i32, RangeInclusive<u64>)> {
    let indexes = |log: Arc<Mutex<Shared>>| {
        let log = log.lock();
        let first = log.entries.first_key_value()?.0;
        let last = log.entries.last_key_value()?.0;
        Some((broker_id(log.state.node_id).value(), *first..=*last))
    };
    LOGS.with_borrow(|logs| logs.iter().filter_map(Weak::upgrade).filter_map(indexes).collect())
}

fn observe(log: &Shared) -> ObservedLog {
    let committed = log.state.committed;
    let summary = |point: EntryDigest| (point.log_id.index, term_of(&point.log_id), point.crc.unwrap_or_default());
    ObservedLog {
        node_id: log.state.node_id,
        directory_id: log.state.directory_id,
        formation_id: log.state.formation_id,
        commit_index: committed.map(|last| last.index),
        holds_commit_point: committed
            .is_none_or(|last| log.committed(last.index).is_some() || committed <= log.state.purged),
        entries: log.entries.values().map(EntryDigest::of).map(summary).collect(),
    }
}
