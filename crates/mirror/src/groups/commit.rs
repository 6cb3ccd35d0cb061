//! Commits one group's copied offsets without undoing what its consumers have committed here.

use std::collections::BTreeMap;

use vltava_admin_messages::mirrors::Failure;
use vltava_protocol::make;
use vltava_protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use vltava_protocol::messages::offset_delete_request::{OffsetDeleteRequestPartition, OffsetDeleteRequestTopic};
use vltava_protocol::messages::offset_fetch_response::OffsetFetchResponsePartitions as Current;
use vltava_protocol::messages::{OffsetCommitRequest, OffsetDeleteRequest, StrBytes, WireId as _};
use vltava_types::{ErrorCode, TopicPartition};

use crate::node::Node;
use crate::source::groups::Committed;
use crate::topics::some;

/// The leader epoch with which a mirror commits, so that it knows its own commits after a restart. OffsetFetch reports
/// it as no epoch. The source's epoch would mean nothing here.
pub const COPIED_OFFSET_EPOCH: i32 = -0x564c;

#[derive(Debug, PartialEq, Eq)]
enum Verdict {
    Write,
    /// Writing it again only restarts its retention.
    Unchanged,
    /// A consumer here has committed the same offset.
    Reached,
    /// A consumer here has committed a later offset.
    Passed,
}

pub enum Outcome {
    Copied,
    /// The group has consumed further here, and keeps those offsets.
    Ahead(String),
    /// The group has members here, and other offsets than on the source.
    Refused(String),
    /// Workers here would not get the jobs that are waiting on the source.
    QueueDiffers(String),
}

pub async fn commit(
    node: &Node,
    group: &StrBytes,
    offsets: Vec<(TopicPartition, Committed)>,
    renews: bool,
) -> Result<Outcome, Failure> {
    let stored = node.groups.fetch(group.clone()).await.map_err(failure)?;
    ErrorCode::check(stored.error_code).map_err(failure)?;
    let mut current = BTreeMap::new();
    for topic in &stored.topics {
        current.extend(topic.partitions.iter().map(|it| ((topic.name.clone(), it.partition_index), it)));
    }
    let image = node.image();
    let mut topics = vec![];
    let mut outcome = Outcome::Copied;
    let mut change = None;
    // A topic may have been promoted since the source was read.
    for (id, source) in offsets.into_iter().filter(|(id, _)| image.mirrors.topics.contains_key(&id.topic_id)) {
        let current = current.get(&(source.topic.clone(), source.partition)).copied();
        let difference = || {
            let here = current.map_or("no offset".to_owned(), |current| current.committed_offset.to_string());
            format!("{}-{} is at {here} here and at {} on the source", source.topic, source.partition, source.offset)
        };
        match decide(&source, current) {
            Verdict::Write => _ = change.get_or_insert_with(difference),
            Verdict::Unchanged if renews => {}
            Verdict::Unchanged | Verdict::Reached => continue,
            Verdict::Passed => {
                outcome = Outcome::Ahead(format!("group {group} keeps what it has committed here: {}", difference()));
                continue;
            }
        }
        let partition = make!(OffsetCommitRequestPartition {
            partition_index: source.partition,
            committed_offset: source.offset,
            committed_leader_epoch: COPIED_OFFSET_EPOCH,
            committed_metadata: Some(source.metadata),
        });
        let name = source.topic;
        let topic_id = id.topic_id.to_wire();
        topics.push(make!(OffsetCommitRequestTopic { name, topic_id, partitions: vec![partition] }));
    }
    if topics.is_empty() {
        return Ok(outcome);
    }
    // The coordinator accepts a commit without a generation only while the group has no members.
    let request = make!(OffsetCommitRequest { group_id: group.clone(), generation_id_or_member_epoch: -1, topics });
    let committed = node.groups.commit(request).await.and_then(|response| {
        response
            .topics
            .iter()
            .flat_map(|topic| &topic.partitions)
            .try_for_each(|partition| ErrorCode::check(partition.error_code))
    });
    match committed {
        Ok(()) => Ok(outcome),
        Err(ErrorCode::UnknownMemberId | ErrorCode::IllegalGeneration | ErrorCode::RebalanceInProgress) => {
            let refusal =
                change.map(|it| format!("group {group} has members here, so its offsets are not copied: {it}"));
            Ok(refusal.map_or(outcome, Outcome::Refused))
        }
        Err(code) => Err(failure(code)),
    }
}

