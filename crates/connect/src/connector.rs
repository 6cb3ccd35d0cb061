//! What a connector implements. The worker does the rest: conversion, transforms, offsets, restarts and status.

use crate::{Config, ConfigError, Offsets, Record, Setting};

/// Reads an external system. After an error or a pause, the worker drops the source and creates another one.
pub trait Source: Send + Sized + 'static {
    const SETTINGS: &[Setting];

    /// Validates the settings. Opens nothing: the worker also calls this to answer validation requests.
    fn new(config: &Config) -> Result<Self, ConfigError>;

    /// Receives the committed offsets before the first poll. Opens nothing: this also validates altered offsets.
    fn resume(&mut self, offsets: &Offsets) -> anyhow::Result<()>;

    /// The next records. If there are none, waits briefly and returns an empty batch. Cancelled only before a drop.
    fn poll(&mut self) -> impl Future<Output = anyhow::Result<SourceBatch>> + Send;
}

/// The result of a poll.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct SourceBatch {
    pub records: Vec<Record>,
    /// The offsets that changed. They must cover every record so far. Records without offsets are committed together
    /// with the next batch that has some.
    pub offsets: Offsets,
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
}

/// Why [`Sink::put`] did not write all records.
#[derive(Debug, thiserror::Error)]
pub enum SinkError {
    /// The records before `index` were written, and that one never can be. `errors.tolerance` applies.
    #[error("record {index} was rejected: {cause:#}")]
    Rejected { index: usize, cause: anyhow::Error },
    /// The destination failed. The task restarts.
    #[error(transparent)]
    Failed(#[from] anyhow::Error),
}

/// Input that a restart would fail on again. A task whose error is this one stays failed until it is restarted by request.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct InvalidRecord(pub String);
