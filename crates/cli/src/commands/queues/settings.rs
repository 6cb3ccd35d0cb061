//! The options for a queue's settings.

use clap::Args;
use vltava_admin::queues::Settings;
use vltava_admin::units::parse_duration;

use crate::commands::config;

#[derive(Debug, Args)]
pub struct QueueSettings {
    /// How often a record is delivered before it becomes a dead letter.
    #[arg(long, value_name = "N")]
    delivery_limit: Option<i32>,
    /// How long a member may hold a record without acknowledging it, such as 45s.
    #[arg(long, value_name = "DURATION", value_parser = millis)]
    lock: Option<i32>,
    /// The wait before a record's second delivery, such as 500ms. It doubles with each further one.
    #[arg(long, value_name = "DURATION", value_parser = millis)]
    backoff: Option<i32>,
    /// The wait at which the doubling stops, such as 5m.
    #[arg(long, value_name = "DURATION", value_parser = millis)]
    max_backoff: Option<i32>,
    /// Copy dead letters to this topic, and create it if needed [default of a new queue: dlq.QUEUE].
    #[arg(long, value_name = "TOPIC")]
    dead_letter_topic: Option<String>,
    /// Discard records that are rejected or reach the delivery limit.
    #[arg(long, conflicts_with = "dead_letter_topic")]
    no_dead_letters: bool,
    /// Set a group config by Kafka's name. May be repeated.
    #[arg(short, long = "config", value_name = "NAME=VALUE", value_parser = config)]
    configs: Vec<(String, String)>,
}

impl From<QueueSettings> for Settings {
    fn from(given: QueueSettings) -> Self {
        Self {
            delivery_limit: given.delivery_limit,
            lock_ms: given.lock,
            backoff_ms: given.backoff,
            max_backoff_ms: given.max_backoff,
            dead_letter_topic: given.dead_letter_topic,
            no_dead_letters: given.no_dead_letters,
            configs: given.configs,
        }
    }
}

fn millis(text: &str) -> Result<i32, &'static str> {
    let millis = parse_duration(text).ok().and_then(|ms| ms.try_into().ok());
    millis.ok_or("expected a duration with its unit, such as 500ms, 30s or 5m, of at most 24 days")
}
