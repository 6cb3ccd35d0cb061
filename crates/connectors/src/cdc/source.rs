//! The connector: decides at its start where to continue, and then runs the snapshot and the stream.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, anyhow, ensure};
use futures::stream::BoxStream;
use tokio::time::{Instant, sleep};

use super::catalog::WAL_END;
use super::connection::{Connection, ServerError};
use super::endpoint::Protocol;
use super::events::Events;
use super::monitor::{self, Watchdog};
use super::offset::{Cursor, Lsn, Offset, Progress};
use super::options::{Options, SnapshotMode};
use super::settings::SETTINGS;
use super::slot::{self, Loss, START_OVER, Server, SlotState};
use super::snapshot::{self, Snapshot};
use super::stream::{CatchUp, MAY_BE_SYNCHRONOUS, Stream};
use super::unread::Omits;
use crate::converter::{self, Converter};
use crate::postgres::predecessor;
use crate::{Config, ConfigError, Offsets, Position, Setting, Source, SourceBatch};

pub(super) const POLL_TIMEOUT: Duration = Duration::from_millis(100);

/// Tables are created, and publications altered, while the connector runs.
const REVIEW_INTERVAL: Duration = Duration::from_secs(60);

const MIN_SERVER_VERSION: u32 = 120_000;

const REPLACES_NULLS: &str = "value.converter.replace.null.with.default";

pub struct ChangeSource {
    config: Config,
    worker: Config,
    is_exactly_once: bool,
    prefix: String,
    stored: Option<Offset>,
    running: Option<(Capture, Option<Watchdog>)>,
    /// Follows the gaps that a failed start has found.
    failure: Option<anyhow::Error>,
}

/// What the snapshot and the stream share.
pub(super) struct Session {
    pub(super) options: Arc<Options>,
    /// For the catalog and other short statements.
    pub(super) sql: Connection,
    pub(super) server_version: u32,
    pub(super) events: Events,
    /// Covers every record so far.
    pub(super) offset: Offset,
    pub(super) is_exactly_once: bool,
    /// Whether Debezium wrote the stored offset.
    pub(super) is_taking_over: bool,
    /// Starts `source.sequence` until the stream's first commit.
    pub(super) last_commit: Option<Lsn>,
    /// The OIDs of the published tables at the last review.
    published: BTreeSet<u32>,
}

/// While the stream catches up with a snapshot, it holds that snapshot.
struct Capture {
    session: Session,
    snapshot: Option<Snapshot>,
    stream: Option<Stream>,
    /// The end of the latest offset that the worker has committed in this run.
    committed: Lsn,
    heartbeat_at: Instant,
    reviewed_at: Instant,
}

/// Limits a batch's memory, and the time until the worker can commit or stop.
#[derive(Default)]
pub(super) struct Budget {
    messages: usize,
    bytes: usize,
}

impl Source for ChangeSource {
    const SETTINGS: &[Setting] = SETTINGS;

    fn new(config: &Config) -> Result<Self, ConfigError> {
        let prefix = Options::new(config)?.naming.prefix;
        let worker = Config::new([(converter::HEADER.to_owned(), converter::SIMPLE_HEADER.to_owned())].into());
        Converter::new(converter::HEADER, config, &worker)?;
        Ok(Self {
            config: config.clone(),
            worker,
            is_exactly_once: false,
            prefix,
            stored: None,
            running: None,
            failure: None,
        })
    }

    fn attach(&mut self, worker: &Config, is_exactly_once: bool) {
        (self.worker, self.is_exactly_once) = (worker.clone(), is_exactly_once);
    }

