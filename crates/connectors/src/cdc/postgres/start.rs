//! Opens the database for a run: asks what the machine's decision needs, and prepares what its plan says.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use tokio::sync::watch;
use tokio::time::timeout;
use vltava_connect_api::SourceBatch;
use vltava_connect_api::format::{Format, FormatCheck};
use vltava_connect_api::marker::Destinations;

use super::catalog;
use super::change::must_repeat;
use super::connection::{BEGIN_SNAPSHOT, Connection};
use super::endpoint::Protocol;
use super::monitor::start_watchdog;
use super::order::Order;
use super::run::{Clock, Run};
use super::server;
use super::session::{Database, Session};
use super::slot::{self, START_OVER};
use super::snapshot::Snapshot;
use super::survey::Surveyor;
use super::topics;
use super::withholding;
use crate::cdc::machine::offset::Offset;
use crate::cdc::machine::position::Lsn;
use crate::cdc::machine::signal::Signal;
use crate::cdc::machine::start::{Decision, Plan, Refusal, SlotPosition, SnapshotMode, decide};
use crate::cdc::machine::survey::CatalogSurvey;
use crate::cdc::machine::{Machine, Opened};
use crate::cdc::records::events::Events;
use crate::cdc::records::options::Options;
use crate::cdc::withholding::Remembered;
use crate::postgres::connection::predecessor;

const MIN_SERVER_VERSION: u32 = 120_000;

/// How often a start that waits for a slot looks for the cause.
const WAIT_REPORT_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) struct Request {
    pub(crate) options: Arc<Options>,
    pub(crate) database: Database,
    pub(crate) events: Events,
    pub(crate) destinations: Arc<dyn Destinations>,
    /// Those that have arrived outside the stream.
    pub(crate) signals: Vec<Signal>,
    pub(crate) remembered: Option<Remembered>,
    /// Whether the connector has had an offset, which was reset.
    pub(crate) was_reset: bool,
    /// Takes a description of what the start waits for.
    pub(crate) waits: watch::Sender<Option<String>>,
}

pub(crate) enum Started {
    Running(Box<Run>),
    /// The offset records a loss, and must be committed before the next start.
    Lost(Box<Offset>),
}

/// The start of one run.
struct Opening<'a> {
    options: &'a Options,
    database: &'a Database,
    waits: &'a watch::Sender<Option<String>>,
    sql: &'a mut Connection,
    server_version: u32,
}

impl Request {
    pub(crate) async fn start(self, stored: Option<Offset>, batch: &mut SourceBatch) -> anyhow::Result<Started> {
        let Self { options, database, events, destinations, signals, remembered, was_reset, waits } = self;
        let policy = options.policy;
        let mut sql = database.endpoint.connect(Protocol::Sql).await?;
        let server_version = sql.value("SHOW server_version_num", 0).await?.parse()?;
        ensure!(server_version >= MIN_SERVER_VERSION, "change capture needs PostgreSQL 12 or later");
        let mut filled = BTreeMap::new();
        if stored.is_none() {
            filled = topics::filled(&mut sql, &options, &*destinations).await?;
        }
        // Only a connector that began with empty topics has written the exact format, which outlasts a reset.
        let began_empty = match &stored {
            Some(offset) => offset.began_empty,
            None => filled.is_empty() || options.modes.format == Format::Exact,
        };
        let mut opening =
            Opening { options: &options, database: &database, waits: &waits, sql: &mut sql, server_version };
        let (mut plan, (opened, snapshot), watchdog) = if policy.snapshot_mode == SnapshotMode::InitialOnly {
            withholding::start(opening.sql, &options, stored.as_ref(), remembered, None).await?;
            let plan = Plan::without_slot(stored.clone());
            let opened = opening.without_slot(&plan, batch).await?;
            (plan, opened, None)
        } else {
            let (decision, replication, slot) = opening.decide(stored.clone()).await?;
            let mut plan = match decision {
                Decision::Run(plan) => plan,
                Decision::Record(offset) => return Ok(Started::Lost(Box::new(offset))),
            };
            withholding::start(opening.sql, &options, stored.as_ref(), remembered, plan.offset.history.as_ref())
                .await?;
            plan.offset.signals.extend(signals);
            if stored.is_some() && !plan.continues {
                filled = topics::filled(opening.sql, &options, &*destinations).await?;
            }
            let opened = opening.with_slot(&plan, replication, slot, batch).await?;
            (plan, opened, Some(start_watchdog(database.endpoint.connect(Protocol::Sql).await?)))
        };
        plan.offset.format = Some(options.modes.format);
        plan.offset.began_empty = began_empty;
        let last_commit = plan.continues.then_some(plan.offset.progress.end);
        let clock = Clock::start();
        let machine = Machine::new(policy, plan, opened, clock.now_ms());
        let mut machine = machine.map_err(|cause| must_repeat(cause, snapshot.as_ref()))?;
        let has_run = stored.is_some() || was_reset;
        // A router may send the tables of several connectors to one topic.
        if snapshot.is_some() && (has_run || !policy.merges_topics) {
            machine.on_earlier_records(filled, has_run);
        }
        let session = Session { machine, options, database, sql, server_version, events, destinations };
        Ok(Started::Running(Box::new(Run::new(session, snapshot, watchdog, last_commit, clock))))
    }
}

/// Without its headers, a record could not show that it has the exact format.
pub(crate) async fn choose_format(
    database: &Database,
    options: &Options,
    stored: Option<&Offset>,
    check: Option<&FormatCheck>,
) -> anyhow::Result<Format> {
    if let Some(format) = stored.and_then(|offset| offset.format) {
        return Ok(format);
    }
    if !options.has_context_headers {
        return Ok(Format::Compatible);
    }
    let tables = catalog::tables(&mut database.endpoint.connect(Protocol::Sql).await?).await?;
    let captured = tables.iter().map(|table| &table.name).filter(|name| options.may_capture(name));
    let topics = captured.map(|name| options.naming.topic(&name.schema, &name.name)).collect();
    Format::choose(stored.is_some(), topics, check).await
}

