//! One run of the connector: takes the machine's next step, carries it out, and reports the offset.

use std::time::Duration;

use anyhow::{Context as _, bail};
use tokio::time::{Instant, sleep, timeout};
use vltava_connect_api::{KeyCheck, SourceBatch};
use vltava_host::clock;

use super::connection::ServerError;
use super::monitor::Watchdog;
use super::read::{self, Read};
use super::server;
use super::session::{POLL_TIMEOUT, Session};
use super::snapshot::Snapshot;
use super::stream::{self, Stream};
use super::survey::Surveyor;
use super::topics;
use crate::cdc::machine::position::Lsn;
use crate::cdc::machine::survey::KeyConversion;
use crate::cdc::machine::{Checkpoint, Notice, Step};

const REKEYED: &str = "have another type, and so other bytes: if its topic is compacted or has several partitions, a \
    target that has not read the earlier records yet may keep deleted or outdated rows";

/// How often the topics' ids are looked up, how soon after a topic's first record, and how long the stream may wait.
const IDENTIFY_INTERVAL: Duration = Duration::from_secs(10);
const IDENTIFY_DELAY: Duration = Duration::from_millis(500);
const IDENTIFY_TIMEOUT: Duration = Duration::from_secs(2);

/// The machine, and what its steps keep open.
pub(crate) struct Run {
    pub(crate) session: Session,
    /// Absent without a slot.
    watchdog: Option<Watchdog>,
    snapshot: Option<Snapshot>,
    stream: Option<Stream>,
    /// A step that takes several batches. While it runs, it has the session's connection.
    read: Option<Read>,
    /// The end of the latest offset that the worker has committed in this run. The server may discard what precedes it.
    pub(crate) committed: Lsn,
    /// Starts `source.sequence` until the first stream's first commit.
    last_commit: Option<Lsn>,
    heartbeat_at: Instant,
    identify_at: Instant,
    clock: Clock,
}

/// Whether a topic's records can be disordered by another schema for its keys, and by other bytes.
#[derive(Default)]
pub(crate) struct KeyChecks {
    pub(crate) schema: Option<KeyCheck>,
    pub(crate) bytes: Option<KeyCheck>,
}

/// The time since 1970, which never goes back during a run.
pub(crate) struct Clock {
    started: Instant,
    started_ms: i64,
}

impl Run {
    pub(crate) fn new(
        session: Session,
        snapshot: Option<Snapshot>,
        watchdog: Option<Watchdog>,
        last_commit: Option<Lsn>,
        clock: Clock,
    ) -> Self {
        Self {
            session,
            watchdog,
            snapshot,
            stream: None,
            read: None,
            committed: Lsn(0),
            last_commit,
            heartbeat_at: Instant::now(),
            identify_at: Instant::now(),
            clock,
        }
    }

    pub(crate) async fn poll(&mut self, batch: &mut SourceBatch) -> anyhow::Result<()> {
        let Some(mut watchdog) = self.watchdog.clone() else { return self.take_step(batch).await };
        tokio::select! {
            biased;
            taken = self.take_step(batch) => taken,
            _ = watchdog.changed() => bail!("{}", *watchdog.borrow()),
        }
    }

    /// Completes a batch with the machine's notices and its offset.
    pub(crate) async fn report(&mut self, batch: &mut SourceBatch, key_checks: &KeyChecks) {
        self.identify_topics(batch).await;
        let session = &mut self.session;
        let may_compact = session.machine.offset().began_empty;
        batch.keyed_topics.retain(|topic| may_compact && !topics::is_shared(topic, session));
        batch.gaps.iter_mut().for_each(|gap| session.machine.record_gap(gap));
        for notice in session.machine.take_notices() {
            match notice {
                Notice::Progress(text) => tracing::info!("{text}"),
                Notice::Warning(text) => batch.warn(text),
                Notice::Gap(text) => batch.report_gap(text),
                Notice::Repaired => batch.withdraw_gaps(),
                Notice::KeyConverted(table, conversion) => {
                    let key_check = match conversion {
                        KeyConversion::Schema => &key_checks.schema,
                        KeyConversion::NumberToString => &key_checks.bytes,
                    };
                    let topic = table.split_once('.').map(|(schema, name)| session.options.naming.topic(schema, name));
                    if let Some(key_check) = key_check
                        && key_check(topic).await
                    {
                        let mut gap = format!("the keys of table {table} {REKEYED}");
                        session.machine.record_gap(&mut gap);
                        batch.report_gap(gap);
                    }
                }
            }
        }
        session.machine.on_withheld(session.options.withholding.encoded());
        if let Some(checkpoint) = session.machine.checkpoint(!batch.records.is_empty()) {
            batch.offsets = session.to_offsets(session.machine.offset());
            batch.needs_commit = checkpoint == Checkpoint::Commit;
        }
    }

