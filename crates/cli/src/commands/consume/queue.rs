//! `vltava consume --queue`: takes records as a member of a share group, and accepts each once it is printed.

use std::io::Write as _;
use std::time::Duration;

use anyhow::{Context as _, bail};
use tokio::time::timeout;
use vltava_admin::queues;
use vltava_client::{Acknowledgement, ShareConsumer};

use super::progress::ProgressTimer;
use super::schemas::Decoder;
use super::undecided::Undecided;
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
    let mut admin = common.admin_with(settings, console).await?;
    lookup::partitions(&mut admin, topics).await?;
    // Kafka's default level delivers aborted records. A user may lack the right to read the queue's level.
    let is_level_chosen = Box::pin(queues::has_isolation_level(&mut admin, queue)).await.unwrap_or(false);
    let undecided = if is_level_chosen { None } else { Some(Undecided::new(arguments)?) };
    drop(admin);
    let mut signals = Signals::new()?;
    let outcome = tokio::select! {
        biased;
        () = signals.next() => Ok(()),
        outcome = Box::pin(show(arguments, &mut consumer, undecided, timer, console)) => outcome,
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
    let mut consumer = ShareConsumer::from_settings(&mut settings)?;
    if let Some(name) = settings.names().next() {
        bail!("{name} is not a setting of the share consumer");
    }
    consumer.subscribe(&arguments.topics);
    Ok(consumer)
}

async fn show(
    arguments: &Consume,
    consumer: &mut ShareConsumer,
    mut undecided: Option<Undecided>,
    mut timer: ProgressTimer<'_>,
    console: &mut Console<'_>,
) -> Outcome {
    let (output, mut decoder) = (arguments.output(console), Decoder::new(arguments));
    let mut remaining = arguments.max.and_then(|max| max.try_into().ok()).unwrap_or(usize::MAX);
    while remaining > 0 {
        for failure in consumer.commit().await.err().into_iter().flat_map(|error| error.failures) {
            console.complain(format_args!("warning: {failure}"))?;
        }
        let held = undecided.as_ref().map_or(0, Undecided::count);
        let wait = if held == 0 { POLL_TIMEOUT } else { Duration::ZERO };
        let mut records = consumer.poll_up_to(remaining - held, wait).await?;
        if let Some(undecided) = &mut undecided {
            records = undecided.exchange(records, consumer, console).await?;
        }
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
