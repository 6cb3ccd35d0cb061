//! AddOffsetsToTxn: adds a group's partition of `__consumer_offsets` to a transaction.

use vltava_acl::{Operation, Resource};
use vltava_coordinator::partition_for;
use vltava_protocol::make;
use vltava_protocol::messages::{AddOffsetsToTxnRequest, AddOffsetsToTxnResponse};
use vltava_types::{ErrorCode, ProducerIdAndEpoch};

use crate::api::RequestContext;
use crate::api::find_coordinator::image_with_topic;
use crate::api::request::access::Access;
use crate::topic_creation::CONSUMER_OFFSETS_TOPIC;
use crate::transactions::{check_enabled, downgrade_fenced};

pub const ACCESS: Access<AddOffsetsToTxnRequest> = Access::checked(|context, request| {
    context.authorize(Operation::Write, Resource::transactional_id(&request.transactional_id))?;
    context.authorize(Operation::Read, Resource::group(&request.group_id))
});

pub async fn handle(context: &RequestContext<'_>, request: AddOffsetsToTxnRequest) -> AddOffsetsToTxnResponse {
    let error = add(context, &request).await.err().unwrap_or(ErrorCode::None);
    make!(AddOffsetsToTxnResponse { error_code: downgrade_fenced(error, context.version < 2).code() })
}

async fn add(context: &RequestContext<'_>, request: &AddOffsetsToTxnRequest) -> Result<(), ErrorCode> {
    check_enabled(&context.image)?;
    // Producers send this before they look for the group's coordinator.
    let image = image_with_topic(context, CONSUMER_OFFSETS_TOPIC).await;
    let count = image.topic_by_name(CONSUMER_OFFSETS_TOPIC).and_then(|topic| topic.partitions.len().try_into().ok());
    let index = partition_for(&request.group_id, count.ok_or(ErrorCode::CoordinatorLoadInProgress)?);
    let partitions = [(CONSUMER_OFFSETS_TOPIC.to_owned(), [index].into())].into();
    let producer = ProducerIdAndEpoch::new(request.producer_id, request.producer_epoch);
    context.broker.transactions.add(&request.transactional_id, producer, partitions, false).await
}
