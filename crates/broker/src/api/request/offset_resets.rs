//! Tells the resets of a group's offsets from its consumers' commits, and records them.
//!
//! A tool commits without membership, as a consumer with assigned partitions does. Such a commit counts as a reset if it
//! moves an offset backwards, or if it has the default client id of an admin client.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::join;
use vltava_coordinator::Outcome;
use vltava_protocol::make;
use vltava_protocol::messages::offset_fetch_request::{OffsetFetchRequestGroup, OffsetFetchRequestTopics};
use vltava_protocol::messages::{OffsetCommitRequest, OffsetCommitResponse};
use vltava_types::ErrorCode;

use crate::api::request::access::AccessContext;
use crate::api::request::stored_offsets::change;

/// Runs `commit`. The request's topics must carry their names and ids.
pub async fn observe<F: Future<Output = Outcome<OffsetCommitResponse>>>(
    context: &AccessContext<'_>,
    request: OffsetCommitRequest,
    commit: impl FnOnce(OffsetCommitRequest) -> F,
) -> Outcome<OffsetCommitResponse> {
    if request.generation_id_or_member_epoch >= 0 || !request.member_id.is_empty() {
        return commit(request).await;
    }
    // Each repeat would copy the stored metadata.
    let mut seen = BTreeSet::new();
    let topics = request.topics.iter().map(|topic| {
        let indexes = topic.partitions.iter().map(|partition| partition.partition_index);
        let partition_indexes = indexes.filter(|index| seen.insert((topic.name.clone(), *index))).collect();
        make!(OffsetFetchRequestTopics { name: topic.name.clone(), topic_id: topic.topic_id, partition_indexes })
    });
    let group = request.group_id.clone();
    let asked = make!(OffsetFetchRequestGroup { group_id: group.clone(), topics: Some(topics.collect()) });
    let mut new_offsets = BTreeMap::new();
    for topic in &request.topics {
        let offsets =
            topic.partitions.iter().map(|it| (it.partition_index, (it.committed_offset, it.committed_leader_epoch)));
        new_offsets.insert(topic.name.clone(), BTreeMap::from_iter(offsets));
    }
    // The coordinator reads the offsets just before it changes them. The fetch waits only for the group's earlier
    // records, so it ends before a successful commit does.
    let (fetched, response) = join(context.broker.groups.offset_fetch(asked), commit(request)).await;
    let response = response?;
    let Ok(fetched) = fetched else { return Ok(response) };
    let mut old_offsets = BTreeMap::new();
    for topic in &fetched.topics {
        let committed = topic.partitions.iter().filter(|it| it.committed_offset >= 0);
        old_offsets.extend(committed.map(|it| ((topic.name.as_str(), it.partition_index), it.committed_offset)));
    }
    let mut changes = vec![];
    let mut consumed = vec![];
    for topic in &response.topics {
        for result in topic.partitions.iter().filter(|result| result.error_code == ErrorCode::None.code()) {
            let index = result.partition_index;
            let before = old_offsets.get(&(topic.name.as_str(), index)).copied();
            let new_offset = new_offsets.get(&topic.name).and_then(|offsets| offsets.get(&index));
            let Some(&(after, epoch)) = new_offset else { continue };
            let is_tool = is_tool(context.client_id.unwrap_or_default(), epoch);
            if !is_tool {
                consumed.push((topic.name.as_str(), index));
            }
            if is_reset(is_tool, before, after) {
                changes.push(change(&group, &(topic.name.clone(), index), before, Some(after)));
            }
        }
    }
    context.record_changes(&changes);
    context.broker.group_lags.watcher.visits.on_commit(context, &group, &consumed);
    Ok(response)
}

/// Vltava's consumer has the default client id of its tools, but commits the leader epoch that it has read.
fn is_tool(client_id: &str, leader_epoch: i32) -> bool {
    client_id.starts_with("adminclient-") || (leader_epoch < 0 && ["vltava", "vltava-console"].contains(&client_id))
}

fn is_reset(is_tool: bool, before: Option<i64>, after: i64) -> bool {
    before != Some(after) && (is_tool || before > Some(after))
}

#[cfg(test)]
mod tests {
    use super::{is_reset, is_tool};

    #[test]
    fn a_consumers_progress_is_no_reset() {
        for (before, of_consumer, of_tool) in
            [(None, false, true), (Some(4), false, true), (Some(5), false, false), (Some(6), true, true)]
        {
            assert_eq!((is_reset(false, before, 5), is_reset(true, before, 5)), (of_consumer, of_tool));
        }
        assert!(is_tool("adminclient-1", -1) && is_tool("vltava", -1));
        assert!(!is_tool("rdkafka", -1) && !is_tool("vltava", 0));
    }
}