    async fn take_step(&mut self, batch: &mut SourceBatch) -> anyhow::Result<()> {
        let session = &mut self.session;
        if let Some(stream) = self.stream.as_ref().filter(|_| session.machine.may_confirm()) {
            stream.replication.confirm(self.committed);
        }
        if let Some(read) = self.read.take() {
            self.read = read.poll(session, batch).await?;
            return Ok(());
        }
        match session.machine.next(self.clock.now_ms()) {
            Step::ReadSnapshot => {
                // The snapshot may take longer than the server would keep an unread stream.
                self.stream = None;
                if self.snapshot.as_mut().expect("the plan has a snapshot").poll(session, batch).await? {
                    self.snapshot = None;
                }
            }
            Step::Stream => {
                let stream = match &mut self.stream {
                    Some(stream) => stream,
                    None => {
                        let watchdog = self.watchdog.clone().expect("a slot is watched");
                        self.stream.insert(Stream::open(session, self.last_commit.take(), watchdog).await?)
                    }
                };
                stream.poll(session, self.snapshot.as_mut(), batch).await?;
                self.beat(batch).await?;
            }
            Step::Reread { table, keys, transaction } => {
                let keyed = self.stream.as_mut().and_then(|stream| stream.changes.keyed.remove(&table));
                let keyed = keyed.expect("the stream has noted the keys");
                self.read = Read::keys(table, &keyed, &keys, transaction, session, batch).await?;
            }
            Step::CompleteTransaction => stream::complete_transaction(session, batch),
            Step::Survey => {
                let Session { options, database, sql, server_version, .. } = session;
                let surveyor =
                    Surveyor { options, publication: &database.publication, server_version: *server_version };
                let survey = surveyor.attempt(sql, batch).await?;
                if let Some(survey) = &survey {
                    options.withholding.forget_dropped(&survey.names, survey.position, self.committed);
                }
                session.machine.on_survey(survey, self.clock.now_ms());
            }
            Step::ListWriters(table) => session.machine.on_writers(server::writers(&mut session.sql, table).await?),
            Step::ReadChunk(backfill, streamed) => {
                self.read = Read::chunk(&backfill, &streamed, session, batch).await?
            }
            Step::Commit => {}
            Step::Cut(table) => topics::cut(table, session).await?,
            Step::Erasure(table, start, cause) => read::end_reread(table, start, cause, session, batch).await?,
            Step::Idle => sleep(POLL_TIMEOUT).await,
        }
        Ok(())
    }

    /// A deleted topic lacks the rows that do not change again.
    async fn identify_topics(&mut self, batch: &SourceBatch) {
        if self.read.is_none() && self.identify_at <= Instant::now() {
            // The next lookup makes up for one that fails.
            drop(timeout(IDENTIFY_TIMEOUT, topics::identify(&mut self.session)).await);
            self.identify_at = Instant::now() + IDENTIFY_INTERVAL;
        }
        if !batch.keyed_topics.is_empty() {
            self.identify_at = self.identify_at.min(Instant::now() + IDENTIFY_DELAY);
        }
    }

    async fn beat(&mut self, batch: &mut SourceBatch) -> anyhow::Result<()> {
        let session = &mut self.session;
        let is_due = self.heartbeat_at <= Instant::now() && session.machine.is_settled();
        let Some(interval) = session.options.heartbeat_interval.filter(|_| is_due) else { return Ok(()) };
        self.heartbeat_at = Instant::now() + interval;
        session.events.heartbeat(batch);
        let Some(query) = &session.options.heartbeat_query else { return Ok(()) };
        match session.sql.execute(query).await {
            Err(error) if error.is::<ServerError>() => batch.warn(format!("heartbeat.action.query failed: {error}")),
            outcome => outcome.context("cannot run heartbeat.action.query")?,
        }
        Ok(())
    }
}

impl Clock {
    pub(crate) fn start() -> Self {
        Self { started: Instant::now(), started_ms: clock::now().0 }
    }

    pub(crate) fn now_ms(&self) -> i64 {
        self.started_ms + self.started.elapsed().as_millis() as i64
    }
}
