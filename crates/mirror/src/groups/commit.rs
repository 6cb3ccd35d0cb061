//! Commits one group's copied offsets without undoing what its consumers have committed here.

use std::collections::BTreeMap;

use vltava_mirror_admin::Failure;
use vltava_protocol::make;
use vltava_protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use vltava_protocol::messages::offset_fetch_response::OffsetFetchResponsePartitions as Current;
use vltava_protocol::messages::{OffsetCommitRequest, StrBytes, WireId as _};
use vltava_types::{ErrorCode, TopicPartition};

use crate::node::Node;
use crate::source::groups::Committed;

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

/// Returns a warning if the group does not end up with these offsets.
pub async fn commit(
    node: &Node,
    group: &StrBytes,
    offsets: Vec<(TopicPartition, Committed)>,
    is_final: bool,
) -> Result<Option<&'static str>, Failure> {
    let stored = node.groups.fetch(group.clone()).await.map_err(failure)?;
    check(stored.error_code).map_err(failure)?;
    let mut current = BTreeMap::new();
    for topic in &stored.topics {
        current.extend(topic.partitions.iter().map(|it| ((topic.name.clone(), it.partition_index), it)));
    }
    let (image, mut topics, mut warning, mut has_changes) = (node.image(), vec![], None, false);
    // A topic may have been promoted since the source was read.
    for (id, source) in offsets.into_iter().filter(|(id, _)| image.mirrors.topics.contains_key(&id.topic_id)) {
        match decide(&source, current.get(&(source.topic.clone(), source.partition)).copied()) {
            Verdict::Write => has_changes = true,
            Verdict::Unchanged if is_final => {}
            Verdict::Unchanged | Verdict::Reached => continue,
            Verdict::Passed => {
                warning = Some("has consumed further here than on the source, and keeps those offsets");
                continue;
            }
        }
        let partition = make!(OffsetCommitRequestPartition {
            partition_index: source.partition,
            committed_offset: source.offset,
            committed_leader_epoch: COPIED_OFFSET_EPOCH,
            committed_metadata: Some(source.metadata),
        });
        let (name, topic_id) = (source.topic, id.topic_id.to_wire());
        topics.push(make!(OffsetCommitRequestTopic { name, topic_id, partitions: vec![partition] }));
    }
    if topics.is_empty() {
        return Ok(warning);
    }
    // The coordinator accepts a commit without a generation only while the group has no members.
    let request = make!(OffsetCommitRequest { group_id: group.clone(), generation_id_or_member_epoch: -1, topics });
    let outcome = node.groups.commit(request).await.and_then(|response| {
        response.topics.iter().flat_map(|topic| &topic.partitions).try_for_each(|partition| check(partition.error_code))
    });
    match outcome {
        Ok(()) => Ok(warning),
        Err(ErrorCode::UnknownMemberId | ErrorCode::IllegalGeneration | ErrorCode::RebalanceInProgress) => {
            Ok(has_changes.then_some("has members here, so its offsets are not copied").or(warning))
        }
        Err(code) => Err(failure(code)),
    }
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

fn check(error_code: i16) -> Result<(), ErrorCode> {
    match ErrorCode::from_code(error_code).unwrap_or(ErrorCode::UnknownServerError) {
        ErrorCode::None => Ok(()),
        code => Err(code),
    }
}

fn failure(code: ErrorCode) -> Failure {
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
