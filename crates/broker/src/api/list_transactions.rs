//! ListTransactions: the transactional ids that this broker coordinates (KIP-664).

use std::sync::Arc;

use vltava_acl::{Operation, Resource, ResourceType};
use vltava_coordinator::transaction::TransactionFilter;
use vltava_protocol::make;
use vltava_protocol::messages::{ListTransactionsRequest, ListTransactionsResponse};
use vltava_types::ErrorCode;

use crate::api::request::access::{Access, AccessContext};

pub const ACCESS: Access<ListTransactionsRequest> =
    Access::per_resource(&[(Operation::Describe, ResourceType::TransactionalId)]);

pub async fn handle(context: &AccessContext<'_>, request: ListTransactionsRequest) -> ListTransactionsResponse {
    list(context, &request).await.unwrap_or_else(|error| make!(ListTransactionsResponse { error_code: error.code() }))
}

async fn list(
    context: &AccessContext<'_>,
    request: &ListTransactionsRequest,
) -> Result<ListTransactionsResponse, ErrorCode> {
    let filter = Arc::new(TransactionFilter::new(request)?);
    let mut transaction_states = context.broker.transactions.list(&filter).await?;
    transaction_states
        .retain(|state| context.allows(Operation::Describe, Resource::transactional_id(&state.transactional_id)));
    let unknown_state_filters = filter.unknown_states().map(Into::into).collect();
    Ok(make!(ListTransactionsResponse { unknown_state_filters, transaction_states }))
}
