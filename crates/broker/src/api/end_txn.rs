//! EndTxn: commits or aborts a transaction. From version 5 on it also bumps the producer's epoch (KIP-890).

use vltava_acl::{Operation, Resource};
use vltava_protocol::make;
use vltava_protocol::messages::{EndTxnRequest, EndTxnResponse};
use vltava_types::{ErrorCode, ProducerIdAndEpoch};

use crate::api::RequestContext;
use crate::api::request::access::Access;
use crate::transactions::{check_enabled, downgrade_fenced};

pub const ACCESS: Access<EndTxnRequest> = Access::checked(|context, request| {
    context.authorize(Operation::Write, Resource::transactional_id(&request.transactional_id))
});

pub async fn handle(context: &RequestContext<'_>, request: EndTxnRequest) -> EndTxnResponse {
    match end(context, &request).await {
        Ok(next) => make!(EndTxnResponse { producer_id: next.id.value(), producer_epoch: next.epoch.value() }),
        Err(error) => make!(EndTxnResponse { error_code: downgrade_fenced(error, context.version < 2).code() }),
    }
}

async fn end(context: &RequestContext<'_>, request: &EndTxnRequest) -> Result<ProducerIdAndEpoch, ErrorCode> {
    check_enabled(&context.image)?;
    let producer = ProducerIdAndEpoch::new(request.producer_id, request.producer_epoch);
    context.broker.transactions.end(&request.transactional_id, producer, request.committed, context.version >= 5).await
}
