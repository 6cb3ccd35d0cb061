//! Sends the writes of share partitions to their group's coordinator. A group has one call in flight, and the writes that
//! arrive meanwhile share the next one.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::oneshot;
use vltava_coordinator::share::MAX_SNAPSHOT_BYTES;
use vltava_host::task;
use vltava_peer::failures::Transfer;
use vltava_peer::shares::Results;
use vltava_types::share::StateWrite;
use vltava_types::{ErrorCode, TopicPartition};

use super::peers::leader_of;
use crate::Broker;
use crate::peer_calls::{BACKOFF, unless_replaced};
use crate::topic_creation::CONSUMER_OFFSETS_TOPIC;

const MAX_WRITES_PER_CALL: usize = 100;

/// For the states in a request or its response. The rest of a message between brokers is far smaller.
const MAX_STATE_BYTES_PER_CALL: usize = vltava_peer::MAX_MESSAGE_BYTES - (1 << 20);

type Reply = oneshot::Sender<Result<Vec<u8>, ErrorCode>>;

/// A hosted partition has at most one write in its group's queue.
type Queue = VecDeque<(StateWrite, Reply)>;

/// The queues of the groups whose task is running.
#[derive(Default)]
pub(super) struct StateWriter(Mutex<BTreeMap<Arc<str>, Queue>>);

/// Returns when the write is replicated. It may be repeated at once after an error, because the group's task pauses.
pub(super) async fn write(broker: &Arc<Broker>, group_id: &Arc<str>, write: StateWrite) -> Result<Vec<u8>, ErrorCode> {
    let (reply, replied) = oneshot::channel();
    let start = || {
        task::spawn(task::critical("share state writer", drain(Arc::clone(broker), Arc::clone(group_id))));
        Queue::new()
    };
    broker.shares.writer.0.lock().entry(Arc::clone(group_id)).or_insert_with(start).push_back((write, reply));
    replied.await.unwrap_or(Err(ErrorCode::CoordinatorNotAvailable))
}

async fn drain(broker: Arc<Broker>, group_id: Arc<str>) {
    let mut backoff = BACKOFF;
    while let Some((writes, replies)) = broker.shares.writer.take(&group_id) {
        let Some(results) = send(&broker, &group_id, writes).await else {
            drop(replies);
            tokio::time::sleep(backoff.on_failure()).await;
            continue;
        };
        backoff = BACKOFF;
        for (reply, result) in replies.into_iter().zip(results) {
            // The share partition may have ended.
            let _ = reply.send(result);
        }
    }
}

impl StateWriter {
    /// Removes an empty queue. Skips the writes of share partitions that have ended, so no partition appears twice.
    fn take(&self, group_id: &str) -> Option<(Vec<StateWrite>, Vec<Reply>)> {
        let mut queues = self.0.lock();
        let queue = queues.get_mut(group_id)?;
        if queue.is_empty() {
            queues.remove(group_id);
            return None;
        }
        let mut bytes = 0;
        let fitting = queue.iter().take(MAX_WRITES_PER_CALL).take_while(|(write, _)| {
            bytes += if write.sequence == 0 { MAX_SNAPSHOT_BYTES } else { write.state.len() };
            bytes <= MAX_STATE_BYTES_PER_CALL
        });
        let count = fitting.count().max(1);
        Some(queue.drain(..count).filter(|(_, reply)| !reply.is_closed()).unzip())
    }
}

/// `None` if the coordinator is unavailable; the writes may still take effect.
async fn send(broker: &Arc<Broker>, group_id: &str, writes: Vec<StateWrite>) -> Option<Results<Vec<u8>>> {
    let topic_id = broker.image().topic_id(CONSUMER_OFFSETS_TOPIC)?;
    let id = TopicPartition { topic_id, partition: broker.groups.partition_of(group_id)? };
    let (coordinator, leader_epoch) = leader_of(broker, id)?;
    unless_replaced(
        broker,
        Transfer::Shares,
        &[(id, leader_epoch)],
        coordinator.write_states(group_id.to_owned(), writes),
    )
    .await
}
