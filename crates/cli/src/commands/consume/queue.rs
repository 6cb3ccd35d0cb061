//! `vltava consume --queue`: takes records as a member of a share group, and accepts each once it is printed.

use std::io::Write as _;

use anyhow::{Context as _, bail};
use tokio::time::timeout;
use vltava_client::{Acknowledgement, Security, ShareConsumer, ShareConsumerConfig};

use super::progress::ProgressTimer;
use super::schemas::Decoder;
use super::{Consume, POLL_TIMEOUT};
use crate::commands::Outcome;
use crate::commands::stall::{CLOSE_LIMIT, Transfer};
use crate::console::Console;
use crate::lookup;
use crate::signals::Signals;

pub async fn run(arguments: &Consume, queue: &str, console: &mut Console<'_>) -> Outcome {
    let Consume { common, topics, settings, .. } = arguments;
    let mut consumer = consumer(arguments, queue)?;
    let transfer = Transfer { common, settings, topics, partition: None, is_write: false };
    let timer = ProgressTimer::new(&transfer);
    lookup::partitions(&mut common.admin_with(settings, console).await?, topics).await?;
    let mut signals = Signals::new()?;
    let outcome = tokio::select! {
        biased;
        () = signals.next() => Ok(()),
        outcome = show(arguments, &mut consumer, timer, console) => outcome,
    };
    let committed = timeout(common.limit(), consumer.commit()).await;
    let _ = timeout(if consumer.is_fetching() { common.limit() } else { CLOSE_LIMIT }, consumer.close()).await;
    committed.ok().context("the last records were not accepted in time, and may be delivered again")??;
    outcome
}

fn consumer(arguments: &Consume, queue: &str) -> anyhow::Result<ShareConsumer> {
    let mut settings = arguments.common.client_settings(&arguments.settings)?;
    settings.set("group.id", queue);
    settings.set("share.acknowledgement.mode", "explicit");
    // A record that is locked and never printed would still have its delivery counted.
    settings.set_default("share.acquire.mode", "record_limit");
    settings.set_default("allow.auto.create.topics", "false");
    let levels = [("read_committed", true), ("read_uncommitted", false)];
    let wants_only_committed = settings.choice("isolation.level", true, &levels)?;
    let security = Security::from_settings(&mut settings)?;
    let mut config = ShareConsumerConfig::from_settings(&mut settings)?;
    config.wants_only_committed = wants_only_committed;
    let mut consumer = ShareConsumer::with_security(config, security);
    if let Some(name) = settings.names().next() {
        bail!("{name} is not a setting of the share consumer");
    }
    consumer.subscribe(&arguments.topics);
    Ok(consumer)
}

async fn show(
    arguments: &Consume,
    consumer: &mut ShareConsumer,
    mut timer: ProgressTimer<'_>,
    console: &mut Console<'_>,
) -> Outcome {
    let output = arguments.output(console);
    let mut decoder = Decoder::new(arguments);
    let mut remaining = arguments.max.and_then(|max| max.try_into().ok()).unwrap_or(usize::MAX);
    while remaining > 0 {
        for failure in consumer.commit().await.err().into_iter().flat_map(|error| error.failures) {
            console.complain(format_args!("warning: {failure}"))?;
        }
        let records = consumer.poll_up_to(remaining, POLL_TIMEOUT).await?;
        for record in &records {
            let contents = decoder.select(record, console).await?.expect("--queue conflicts with filters");
            let mut bytes = Vec::new();
            output.write(record, &contents, &mut bytes);
            console.out.write_all(&bytes)?;
            console.out.flush()?;
            consumer.acknowledge(record, Acknowledgement::Accept);
        }
        remaining -= records.len();
        if !records.is_empty() || consumer.is_fetching() {
            timer.on_progress();
        } else {
            timer.outlast_outage(console).await?;
        }
    }
    Ok(())
}
