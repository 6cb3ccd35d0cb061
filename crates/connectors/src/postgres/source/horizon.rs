//! Decides how far a table can be read without passing a row that is still to commit.
//!
//! A row gets its id or its timestamp before it commits, so rows become visible out of order, and an offset that has
//! passed a row never returns to it. Each poll therefore observes a bound (the greatest id, or the time) and then the
//! open transactions. Rows up to the bound are read once those transactions have ended.

use std::collections::{HashMap, VecDeque};
use std::time::Duration;

use anyhow::Context as _;
use tokio::time::Instant;
use tokio_postgres::Client;
use vltava_connect_api::{Config, ConfigError, Kind, Setting};

pub(crate) const DELAY: Setting = Setting::with_default(
    "timestamp.delay.interval.ms",
    Kind::Long,
    "0",
    "How long a new row waits for earlier rows to commit, in every mode but bulk.",
);
pub(crate) const TRANSACTION_WAIT: Setting = Setting::with_default(
    "vltava.transaction.wait.ms",
    Kind::Long,
    "300000",
    "The longest wait for an open transaction that writes to the table. With 0, transactions are not looked at.",
);

/// A transaction can take its time or its id before it first writes. For this long, it counts as a writer.
const FIRST_WRITE_WAIT: Duration = Duration::from_secs(5);
const WARNING_AFTER: Duration = Duration::from_secs(10);
const MAX_OBSERVATIONS: usize = 1024;

/// The caller's transaction has read the table, so its own locks name every table and partition behind a view or a
/// query. Object ids below 16384 are the catalog's. Every role may read these columns. Autovacuum has no user.
const OPEN_TRANSACTIONS: &str = "WITH locks AS (SELECT * FROM pg_locks), \
    open AS (SELECT virtualtransaction, pid, bool_or(mode = 'RowExclusiveLock' AND (database, relation) IN \
        (SELECT database, relation FROM locks WHERE pid = pg_backend_pid() AND relation >= 16384)) IS TRUE AS is_writer \
        FROM locks GROUP BY 1, 2) \
    SELECT virtualtransaction, open.pid, is_writer FROM open LEFT JOIN pg_stat_activity a ON a.pid = open.pid \
    WHERE CASE WHEN is_writer THEN open.pid IS NULL OR usesysid IS NOT NULL ELSE usesysid IS NOT NULL \
        AND datname = current_database() AND application_name <> 'vltava-connect' AND open.pid <> pg_backend_pid() END";

#[derive(Clone, Copy)]
pub(crate) struct Waits {
    pub(crate) delay: Duration,
    pub(crate) transaction: Duration,
}

/// An open transaction of another session.
pub(crate) struct Transaction {
    id: String,
    /// A prepared transaction has none.
    process: Option<i32>,
    /// Whether it holds a lock to write to the table.
    is_writer: bool,
}

/// The state of one table.
#[derive(Default)]
pub(crate) struct Horizon {
    /// No more rows are expected up to here.
    settled: Option<i64>,
    /// Bounds and when they were observed, oldest first.
    pending: VecDeque<(Instant, i64)>,
    open: HashMap<String, Sighting>,
}

#[derive(Clone, Copy)]
struct Sighting {
    first_at: Instant,
    reported: Option<Stall>,
}

/// What a slow writer causes. Each is reported once for a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stall {
    Waiting,
    /// The horizon moves on, and the transaction's rows may be missed.
    Abandoned,
}

impl Waits {
    pub(crate) fn new(config: &Config) -> Result<Self, ConfigError> {
        Ok(Self { delay: config.millis(DELAY.name, 0)?, transaction: config.millis(TRANSACTION_WAIT.name, 0)? })
    }

    pub(crate) async fn open_transactions(self, client: &Client) -> anyhow::Result<Vec<Transaction>> {
        if self.transaction.is_zero() {
            return Ok(Vec::new());
        }
        let advice = || format!("cannot list open transactions; to do without, set {}=0", TRANSACTION_WAIT.name);
        let rows = client.query_typed(OPEN_TRANSACTIONS, &[]).await.with_context(advice)?;
        rows.iter()
            .map(|row| Ok(Transaction { id: row.try_get(0)?, process: row.try_get(1)?, is_writer: row.try_get(2)? }))
            .collect()
    }
}

impl Transaction {
    pub(crate) fn description(&self) -> String {
        self.process
            .map_or_else(|| "a prepared transaction".to_owned(), |id| format!("the transaction of process {id}"))
    }
}

impl Horizon {
    pub(crate) const fn settled(&self) -> Option<i64> {
        self.settled
    }

    pub(crate) fn is_waiting(&self) -> bool {
        !self.pending.is_empty()
    }

