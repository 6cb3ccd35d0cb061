//! `vltava demo exactly-once`: books transfers between accounts while brokers and the processor are killed, then audits
//! the balances.

mod accounts;
pub mod processor;
mod topics;

use std::cell::{Cell, RefCell};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use clap::Args;
use vltava_client::consumer::IsolationLevel;
use vltava_client::{Admin, Options};

use super::sandbox::{self, SandboxArguments};
use super::timeline::Timeline;
use super::{BROKERS, STEP_TIMEOUT, load};
use crate::cluster::Broker;
use accounts::{Audit, Transfer};
use processor::Processor;
use topics::{LEDGER, PARTITIONS, TRANSFERS};

#[derive(Args)]
pub struct Arguments {
    /// Each round kills the processor, the transaction coordinator and a leader of the ledger.
    #[arg(long, default_value_t = 2, value_parser = clap::value_parser!(u32).range(1..=1000))]
    rounds: u32,
    /// Audit the ledger with aborted entries included, to see the balances go wrong.
    #[arg(long)]
    read_uncommitted: bool,
    #[command(flatten)]
    sandbox: SandboxArguments,
}

/// Transfers to book between two faults.
const PROGRESS: usize = 25;
const POLL_INTERVAL: Duration = Duration::from_millis(50);

pub fn run(arguments: &Arguments) -> anyhow::Result<()> {
    let timeline = Timeline::new();
    // One group and one transactional id need no more partitions, and the only member need not wait for others.
    let overrides = [
        "offsets.topic.num.partitions=1",
        "transaction.state.log.num.partitions=1",
        "group.initial.rebalance.delay.ms=0",
    ];
    sandbox::run(&arguments.sandbox, &overrides, async |brokers, bootstrap| {
        for topic in [TRANSFERS, LEDGER] {
            load::create_topic(bootstrap, topic, PARTITIONS, STEP_TIMEOUT).await?;
        }
        let (transfers, is_done) = (RefCell::default(), Cell::new(false));
        let mut demo = Demo { brokers, bootstrap, timeline, transfers: &transfers };
        let faults = async { demo.inject_faults(arguments.rounds).await.inspect(|_| is_done.set(true)) };
        let (_processor, ()) = tokio::try_join!(faults, topics::write_transfers(bootstrap, &transfers, &is_done))?;
        demo.wait_for_bookings(0).await?;
        demo.audit(arguments.read_uncommitted).await
    })
}

struct Demo<'a> {
    brokers: &'a mut [Broker],
    bootstrap: &'a str,
    timeline: Timeline,
    /// The transfers that the cluster has acknowledged.
    transfers: &'a RefCell<Vec<Transfer>>,
}

impl Demo<'_> {
    /// Returns the processor that is still running.
    async fn inject_faults(&mut self, rounds: u32) -> anyhow::Result<Processor> {
        self.note("a processor books each transfer as a debit and a credit");
        let mut processor = Processor::start(self.bootstrap)?;
        self.wait_for_bookings(PROGRESS).await?;
        for partition in (0..PARTITIONS).cycle().take(rounds as usize) {
            within_limit("the processor to halt", processor.kill_between_debit_and_credit()).await?;
            self.note("killed the processor between debit and credit with SIGKILL");
            processor = Processor::start(self.bootstrap)?;
            self.wait_for_bookings(PROGRESS).await?;

            let (coordinator, _) = self.admin().await?.describe_transaction(processor::ID).await?;
            self.kill_and_restart(coordinator.id, "transaction coordinator").await?;
            let leader = self.admin().await?.client().leader(LEDGER, partition).await?;
            self.kill_and_restart(leader, &format!("leader of {LEDGER}-{partition}")).await?;
        }
        Ok(processor)
    }

    async fn kill_and_restart(&mut self, id: i32, role: &str) -> anyhow::Result<()> {
        let index =
            self.brokers.iter().position(|broker| i32::from(broker.node_id()) == id).context("unknown broker")?;
        self.brokers[index].kill().await?;
        self.note(format!("killed broker {id} ({role}) with SIGKILL"));
        self.wait_for_bookings(PROGRESS).await?;
        self.brokers[index].restart().await?;
        self.wait_until("all replicas to be in sync", async |admin| {
            let topics = admin.topics(None).await?;
            Ok(topics.iter().flat_map(|topic| &topic.partitions).all(|p| p.isr_nodes.len() == usize::from(BROKERS)))
        })
        .await?;
        self.note(format!("broker {id} has restarted and is in sync"));
        Ok(())
    }

    /// Waits until the processor has committed the transfers so far, and this many more.
    async fn wait_for_bookings(&mut self, more: usize) -> anyhow::Result<()> {
        let count = self.transfers.borrow().len() + more;
        self.wait_until("the processor to commit", async |admin| {
            let committed = admin.committed_offsets(processor::ID).await?;
            Ok(committed.values().map(|committed| committed.offset).sum::<i64>() >= count as i64)
        })
        .await?;
        self.note(format!("{count} transfers are booked"));
        Ok(())
    }

    async fn audit(&self, read_uncommitted: bool) -> anyhow::Result<()> {
        let admin = &mut self.admin().await?;
        let mut read =
            async |level| within_limit("the ledger", topics::read_ledger(admin, self.bootstrap, level)).await;
        let (committed, all) =
            (read(IsolationLevel::ReadCommitted).await?, read(IsolationLevel::ReadUncommitted).await?);
        let audit = Audit::new(&self.transfers.borrow(), if read_uncommitted { &all } else { &committed });
        println!("\n  {:<10}{:>10}{:>10}", "account", "expected", "balance");
        for (account, expected, balance) in audit.balances {
            println!("  {account:<10}{expected:>10}{balance:>10}");
        }
        println!("\n  {:<20}{:>10}", "aborted entries", all.len().saturating_sub(committed.len()));
        println!("  {:<20}{:>10}", "missing entries", audit.missing_entries);
        println!("  {:<20}{:>10}\n", "extra entries", audit.extra_entries);
        ensure!(audit.is_exact(), "the ledger does not match the transfers");
        println!("Every transfer was booked exactly once.");
        Ok(())
    }

    async fn wait_until(
        &self,
        what: &str,
        condition: impl AsyncFn(&mut Admin) -> anyhow::Result<bool>,
    ) -> anyhow::Result<()> {
        within_limit(what, async {
            let mut admin = self.admin().await?;
            while !condition(&mut admin).await? {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            Ok(())
        })
        .await
    }

    async fn admin(&self) -> anyhow::Result<Admin> {
        let mut admin = Admin::new(self.bootstrap, Options::default(), STEP_TIMEOUT);
        admin.reach(|_| ()).await?;
        Ok(admin)
    }

    fn note(&mut self, event: impl Into<String>) {
        self.timeline.note(event);
        println!("{}", self.timeline.lines_from(self.timeline.len() - 1).concat());
    }
}

async fn within_limit<T>(what: &str, work: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
    tokio::time::timeout(STEP_TIMEOUT, work)
        .await
        .with_context(|| format!("waited {} s for {what}", STEP_TIMEOUT.as_secs()))?
}