    fn retained_wal(&self) -> Option<BoxStream<'static, Option<u64>>> {
        let options = Options::new(&self.config).ok()?;
        (options.snapshot_mode != SnapshotMode::InitialOnly)
            .then(|| monitor::retained_wal(options.endpoint, &options.slot.name))
    }

    fn resume(&mut self, offsets: &Offsets) -> anyhow::Result<()> {
        self.stored = Offset::read(offsets, &self.prefix)?;
        Ok(())
    }

    async fn poll(&mut self) -> anyhow::Result<SourceBatch> {
        let mut batch = SourceBatch::default();
        match &mut self.running {
            None if let Some(failure) = self.failure.take() => return Err(failure),
            None => match self.start(&mut batch).await {
                Ok(running) => self.running = Some(running),
                Err(failure) if batch.gaps.is_empty() => return Err(failure),
                // The next start may not find these gaps again.
                Err(failure) => {
                    self.failure = Some(failure);
                    batch.gaps = std::mem::take(&mut batch).gaps;
                }
            },
            Some((capture, None)) => capture.poll(&mut batch).await?,
            Some((capture, Some(watchdog))) => {
                tokio::select! {
                    biased;
                    polled = capture.poll(&mut batch) => polled?,
                    error = watchdog.failure() => return Err(error),
                }
            }
        }
        Ok(batch)
    }

    fn on_commit(&mut self, offsets: &Offsets) {
        if let (Some((capture, _)), Ok(Some(offset))) = (&mut self.running, Offset::read(offsets, &self.prefix)) {
            capture.committed = offset.progress.end;
        }
    }
}

impl ChangeSource {
    async fn start(&mut self, batch: &mut SourceBatch) -> anyhow::Result<(Capture, Option<Watchdog>)> {
        let mut options = Options::new(&self.config)?;
        let converters = if self.config.get(converter::VALUE).is_some() { &self.config } else { &self.worker };
        options.replaces_nulls = converters.flag(REPLACES_NULLS).ok();
        let options = Arc::new(options);
        let events = Events::new(Arc::clone(&options), Converter::new(converter::HEADER, &self.config, &self.worker)?)?;
        let mut sql = options.endpoint.connect(Protocol::Sql).await?;
        let server_version = sql.value("SHOW server_version_num", 0).await?.parse()?;
        ensure!(server_version >= MIN_SERVER_VERSION, "change capture needs PostgreSQL 12 or later");
        let stored = self.stored.take();
        let mut session = Session {
            options: Arc::clone(&options),
            sql,
            server_version,
            events,
            offset: Offset::default(),
            is_exactly_once: self.is_exactly_once,
            is_taking_over: stored.as_ref().is_some_and(|offset| offset.history.is_none()),
            last_commit: None,
            published: BTreeSet::new(),
        };
        let (snapshot, watchdog) = if options.snapshot_mode == SnapshotMode::InitialOnly {
            (session.start_without_slot(stored).await?, None)
        } else {
            let snapshot = session.start_with_slot(stored, batch).await?;
            (snapshot, Some(Watchdog::start(options.endpoint.connect(Protocol::Sql).await?)))
        };
        // Before the first record, so that a restart knows from where the records' changes must be replayed.
        if !session.is_taking_over || session.offset.progress.partial.is_none() {
            session.commit(batch);
        }
        let now = Instant::now();
        Ok((
            Capture { session, snapshot, stream: None, committed: Lsn(0), heartbeat_at: now, reviewed_at: now },
            watchdog,
        ))
    }
}

impl Session {
    /// Reports the offset with this batch.
    pub(super) fn cover(&self, batch: &mut SourceBatch) {
        batch.offsets = self.offset.to_offsets(&self.options.naming.prefix);
    }

    /// As [`Session::cover`], and has it committed before the next poll.
    pub(super) fn commit(&self, batch: &mut SourceBatch) {
        self.cover(batch);
        batch.needs_commit = true;
    }

    /// A change or a row that cannot become a record.
    pub(super) fn reject(&self, position: Position, cause: &anyhow::Error, batch: &mut SourceBatch) {
        if self.options.skips_invalid_events {
            batch.report_gap(format!("skipped {}: {cause:#}", position.description));
        } else {
            batch.reject(position, cause);
        }
    }

    async fn review(&mut self, batch: &mut SourceBatch) -> anyhow::Result<()> {
        if self.sql.value(&format!("SELECT {MAY_BE_SYNCHRONOUS}"), 0).await? == "t" {
            batch.warn(
                "synchronous_standby_names matches this connector, so commits may wait for it instead of a standby; \
                 name the standbys: ALTER SYSTEM SET synchronous_standby_names = '...'; SELECT pg_reload_conf();",
            );
        }
        self.published = self.options.publication.review(&mut self.sql, &self.options, &self.published, batch).await?;
        Ok(())
    }