    /// `transactions` must have been listed after `bound` was read. Without one, only earlier bounds can settle.
    pub(crate) fn observe<'a>(
        &mut self,
        now: Instant,
        bound: Option<i64>,
        transactions: &'a [Transaction],
        waits: Waits,
    ) -> Vec<(&'a Transaction, Stall)> {
        if let Some(bound) = bound
            && self.pending.back().is_none_or(|(_, last)| *last != bound)
        {
            self.pending.truncate(MAX_OBSERVATIONS - 1);
            self.pending.push_back((now, bound));
        }
        let known = std::mem::take(&mut self.open);
        let mut stalls = Vec::new();
        let mut awaited = Vec::new();
        for transaction in transactions {
            let mut sighting =
                known.get(&transaction.id).copied().unwrap_or(Sighting { first_at: now, reported: None });
            let age = now - sighting.first_at;
            if age < waits.transaction && (transaction.is_writer || age < FIRST_WRITE_WAIT) {
                awaited.push(sighting.first_at);
            }
            let stall = if age < waits.transaction { Stall::Waiting } else { Stall::Abandoned };
            if transaction.is_writer
                && age >= WARNING_AFTER.min(waits.transaction)
                && sighting.reported.replace(stall) != Some(stall)
            {
                stalls.push((transaction, stall));
            }
            self.open.insert(transaction.id.clone(), sighting);
        }
        let oldest = awaited.into_iter().min();
        while let Some(&(observed_at, bound)) = self.pending.front()
            && now - observed_at >= waits.delay
            && oldest.is_none_or(|first_at| observed_at < first_at)
        {
            self.settled = Some(bound);
            self.pending.pop_front();
        }
        stalls
    }
}

/// Whether no later write can get the timestamp `micros` once the clock has reached `horizon`. A column or an
/// application that keeps only seconds gives one value to all writes of a second, so a round value waits for its
/// whole unit to pass.
pub(crate) fn is_complete(micros: i64, horizon: i64, min_unit_micros: i64) -> bool {
    let unit = [1_000_000, 100_000, 10_000, 1000, 100, 10].into_iter().find(|unit| micros % unit == 0).unwrap_or(1);
    micros.saturating_add(unit.max(min_unit_micros)) <= horizon
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A poll is its second, its bound and the open transactions, of which upper-case ones write.
    fn check(delay_seconds: u64, polls: &[(u64, i64, &str)]) -> String {
        let waits = Waits { delay: Duration::from_secs(delay_seconds), transaction: Duration::from_secs(60) };
        let start = Instant::now();
        let mut horizon = Horizon::default();
        let poll = |&(second, bound, open): &(u64, i64, &str)| {
            let transaction = |id: char| Transaction {
                id: id.to_ascii_lowercase().to_string(),
                process: None,
                is_writer: id.is_uppercase(),
            };
            let open: Vec<_> = open.chars().map(transaction).collect();
            let stalls = horizon.observe(start + Duration::from_secs(second), Some(bound), &open, waits);
            let stalls: String = stalls.iter().map(|(_, stall)| format!(":{stall:?}")).collect();
            format!("{}{stalls}", horizon.settled().unwrap_or(0))
        };
        polls.iter().map(poll).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn a_bound_waits_for_the_writers_that_were_open_with_it() {
        assert_eq!(check(0, &[(0, 1, ""), (1, 2, "A"), (2, 3, "AB"), (3, 4, "BC"), (4, 4, "")]), "1 1 1 2 4");
    }

    #[test]
    fn a_transaction_that_does_not_write_is_awaited_briefly() {
        assert_eq!(check(0, &[(0, 1, "a"), (4, 2, "a"), (5, 3, "a"), (99, 4, "a")]), "0 0 3 4");
        assert_eq!(check(0, &[(0, 1, "a"), (5, 2, "A")]), "0 0");
    }

    #[test]
    fn a_slow_writer_is_reported_and_then_abandoned() {
        let polls = [(0, 1, "A"), (10, 2, "A"), (11, 2, "A"), (60, 3, "A"), (61, 4, "A")];
        assert_eq!(check(0, &polls), "0 0:Waiting 0 3:Abandoned 4");
    }

    #[test]
    fn the_delay_starts_when_a_bound_is_first_observed() {
        assert_eq!(check(3, &[(0, 1, ""), (2, 1, ""), (3, 2, ""), (5, 3, ""), (6, 3, "")]), "0 0 1 1 2");
    }

    #[test]
    fn a_round_timestamp_waits_for_its_unit() {
        assert!(!is_complete(7_000_000, 7_999_999, 1) && is_complete(7_000_000, 8_000_000, 1));
        assert!(!is_complete(7_123_000, 7_123_999, 1) && is_complete(7_123_456, 7_123_457, 1));
    }
}
