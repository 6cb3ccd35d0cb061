//! InitProducerId: identities for idempotent and transactional producers.

use vltava_protocol::make;
use vltava_protocol::messages::{InitProducerIdRequest, InitProducerIdResponse};
use vltava_types::{ErrorCode, ProducerEpoch, ProducerIdAndEpoch};

use crate::api::RequestContext;
use crate::transactions::{check_enabled, downgrade_fenced};

pub async fn handle(context: &RequestContext<'_>, request: InitProducerIdRequest) -> InitProducerIdResponse {
    let (error, producer) = match initialize(context, &request).await {
        Ok(producer) => (ErrorCode::None, producer),
        Err(error) => (downgrade_fenced(error, context.version < 4), ProducerIdAndEpoch::NONE),
    };
    make!(InitProducerIdResponse {
        error_code: error.code(),
        producer_id: producer.id.value(),
        producer_epoch: producer.epoch.value(),
    })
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
    let allocate = context.broker.producer_ids.next(context.broker);
    match &request.transactional_id {
        Some(id) if id.is_empty() => Err(ErrorCode::InvalidRequest),
        Some(id) => {
            check_enabled(&context.image)?;
            context.broker.transactions.initialize(id, request.transaction_timeout_ms, expected, allocate).await
        }
        // A producer without transactions that lost its place simply begins anew (KIP-360).
        None => Ok(ProducerIdAndEpoch { id: allocate.await?, epoch: ProducerEpoch(0) }),
    }
}
