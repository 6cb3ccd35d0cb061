//! Partition logs on disk, in Kafka's directory and file layout.
//!
//! - [`Log`] is one partition's log: segments, sparse indexes, leader epochs and producer state, with recovery,
//!   truncation and retention. It is synchronous, and its owner serialises writers. [`LogReader`] reads without the
//!   owner's lock.
//! - [`LogDir`] is one entry of `log.dirs` with its checkpoints. [`LogManager`] holds all of them.
//! - [`Flusher`] makes the dirty logs of a directory durable together (group commit), through the directory's
//!   [`Journal`].
//! - [`Pacer`] makes background work yield to those commits.
//! - [`CleaningPass`] compacts a log.
//! - [`SetAsideStore`] keeps the data that a broker can neither use nor explain.
//! - [`inspect`] checks the files of a stopped broker.
//!
//! Each folder uses only those before it: `file`, `state`, `segment`, `set_aside`, `journal`, `log`, `log_dir`,
//! `offline`.
//!
//! This crate does not know which broker leads a partition, and the caller supplies the high watermark. Batches are
//! stored in their wire format. The caller validates them and assigns their offsets and epochs.
//!
//! Invariant, per log: `log_start_offset <= recovery_point <= log_end_offset`. Everything below the recovery point is
//! on disk, in a segment or in the journal.
//!
//! Each module that must survive a crash opens with its argument: `journal`, `log_dir::loading`, `log::recovery`,
//! `log_dir::incomplete_logs`, `log::truncation`, `log::cleaner::swap` and `log_dir::relocation`.

mod error;
mod file;
mod journal;
mod log;
mod log_dir;
mod offline;
mod segment;
mod set_aside;
mod state;

pub use error::StorageError;
pub use file::names::{METADATA_TOPIC_DIRECTORY, is_log_file};
pub use file::pacer::{Job as PacedJob, Pacer};
pub use file::partition_name::{ParsePartitionNameError, PartitionName};
pub use file::tail::RecentRecords;
pub use journal::{Commit, Journal, LastJournalDir};
pub use log::cleaner::{
    CleanableRange, CleanedSegment, CleanedUpTo, CleanerOptions, CleaningError, CleaningPass, CleaningStats,
    CleaningStep, LogFacts, OffsetMapLimits, SegmentFacts, cleanable_range, dirtiest,
};
pub use log::config::LogConfig;
pub use log::deletion_guard::LogCheckpoint;
pub use log::load_progress::{LoadProgress, Loading};
pub use log::reader::{LogReader, ReadLimits, TimestampedOffset};
pub use log::recovery::RecoveryReport;
pub use log::region::{FileRegion, WarmRead};
pub use log::retention::{DeletedFile, DeletedSegments};
pub use log::scrub::SegmentScrub;
pub use log::snapshots::PendingSnapshot;
pub use log::{Appended, Flush, Log, LogOptions, RecoveryCheckpoint, RecoveryPoints};
pub use log_dir::access::AccessDenied;
#[cfg(vltava_sim)]
pub use log_dir::flusher::EARLY_COMMITS;
pub use log_dir::flusher::{Flushable, Flusher};
pub use log_dir::log_manager::LogManager;
pub use log_dir::relocation::{Copied, DuplicateLog, FutureLog, is_newer};
pub use log_dir::stopped::{StoppedDirectory, StoppedLog};
pub use log_dir::{HostedTopics, LoadFailure, LoadedLog, LogDir, Removal, Survey, UnsyncedLog, request_adoption};
pub use offline::import;
pub use offline::inspection::{Depth, Finding, Inspection, SegmentSummary, Severity, inspect};
pub use offline::returning;
pub use offline::salvage::{Salvage, SalvagedBatch};
pub use segment::SegmentInfo;
pub use segment::transaction_index::AbortedTransaction;
pub use set_aside::{
    Redundancy, SetAsideItem, SetAsideLimits, SetAsideReason, SetAsideStore, set_aside, set_aside_bytes,
};
pub use state::checkpoint::OffsetCheckpoint;
pub use state::meta_properties::MetaProperties;
pub use state::producer_snapshot::{decode as decode_producers, encode as encode_producers};
