//! The clients of a [`TransactionPlan`], and the steps that they share.

mod processors;
mod scans;
mod writers;

use std::time::Duration;

use bytes::Bytes;
use vltava_client::{
    Consumer, ConsumerRecord, ProducerConfig, ProducerRecord, Settings, TransactionConfig, TransactionError,
    TransactionVersion, TransactionalProducer,
};
use vltava_host::task;

use super::readers::key_of;
use super::{Context, now};
use crate::long_run::plan::{CLIENT_HOSTS, TransactionPlan};
use crate::long_run::transaction_history::{Check, Status, TransactionHistory};

pub use scans::audit;

const TRANSACTION_TIMEOUT: Duration = Duration::from_secs(5);

/// Starts the clients that run on this host.
pub fn spawn(context: &Context, plan: &TransactionPlan, host: usize) {
    for (index, version) in [TransactionVersion::V1, TransactionVersion::V2].into_iter().enumerate() {
        if index % CLIENT_HOSTS == host {
            context.history().transactional_writers += 1;
            task::spawn(writers::run(context.clone(), index, version));
            task::spawn(processors::run(context.clone(), index, plan.assignor));
        }
    }
    if host == CLIENT_HOSTS - 1 {
        task::spawn(scans::rescan(context.clone()));
    }
}

/// Commits one record under a new transactional id, which needs a new producer id.
pub async fn commit_as_new_producer(context: &Context) -> anyhow::Result<()> {
    context.history().transactional_writers += 1;
    let transaction = context.history().transactions.begin();
    let version = [TransactionVersion::V1, TransactionVersion::V2][transaction % 2];
    let transact = async {
        let mut producer = producer(context, &format!("probe-{transaction}"), version).await?;
        producer.send(record(context, transaction, None)).await?;
        commit(context, &mut producer, transaction).await
    };
    let outcome = transact.await;
    context.history().transactional_writers -= 1;
    Ok(outcome?)
}

async fn producer(
    context: &Context,
    id: &str,
    version: TransactionVersion,
) -> Result<TransactionalProducer, TransactionError> {
    let mut settings = context.settings(id);
    settings.set("max.block.ms", "8000");
    settings.set("delivery.timeout.ms", "10000");
    let mut transaction = TransactionConfig::new(id);
    transaction.timeout = TRANSACTION_TIMEOUT;
    transaction.max_version = version;
    TransactionalProducer::init(ProducerConfig::from_settings(&mut settings).expect("valid settings"), transaction)
        .await
}

fn consumer(mut settings: Settings) -> Consumer {
    settings.set("isolation.level", "read_committed");
    settings.set("enable.auto.commit", "false");
    settings.set("auto.offset.reset", "earliest");
    Consumer::from_settings(&mut settings).expect("valid settings")
}

/// A new input record, or the output record that copies `origin`. Its number is its key and its value.
fn record(context: &Context, transaction: usize, origin: Option<usize>) -> ProducerRecord {
    let number = context.history().transactions.write(transaction, origin);
    let text = Some(Bytes::from(number.to_string()));
    ProducerRecord {
        topic: if origin.is_some() { TransactionPlan::OUTPUT } else { TransactionPlan::INPUT }.to_owned(),
        partition: Some(number as i32 % TransactionPlan::PARTITIONS),
        key: text.clone(),
        value: text,
        ..ProducerRecord::default()
    }
}

/// Checks a record that a consumer received, and returns its number.
fn read(context: &Context, record: &ConsumerRecord) -> usize {
    let number = record.value.as_deref().and_then(|value| str::from_utf8(value).ok()?.parse().ok());
    let number = number.expect("every value is a record number");
    check(context, |history| history.read(number, key_of(record), record.offset.value()));
    number
}

async fn commit(
    context: &Context,
    producer: &mut TransactionalProducer,
    transaction: usize,
) -> Result<(), TransactionError> {
    producer.flush().await?;
    let began = now();
    set_status(context, transaction, Status::Committing);
    let outcome = producer.commit().await;
    context.history().operation("EndTxn", began, outcome.is_ok());
    match outcome {
        Ok(()) => set_status(context, transaction, Status::Committed),
        Err(TransactionError::Abortable(_)) => set_status(context, transaction, Status::Aborted),
        Err(_) => {}
    }
    outcome
}

fn set_status(context: &Context, transaction: usize, status: Status) {
    tracing::debug!(transaction, ?status, "transaction status changed");
    let mut history = context.history();
    history.digest.add(&format!("transaction {transaction} {status:?}"));
    history.transactions.set_status(transaction, status);
}

fn check(context: &Context, check: impl FnOnce(&mut TransactionHistory) -> Check) {
    let mut history = context.history();
    if let Err((kind, detail)) = check(&mut history.transactions) {
        history.violate(now(), kind, detail);
    }
}
