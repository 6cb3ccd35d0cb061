//! `vltava demo exactly-once`: books transfers between accounts while brokers and the processor are killed, then audits
//! the balances.

mod accounts;
pub mod processor;
mod topics;

use std::cell::{Cell, RefCell};

use anyhow::ensure;
use clap::Args;
use vltava_client::consumer::IsolationLevel;

use super::faults::{Faults, within_limit};
use super::sandbox::{self, SandboxArguments};
use super::timeline::Timeline;
use super::{STEP_TIMEOUT, load};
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
        let transfers = RefCell::default();
        let is_done = Cell::new(false);
        let mut demo = Demo { faults: Faults { brokers, bootstrap, timeline }, transfers: &transfers };
        let faults = async { demo.inject_faults(arguments.rounds).await.inspect(|_| is_done.set(true)) };
        let (_processor, ()) = tokio::try_join!(faults, topics::write_transfers(bootstrap, &transfers, &is_done))?;
        demo.wait_for_bookings(0).await?;
        demo.audit(arguments.read_uncommitted).await
    })
}

struct Demo<'a> {
    faults: Faults<'a>,
    /// The transfers that the cluster has acknowledged.
    transfers: &'a RefCell<Vec<Transfer>>,
}

impl Demo<'_> {
    /// Returns the processor that is still running.
    async fn inject_faults(&mut self, rounds: u32) -> anyhow::Result<Processor> {
        self.faults.note("a processor books each transfer as a debit and a credit");
        let mut processor = Processor::start(self.faults.bootstrap)?;
        self.wait_for_bookings(PROGRESS).await?;
        for partition in (0..PARTITIONS).cycle().take(rounds as usize) {
            within_limit("the processor to halt", processor.kill_between_debit_and_credit()).await?;
            self.faults.note("killed the processor between debit and credit with SIGKILL");
            processor = Processor::start(self.faults.bootstrap)?;
            self.wait_for_bookings(PROGRESS).await?;

            let (coordinator, _) = self.faults.admin().await?.describe_transaction(processor::ID).await?;
            self.kill_and_restart(coordinator.id, "transaction coordinator").await?;
            let leader = self.faults.admin().await?.client().leader(LEDGER, partition).await?;
            self.kill_and_restart(leader, &format!("leader of {LEDGER}-{partition}")).await?;
        }
        Ok(processor)
    }

    async fn kill_and_restart(&mut self, id: i32, role: &str) -> anyhow::Result<()> {
        self.faults.kill(id, role).await?;
        self.wait_for_bookings(PROGRESS).await?;
        self.faults.restart(id).await
    }

    /// Waits until the processor has committed the transfers so far, and this many more.
    async fn wait_for_bookings(&mut self, more: usize) -> anyhow::Result<()> {
        let count = self.transfers.borrow().len() + more;
        self.faults
            .wait_until("the processor to commit", async |admin| {
                let committed = admin.committed_offsets(processor::ID).await?;
                Ok(committed.values().map(|committed| committed.offset).sum::<i64>() >= count as i64)
            })
            .await?;
        self.faults.note(format!("{count} transfers are booked"));
        Ok(())
    }

    async fn audit(&self, read_uncommitted: bool) -> anyhow::Result<()> {
        let admin = &mut self.faults.admin().await?;
        let mut read =
            async |level| within_limit("the ledger", topics::read_ledger(admin, self.faults.bootstrap, level)).await;
        let committed = read(IsolationLevel::ReadCommitted).await?;
        let all = read(IsolationLevel::ReadUncommitted).await?;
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
}