/// Deletes the group's copied offsets that are gone on the source, and returns a warning if there were any.
pub async fn delete(
    node: &Node,
    group: &StrBytes,
    is_gone: impl Fn(&str, i32) -> bool,
) -> Result<Option<String>, Failure> {
    let stored = node.groups.fetch(group.clone()).await.map_err(failure)?;
    ErrorCode::check(stored.error_code).map_err(failure)?;
    let mut topics = vec![];
    let mut names = vec![];
    for topic in stored.topics {
        for Current { partition_index, committed_offset, committed_leader_epoch, .. } in topic.partitions {
            if committed_leader_epoch == COPIED_OFFSET_EPOCH && is_gone(&topic.name, partition_index) {
                let partitions = vec![make!(OffsetDeleteRequestPartition { partition_index })];
                topics.push(make!(OffsetDeleteRequestTopic { name: topic.name.clone(), partitions }));
                names.push(format!("{committed_offset} in {}-{partition_index}", topic.name));
            }
        }
    }
    if topics.is_empty() {
        return Ok(None);
    }
    let response =
        node.groups.delete(make!(OffsetDeleteRequest { group_id: group.clone(), topics })).await.map_err(failure)?;
    let codes = response.topics.iter().flat_map(|topic| &topic.partitions).map(|partition| partition.error_code);
    let fate = match codes.chain([response.error_code]).try_for_each(ErrorCode::check) {
        Ok(()) => "loses",
        Err(ErrorCode::GroupSubscribedToTopic | ErrorCode::NonEmptyGroup) => "has members here, and keeps",
        Err(code) => return Err(failure(code)),
    };
    Ok(Some(format!("group {group} {fate} the offsets that the source has deleted: {}", some(&names))))
}

/// A copied offset follows the source in both directions. One that was committed here only moves forward.
fn decide(source: &Committed, current: Option<&Current>) -> Verdict {
    match current {
        Some(current) if current.committed_leader_epoch == COPIED_OFFSET_EPOCH => {
            let is_same =
                current.committed_offset == source.offset && current.metadata.as_ref() == Some(&source.metadata);
            if is_same { Verdict::Unchanged } else { Verdict::Write }
        }
        Some(current) if current.committed_offset == source.offset => Verdict::Reached,
        Some(current) if current.committed_offset > source.offset => Verdict::Passed,
        _ => Verdict::Write,
    }
}

pub fn failure(code: ErrorCode) -> Failure {
    match code {
        ErrorCode::OffsetMetadataTooLarge => Failure::new("its metadata exceeds offset.metadata.max.bytes here"),
        _ => Failure::retriable(format!("its coordinator here answered {code}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_copied_offset_moves_back() {
        let source = Committed { topic: "t".into(), partition: 0, offset: 5, metadata: "".into(), error_code: 0 };
        let verdicts = |committed_leader_epoch| {
            let current = |committed_offset| {
                make!(Current { committed_offset, committed_leader_epoch, metadata: Some("".into()) })
            };
            [4, 5, 6].map(|offset| decide(&source, Some(&current(offset))))
        };
        assert_eq!(verdicts(COPIED_OFFSET_EPOCH), [Verdict::Write, Verdict::Unchanged, Verdict::Write]);
        assert_eq!(verdicts(-1), [Verdict::Write, Verdict::Reached, Verdict::Passed]);
    }
}
