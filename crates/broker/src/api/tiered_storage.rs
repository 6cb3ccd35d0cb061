//! The requests about tiered storage.

use vltava_acl::{Operation, Resource};
use vltava_protocol::messages::TaggedFields;
use vltava_remote_admin::{Failure, Request, TIERED_STORAGE};

use crate::api::access::AccessContext;

/// Decoded JSON is many times larger.
const MAX_REQUEST_BYTES: usize = 1 << 20;

pub async fn handle(context: &AccessContext<'_>, fields: &TaggedFields) -> TaggedFields {
    respond(context, fields).await.unwrap_or_else(|failure| TIERED_STORAGE.encode(&Err::<(), _>(failure)))
}

async fn respond(context: &AccessContext<'_>, fields: &TaggedFields) -> Result<TaggedFields, Failure> {
    authorize(context, Operation::DescribeConfigs)?;
    if fields.iter().any(|field| field.data().len() > MAX_REQUEST_BYTES) {
        return Err(Failure::new(format!("the request is larger than {MAX_REQUEST_BYTES} bytes")));
    }
    let Request::Status { topics } = TIERED_STORAGE.decode(fields)?;
    Ok(TIERED_STORAGE.encode(&Ok::<_, Failure>(context.broker.remote.describe(topics).await)))
}

fn authorize(context: &AccessContext<'_>, operation: Operation) -> Result<(), Failure> {
    let denied =
        |code| Failure::new(format!("{code}: {} needs {operation:?} on the cluster", context.principal.as_str()));
    context.authorize(operation, Resource::CLUSTER).map_err(denied)
}
