//! Reads the offsets and sizes of logs, and a sample of records.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures::future::join_all;
use vltava_acl::Operation;
use vltava_client::admin::{ConfigResourceType, EARLIEST, LATEST, Partition};
use vltava_protocol::messages::FetchRequest;
use vltava_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use vltava_protocol::{batch, make};

use super::Round;
use crate::forecast::Change;
use crate::forecast::facts::{Facts, Log};
use crate::forecast::levels::touches;
use crate::lag::{FETCH_VERSION, MAX_TRAILING_MARKERS, MAX_UNCOMPRESSED_BYTES, PARTITION_FETCH_BYTES};
use crate::progress::Offsets;

/// The offsets and the bytes of the sample in which the largest batch is looked for.
const SIZE_SAMPLE: (i64, i32) = (1000, 4 << 20);

/// What one leader has said.
#[derive(Default)]
pub struct Answer {
    /// Each partition with a timestamp and its offset.
    offsets: Vec<(Partition, i64, i64)>,
    sizes: Vec<(Partition, i64)>,
    gaps: Vec<String>,
}

/// `lookups` has the timestamps to ask for, by topic and leader.
pub async fn ask_leaders(
    round: &Round<'_>,
    facts: &Facts,
    lookups: &BTreeMap<String, BTreeMap<i32, Vec<i64>>>,
) -> Vec<Answer> {
    // A request can name each partition once.
    let mut requests = BTreeMap::<i32, Vec<Offsets>>::new();
    for (name, topic) in &facts.topics {
        for (index, log) in topic.logs.iter().filter(|(_, log)| log.leader >= 0) {
            let requests = requests.entry(log.leader).or_default();
            let times = lookups[name].get(&log.leader).into_iter().flatten().copied();
            for (position, time) in [EARLIEST, LATEST].into_iter().chain(times).enumerate() {
                requests.resize_with(requests.len().max(position + 1), Offsets::new);
                requests[position].insert((name.clone(), *index), time);
            }
        }
    }
    join_all(Vec::from_iter(requests.into_iter().map(|(leader, requests)| ask_leader(round, leader, requests)))).await
}

async fn ask_leader(round: &Round<'_>, leader: i32, requests: Vec<Offsets>) -> Answer {
    let mut admin = round.admin.fork();
    let mut answer = Answer::default();
    for wanted in &requests {
        match round.within(format!("the offsets of broker {leader}"), admin.list_offsets(wanted)).await {
            Ok(found) => answer.offsets.extend(found.into_iter().filter_map(|(partition, offset)| {
                let time = *wanted.get(&partition)?;
                Some((partition, time, offset.ok()?))
            })),
            Err(gap) => {
                answer.gaps.push(gap);
                return answer;
            }
        }
    }
    let directories = match round.require(Operation::Describe, "sizes") {
        Ok(()) => round.within(format!("the sizes of broker {leader}"), admin.describe_log_dirs(leader)).await,
        Err(gap) => Err(gap),
    };
    let directories = directories.map_err(|gap| answer.gaps.push(gap)).unwrap_or_default();
    for topic in directories.iter().flat_map(|directory| &directory.topics) {
        for replica in topic.partitions.iter().filter(|replica| !replica.is_future_key) {
            let partition = (topic.name.to_string(), replica.partition_index);
            if requests[0].contains_key(&partition) {
                answer.sizes.push((partition, replica.partition_size));
            }
        }
    }
    answer
}

pub fn add(answers: Vec<Answer>, facts: &mut Facts) {
    for answer in answers {
        for ((topic, index), time, offset) in answer.offsets {
            if let Some(log) = log_of(facts, &topic, index) {
                log.offsets.insert(time, offset);
            }
        }
        for ((topic, index), bytes) in answer.sizes {
            if let Some(log) = log_of(facts, &topic, index) {
                log.bytes = Some(bytes.max(0));
            }
        }
        facts.gaps.extend(answer.gaps);
        facts.gaps.dedup();
    }
}

pub fn log_of<'a>(facts: &'a mut Facts, topic: &str, index: i32) -> Option<&'a mut Log> {
    facts.topics.get_mut(topic)?.logs.get_mut(&index)
}

/// Fetches the newest records of the longest partition of each topic that grows, or gets its own `max.message.bytes`.
pub async fn sample(round: &Round<'_>, changes: &[Change], facts: &mut Facts) {
    let mut admin = round.admin.fork();
    for change in changes {
        let (name, (offsets, max_bytes)) = match change {
            Change::Partitions { topic, .. } => (topic, (MAX_TRAILING_MARKERS, PARTITION_FETCH_BYTES)),
            Change::Configs { kind: ConfigResourceType::Topic, name, .. }
                if touches(change, &["max.message.bytes"]) =>
            {
                (name, SIZE_SAMPLE)
            }
            _ => continue,
        };
        let Some(topic) = facts.topics.get_mut(name).filter(|topic| topic.rights.allow(Operation::Read)) else {
            continue;
        };
        let ranges = topic.logs.iter().filter_map(|(index, log)| Some((*index, log.leader, log.range()?)));
        let longest = ranges.filter(|(.., range)| !range.is_empty()).max_by_key(|(.., range)| range.end - range.start);
        let Some((partition, leader, range)) = longest else { continue };
        let fetch_offset = range.start.max(range.end - offsets);
        let wanted = make!(FetchPartition { partition, fetch_offset, partition_max_bytes: max_bytes });
        let topics = vec![make!(FetchTopic { topic: name.as_str().into(), partitions: vec![wanted] })];
        let request = make!(FetchRequest { replica_id: -1, max_bytes, session_epoch: -1, topics });
        let Ok(response) = round.within("records", admin.client().call_broker(leader, FETCH_VERSION, &request)).await
        else {
            continue;
        };
        let mut partitions = response.responses.into_iter().flat_map(|topic| topic.partitions);
        let Some(bytes) = partitions.next().and_then(|data| data.records) else { continue };
        if matches!(change, Change::Partitions { .. }) {
            topic.has_keys = has_keys(&bytes);
        } else {
            topic.largest_batch = batch::batches(&bytes).map_while(Result::ok).map(|it| it.bytes.len() as i64).max();
        }
    }
}

/// `None` if `bytes` hold no record.
fn has_keys(bytes: &Bytes) -> Option<bool> {
    let batches = batch::batches(bytes).map_while(Result::ok).filter(|view| !view.header.is_control());
    let records = batches.filter_map(|view| batch::records(&bytes.slice_ref(view.bytes), MAX_UNCOMPRESSED_BYTES).ok());
    records.flat_map(|records| records.map_while(Result::ok)).map(|record| record.key.is_some()).max()
}