impl Opening<'_> {
    /// `initial_only` needs neither logical decoding nor the right to replicate.
    async fn without_slot(
        &mut self,
        plan: &Plan,
        batch: &mut SourceBatch,
    ) -> anyhow::Result<(Opened, Option<Snapshot>)> {
        let position = if plan.continues { plan.offset.progress.end } else { server::flushed_end(self.sql).await? };
        let mut connection = None;
        if plan.offset.cursor.is_some() {
            let connection = connection.insert(self.database.endpoint.connect(Protocol::Sql).await?);
            connection.execute(BEGIN_SNAPSHOT).await?;
            withholding::survey(connection, &self.options.withholding, batch).await?;
        }
        self.opened(plan, connection, position, None, Vec::new()).await
    }

    async fn decide(&mut self, stored: Option<Offset>) -> anyhow::Result<(Decision, Connection, SlotPosition)> {
        let Database { endpoint, slot, .. } = self.database;
        ensure!(
            self.sql.value("SHOW wal_level", 0).await? == "logical",
            "wal_level is not logical; run ALTER SYSTEM SET wal_level = logical; and restart the database"
        );
        if let Some(predecessor) = &endpoint.predecessor {
            self.sql.execute(&predecessor.end_statement()).await.context(predecessor::CANNOT_END)?;
        }
        let mut replication = endpoint.connect(Protocol::Replication).await?;
        let position = slot.idle_position(self.sql).await?;
        let history = stored.as_ref().and_then(|it| it.history.as_ref());
        let server = server::identify(&mut replication, history, position).await?;
        match decide(stored, &server, self.options.policy) {
            Ok(decision) => Ok((decision, replication, position)),
            Err(Refusal::Lost(loss)) => Err(slot.refuse(&loss, position)),
            Err(refusal @ Refusal::IncompleteSnapshot) => {
                bail!("{refusal}; set snapshot.mode=initial, or {START_OVER}")
            }
        }
    }

    async fn with_slot(
        &mut self,
        plan: &Plan,
        mut replication: Connection,
        found: SlotPosition,
        batch: &mut SourceBatch,
    ) -> anyhow::Result<(Opened, Option<Snapshot>)> {
        let Database { slot, publication, .. } = self.database;
        let server_version = self.server_version;
        if found == SlotPosition::Invalidated {
            self.sql.execute(&slot.drop_statement()).await?;
        }
        let continued = plan.continues.then_some(slot);
        let added = publication.prepare(self.sql, self.options, server_version, continued, batch).await?;
        let pid = replication.value("SELECT pg_backend_pid()", 0).await?.parse()?;
        let has_snapshot = plan.offset.cursor.is_some();
        if has_snapshot {
            replication.execute(BEGIN_SNAPSHOT).await?;
        }
        let position = match found {
            SlotPosition::At(_) if has_snapshot => {
                self.report_wait(pid, slot::use_new_snapshot(&mut replication)).await?
            }
            SlotPosition::At(position) => position,
            _ => self.report_wait(pid, slot.create(&mut replication, server_version, has_snapshot)).await?,
        };
        if plan.moves_slot && matches!(found, SlotPosition::At(_)) {
            slot.advance(self.sql, if plan.continues { plan.offset.progress.end } else { position }).await?;
        }
        let surveyor = Surveyor { options: self.options, publication, server_version };
        let survey = match has_snapshot {
            true => surveyor.read(&mut replication, position, batch).await?,
            false => surveyor.take(self.sql, batch).await?,
        };
        self.opened(plan, Some(replication), position, Some(survey), added).await
    }

    /// If the plan has a snapshot, `connection` is in its transaction.
    async fn opened(
        &mut self,
        plan: &Plan,
        connection: Option<Connection>,
        position: Lsn,
        survey: Option<CatalogSurvey>,
        added: Vec<u32>,
    ) -> anyhow::Result<(Opened, Option<Snapshot>)> {
        let opened = Opened { position, survey, added, unread: BTreeSet::new(), order: None };
        let Some((mut connection, cursor)) = connection.zip(plan.offset.cursor.as_ref()) else {
            return Ok((opened, None));
        };
        let published = self.database.publication.published(&mut connection, None).await?;
        let snapshot = Snapshot::new(connection, position, self.options, published, cursor).await?;
        let order = snapshot.first.as_ref().map(|(_, order)| order.as_ref().map(Order::checksum));
        Ok((Opened { unread: snapshot.unread(self.options), order, ..opened }, Some(snapshot)))
    }

    /// A new slot waits for the server's open transactions. `pid` is the process that creates it.
    async fn report_wait(
        &mut self,
        pid: u32,
        creation: impl Future<Output = anyhow::Result<Lsn>>,
    ) -> anyhow::Result<Lsn> {
        let mut creation = pin!(creation);
        loop {
            if let Ok(position) = timeout(WAIT_REPORT_INTERVAL, &mut creation).await {
                self.waits.send_replace(None);
                return position;
            }
            let blocker = self.sql.row(&format!("SELECT unnest(pg_blocking_pids({pid}))")).await?;
            self.waits.send_replace(blocker.and_then(|mut row| row.pop()?).map(|blocker| match blocker.as_str() {
                "0" => "the start waits for a prepared transaction to end; see pg_prepared_xacts".to_owned(),
                pid => {
                    format!("the start waits for the open transaction of process {pid} to end; see pg_stat_activity")
                }
            }));
        }
    }
}
