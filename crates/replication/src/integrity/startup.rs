//! The verdict on a log at start-up, from its directory's marker files and from its recovery.
//!
//! Reporting a log as complete by mistake can lose committed records. The opposite mistake only delays an election, so
//! every unclear case counts against the log. No verdict can detect flushed data that a disk loses without a trace.

/// What a log directory's files say about all its logs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct DirectoryFacts {
    /// The last run left a clean-shutdown marker that [counts](DirectoryFacts::accepts_clean_shutdown).
    pub is_clean_shutdown: bool,
    /// The last run acknowledged only flushed records.
    pub has_flushed_marker: bool,
    /// A write or flush has failed, so the page cache may hold what the disk lacks.
    pub has_failure_marker: bool,
    pub has_damaged_journal: bool,
    /// A checkpoint file is malformed, so it is unknown what was committed and flushed.
    pub has_damaged_checkpoint: bool,
    /// The list of possibly incomplete logs is lost or cannot be written, or a directory that is missing may have newer
    /// copies. Any log may have been reset, or have missed tombstones.
    pub lacks_marks: bool,
    /// The logs may have continued in another directory, or are from a release that kept no marks.
    pub may_be_stale: bool,
}

/// What recovery found in one log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct LogFacts {
    /// The log ends below its checkpointed recovery point or high watermark.
    pub has_lost_end: bool,
    /// Flushed records are missing or corrupt within the log.
    pub has_hole: bool,
    /// An earlier run has marked the log as corrupt.
    pub is_hole_known: bool,
    /// The log starts above its checkpointed log start offset.
    pub has_lost_start: bool,
    /// Invalid bytes followed the last valid batch.
    pub has_torn_tail: bool,
}

/// The fact behind a part of a [`Verdict`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Cause {
    LostEnd,
    NewHole,
    KnownHole,
    LostStart,
    TornTail,
    LostMarks,
    StaleDirectory,
    UnflushedWrites,
    DamagedJournal,
    DamagedCheckpoint,
}

/// What a start concludes about one log. Each field has the gravest cause, or `None` if it does not apply.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Verdict {
    /// The log may lack records that this replica acknowledged. It is marked until the replica is in sync again.
    pub possibly_incomplete: Option<Cause>,
    /// The log lacks flushed records above its start. It keeps its recovery point as evidence, and replaces no other copy.
    pub corrupt: Option<Cause>,
    /// The broker registers as after an unclean shutdown, whatever its markers say.
    pub unclean: Option<Cause>,
    /// The disk is older than the last run. The controller counts it as damaged, and the log's high watermark is not used.
    pub outdated: Option<Cause>,
}

impl Verdict {
    #[must_use]
    pub fn of(directory: DirectoryFacts, log: LogFacts) -> Self {
        const Y: bool = true;
        const N: bool = false;
        let crashed = !directory.is_clean_shutdown;
        // A known hole is no evidence about the last shutdown, and a last copy may stay corrupt for a long time.
        // A lost start costs no record at the end, and elections and leaders handle it by `missing_below`.
        #[rustfmt::skip]
        let table = [
            // cause                   applies if                                    incomplete, corrupt, unclean, outdated
            (Cause::LostEnd,           log.has_lost_end,                             [Y, Y, Y, Y]),
            (Cause::NewHole,           log.has_hole && !log.is_hole_known,           [Y, Y, Y, N]),
            (Cause::KnownHole,         log.has_hole && log.is_hole_known,            [Y, Y, N, N]),
            (Cause::LostStart,         log.has_lost_start,                           [N, N, Y, N]),
            (Cause::TornTail,          log.has_torn_tail,                            [Y, N, N, N]),
            (Cause::LostMarks,         directory.lacks_marks,                        [Y, N, N, N]),
            (Cause::StaleDirectory,    directory.may_be_stale,                       [Y, N, N, N]),
            (Cause::UnflushedWrites,   crashed && !directory.has_flushed_marker,     [Y, N, N, N]),
            (Cause::DamagedJournal,    crashed && directory.has_damaged_journal,     [Y, N, N, N]),
            (Cause::DamagedCheckpoint, crashed && directory.has_damaged_checkpoint,  [Y, N, N, N]),
        ];
        let first_in = |column: usize| table.iter().find(|(_, applies, row)| *applies && row[column]).map(|row| row.0);
        let [possibly_incomplete, corrupt, unclean, outdated] = [0, 1, 2, 3].map(first_in);
        assert!(corrupt.is_none() || possibly_incomplete.is_some(), "a corrupt log is never reported as complete");
        assert!(outdated.is_none() || unclean.is_some(), "an outdated disk is compared before it leads");
        Self { possibly_incomplete, corrupt, unclean, outdated }
    }
}

impl DirectoryFacts {
    /// Whether a clean-shutdown marker would prove that the logs need no recovery.
    #[must_use]
    pub const fn accepts_clean_shutdown(self) -> bool {
        !self.has_failure_marker && !self.has_damaged_checkpoint
    }
}
