//! The replication slot: whether it can continue from an offset, and its creation.

use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use serde::Deserialize;
use tokio::time::{Instant, sleep};

use super::catalog::WAL_END;
use super::connection::Connection;
use super::offset::{History, Lsn, Offset};
use crate::{Config, ConfigError};

const MAX_NAME_BYTES: usize = 63;

/// The server takes a moment to notice that an earlier connection has closed.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(10);
const RELEASE_INTERVAL: Duration = Duration::from_millis(100);

const FAILOVER_VERSION: u32 = 170_000;

pub(super) const START_OVER: &str = "stop the connector, reset its offsets (DELETE /connectors/NAME/offsets), empty \
    the targets and resume it";

pub(super) struct Slot {
    pub(super) name: String,
    is_failover: bool,
    /// Whether to continue from a slot that is ahead of the offset.
    pub(super) is_trusted: bool,
}

#[derive(Deserialize)]
pub(super) struct SlotState {
    plugin: Option<String>,
    is_in_database: bool,
    is_lost: bool,
    active_pid: Option<i32>,
    /// Absent while the slot is being created.
    confirmed: Option<Lsn>,
}

/// Changes after the offset that cannot be read any more.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Loss {
    Missing,
    Invalidated,
    Ahead(Lsn),
}

/// What `IDENTIFY_SYSTEM` reports.
pub(super) struct Server {
    pub(super) history: History,
    wal_end: Lsn,
}

impl Slot {
    pub(super) fn new(config: &Config) -> Result<Self, ConfigError> {
        const STRATEGY: &str = "offset.mismatch.strategy";
        let name = config.text("slot.name")?.to_owned();
        if name.len() > MAX_NAME_BYTES || !name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_')) {
            let problem = format!("use at most {MAX_NAME_BYTES} lower-case letters, digits and underscores");
            return Err(config.invalid("slot.name", problem));
        }
        if config.get("plugin.name").is_some()
            && config.choice("plugin.name", &[("pgoutput", false), ("decoderbufs", true)])?
        {
            config.warn("plugin.name", "the connector always uses pgoutput");
        }
        if config.text(STRATEGY)?.eq_ignore_ascii_case("no_validation") {
            config.warn(STRATEGY, "a slot that is ahead of the offset stops the task");
        }
        let strategies =
            [("trust_offset", false), ("no_validation", false), ("trust_slot", true), ("trust_greater_lsn", true)];
        Ok(Self { name, is_failover: config.flag("slot.failover")?, is_trusted: config.choice(STRATEGY, &strategies)? })
    }

    pub(super) async fn state(&self, connection: &mut Connection) -> anyhow::Result<Option<SlotState>> {
        // Through JSON, because older servers lack these columns.
        let query = format!(
            "SELECT plugin, database IS NOT DISTINCT FROM current_database() AS is_in_database, active_pid, \
                coalesce(to_jsonb(s) @> '{{\"wal_status\": \"lost\"}}' OR to_jsonb(s) @> '{{\"conflicting\": true}}' \
                OR to_jsonb(s) ->> 'invalidation_reason' IS NOT NULL, false) AS is_lost, \
                confirmed_flush_lsn - '0/0' AS confirmed \
            FROM pg_replication_slots s WHERE slot_name = '{}'",
            self.name
        );
        Ok(connection.query(&query).await?.pop())
    }

    /// A position after a committed transaction, unless that precedes all changes that the slot has yet to send.
    pub(super) async fn position_after(
        &self,
        connection: &mut Connection,
        transaction: u32,
    ) -> anyhow::Result<Option<Lsn>> {
        let query = format!(
            "SELECT {WAL_END} FROM pg_replication_slots \
            WHERE slot_name = '{}' AND age('{transaction}'::xid) BETWEEN 0 AND age(catalog_xmin)",
            self.name
        );
        connection.row(&query).await?.and_then(|mut row| row.pop()?).map(|end| end.parse()).transpose()
    }

    /// The slot, once no other connection uses it. Fails if it is not one that this connector can read.
    pub(super) async fn idle_state(&self, connection: &mut Connection) -> anyhow::Result<Option<SlotState>> {
        let (name, deadline) = (&self.name, Instant::now() + RELEASE_TIMEOUT);
        loop {
            let Some(state) = self.state(connection).await? else { return Ok(None) };
            ensure!(state.is_in_database, "slot {name} does not belong to this database; choose another slot.name");
            ensure!(
                state.plugin.as_deref() == Some("pgoutput"),
                "slot {name} uses the plugin {}, and only pgoutput can be read; run {} and {START_OVER}",
                state.plugin.unwrap_or_default(),
                self.drop_statement()
            );
            let Some(pid) = state.active_pid else { return Ok(Some(state)) };
            ensure!(
                Instant::now() < deadline,
                "slot {name} is in use by process {pid}; give each connector its own slot.name, or, if that process \
                 serves a worker that is gone, run SELECT pg_terminate_backend({pid});"
            );
            sleep(RELEASE_INTERVAL).await;
        }
    }

    /// Creates the slot, and returns its position. `uses_snapshot` gives the open transaction the state at it.
    pub(super) async fn create(
        &self,
        connection: &mut Connection,
        server_version: u32,
        uses_snapshot: bool,
    ) -> anyhow::Result<Lsn> {
        let has_failover = self.is_failover && server_version >= FAILOVER_VERSION;
        if self.is_failover && !has_failover {
            tracing::warn!("slot.failover has no effect before PostgreSQL 17");
        }
        let options = match (has_failover, uses_snapshot) {
            (false, true) => "USE_SNAPSHOT",
            (false, false) => "NOEXPORT_SNAPSHOT",
            (true, true) => "(SNAPSHOT 'use', FAILOVER true)",
            (true, false) => "(SNAPSHOT 'nothing', FAILOVER true)",
        };
        create(connection, &self.name, &format!("LOGICAL pgoutput {options}")).await
    }

    pub(super) fn drop_statement(&self) -> String {
        format!("SELECT pg_drop_replication_slot('{}');", self.name)
    }

    pub(super) fn describe(&self, loss: &Loss, end: Lsn) -> String {
        let cause = match loss {
            Loss::Missing => "does not exist, as after a failover, a restore or an upgrade".to_owned(),
            Loss::Invalidated => "was invalidated, as when it exceeds max_slot_wal_keep_size".to_owned(),
            Loss::Ahead(confirmed) => format!("is at {confirmed}, because it was created anew or read by another"),
        };
        format!("the changes after the stored offset {end} cannot be read: slot {} {cause}", self.name)
    }

    pub(super) fn refuse(&self, loss: &Loss, end: Lsn) -> anyhow::Error {
        let create = format!("SELECT pg_create_logical_replication_slot('{}', 'pgoutput');", self.name);
        let (cause, drop) = (self.describe(loss, end), self.drop_statement());
        let (before_snapshot, before_skip) = match loss {
            Loss::Missing => (String::new(), format!("run {create} and ")),
            Loss::Invalidated => (format!("run {drop} then "), format!("run {drop} {create} and ")),
            Loss::Ahead(_) => (format!("run {drop} then "), String::new()),
        };
        anyhow::anyhow!(
            "{cause}. For a new snapshot, {before_snapshot}{START_OVER}. To go on without these changes, \
             {before_skip}set offset.mismatch.strategy=trust_slot"
        )
    }
}

