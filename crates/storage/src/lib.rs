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
//! This crate does not know which broker leads a partition, and the caller supplies the high watermark. Batches are
//! stored in their wire format. The caller validates them and assigns their offsets and epochs.
//!
//! Invariant, per log: `log_start_offset <= recovery_point <= log_end_offset`. Everything below the recovery point is
//! on disk, in a segment or in the journal.
//!
//! Each module that must survive a crash opens with its argument: `journal`, `log_dir::loading`, `recovery`,
//! `log_dir::incomplete_logs`, `truncation`, `cleaner::swap` and `relocation`.

mod checked_file;
mod checkpoint;
mod cleaner;
mod compat;
mod config;
mod deletion_guard;
mod epoch_checkpoint;
mod error;
mod flusher;
pub mod import;
mod index;
mod inspection;
mod journal;
mod lazy_file;
mod load_progress;
mod log;
mod log_dir;
mod log_manager;
mod meta_properties;
mod pacer;
mod partition_metadata;
mod partition_name;
mod producer_snapshot;
mod reader;
mod recovery;
mod region;
mod relocation;
mod retention;
mod scan;
mod scrub;
mod segment;
mod segment_list;
mod set_aside;
mod tail;
mod transaction_index;
mod truncation;

pub use checkpoint::OffsetCheckpoint;
pub use cleaner::{
    CleanableRange, CleanedSegment, CleanedUpTo, CleanerOptions, CleaningError, CleaningPass, CleaningStats,
    CleaningStep, LogFacts, OffsetMapLimits, SegmentFacts, cleanable_range, dirtiest,
};
#[allow(deprecated)]
pub use compat::{Rival, Throttle};
pub use config::LogConfig;
pub use deletion_guard::LogCheckpoint;
pub use error::StorageError;
#[cfg(vltava_sim)]
pub use flusher::EARLY_COMMITS;
pub use flusher::{Flush, Flushable, Flusher};
pub use inspection::{Depth, Finding, Inspection, SegmentSummary, Severity, inspect};
pub use journal::{Commit, Journal, LastJournalDir};
pub use load_progress::{LoadProgress, Loading};
pub use log::{Appended, Log, LogOptions, RecoveryCheckpoint, RecoveryPoints};
pub use log_dir::stopped::{StoppedDirectory, StoppedLog};
pub use log_dir::{
    HostedTopics, LoadFailure, LoadedLog, LogDir, Removal, Survey, UnsyncedLog, is_log_file, request_adoption,
};
pub use log_manager::LogManager;
pub use meta_properties::MetaProperties;
pub use pacer::{Job as PacedJob, Pacer};
pub use partition_name::{ParsePartitionNameError, PartitionName};
pub use producer_snapshot::{decode as decode_producers, encode as encode_producers};
pub use reader::{LogReader, ReadLimits, TimestampedOffset};
pub use recovery::RecoveryReport;
pub use region::{FileRegion, WarmRead};
pub use relocation::{Copied, DuplicateLog, FutureLog, is_newer};
pub use retention::{DeletedFile, DeletedSegments};
pub use scrub::SegmentScrub;
pub use segment::SegmentInfo;
pub use set_aside::{
    Redundancy, Salvage, SalvagedBatch, SetAsideItem, SetAsideLimits, SetAsideReason, SetAsideStore, set_aside,
    set_aside_bytes,
};
pub use tail::RecentRecords;
pub use transaction_index::AbortedTransaction;

/// The directory of the metadata quorum's log. It sits beside the partition directories, but is not loaded with them.
pub const METADATA_TOPIC_DIRECTORY: &str = "__cluster_metadata-0";
