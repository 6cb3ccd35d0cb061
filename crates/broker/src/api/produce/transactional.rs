//! Verifies the transactional batches of a Produce request before any of them is appended.

use std::collections::BTreeMap;

use vltava_acl::{Operation, Resource};
use vltava_protocol::batch::BatchHeader;
use vltava_protocol::messages::ProduceRequest;
use vltava_types::{ErrorCode, ProducerIdAndEpoch, TopicPartition};

use super::{Failure, find_topic};
use crate::api::request::access::AccessContext;
use crate::api::request::routing::hosted_partition;
use crate::transactions::{is_coordinator_unavailable, verify_all};

/// The first version whose clients know TRANSACTION_ABORTABLE.
const FIRST_ABORTABLE_VERSION: i16 = 11;
/// The first version that adds its partitions to the transaction (KIP-890).
const FIRST_V2_VERSION: i16 = 12;

/// A request with a transactional batch needs Write on its transactional id. Without an id the append rejects the batch.
pub(super) fn authorize(context: &AccessContext<'_>, request: &ProduceRequest) -> Result<(), ErrorCode> {
    let Some(id) = &request.transactional_id else { return Ok(()) };
    let partitions = request.topic_data.iter().flat_map(|topic| &topic.partition_data);
    let mut headers = partitions.filter_map(|data| BatchHeader::parse(data.records.as_deref()?).ok());
    if headers.any(|header| header.is_transactional()) {
        context.authorize(Operation::Write, Resource::transactional_id(id))?;
    }
    Ok(())
}

/// The verdicts on the partitions of a request with a transactional id.
pub(super) struct Verification {
    version: i16,
    /// The producer of the first transactional batch. A request may have only one producer.
    producer: Option<ProducerIdAndEpoch>,
    verdicts: BTreeMap<TopicPartition, Result<(), ErrorCode>>,
}

impl Verification {
    /// Skips what the append refuses anyway: denied topics, unknown partitions and malformed batches.
    pub async fn run(context: &AccessContext<'_>, request: &ProduceRequest, transactional_id: &str) -> Self {
        let mut producer = None;
        let mut batches = Vec::new();
        for topic_data in &request.topic_data {
            let authorize = |name: &str| {
                let is_allowed = context.allows(Operation::Write, Resource::topic(name));
                is_allowed.then_some(()).ok_or(ErrorCode::TopicAuthorizationFailed)
            };
            let Ok(topic) = find_topic(context, topic_data, authorize) else { continue };
            for data in &topic_data.partition_data {
                if let Ok(partition) = hosted_partition(context.broker, &context.image, topic.topic_id, data.index)
                    && let Ok(header) = BatchHeader::parse(data.records.as_deref().unwrap_or_default())
                    && header.is_transactional()
                    && *producer.get_or_insert(producer_of(&header)) == producer_of(&header)
                {
                    batches.push((partition, header.base_sequence));
                }
            }
        }
        let is_v2 = context.version >= FIRST_V2_VERSION;
        let results = match producer {
            Some(producer) => verify_all(context.broker, transactional_id, producer, is_v2, &batches).await,
            None => vec![],
        };
        let verdicts = batches.iter().map(|(partition, _)| partition.id()).zip(results).collect();
        Self { version: context.version, producer, verdicts }
    }

    /// Whether a transactional batch may be appended.
    pub fn check(&self, partition: TopicPartition, header: &BatchHeader) -> Result<(), Failure> {
        if self.producer.is_some_and(|producer| producer != producer_of(header)) {
            return Err(ErrorCode::InvalidProducerIdMapping.into());
        }
        let verdict = self.verdicts.get(&partition).ok_or(ErrorCode::NotLeaderOrFollower)?;
        verdict.map_err(|error| self.failure(error))
    }

    /// Producers do not expect a coordinator's errors from Produce, but all of them retry NOT_ENOUGH_REPLICAS.
    fn failure(&self, error: ErrorCode) -> Failure {
        let is_busy = error == ErrorCode::ConcurrentTransactions && self.version < FIRST_V2_VERSION;
        let (code, message) = if is_busy || is_coordinator_unavailable(error) {
            let message =
                format!("Unable to verify the partition has been added to the transaction. Underlying error: {error}");
            (ErrorCode::NotEnoughReplicas, message)
        } else if error == ErrorCode::TransactionAbortable && self.version < FIRST_ABORTABLE_VERSION {
            (ErrorCode::InvalidTxnState, "Partition was not added to the transaction".to_owned())
        } else {
            return error.into();
        };
        Failure { message: Some(message), ..code.into() }
    }
}

const fn producer_of(header: &BatchHeader) -> ProducerIdAndEpoch {
    ProducerIdAndEpoch { id: header.producer_id, epoch: header.producer_epoch }
}
