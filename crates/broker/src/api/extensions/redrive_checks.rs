//! A redrive's questions about a destination, which arrive in a tagged field of IncrementalAlterConfigs.

use vltava_acl::{Operation, Resource, ResourceType};
use vltava_admin_messages::redrive_checks::{Question, REDRIVE_CHECKS};
use vltava_admin_messages::rpc::Failure;
use vltava_protocol::messages::TaggedFields;
use vltava_types::ErrorCode;

use crate::api::configs::config_resources::configs;
use crate::api::request::access::AccessContext;

pub const PERMISSIONS: [(Operation, ResourceType); 3] = [
    (Operation::DescribeConfigs, ResourceType::Group),
    (Operation::Read, ResourceType::Topic),
    (Operation::Write, ResourceType::Topic),
];

pub async fn handle(context: &AccessContext<'_>, fields: &TaggedFields) -> TaggedFields {
    REDRIVE_CHECKS.encode(&answer(context, fields).await)
}

async fn answer(context: &AccessContext<'_>, fields: &TaggedFields) -> Result<bool, Failure> {
    let authorize = |operation: Operation, resource: Resource<'_>| {
        let denied = |code| Failure::new(format!("{code}: {} needs {operation:?}", context.principal.as_str()));
        context.authorize(operation, resource).map_err(denied)
    };
    let retriable = |code: ErrorCode| Failure::retriable(code.to_string());
    let id_of =
        |topic: &str| context.image.topic_id(topic).ok_or_else(|| retriable(ErrorCode::UnknownTopicOrPartition));
    match REDRIVE_CHECKS.decode(fields)? {
        Question::IsRead { queue, topic } => {
            authorize(Operation::DescribeConfigs, Resource::group(&queue))?;
            authorize(Operation::Read, Resource::topic(&topic))?;
            let topic_id = id_of(&topic)?;
            let offsets = context.broker.groups.share_offsets(&queue).await.map_err(retriable)?;
            Ok(offsets.iter().any(|offset| offset.partition.topic_id == topic_id))
        }
        Question::IsCompacted { topic } => {
            authorize(Operation::Write, Resource::topic(&topic))?;
            Ok(configs(context).topic(id_of(&topic)?).is_compacted)
        }
    }
}