impl SlotState {
    /// Where the slot would start by itself.
    pub(super) fn start(&self) -> Option<Lsn> {
        self.confirmed.filter(|_| !self.is_lost)
    }
}

impl Loss {
    pub(super) fn find(slot: Option<&SlotState>, end: Lsn) -> Option<Self> {
        match slot.map(SlotState::start) {
            None => Some(Self::Missing),
            Some(None) => Some(Self::Invalidated),
            Some(Some(confirmed)) => (end < confirmed).then_some(Self::Ahead(confirmed)),
        }
    }
}

impl Server {
    pub(super) async fn identify(replication: &mut Connection) -> anyhow::Result<Self> {
        let row = replication.row("IDENTIFY_SYSTEM").await?.unwrap_or_default();
        let [Some(system), Some(timeline), Some(wal_end), ..] = &row[..] else { bail!("IDENTIFY_SYSTEM failed") };
        let oid = replication.value("SELECT oid FROM pg_database WHERE datname = current_database()", 0).await?;
        let history = History { database: format!("{system}/{oid}"), timeline: timeline.parse()? };
        Ok(Self { history, wal_end: wal_end.parse()? })
    }

    /// Why this server's WAL does not contain the offset, if it does not.
    pub(super) async fn mismatch(
        &self,
        replication: &mut Connection,
        offset: &Offset,
    ) -> anyhow::Result<Option<String>> {
        let (History { database, timeline }, end) = (&self.history, offset.progress.end);
        let stored = offset.history.as_ref().unwrap_or(&self.history);
        if stored.database != *database {
            let stored = &stored.database;
            return Ok(Some(format!("the offset belongs to another database: {stored}, and this is {database}")));
        }
        let mut shared_end = self.wal_end;
        if stored.timeline != *timeline {
            let forks = match timeline {
                1 => String::new(),
                _ => replication.value(&format!("TIMELINE_HISTORY {timeline}"), 1).await?,
            };
            let parent = format!("{}\t", stored.timeline);
            let fork = forks.lines().find_map(|line| line.strip_prefix(&parent)?.split('\t').next()?.parse().ok());
            shared_end = fork.unwrap_or_default();
        }
        Ok((shared_end < end).then(|| {
            format!(
                "the database was restored or replaced: its WAL has the offset's history up to {shared_end}, not {end}"
            )
        }))
    }
}

/// Gives the open transaction the state at a known position, and returns that position.
pub(super) async fn use_new_snapshot(replication: &mut Connection) -> anyhow::Result<Lsn> {
    let name = format!("vltava_snapshot_{:016x}", vltava_host::random::u64());
    let position = create(replication, &name, "TEMPORARY LOGICAL pgoutput USE_SNAPSHOT").await?;
    replication.execute(&format!("SELECT pg_drop_replication_slot('{name}')")).await?;
    Ok(position)
}

async fn create(replication: &mut Connection, name: &str, options: &str) -> anyhow::Result<Lsn> {
    tracing::info!("creating slot {name}, which waits for the database's open transactions");
    let position = replication.value(&format!("CREATE_REPLICATION_SLOT \"{name}\" {options}"), 1).await;
    position.with_context(|| format!("cannot create slot {name}"))?.parse()
}
