//! Writes a share partition's dead letters (KIP-1191).
//!
//! The order is: store that the record is archiving, replicate its dead letter, finish the record. A failure between the
//! steps repeats the dead letter and never loses it. One that cannot be written stays pending until the cause is removed.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;
use vltava_coordinator::share::{DeadLetter, DeadLetterBatch, Source};
use vltava_metadata::configs::{ConfigValue, Configs};
use vltava_metadata::controller::{ControllerRequest, ControllerResponse, CreateTopics};
use vltava_metadata::features::SHARE_VERSION;
use vltava_peer::failures::Transfer;
use vltava_protocol::batch::{self, MAX_DECOMPRESSED_BYTES, Record};
use vltava_types::{Backoff, ErrorCode, Offset, PartitionIndex, TopicPartition, mutation};

use super::delivery::read_request;
use super::hosted::HostedPartition;
use super::job::{Job, upgrade};
use super::peers::leader_of;
use crate::Broker;
use crate::partition::{Isolation, ReadMode};
use crate::peer_calls::unless_replaced;
use crate::topic_creation::{default_topic, is_internal};

const BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(5));
const CREATION_TIMEOUT: Duration = Duration::from_secs(5);

const GROUP_ENABLE: &str = "errors.deadletterqueue.group.enable";

/// The partition that takes a share partition's dead letters.
#[derive(Clone, Copy)]
struct Target {
    id: TopicPartition,
    max_bytes: usize,
}

/// The batch for the first `count` of some dead letters, or why it cannot be built.
struct Built {
    count: usize,
    batch: Result<(Bytes, Vec<Offset>), String>,
}

/// The sizes of the pending copies that did not fit their topic, so that a retry does not read and compress them again.
type Oversized = BTreeMap<Offset, usize>;

pub(super) async fn run(broker: &Weak<Broker>, hosted: &Arc<HostedPartition>) -> Job {
    let mut backoff = BACKOFF;
    let mut oversized = Oversized::new();
    loop {
        let pending = hosted.wait_for(|machine| {
            let letters: Vec<_> = machine.pending_dead_letters().collect();
            (!letters.is_empty()).then(|| (letters, machine.version()))
        });
        let (letters, version) = pending.await;
        hosted.stored(version).await?;
        let problem = Box::pin(write_all(&upgrade(broker)?, hosted, letters, &mut oversized)).await.err();
        let previous = std::mem::replace(&mut *hosted.problem.lock(), problem.clone());
        let Some(problem) = problem else {
            backoff.reset();
            continue;
        };
        if previous.as_ref() != Some(&problem) {
            let group = &*hosted.group_id;
            let partition = hosted.log.name();
            tracing::warn!(group, %partition, "dead letters stay pending: {problem}");
        }
        tokio::time::sleep(backoff.on_failure()).await;
        // Only a write finds out if the coordinator has lost the state, as in an unclean election.
        hosted.update_quietly(|machine, _| machine.raise_version());
    }
}

/// A record that cannot be copied does not hold back the others.
async fn write_all(
    broker: &Arc<Broker>,
    hosted: &Arc<HostedPartition>,
    mut letters: Vec<DeadLetter>,
    oversized: &mut Oversized,
) -> Result<(), String> {
    let config = broker.groups.share_config(&hosted.group_id);
    let Some(topic) = &config.dead_letter_topic else {
        hosted.update(|machine, _| machine.discard_dead_letters());
        oversized.clear();
        return Ok(());
    };
    let target = find_target(broker, hosted, topic).await?;
    let mut first = 0;
    let mut outcome = Ok(());
    let copies_records = config.copies_dead_letters;
    let log_start_offset = hosted.log.log_start_offset();
    oversized.retain(|offset, size| copies_records && *size > target.max_bytes && log_start_offset <= *offset);
    letters.retain(|letter| !oversized.contains_key(&letter.offset));
    let letters: Arc<[DeadLetter]> = letters.into();
    while first < letters.len() {
        let source = Arc::clone(hosted);
        let letters = Arc::clone(&letters);
        let built =
            hosted.log.disk().cold_reads.run(move || build(&source, &letters[first..], target, copies_records)).await;
        first += built.count;
        match built.batch {
            Ok((batch, offsets)) if batch.len() > target.max_bytes => _ = oversized.insert(offsets[0], batch.len()),
            Ok((batch, offsets)) => {
                let sent = send(broker, target.id, batch).await;
                if !mutation::is_off("share-durable-dead-letter") {
                    sent.map_err(|error| format!("cannot write to {topic}-{}: {error}", target.id.partition))?;
                }
                hosted.update(|machine, _| machine.on_dead_lettered(&offsets));
            }
            Err(problem) => outcome = outcome.and(Err(problem)),
        }
    }
    let Some((offset, size)) = oversized.first_key_value() else { return outcome };
    Err(format!(
        "the dead letter of offset {offset} has {size} bytes; raise max.message.bytes of the dead-letter topic"
    ))
}

