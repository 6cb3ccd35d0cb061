//! `controller_mutation_rate` (KIP-599) in the requests that create and delete partitions.
//!
//! A topic is admitted while the client is within its quota, however many partitions it has. Only a topic that is valid
//! counts, so the controller first validates the creations of a client with this quota.

use vltava_metadata::controller::ControllerError;
use vltava_protocol::versions::ApiKey;
use vltava_types::ErrorCode;

use crate::api::request::access::AccessContext;
use crate::api::request::refused::refuse;

/// Charges the partitions of one topic. An older client, which does not know the error, is only delayed.
pub fn admit(context: &AccessContext<'_>, partitions: usize) -> Result<(), ControllerError> {
    let knows_error = matches!(
        (context.api, context.version),
        (ApiKey::CreateTopics, 6..) | (ApiKey::CreatePartitions, 3..) | (ApiKey::DeleteTopics, 5..)
    );
    if !knows_error {
        context.meter.on_mutation(partitions);
    } else if !context.meter.admit_mutation(partitions) {
        return Err(refuse(ErrorCode::ThrottlingQuotaExceeded, "The throttling quota has been exceeded."));
    }
    Ok(())
}
