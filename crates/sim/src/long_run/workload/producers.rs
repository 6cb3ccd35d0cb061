//! Producers of uniquely numbered records.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use vltava_client::{ProduceError, Producer, ProducerConfig, ProducerRecord};

use super::{Context, now};
use crate::long_run::history::{Outcome, Stage, Write};
use crate::long_run::plan::{ProducerPlan, TopicKind};

/// The producer waits while this many records have no outcome.
const MAX_PENDING: usize = 30;

/// The number of keys in use at a time. It is small, so that compaction has work to do.
const RECORD_KEYS: u64 = 12;

/// One key is retired at this interval, and keeps its last value or tombstone.
const KEY_TURNOVER: Duration = Duration::from_secs(2);

/// One in this many records of a compacted topic is a tombstone.
const TOMBSTONE_CHANCE: u64 = 3;

pub async fn run(context: Context, index: usize) {
    let ProducerPlan { topic, acks, is_idempotent, pace, linger, compression } = context.plan.producers[index].clone();
    let is_compacted = context.plan.topics[topic].kind == TopicKind::Compacted;
    let topic = context.topic_name(topic);
    let mut settings = context.settings(&format!("producer-{index}"));
    settings.set("acks", acks.to_string());
    settings.set("enable.idempotence", is_idempotent.to_string());
    settings.set("linger.ms", linger.as_millis().to_string());
    settings.set("compression.type", compression);
    settings.set("delivery.timeout.ms", "12000");
    settings.set("max.block.ms", "8000");
    let producer = Producer::new(ProducerConfig::from_settings(&mut settings).expect("valid settings"));
    let mut random = context.random(1, index);
    let pending = Arc::new(AtomicUsize::new(0));
    while context.stage() < Stage::Draining {
        context.pace.pause(&mut random, pace).await;
        if pending.load(Ordering::Relaxed) >= MAX_PENDING || context.stage() >= Stage::Draining {
            continue;
        }
        let partitions = context.history().partitions.get(&topic).copied().unwrap_or(1);
        let partition = random.below(partitions as u64) as i32;
        let record_key = format!("key-{}", now().as_secs() / KEY_TURNOVER.as_secs() + random.below(RECORD_KEYS));
        let write = Write {
            producer: index,
            key: (topic.clone(), partition),
            record_key: record_key.clone(),
            is_tombstone: is_compacted && random.below(TOMBSTONE_CHANCE) == 0,
            acks,
            is_idempotent,
            began: now(),
            outcome: Outcome::Pending,
        };
        let number = context.history().begin_write(write.clone());
        let record = ProducerRecord {
            topic: topic.clone(),
            partition: Some(partition),
            timestamp: None,
            key: Some(Bytes::from(record_key)),
            value: write.value(number),
            headers: write.headers(number),
        };
        pending.fetch_add(1, Ordering::Relaxed);
        let report = {
            let context = context.clone();
            let pending = Arc::clone(&pending);
            move |result: Result<vltava_client::RecordMetadata, ProduceError>| {
                pending.fetch_sub(1, Ordering::Relaxed);
                let outcome = match result {
                    Ok(written) => {
                        if let Some(offset) = written.offset.filter(|_| acks == -1) {
                            context.history().observe_timestamp(number, offset.value(), written.timestamp, now());
                        }
                        Outcome::Acknowledged { offset: written.offset.map(|offset| offset.value()), at: now() }
                    }
                    Err(error) => {
                        context.history().note(now(), format!("producer {index}: {number}: {error}"));
                        Outcome::Unknown
                    }
                };
                context.history().end_write(number, outcome, now());
            }
        };
        if let Err(error) = producer.produce(record, report).await {
            pending.fetch_sub(1, Ordering::Relaxed);
            let mut history = context.history();
            history.note(now(), format!("producer {index}: cannot enqueue {number}: {error}"));
            history.end_write(number, Outcome::Unknown, now());
        }
    }
    producer.close(Duration::from_secs(15)).await;
}