async fn find_target(broker: &Broker, hosted: &HostedPartition, name: &str) -> Result<Target, String> {
    const PREFIX: &str = "errors.deadletterqueue.topic.name.prefix";
    const AUTO_CREATE: &str = "errors.deadletterqueue.auto.create.topics.enable";
    let image = broker.image();
    let configs = Configs { image: &image, broker_id: broker.node_id, properties: &broker.config.properties };
    let prefix = configs.broker_value(PREFIX).value.unwrap_or_default();
    if SHARE_VERSION.level(&image) < 2 {
        return Err("dead letters need share.version 2; run `vltava features upgrade`".to_owned());
    }
    if !name.starts_with(prefix.trim()) {
        return Err(format!("the name of the dead-letter topic {name} must begin with {prefix:?} ({PREFIX})"));
    }
    if name == hosted.log.name().topic || is_internal(name) {
        return Err(format!("{name} is internal or the records' own topic; change errors.deadletterqueue.topic.name"));
    }
    if image.topic_id(name).is_none() && configs.broker_parsed(AUTO_CREATE) == Some(ConfigValue::Boolean(true)) {
        create_topic(broker, name).await?;
    }

    let image = broker.image();
    let configs = Configs { image: &image, ..configs };
    let missing = || format!("the dead-letter topic {name} does not exist; create it with {GROUP_ENABLE}=true");
    let topic = image.topic_by_name(name).ok_or_else(missing)?;
    let enabled = configs.topic_value(topic.topic_id, GROUP_ENABLE).and_then(|resolved| resolved.value);
    if !enabled.is_some_and(|value| value.trim().eq_ignore_ascii_case("true")) {
        return Err(format!("the dead-letter topic {name} needs the config {GROUP_ENABLE}=true"));
    }
    let count = i32::try_from(topic.partitions.len()).expect("a partition count fits in an i32");
    let partition = PartitionIndex(hosted.log.id().partition.value() % count);
    let max_bytes = configs.topic(topic.topic_id).max_message_bytes.try_into().unwrap_or(0);
    Ok(Target { id: TopicPartition { topic_id: topic.topic_id, partition }, max_bytes })
}

async fn create_topic(broker: &Broker, name: &str) -> Result<(), String> {
    let mut topic = default_topic(&broker.config, name);
    // With default.replication.factor=1, one disk would hold the only copy.
    topic.replication_factor = topic.replication_factor.max(broker.config.groups.offsets_topic_replication_factor);
    topic.clamp_replication_factor = true;
    topic.configs.insert(GROUP_ENABLE.to_owned(), "true".to_owned());
    let request = ControllerRequest::CreateTopics(CreateTopics { topics: vec![topic], validate_only: false });
    let Ok(ControllerResponse::CreateTopics(created)) = broker.ask_controller(request, CREATION_TIMEOUT).await else {
        return Err(format!("cannot create the dead-letter topic {name}: the controller is unavailable"));
    };
    let mut errors = created.into_iter().filter_map(|topic| topic.result.err());
    if let Some(error) = errors.find(|error| error.code != ErrorCode::TopicAlreadyExists) {
        return Err(format!("cannot create the dead-letter topic {name}: {}", error.message));
    }
    broker.wait_for_image(Instant::now() + CREATION_TIMEOUT, |image| image.topic_id(name).is_some()).await;
    Ok(())
}

/// Blocks on the disk. Only a batch of one dead letter can exceed the limit of the target.
fn build(hosted: &HostedPartition, letters: &[DeadLetter], target: Target, copies_records: bool) -> Built {
    let group_id = hosted.group_id.to_string();
    let TopicPartition { topic_id, partition } = hosted.log.id();
    let source = Source { group_id, topic: hosted.log.name().topic.clone(), topic_id, partition, copies_records };
    let mut batch = DeadLetterBatch::new(target.max_bytes, hosted.log.clock().latest());
    let mut records = BTreeMap::new();
    let mut read_end = Offset(0);
    let failed = |problem| Built { count: 1, batch: Err(problem) };
    for (index, letter) in letters.iter().enumerate() {
        if copies_records && read_end <= letter.offset {
            match read_batch(hosted, &letters[index..]) {
                Ok(read) => (records, read_end) = read,
                Err(error) if index == 0 => return failed(format!("cannot read offset {}: {error}", letter.offset)),
                Err(_) => break,
            }
        }
        if !batch.add(&source, *letter, records.get(&letter.offset)) {
            break;
        }
    }
    let (bytes, offsets) = batch.build();
    Built { count: offsets.len(), batch: Ok((bytes, offsets)) }
}

/// Reads the batch of the first letter. Returns the letters' records in it, and the offset below which the log has no others.
fn read_batch(hosted: &HostedPartition, letters: &[DeadLetter]) -> Result<(BTreeMap<Offset, Record>, Offset), String> {
    let offset = letters[0].offset;
    let mut records = BTreeMap::new();
    let request = read_request(hosted, offset, 0, Isolation::ReadUncommitted);
    let read = match hosted.log.read_records(&request, ReadMode::ColdCopy) {
        Err(ErrorCode::OffsetOutOfRange) => return Ok((records, hosted.log.log_start_offset())),
        Ok(fetched) if fetched.is_pending => return Err("it is being downloaded from the object store".to_owned()),
        fetched => fetched.map_err(|error| error.to_string())?.read,
    };
    let Some(end) = read.next_offset() else { return Ok((records, offset)) };
    for record in batch::records(&read.records, MAX_DECOMPRESSED_BYTES).map_err(|error| error.to_string())? {
        let record = record.map_err(|error| error.to_string())?;
        if letters.binary_search_by_key(&record.offset, |letter| letter.offset).is_ok() {
            records.insert(record.offset, record);
        }
    }
    Ok((records, end))
}

async fn send(broker: &Arc<Broker>, id: TopicPartition, batch: Bytes) -> Result<(), String> {
    let (leader, leader_epoch) = leader_of(broker, id).ok_or("it has no leader")?;
    let call = async { Ok(leader.append_dead_letters(id, batch).await) };
    unless_replaced(broker, Transfer::Shares, &[(id, leader_epoch)], call).await.ok_or("its leader has changed")?
}
