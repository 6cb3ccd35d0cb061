//! `vltava perf`: measures produce and consume throughput.

use clap::{Args, Subcommand};
use tokio::time::timeout;
use vltava_admin::units::Unit;

use super::common::BOOTSTRAP_SERVERS;
use super::stall::{CLOSE_LIMIT, Transfer};
use super::{Common, Outcome};
use crate::console::Console;
use crate::kafka::{consumer_perf_test, producer_perf_test};
use crate::watchdog::Watchdog;

#[derive(Debug, Subcommand)]
pub enum Perf {
    /// Write records and measure.
    Produce(PerfProduce),
    /// Read records and measure.
    Consume(PerfConsume),
}

#[derive(Debug, Args)]
pub struct PerfProduce {
    topic: String,
    /// How many records.
    #[arg(short = 'n', long, default_value_t = 100_000)]
    records: u64,
    /// The size of each value, in bytes or as in 10kB.
    #[arg(long, default_value_t = 1_000, value_parser = super::quantity::<u64>(Unit::Bytes, 0))]
    size: u64,
    /// Records a second; as fast as possible if not given.
    #[arg(long)]
    rate: Option<u64>,
    /// Write in transactions, and commit each after this many milliseconds.
    #[arg(long, value_name = "MS", value_parser = super::quantity::<u64>(Unit::MILLISECONDS, 1))]
    transaction_ms: Option<u64>,
    /// Set one setting of the producer by Kafka's name, such as acks=1. May be repeated.
    #[arg(long = "set", value_name = "NAME=VALUE")]
    settings: Vec<String>,
    #[command(flatten)]
    common: Common,
}

#[derive(Debug, Args)]
pub struct PerfConsume {
    topic: String,
    /// How many records.
    #[arg(short = 'n', long, default_value_t = 100_000)]
    records: u64,
    /// Set one setting of the consumer by Kafka's name. May be repeated.
    #[arg(long = "set", value_name = "NAME=VALUE")]
    settings: Vec<String>,
    #[command(flatten)]
    common: Common,
}

pub async fn run(command: Perf, console: &mut Console<'_>) -> Outcome {
    let (mut words, common, settings, topic) = match &command {
        Perf::Produce(arguments) => {
            let mut words = vec![
                format!("--topic={}", arguments.topic),
                format!("--num-records={}", arguments.records),
                format!("--record-size={}", arguments.size),
                format!("--throughput={}", arguments.rate.map_or("-1".to_owned(), |rate| rate.to_string())),
            ];
            words.extend(arguments.transaction_ms.map(|ms| format!("--transaction-duration-ms={ms}")));
            (words, &arguments.common, &arguments.settings, &arguments.topic)
        }
        Perf::Consume(arguments) => {
            let words = vec![format!("--topic={}", arguments.topic), format!("--num-records={}", arguments.records)];
            (words, &arguments.common, &arguments.settings, &arguments.topic)
        }
    };
    let topics = std::slice::from_ref(topic);
    let transfer =
        Transfer { common, settings, topics, partition: None, is_write: matches!(command, Perf::Produce(_)) };
    let waited = transfer.check_cluster(console).await?;
    words.push(format!("--bootstrap-server={}", common.settings(&[])?[BOOTSTRAP_SERVERS]));
    words.extend(common.config_file().map(|file| format!("--command-config={file}")));
    for setting in settings {
        words.extend(["--command-property".to_owned(), setting.clone()]);
    }
    if transfer.is_write {
        for (name, value) in transfer.producer_timeouts(&common.client_settings(settings)?) {
            words.extend(["--command-property".to_owned(), format!("{name}={value}")]);
        }
        let watchdog = Watchdog::default();
        return match transfer
            .watch(&watchdog, waited, producer_perf_test::run_watched(&words, &watchdog, console))
            .await
        {
            Ok(outcome) => Ok(outcome.map(drop)?),
            Err(stalled) => Err(transfer.timed_out(stalled).await),
        };
    }
    let seconds = common.limit().as_secs().saturating_sub(waited.as_secs()).max(1);
    words.push(format!("--timeout={}", seconds * 1000));
    let (consumer, is_complete) = consumer_perf_test::measure_with(&words, console).await?;
    // A topic with fewer records than were asked for is not a failure.
    if !is_complete && let Some(cause) = transfer.cause().await {
        let _ = timeout(CLOSE_LIMIT, consumer.close()).await;
        return Err(transfer.error(common.limit(), &cause));
    }
    match timeout(common.limit(), consumer.close()).await {
        Ok(closed) => Ok(closed?),
        Err(_) => Err(transfer.timed_out(common.limit()).await),
    }
}
