//! Appends stored records to a partition, with their keys, headers and timestamps.

use anyhow::{Context as _, anyhow, bail};
use serde_json::json;
use tokio::sync::mpsc;
use vltava_admin::topics;
use vltava_client::{Producer, ProducerConfig, ProducerRecord, Security};
use vltava_host::clock;
use vltava_protocol::batch::Record;

use super::expiry::{Expiry, bytes_of};
use super::report::Report;
use super::stall::Transfer;
use super::{Common, Outcome};
use crate::console::Console;
use crate::watchdog::Watchdog;

/// Fails if the topic's retention would delete one of the records at once.
pub async fn check_expiry(
    common: &Common,
    pairs: &[String],
    topic: &str,
    records: impl Iterator<Item = Record>,
) -> Outcome {
    let configs = topics::configs(&mut common.target(pairs)?.client(), topic).await;
    let expiry = Expiry::of(&configs.unwrap_or_default());
    let mut bytes = 0;
    for Record { offset, timestamp, key, value, .. } in records {
        bytes += bytes_of(key.as_ref(), value.as_ref());
        let checked = expiry.check(timestamp, clock::now());
        checked.map_err(|error| anyhow!("offset {offset}: {error}\nnothing was written"))?;
    }
    if common.client_settings(pairs)?.get("compression.type").is_some_and(|codec| codec != "none") {
        return Ok(());
    }
    expiry.check_size(bytes).map_err(|error| anyhow!("{error}\nnothing was written"))
}

/// `pairs` are the producer's settings, as `NAME=VALUE`. An error says how many records were acknowledged.
pub async fn run(
    common: &Common,
    pairs: &[String],
    topic: &str,
    partition: i32,
    records: impl Iterator<Item = anyhow::Result<Record>>,
    console: &mut Console<'_>,
) -> Outcome {
    let topics = &[topic.to_owned()];
    let transfer = Transfer { common, settings: pairs, topics, partition: Some(partition), is_write: true };
    let mut settings = common.client_settings(pairs)?;
    for (name, value) in transfer.producer_timeouts(&settings) {
        settings.set(name, value);
    }
    let security = Security::from_settings(&mut settings)?;
    let config = ProducerConfig::from_settings(&mut settings)?;
    // It may come from a profile that consumers use too.
    settings.take("client.rack");
    if let Some(name) = settings.names().next() {
        bail!("{name} is not a setting of the producer");
    }
    let waited = transfer.check_cluster(console).await?;
    let producer = Producer::with_security(config, security).discard_on_drop();
    let watchdog = Watchdog::default();
    // Bounded by the producer's buffer.
    let (outcomes, mut results) = mpsc::unbounded_channel::<Outcome>();
    let mut written = 0_u64;
    let mut count = || {
        let results = std::iter::from_fn(|| results.try_recv().ok());
        let results: Vec<Outcome> = results.map(|result| result.map(|()| written += 1)).collect();
        results.into_iter().collect::<Outcome>()
    };
    let send_all = async {
        let send = async {
            for record in records {
                let Record { offset, timestamp, key, value, headers } = record?;
                let topic = topic.to_owned();
                let timestamp = (timestamp.0 >= 0).then_some(timestamp);
                let record = ProducerRecord { topic, partition: Some(partition), timestamp, key, value, headers };
                let place = move || format!("cannot write the record from offset {offset}");
                let outcomes = outcomes.clone();
                let pending = watchdog.begin();
                let taken = producer.produce(record, move |outcome| {
                    drop(pending);
                    let _ = outcomes.send(outcome.map(drop).with_context(place));
                });
                taken.await.with_context(place)?;
                count()?;
            }
            anyhow::Ok(())
        };
        let sent = send.await;
        producer.flush().await;
        sent
    };
    let sent = match transfer.watch(&watchdog, waited, send_all).await {
        Ok(sent) => sent,
        Err(stalled) => Err(transfer.timed_out(stalled).await),
    };
    sent.and(count()).with_context(|| format!("stopped after {written} acknowledged records"))?;
    let mut report = Report::new(&["topic", "partition", "records"]);
    report.push(vec![json!(topic), json!(partition), json!(written)]);
    common.show(&report, console)
}
