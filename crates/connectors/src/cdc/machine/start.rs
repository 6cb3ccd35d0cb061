//! Decides whether a stored offset can be continued on the database that the connector has reached.

use super::cursor::Cursor;
use super::offset::{Offset, SENDING};
use super::position::{Commit, History, LogicalMessage, Lsn, Progress};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SnapshotMode {
    Initial,
    InitialOnly,
    NoData,
    Always,
    WhenNeeded,
}

/// The settings that the machine's decisions depend on.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Policy {
    pub(crate) snapshot_mode: SnapshotMode,
    /// Whether to continue from a slot that is ahead of the offset.
    pub(crate) trusts_slot: bool,
    pub(crate) is_exactly_once: bool,
    /// Whether every transaction has records for its begin and its end.
    pub(crate) reports_transactions: bool,
    /// Whether a transform may send several tables to one topic.
    pub(crate) merges_topics: bool,
    /// Whether deletes and truncations are both published, if the user has chosen.
    pub(crate) removes_rows: Option<bool>,
}

pub(crate) struct Server {
    pub(crate) history: History,
    /// How far its log has the history of the stored offset's timeline.
    pub(crate) shared_end: Lsn,
    pub(crate) start_us: i64,
    /// A standby may only be behind.
    pub(crate) is_standby: bool,
    pub(crate) slot: SlotPosition,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SlotPosition {
    Missing,
    Invalidated,
    /// Where the slot would start by itself.
    At(Lsn),
}

/// Why the changes after an offset cannot be read.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Loss {
    #[error("the offset belongs to another database: {stored}, and this is {found}")]
    OtherDatabase { stored: String, found: String },
    #[error("the database was restored or replaced: its WAL has the offset's history up to {shared_end}, not {end}")]
    ShortHistory { shared_end: Lsn, end: Lsn },
    #[error("the database was restored or replaced: its WAL lacks the delivered commit at {}", .0.lsn)]
    MissingCommit(Commit),
    #[error("the database was restored or replaced: its WAL lacks the delivered message at {}", .0.end)]
    MissingMessage(LogicalMessage),
    /// An earlier start has found one of the three above.
    #[error("{0}")]
    Recorded(String),
    #[error("the changes after {0} cannot be read: the slot does not exist, as after a failover or an upgrade")]
    SlotMissing(Lsn),
    #[error("the changes after {0} cannot be read: the slot was invalidated, as by max_slot_wal_keep_size")]
    SlotInvalidated(Lsn),
    #[error("the changes after {end} cannot be read: the slot is at {slot}, as it was created anew or read by another")]
    SlotAhead { end: Lsn, slot: Lsn },
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum Refusal {
    #[error(transparent)]
    Lost(Loss),
    #[error("the snapshot is incomplete")]
    IncompleteSnapshot,
}

pub(crate) enum Decision {
    Run(Plan),
    /// Commit this offset, which records a loss, and then decide again.
    Record(Offset),
}

#[derive(Default)]
pub(crate) struct Plan {
    /// Its cursor says where this run's snapshot starts, if it has one.
    pub(crate) offset: Offset,
    /// Whether the offset has a position. Otherwise it gets that of the snapshot or the slot.
    pub(crate) continues: bool,
    /// Whether the position is new, or another program or an operator has stored it. No commit marks it, so the slot must be
    /// moved there before the first record. A slot that is behind it later is from a backup, unless the server has crashed
    /// before its next checkpoint.
    pub(crate) moves_slot: bool,
    /// Whether Debezium wrote the stored offset.
    pub(crate) is_taking_over: bool,
    /// The stream must show this transaction again before anything is delivered.
    pub(crate) unverified: Option<Commit>,
    /// Earlier runs have seen the stream up to here. The offset may have been moved back since.
    pub(crate) seen_end: Lsn,
    /// The offset's `sent_end` after a stop in good order. An earlier run may have sent more than this one.
    pub(crate) sent_end: Lsn,
    /// A loss that the settings accept.
    pub(crate) gap: Option<String>,
}

/// Only a setting allows a gap that is certain.
pub(crate) fn decide(stored: Option<Offset>, server: &Server, policy: Policy) -> Result<Decision, Refusal> {
    let mut decision = choose(stored, server, policy)?;
    if let Decision::Run(Plan { offset, .. }) = &mut decision {
        (offset.history, offset.server_start_us) = (Some(server.history.clone()), Some(server.start_us));
        if !policy.is_exactly_once {
            offset.sent_end = SENDING;
        }
    }
    Ok(decision)
}

fn choose(stored: Option<Offset>, server: &Server, policy: Policy) -> Result<Decision, Refusal> {
    let Some(mut stored) = stored else {
        return Ok(Decision::Run(Plan::anew(Offset::default(), policy, policy.is_exactly_once)));
    };
    let mut plan = match (find_loss(&stored, server), server.slot) {
        (Ok(slot), _) => {
            stored.doubt = check_restart(&mut stored, server, slot).or(stored.doubt);
            Plan::continuing(stored, slot)
        }
        (Err(loss @ Loss::ShortHistory { .. }), _) if !server.is_standby => {
            return Ok(Decision::Record(Offset { loss: Some(loss.to_string()), ..stored }));
        }
        (Err(loss), _) if matches!(policy.snapshot_mode, SnapshotMode::WhenNeeded | SnapshotMode::Always) => {
            let gap = Some(format!("{loss}; a new snapshot follows, which lacks the deletes since then"));
            let offset = Offset { gaps: stored.gaps, began_empty: stored.began_empty, ..Offset::default() };
            return Ok(Decision::Run(Plan { gap, ..Plan::anew(offset, policy, false) }));
        }
        (Err(loss @ Loss::SlotAhead { .. }), SlotPosition::At(slot)) if policy.trusts_slot => {
            let gap = format!("{loss}; the task continues there, because of offset.mismatch.strategy");
            let cursor = stored.cursor.as_ref().map(|_| Cursor::default());
            let offset =
                Offset { progress: Progress::at(slot), sent_end: Lsn(0), server_start_us: None, cursor, ..stored };
            Plan { gap: Some(gap), ..Plan::continuing(offset, slot) }
        }
        (Err(loss), _) => return Err(Refusal::Lost(loss)),
    };
    plan.offset.cursor = match plan.offset.cursor {
        Some(_) if policy.snapshot_mode == SnapshotMode::NoData => return Err(Refusal::IncompleteSnapshot),
        Some(cursor) => Some(Cursor { is_exact: cursor.is_exact && policy.is_exactly_once, ..cursor }),
        None => (policy.snapshot_mode == SnapshotMode::Always).then(Cursor::default),
    };
    Ok(Decision::Run(plan))
}

/// The slot's position, if it can send everything after the offset.
fn find_loss(stored: &Offset, server: &Server) -> Result<Lsn, Loss> {
    let end = stored.progress.end;
    let shared_end = server.shared_end;
    if let Some(history) = stored.history.as_ref().filter(|history| history.database != server.history.database) {
        return Err(Loss::OtherDatabase { stored: history.database.clone(), found: server.history.database.clone() });
    }
    if let Some(loss) = &stored.loss {
        return Err(Loss::Recorded(loss.clone()));
    }
    // A failover may lose the log after the last delivery, but only if the slot is from before the histories parted.
    let has_older_slot = matches!(server.slot, SlotPosition::At(slot) if slot <= shared_end);
    if shared_end < stored.required_end() || (shared_end < end && !has_older_slot) {
        return Err(Loss::ShortHistory { shared_end, end });
    }
    server.slot.check(end)
}

/// A restore can look like a restart, and the log can be verified only up to the slot or the last delivered commit. All
/// tables are in doubt if the topics depend on more.
fn check_restart(stored: &mut Offset, server: &Server, slot: Lsn) -> Option<String> {
    const CAUSE: &str =
        "the database has restarted or failed over, and nothing shows that it has all that was read from it";
    const REMEDY: &str = "if it was restored or has lost transactions, reset the offsets and empty the targets";
    let Progress { end, delivered, .. } = stored.progress;
    let is_sent_ahead = end < stored.sent_end;
    if stored.server_start_us.is_none_or(|start_us| start_us == server.start_us) {
        stored.sent_end = if is_sent_ahead { stored.sent_end.min(server.shared_end) } else { Lsn(0) };
        return None;
    }
    stored.sent_end = Lsn(0);
    if delivered.last.is_none() && slot < delivered.end {
        let gap = format!("{CAUSE}, so changes before {} may be skipped; {REMEDY}", delivered.end);
        return stored.gaps.as_ref().is_none_or(|gaps| gaps.last != gap).then_some(gap);
    }
    let is_read_ahead = slot.max(delivered.last.map_or(Lsn(0), |last| last.lsn)) < stored.read_end;
    (is_sent_ahead || is_read_ahead).then(|| format!("{CAUSE}, so targets may keep undone changes; {REMEDY}"))
}

impl SlotPosition {
    /// Its position, if it can start at `end`.
    pub(crate) fn check(self, end: Lsn) -> Result<Lsn, Loss> {
        match self {
            Self::Missing => Err(Loss::SlotMissing(end)),
            Self::Invalidated => Err(Loss::SlotInvalidated(end)),
            Self::At(slot) if end < slot => Err(Loss::SlotAhead { end, slot }),
            Self::At(slot) => Ok(slot),
        }
    }
}

impl Plan {
    /// For `initial_only`, which reads no log.
    pub(crate) fn without_slot(stored: Option<Offset>) -> Self {
        let continues = stored.is_some();
        let offset = stored.unwrap_or_else(|| Offset { cursor: Some(Cursor::default()), ..Offset::default() });
        Self { continues, ..Self::new(offset) }
    }

    fn new(offset: Offset) -> Self {
        Self { offset, moves_slot: true, ..Self::default() }
    }

    fn anew(offset: Offset, policy: Policy, is_exact: bool) -> Self {
        let cursor = (policy.snapshot_mode != SnapshotMode::NoData).then(|| Cursor { is_exact, ..Cursor::default() });
        Self::new(Offset { cursor, ..offset })
    }

    /// A restored database may have written other transactions at positions that the offset has passed. A slot only
    /// holds confirmations of its own history, so the log is trusted up to the slot, and read again from there.
    fn continuing(mut offset: Offset, slot: Lsn) -> Self {
        let seen_end = offset.progress.end;
        let progress = &mut offset.progress;
        if progress.partial.is_none() {
            progress.end = progress.delivered.end.max(slot);
        }
        let unverified = progress.delivered.last.filter(|last| slot <= last.lsn);
        let is_taking_over = offset.history.is_none();
        let sent_end = offset.sent_end;
        let moves_slot = offset.server_start_us.is_none();
        Self { is_taking_over, continues: true, moves_slot, unverified, seen_end, sent_end, ..Self::new(offset) }
    }
}
