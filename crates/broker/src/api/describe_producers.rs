//! DescribeProducers: the active producers of a replica (KIP-664).

use vltava_acl::{Operation, Resource, ResourceType};
use vltava_protocol::make;
use vltava_protocol::messages::describe_producers_response::{PartitionResponse, ProducerState, TopicResponse};
use vltava_protocol::messages::{DescribeProducersRequest, DescribeProducersResponse};
use vltava_replication::ActiveProducer;
use vltava_types::ErrorCode;

use crate::api::RequestContext;
use crate::api::request::access::{Access, AccessContext};
use crate::api::request::routing::hosted_partition_by_name;
use crate::topic_creation::is_valid_name;

pub const ACCESS: Access<DescribeProducersRequest> = Access::per_resource(&[(Operation::Read, ResourceType::Topic)]);

pub async fn handle(context: &AccessContext<'_>, request: DescribeProducersRequest) -> DescribeProducersResponse {
    let topics = request.topics.into_iter().take_while(|_| !context.budget.is_exhausted()).map(|topic| {
        let checked = check_topic(context, &topic.name);
        let partitions = topic
            .partition_indexes
            .iter()
            .map(|&index| describe(index, checked.and_then(|()| active_producers(context, &topic.name, index))));
        let partitions = partitions.take_while(|partition| context.budget.charge_for(partition, 1)).collect();
        make!(TopicResponse { name: topic.name, partitions })
    });
    make!(DescribeProducersResponse { topics: topics.collect() })
}

fn check_topic(context: &AccessContext<'_>, topic: &str) -> Result<(), ErrorCode> {
    if !is_valid_name(topic) {
        return Err(ErrorCode::InvalidTopicException);
    }
    context.authorize(Operation::Read, Resource::topic(topic))
}

fn describe(partition_index: i32, producers: Result<Vec<ActiveProducer>, ErrorCode>) -> PartitionResponse {
    match producers {
        Ok(producers) => {
            make!(PartitionResponse { partition_index, active_producers: producers.iter().map(state).collect() })
        }
        Err(error) => make!(PartitionResponse { partition_index, error_code: error.code() }),
    }
}

fn active_producers(
    context: &RequestContext<'_>,
    topic: &str,
    partition: i32,
) -> Result<Vec<ActiveProducer>, ErrorCode> {
    hosted_partition_by_name(context.broker, &context.image, topic, partition)?.active_producers()
}

fn state(producer: &ActiveProducer) -> ProducerState {
    make!(ProducerState {
        producer_id: producer.producer_id.value(),
        producer_epoch: i32::from(producer.producer_epoch.value()),
        last_sequence: producer.last_sequence.value(),
        last_timestamp: producer.last_timestamp.value(),
        coordinator_epoch: producer.coordinator_epoch,
        current_txn_start_offset: producer.current_txn_first_offset.map_or(-1, |offset| offset.value()),
    })
}
