//! The replication slot: its position, its creation, and what to do when it is lost.

use std::time::Duration;

use anyhow::{Context as _, anyhow, ensure};
use serde::Deserialize;
use tokio::time::{Instant, sleep};
use vltava_connect_api::{Config, ConfigError};

use super::connection::Connection;
use super::server::WAL_END;
use crate::cdc::machine::position::Lsn;
use crate::cdc::machine::start::{Loss, SlotPosition};

const MAX_NAME_BYTES: usize = 63;

/// The server takes a moment to notice that an earlier connection has closed.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(10);
const RELEASE_INTERVAL: Duration = Duration::from_millis(100);

const FAILOVER_VERSION: u32 = 170_000;

pub(crate) const START_OVER: &str = "stop the connector, reset its offsets (DELETE /connectors/NAME/offsets), empty \
    the targets and resume it";

pub(crate) struct Slot {
    pub(crate) name: String,
    is_failover: bool,
}

#[derive(Deserialize)]
struct SlotState {
    plugin: Option<String>,
    is_in_database: bool,
    is_lost: bool,
    active_pid: Option<i32>,
    /// Absent while the slot is being created.
    confirmed: Option<Lsn>,
}

impl Slot {
    pub(crate) fn new(config: &Config) -> Result<Self, ConfigError> {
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
        Ok(Self { name, is_failover: config.flag("slot.failover")? })
    }

    pub(crate) async fn position(&self, connection: &mut Connection) -> anyhow::Result<SlotPosition> {
        Ok(self.state(connection).await?.map_or(SlotPosition::Missing, |state| state.position()))
    }

    async fn state(&self, connection: &mut Connection) -> anyhow::Result<Option<SlotState>> {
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
    pub(crate) async fn position_after(
        &self,
        connection: &mut Connection,
        transaction: u32,
    ) -> anyhow::Result<Option<Lsn>> {
        let query = format!(
            "SELECT {WAL_END} FROM pg_replication_slots \
            WHERE slot_name = '{}' AND age('{transaction}'::xid) BETWEEN 0 AND age(catalog_xmin)",
            self.name
        );
        connection.row(&query).await?.and_then(|mut row| row.pop()?).map(|end| Ok(end.parse()?)).transpose()
    }

    /// Its position, once no other connection uses it. Fails if it is not one that this connector can read.
    pub(crate) async fn idle_position(&self, connection: &mut Connection) -> anyhow::Result<SlotPosition> {
        let name = &self.name;
        let deadline = Instant::now() + RELEASE_TIMEOUT;
        loop {
            let Some(state) = self.state(connection).await? else { return Ok(SlotPosition::Missing) };
            ensure!(state.is_in_database, "slot {name} does not belong to this database; choose another slot.name");
            ensure!(
                state.plugin.as_deref() == Some("pgoutput"),
                "slot {name} uses the plugin {}, and only pgoutput can be read; run {} and {START_OVER}",
                state.plugin.unwrap_or_default(),
                self.drop_statement()
            );
            let Some(pid) = state.active_pid else { return Ok(state.position()) };
            ensure!(
                Instant::now() < deadline,
                "slot {name} is in use by process {pid}; give each connector its own slot.name, or, if that process \
                 serves a worker that is gone, run SELECT pg_terminate_backend({pid});"
            );
            sleep(RELEASE_INTERVAL).await;
        }
    }

    /// Creates the slot, and returns its position. `uses_snapshot` gives the open transaction the state at it.
    pub(crate) async fn create(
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

    /// Unlike a stream's confirmation, this is saved by the server's next checkpoint.
    pub(crate) async fn advance(&self, connection: &mut Connection, position: Lsn) -> anyhow::Result<()> {
        let statement = format!("SELECT pg_replication_slot_advance('{}', '{position}')", self.name);
        connection.execute(&statement).await.with_context(|| format!("cannot advance slot {}", self.name))
    }

    pub(crate) fn drop_statement(&self) -> String {
        format!("SELECT pg_drop_replication_slot('{}');", self.name)
    }

    /// The error that names the ways out of a loss.
    pub(crate) fn refuse(&self, loss: &Loss, position: SlotPosition) -> anyhow::Error {
        let create = format!("SELECT pg_create_logical_replication_slot('{}', 'pgoutput');", self.name);
        let drop = self.drop_statement();
        let before_snapshot =
            if position == SlotPosition::Missing { String::new() } else { format!("run {drop} then ") };
        let skip = |before| format!("To go on without these changes, {before}set offset.mismatch.strategy=trust_slot");
        let alternative = match loss {
            Loss::SlotMissing(_) => skip(format!("run {create} and ")),
            Loss::SlotInvalidated(_) => skip(format!("run {drop} {create} and ")),
            Loss::SlotAhead { .. } => skip(String::new()),
            Loss::OtherDatabase { .. } | Loss::ShortHistory { .. } => "If the address is wrong, correct it".to_owned(),
            Loss::MissingCommit(_) | Loss::MissingMessage(_) | Loss::Recorded(_) => {
                "If the address was wrong, correct it, and remove vltava_loss from the offset".to_owned()
            }
        };
        anyhow!("{loss}. For a new snapshot, {before_snapshot}{START_OVER}. {alternative}")
    }
}

impl SlotState {
    fn position(&self) -> SlotPosition {
        self.confirmed.filter(|_| !self.is_lost).map_or(SlotPosition::Invalidated, SlotPosition::At)
    }
}

/// Gives the open transaction the state at a known position, and returns that position.
pub(crate) async fn use_new_snapshot(replication: &mut Connection) -> anyhow::Result<Lsn> {
    let name = format!("vltava_snapshot_{:016x}", vltava_host::random::u64());
    let position = create(replication, &name, "TEMPORARY LOGICAL pgoutput USE_SNAPSHOT").await?;
    replication.execute(&format!("SELECT pg_drop_replication_slot('{name}')")).await?;
    Ok(position)
}

async fn create(replication: &mut Connection, name: &str, options: &str) -> anyhow::Result<Lsn> {
    tracing::info!("creating slot {name}, which waits for the database's open transactions");
    let position = replication.value(&format!("CREATE_REPLICATION_SLOT \"{name}\" {options}"), 1).await;
    Ok(position.with_context(|| format!("cannot create slot {name}"))?.parse()?)
}
