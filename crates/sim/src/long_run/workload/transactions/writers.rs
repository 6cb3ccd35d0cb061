//! Producers that commit, abort, crash, time out, and keep writing after they were replaced.

use std::time::Duration;

use vltava_client::{TransactionError, TransactionVersion, TransactionalProducer};
use vltava_host::random::Generator;

use super::{Context, Status, TRANSACTION_TIMEOUT, commit, now, producer, record, set_status};
use crate::long_run::history::Stage;

const PACE: Duration = Duration::from_millis(600);

/// A transaction that takes longer may have sent its EndTxn twice.
const SLOW_TRANSACTION: Duration = Duration::from_secs(2);

pub async fn run(context: Context, index: usize, version: TransactionVersion) {
    let id = format!("writer-{version:?}");
    let mut writer = Writer { random: context.random(20, index), context: &context, version, id };
    while context.stage() < Stage::Draining {
        if let Err(error) = writer.run_producer().await {
            context.history().note(now(), format!("{}: {error}", writer.id));
        }
    }
    context.history().transactional_writers -= 1;
}

struct Writer<'a> {
    context: &'a Context,
    random: Generator,
    version: TransactionVersion,
    id: String,
}

impl Writer<'_> {
    async fn run_producer(&mut self) -> Result<(), TransactionError> {
        let mut producer = producer(self.context, &self.id, self.version).await?;
        while self.context.stage() < Stage::Draining {
            let began = now();
            match self.transact(&mut producer).await {
                Err(TransactionError::Abortable(_)) => producer.abort().await?,
                outcome => outcome?,
            }
            // Under V1 a delayed EndTxn can end the next transaction (KAFKA-17754), unless a new epoch fences it.
            let needs_new_epoch = producer.version() == TransactionVersion::V1 && began + SLOW_TRANSACTION < now();
            if producer.is_in_transaction() || needs_new_epoch {
                break;
            }
            self.context.pace.pause(&mut self.random, PACE).await;
        }
        Ok(())
    }

    /// Leaves the transaction open to simulate a crash.
    async fn transact(&mut self, current: &mut TransactionalProducer) -> Result<(), TransactionError> {
        let context = self.context;
        let transaction = context.history().transactions.begin();
        for _ in 0..=self.random.below(3) {
            current.send(record(context, transaction, None)).await?;
        }
        current.flush().await?;
        match self.random.below(40) {
            0..6 => {
                set_status(context, transaction, Status::Aborted);
                current.abort().await?;
            }
            // The next producer with this id aborts it.
            6..8 => {}
            // Only the timeout aborts it.
            8 => self.id = format!("writer-{:?}-{transaction}", self.version),
            // The commit races with the coordinator's abort, which is a quarter of the timeout late.
            9 => {
                let jitter = Duration::from_millis(self.random.below(500));
                tokio::time::sleep(TRANSACTION_TIMEOUT * 5 / 4 - jitter).await;
                commit(context, current, transaction).await?;
            }
            10..12 => {
                let mut zombie = std::mem::replace(current, producer(context, &self.id, self.version).await?);
                set_status(context, transaction, Status::Aborted);
                if zombie.send(record(context, transaction, None)).await.is_ok() && zombie.commit().await.is_ok() {
                    context.history().violate(now(), "zombie-commit", format!("transaction {transaction}"));
                }
            }
            _ => commit(context, current, transaction).await?,
        }
        Ok(())
    }
}
