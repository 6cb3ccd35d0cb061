//! What a connector implements. The worker does the rest: conversion, transforms, offsets, restarts and status.

use std::fmt;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::sync::Arc;

use futures::future::BoxFuture;
use futures::stream::BoxStream;

use crate::format::FormatCheck;
use crate::marker::Destinations;
use crate::redelivery::Recoverable;
use crate::table_sink::TableSink;
use crate::{Config, ConfigError, Offsets, Record, Setting, SinkError};

/// Reads an external system. After an error or a pause, the worker drops the source and creates another one.
pub trait Source: Send + Sized + 'static {
    const SETTINGS: &[Setting];

    /// Validates the settings. Opens nothing: the worker also calls this to answer validation requests.
    fn new(config: &Config) -> Result<Self, ConfigError>;

    /// Receives the committed offsets before the first poll. Opens nothing: this also validates altered offsets.
    fn resume(&mut self, offsets: &Offsets) -> anyhow::Result<()>;

    /// The next records. If there are none, waits briefly and returns an empty batch. Cancelled only before a drop.
    fn poll(&mut self) -> impl Future<Output = anyhow::Result<SourceBatch>> + Send;

    /// Receives, between polls, the offsets that have become durable together with their records. The external system
    /// may then discard what they cover. The last commit before a drop is not reported.
    fn on_commit(&mut self, _offsets: &Offsets) {}

    /// Called when the task stops or fails, if the `committed` offsets cover every record that was sent. Returns changes
    /// to them, which the worker tries to commit.
    fn on_stop(&mut self, _committed: &Offsets) -> Offsets {
        Offsets::default()
    }

    /// Receives the worker's settings, and whether the task runs in exactly-once mode, before the first poll.
    fn attach(&mut self, _worker: &Config, _is_exactly_once: bool) {}

    #[doc(hidden)]
    fn attach_key_check(&mut self, _check: KeyCheck) {}

    /// As `attach_key_check`, for keys whose bytes change with every converter.
    #[doc(hidden)]
    fn attach_key_bytes_check(&mut self, _check: KeyCheck) {}

    #[doc(hidden)]
    fn attach_format_check(&mut self, _check: FormatCheck) {}

    #[doc(hidden)]
    fn attach_destinations(&mut self, _destinations: Arc<dyn Destinations>) {}

    /// What stays of these offsets if they are reset or replaced. It must hold no position.
    #[doc(hidden)]
    fn kept_at_reset(&self, _offsets: &Offsets) -> Offsets {
        Offsets::default()
    }

    /// Measures the bytes of write-ahead log that a database keeps for the connector, also without a task.
    fn retained_wal(&self) -> Option<BoxStream<'static, Option<u64>>> {
        None
    }
}

/// Whether another schema for its keys can disorder the records of a topic, or of an unknown one.
#[doc(hidden)]
pub type KeyCheck = Box<dyn Fn(Option<String>) -> BoxFuture<'static, bool> + Send + Sync>;

/// The result of a poll.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct SourceBatch {
    pub records: Vec<Record>,
    /// The offsets that changed. They must cover every record so far. Records without offsets are committed together
    /// with the next batch that has some.
    pub offsets: Offsets,
    /// See [`SourceBatch::report_gap`].
    pub gaps: Vec<String>,
    /// The worker commits the offsets before it polls again.
    pub needs_commit: bool,
    #[doc(hidden)]
    pub rejections: Vec<Rejection>,
    #[doc(hidden)]
    pub warnings: Vec<String>,
    #[doc(hidden)]
    pub withdrawn_warnings: Vec<String>,
    #[doc(hidden)]
    pub earlier_gaps: Option<(u64, i64, String)>,
    #[doc(hidden)]
    pub withdraws_gaps: bool,
    #[doc(hidden)]
    pub positions: Positions,
    /// The topics whose records have one row for each key, so that they can be compacted. It names each once in a run.
    #[doc(hidden)]
    pub keyed_topics: Vec<Arc<str>>,
}

/// Where a record is in the external system.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Position {
    /// For messages, such as `the line at byte 120 of a.txt`. It must not quote the record.
    pub description: String,
    /// The changed offsets that cover everything before this record, and not the record. If the record stops the task,
    /// the worker delivers the batch up to the last position that has them, and commits them.
    pub resume: Option<Offsets>,
}

/// Input that did not become a record.
#[derive(Debug)]
pub struct Rejection {
    /// How many records of the batch precede it.
    pub index: usize,
    pub position: Position,
    pub cause: String,
    /// Whether `errors.tolerance=all` skips it.
    pub is_tolerable: bool,
}