    /// `initial_only` needs neither logical decoding nor the right to replicate.
    async fn start_without_slot(&mut self, stored: Option<Offset>) -> anyhow::Result<Option<Snapshot>> {
        let end = self.sql.value(&format!("SELECT {WAL_END}"), 0).await?.parse()?;
        let progress = Progress { end, ..Progress::default() };
        self.offset = stored.unwrap_or(Offset { progress, cursor: Some(Cursor::default()), ..Offset::default() });
        let Some(cursor) = &self.offset.cursor else { return Ok(None) };
        let mut connection = self.options.endpoint.connect(Protocol::Sql).await?;
        connection.execute(snapshot::BEGIN).await?;
        Ok(Some(Snapshot::new(connection, self.offset.progress.end, &self.options, cursor).await?))
    }

    async fn start_with_slot(
        &mut self,
        stored: Option<Offset>,
        batch: &mut SourceBatch,
    ) -> anyhow::Result<Option<Snapshot>> {
        let options = Arc::clone(&self.options);
        ensure!(
            self.sql.value("SHOW wal_level", 0).await? == "logical",
            "wal_level is not logical; run ALTER SYSTEM SET wal_level = logical; and restart the database"
        );
        if let Some(predecessor) = &options.endpoint.predecessor {
            self.sql.execute(&predecessor.end_statement()).await.context(predecessor::CANNOT_END)?;
        }
        let mut replication = options.endpoint.connect(Protocol::Replication).await?;
        let server = Server::identify(&mut replication).await?;
        let mut state = options.slot.idle_state(&mut self.sql).await?;
        let has_records = stored.is_some();
        let stored = match stored {
            Some(offset) => {
                let mismatch = server.mismatch(&mut replication, &offset).await?;
                self.reconcile(offset, mismatch, state.as_ref(), batch)?
            }
            None => None,
        };
        if state.take_if(|state| state.start().is_none()).is_some() {
            self.sql.execute(&options.slot.drop_statement()).await?;
        }
        options.publication.prepare(&mut self.sql, &options, stored.is_some(), batch).await?;
        self.review(batch).await?;

        let cursor = self.first_cursor(stored.as_ref(), has_records)?;
        if cursor.is_some() {
            replication.execute(snapshot::BEGIN).await?;
        }
        let position = match state.and_then(|state| state.start()) {
            None => options.slot.create(&mut replication, self.server_version, cursor.is_some()).await?,
            Some(_) if cursor.is_some() => slot::use_new_snapshot(&mut replication).await?,
            Some(start) => start,
        };
        self.last_commit = stored.as_ref().map(|offset| offset.progress.end);
        let first = Offset { progress: Progress { end: position, ..Progress::default() }, ..Offset::default() };
        self.offset = Offset { cursor, history: Some(server.history), ..stored.unwrap_or(first) };
        let Some(cursor) = &self.offset.cursor else { return Ok(None) };
        Ok(Some(Snapshot::new(replication, position, &options, cursor).await?))
    }

    /// The offset from which the slot can continue, or none for a new snapshot. Only a setting allows a gap.
    fn reconcile(
        &self,
        offset: Offset,
        mismatch: Option<String>,
        state: Option<&SlotState>,
        batch: &mut SourceBatch,
    ) -> anyhow::Result<Option<Offset>> {
        let (slot, end) = (&self.options.slot, offset.progress.end);
        let trusted_start = state.and_then(SlotState::start).filter(|_| slot.is_trusted && mismatch.is_none());
        let (cause, refusal) = match (mismatch, Loss::find(state, end)) {
            (Some(cause), _) => {
                let drop = state.map(|_| format!("run {} then ", slot.drop_statement())).unwrap_or_default();
                let refusal = anyhow!("{cause}. Correct the address, or, for a new snapshot, {drop}{START_OVER}");
                (cause, refusal)
            }
            (None, Some(loss)) => (slot.describe(&loss, end), slot.refuse(&loss, end)),
            (None, None) => return Ok(Some(offset)),
        };
        if matches!(self.options.snapshot_mode, SnapshotMode::WhenNeeded | SnapshotMode::Always) {
            batch.report_gap(format!("{cause}; a new snapshot follows, which lacks the deletes since then"));
            return Ok(None);
        }
        let end = trusted_start.ok_or(refusal)?;
        batch.report_gap(format!("{cause}; the task continues at {end}, because of offset.mismatch.strategy"));
        let progress = Progress { end, ..Progress::default() };
        Ok(Some(Offset { progress, cursor: offset.cursor.map(|_| Cursor::default()), ..Offset::default() }))
    }

