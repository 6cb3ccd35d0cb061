//! ListTransactions: the transactional ids that this broker coordinates (KIP-664).

use std::sync::Arc;

use vltava_coordinator::transaction::TransactionFilter;
use vltava_protocol::make;
use vltava_protocol::messages::{ListTransactionsRequest, ListTransactionsResponse};
use vltava_types::ErrorCode;

use crate::api::RequestContext;

pub async fn handle(context: &RequestContext<'_>, request: ListTransactionsRequest) -> ListTransactionsResponse {
    list(context, &request).await.unwrap_or_else(|error| make!(ListTransactionsResponse { error_code: error.code() }))
}

async fn list(
    context: &RequestContext<'_>,
    request: &ListTransactionsRequest,
) -> Result<ListTransactionsResponse, ErrorCode> {
    let filter = Arc::new(TransactionFilter::new(request)?);
    let transaction_states = context.broker.transactions.list(&filter).await?;
    let unknown_state_filters = filter.unknown_states().map(Into::into).collect();
    Ok(make!(ListTransactionsResponse { unknown_state_filters, transaction_states }))
}