/// See [`SourceBatch::set_positions`].
#[derive(Default)]
pub struct Positions(Option<Box<dyn Fn(usize) -> Position + Send + Sync + UnwindSafe + RefUnwindSafe>>);

impl SourceBatch {
    /// A source ends a batch once its records reach this size, so that memory does not grow with their width.
    pub const MAX_BYTES: usize = 1 << 20;

    /// Reports input that cannot become a record, after the records pushed so far. `errors.tolerance` decides whether
    /// the worker skips it or stops the task, so the source continues, and `offsets` covers this input too.
    pub fn reject(&mut self, position: Position, cause: impl fmt::Display) {
        let cause = format!("{cause:#}");
        self.rejections.push(Rejection { index: self.records.len(), position, cause, is_tolerable: true });
    }

    /// As [`SourceBatch::reject`], for valid input that waits for a setting. Skipping it would lose whole rows.
    #[doc(hidden)]
    pub fn stop_at(&mut self, position: Position, cause: impl fmt::Display) {
        let cause = format!("{cause:#}");
        self.rejections.push(Rejection { index: self.records.len(), position, cause, is_tolerable: false });
    }

    /// Reports input that is lost and cannot be read again. The worker logs it, counts it and shows it in the status.
    pub fn report_gap(&mut self, description: impl Into<String>) {
        self.gaps.push(description.into());
    }

    /// The worker logs each warning once, and shows it in the status.
    pub fn warn(&mut self, warning: impl Into<String>) {
        self.warnings.push(warning.into());
    }

    /// Removes an earlier warning from the status.
    pub fn withdraw_warning(&mut self, warning: impl Into<String>) {
        self.withdrawn_warnings.push(warning.into());
    }

    /// Reports the gaps that the source has recorded in its offsets, so that the status keeps them across a restart of
    /// the worker. `last_time_ms` counts from 1970.
    pub fn recall_gaps(&mut self, count: u64, last_time_ms: i64, last: impl Into<String>) {
        self.earlier_gaps = Some((count, last_time_ms, last.into()));
    }

    /// Removes the gaps of earlier batches from the status, because they are repaired or acknowledged.
    pub const fn withdraw_gaps(&mut self) {
        self.withdraws_gaps = true;
    }

    /// Gives the position of `records[index]`. The worker asks for few records. Without positions, an
    /// error names the batch's offsets, and a record that stops the task withholds its whole batch.
    pub fn set_positions(
        &mut self,
        position: impl Fn(usize) -> Position + Send + Sync + UnwindSafe + RefUnwindSafe + 'static,
    ) {
        self.positions = Positions(Some(Box::new(position)));
    }
}

impl Position {
    #[must_use]
    pub fn new(description: impl Into<String>, resume: Option<Offsets>) -> Self {
        Self { description: description.into(), resume }
    }
}

impl Positions {
    pub fn get(&self, index: usize) -> Option<Position> {
        self.0.as_ref().map(|position| position(index))
    }
}

impl fmt::Debug for Positions {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Positions").finish_non_exhaustive()
    }
}

/// Writes to an external system. After an error or a pause, the worker drops the sink and creates another one, which
/// receives the records since the last flush again.
pub trait Sink: Send + Sized + 'static {
    const SETTINGS: &[Setting];

    /// Validates the settings. Opens nothing: the worker also calls this to answer validation requests.
    fn new(config: &Config) -> Result<Self, ConfigError>;

    /// Opens the destination, before the first record.
    fn start(&mut self) -> impl Future<Output = anyhow::Result<()>> + Send {
        async { Ok(()) }
    }

    /// Writes records in order.
    fn put(&mut self, records: &[Record]) -> impl Future<Output = Result<(), SinkError>> + Send;

    /// Makes all records written so far durable, also after a failed put. The worker commits their offsets afterwards.
    fn flush(&mut self) -> impl Future<Output = anyhow::Result<()>> + Send {
        async { Ok(()) }
    }

    /// Describes data that was lost since the last call, as [`SourceBatch::report_gap`] does. Called after each flush.
    fn take_gaps(&mut self) -> Vec<String> {
        Vec::new()
    }

    /// Returns the sink itself if it can tell which records its destination has lost.
    fn as_recoverable(&mut self) -> Option<&mut dyn Recoverable> {
        None
    }

    #[doc(hidden)]
    fn as_table_sink(&mut self) -> Option<&mut dyn TableSink> {
        None
    }
}

/// Input that a restart would fail on again. A task whose error is this one stays failed until it is restarted by request.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct InvalidRecord(pub String);