    /// Where this run's snapshot starts, if it has one.
    fn first_cursor(&self, stored: Option<&Offset>, has_records: bool) -> anyhow::Result<Option<Cursor>> {
        let mode = self.options.snapshot_mode;
        Ok(match stored.map(|offset| &offset.cursor) {
            None if mode == SnapshotMode::NoData => None,
            None => Some(Cursor { is_exact: self.is_exactly_once && !has_records, ..Cursor::default() }),
            Some(Some(cursor)) => {
                ensure!(
                    mode != SnapshotMode::NoData,
                    "the snapshot is incomplete; set snapshot.mode=initial, or {START_OVER}"
                );
                Some(Cursor { is_exact: cursor.is_exact && self.is_exactly_once, ..cursor.clone() })
            }
            Some(None) => (mode == SnapshotMode::Always).then(Cursor::default),
        })
    }
}

impl Capture {
    async fn poll(&mut self, batch: &mut SourceBatch) -> anyhow::Result<()> {
        let session = &mut self.session;
        match (&mut self.snapshot, &mut self.stream) {
            (_, Some(stream)) => {
                stream.replication.confirm(self.committed);
                if self.reviewed_at.elapsed() >= REVIEW_INTERVAL && stream.is_settled() {
                    session.review(batch).await?;
                    self.reviewed_at = Instant::now();
                }
                if stream.poll(session, batch).await? {
                    (self.snapshot, session.is_taking_over) =
                        (self.stream.take().and_then(Stream::into_snapshot), false);
                } else if !stream.is_resuming() && stream.is_settled() {
                    self.beat(batch).await?;
                }
            }
            (Some(snapshot), None) if session.offset.progress.end < snapshot.lsn => {
                let cursor = session.offset.cursor.as_ref().expect("a snapshot has a cursor");
                let omits = match session.options.snapshot_mode {
                    _ if cursor.is_exact => Omits::All,
                    SnapshotMode::Always => Omits::Nothing,
                    _ => Omits::Incomplete,
                };
                let mut snapshot = self.snapshot.take().expect("it was matched");
                let unread = snapshot.unread(&session.options, cursor, omits).await?;
                self.stream = Some(Stream::open(session, Some(CatchUp { snapshot, unread })).await?);
            }
            (Some(snapshot), None) => {
                if snapshot.poll(session, batch).await? {
                    tracing::info!("the snapshot is complete");
                    self.snapshot = None;
                }
            }
            (None, None) if session.options.snapshot_mode == SnapshotMode::InitialOnly => sleep(POLL_TIMEOUT).await,
            (None, None) => self.stream = Some(Stream::open(session, None).await?),
        }
        Ok(())
    }

    async fn beat(&mut self, batch: &mut SourceBatch) -> anyhow::Result<()> {
        let session = &mut self.session;
        let Some(interval) = session.options.heartbeat_interval.filter(|_| self.heartbeat_at <= Instant::now()) else {
            return Ok(());
        };
        self.heartbeat_at = Instant::now() + interval;
        session.events.heartbeat(batch);
        session.cover(batch);
        let Some(query) = &session.options.heartbeat_query else { return Ok(()) };
        match session.sql.execute(query).await {
            Err(error) if error.is::<ServerError>() => batch.warn(format!("heartbeat.action.query failed: {error}")),
            outcome => outcome.context("cannot run heartbeat.action.query")?,
        }
        Ok(())
    }
}

impl Budget {
    const MAX_MESSAGES: usize = 1000;

    /// About what a field takes in memory, apart from its value.
    const FIELD_BYTES: usize = 64;

    pub(super) const fn spend(&mut self, bytes: usize, fields: usize) {
        self.messages += 1;
        self.bytes += bytes + fields * Self::FIELD_BYTES;
    }

    pub(super) const fn is_used(&self) -> bool {
        self.messages > 0
    }

    pub(super) const fn is_spent(&self, batch: &SourceBatch) -> bool {
        self.messages >= Self::MAX_MESSAGES
            || batch.records.len() >= Self::MAX_MESSAGES
            || self.bytes >= SourceBatch::MAX_BYTES
    }
}
