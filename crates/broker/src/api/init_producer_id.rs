//! InitProducerId: identities for idempotent and transactional producers.

use vltava_acl::{Operation, Resource, ResourceType};
use vltava_protocol::make;
use vltava_protocol::messages::{InitProducerIdRequest, InitProducerIdResponse};
use vltava_types::{ErrorCode, ProducerEpoch, ProducerIdAndEpoch};

use crate::api::RequestContext;
use crate::api::request::access::{Access, AccessContext};
use crate::transactions::{check_enabled, downgrade_fenced};

pub const ACCESS: Access<InitProducerIdRequest> = Access::checked(authorize);

pub async fn handle(context: &AccessContext<'_>, request: InitProducerIdRequest) -> InitProducerIdResponse {
    let (error, producer) = match initialize(context, &request).await {
        Ok(producer) => (ErrorCode::None, producer),
        Err(error) => (downgrade_fenced(error, context.version < 4), ProducerIdAndEpoch::NONE),
    };
    if let Some(tally) = context.meter.tally().filter(|_| producer.epoch == ProducerEpoch(0)) {
        tally.on_new_producer_id();
    }
    // A producer that states its id only wants a new epoch.
    let is_new_producer = error == ErrorCode::None && request.producer_id == -1;
    if is_new_producer && let Some(id) = &request.transactional_id {
        context.broker.counters.producers.on_started(context, id);
    }
    make!(InitProducerIdResponse {
        error_code: error.code(),
        producer_id: producer.id.value(),
        producer_epoch: producer.epoch.value(),
    })
}

fn authorize(context: &AccessContext<'_>, request: &InitProducerIdRequest) -> Result<(), ErrorCode> {
    match &request.transactional_id {
        Some(id) => context.authorize(Operation::Write, Resource::transactional_id(id)),
        // Write on any topic implies the permission to write idempotently (KIP-679).
        None if context.allows_any(Operation::Write, ResourceType::Topic) => Ok(()),
        None => context.authorize(Operation::IdempotentWrite, Resource::CLUSTER),
    }
}

async fn initialize(
    context: &RequestContext<'_>,
    request: &InitProducerIdRequest,
) -> Result<ProducerIdAndEpoch, ErrorCode> {
    let expected = match (request.producer_id, request.producer_epoch) {
        (-1, -1) => None,
        (-1, _) | (_, -1) => return Err(ErrorCode::InvalidRequest),
        (id, epoch) => Some(ProducerIdAndEpoch::new(id, epoch)),
    };
    let allocate = context.broker.producer_ids.next(&context.image);
    match &request.transactional_id {
        Some(id) if id.is_empty() => Err(ErrorCode::InvalidRequest),
        Some(id) => {
            check_enabled(&context.image)?;
            context.broker.transactions.initialize(id, request.transaction_timeout_ms, expected, allocate).await
        }
        // A producer without a transactional id always gets a new id, even when it reinitializes (KIP-360).
        None => Ok(ProducerIdAndEpoch { id: allocate.await?, epoch: ProducerEpoch(0) }),
    }
}
