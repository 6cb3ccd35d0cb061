//! The child process that turns each transfer into a debit and a credit, in one transaction with its input offsets.

use std::process::Stdio;
use std::time::Duration;

use anyhow::Context as _;
use tokio::io::AsyncReadExt as _;
use tokio::process::{Child, Command};
use vltava_client::consumer::{IsolationLevel, OffsetReset};
use vltava_client::{Consumer, ConsumerConfig, ProducerConfig, TransactionConfig, TransactionalProducer};
use vltava_host::{process, task};

use super::accounts::Transfer;
use super::topics::{LEDGER, TRANSFERS, decode, encode};

/// The transactional id, the group id, and the static member id with which a restart takes over at once.
pub const ID: &str = "bank";

/// The parent's handle.
pub struct Processor(Child);

impl Processor {
    pub fn start(bootstrap: &str) -> anyhow::Result<Self> {
        let mut command = Command::new(std::env::current_exe()?);
        command.args(["demo", "exactly-once-processor", bootstrap]);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).process_group(0).kill_on_drop(true);
        Ok(Self(command.spawn().context("cannot start the processor")?))
    }

    /// Sends SIGKILL at the worst moment. Closing its input makes the processor halt there and print a line.
    pub async fn kill_between_debit_and_credit(mut self) -> anyhow::Result<()> {
        drop(self.0.stdin.take());
        self.0.stdout.as_mut().expect("piped").read_u8().await.context("the processor exited")?;
        Ok(self.0.kill().await?)
    }
}

/// The child's main function. It runs until it is killed.
pub fn run(bootstrap: &str) -> anyhow::Result<()> {
    process::terminate_with_parent()?;
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
        let input = task::spawn(task::blocking(|| std::io::copy(&mut std::io::stdin(), &mut std::io::sink())));
        // A new producer ends the interrupted transaction, and a new consumer starts at the committed offsets.
        while let Err(error) = process_transfers(bootstrap, || input.is_finished()).await {
            eprintln!("the processor starts over: {error:#}");
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        Ok(())
    })
}

async fn process_transfers(bootstrap: &str, must_halt: impl Fn() -> bool) -> anyhow::Result<()> {
    let mut producer = TransactionalProducer::init(ProducerConfig::new(bootstrap), TransactionConfig::new(ID)).await?;
    let mut consumer = Consumer::new(ConsumerConfig {
        group_id: Some(ID.to_owned()),
        group_instance_id: Some(ID.to_owned()),
        enable_auto_commit: false,
        auto_offset_reset: OffsetReset::Earliest,
        isolation_level: IsolationLevel::ReadCommitted,
        ..ConsumerConfig::new(bootstrap)
    });
    consumer.subscribe([TRANSFERS])?;
    loop {
        let transfers: Vec<Transfer> = decode(&consumer.poll(Duration::from_secs(1)).await?)?;
        if transfers.is_empty() {
            continue;
        }
        for debit in transfers.iter().map(Transfer::debit) {
            producer.send(encode(LEDGER, &debit.account, &debit)?).await?;
        }
        if must_halt() {
            producer.flush().await?;
            println!("halted");
            std::future::pending::<()>().await;
        }
        for credit in transfers.iter().map(Transfer::credit) {
            producer.send(encode(LEDGER, &credit.account, &credit)?).await?;
        }
        producer.send_offsets(consumer.positions(), &consumer.group_metadata()?).await?;
        producer.commit().await?;
    }
}
