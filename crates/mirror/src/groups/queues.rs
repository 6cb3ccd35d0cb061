//! Copies one share group's start offsets. Workers here repeat the later jobs that were finished out of order.

use std::collections::BTreeMap;

use vltava_admin_messages::mirrors::Failure;
use vltava_metadata::features::SHARE_VERSION;
use vltava_types::{ErrorCode, Offset, TopicPartition};

use super::commit::{Outcome, failure};
use crate::node::Node;
use crate::source::groups::Committed;

/// Where a share group stands in a partition here.
#[derive(Clone, Copy, Debug)]
pub struct QueuePosition {
    pub start_offset: Offset,
    /// A worker has fetched since the offset was last set.
    pub is_consumed: bool,
}

pub async fn copy(node: &Node, group: &str, offsets: Vec<(TopicPartition, Committed)>) -> Result<Outcome, Failure> {
    let differs = |why: &str| Outcome::QueueDiffers(format!("{group}: {why}"));
    if SHARE_VERSION.level(&node.image()) < 1 {
        return Ok(differs("queues need share.version 1; run `vltava features upgrade`"));
    }
    let stored = node.groups.queue(group).await.map_err(failure)?;
    let image = node.image();
    let mut changes = BTreeMap::new();
    let mut outcome = Outcome::Copied;
    let mut change = String::new();
    // A topic may have been promoted since the source was read.
    for (id, source) in offsets.into_iter().filter(|(id, _)| image.mirrors.topics.contains_key(&id.topic_id)) {
        let current = stored.get(&id);
        let wanted = Offset(source.offset);
        let difference = || {
            let here = current.map_or("no offset".to_owned(), |current| current.start_offset.to_string());
            format!("{}-{} is at {here} here and at {wanted} on the source", source.topic, source.partition)
        };
        match current {
            Some(current) if current.start_offset == wanted => {}
            // Its workers have either done those jobs, or begun at the end of the topic. Only the operator knows.
            Some(current) if current.is_consumed && wanted < current.start_offset => {
                let advice = "unless workers here did those jobs, run `vltava queues reset`";
                outcome = differs(&format!("{}; {advice}", difference()));
            }
            _ => {
                change = difference();
                changes.insert(id, wanted);
            }
        }
    }
    if changes.is_empty() {
        return Ok(outcome);
    }
    match node.groups.reset_queue(group, changes).await {
        Ok(()) => Ok(outcome),
        Err(ErrorCode::NonEmptyGroup) => Ok(differs(&format!("it has workers or pending dead letters here; {change}"))),
        Err(ErrorCode::GroupIdNotFound | ErrorCode::InvalidGroupId) => Ok(differs("its id cannot name a queue here")),
        Err(code) => Err(failure(code)),
    }
}
