//! The request of `vltava clients`, which arrives in a tagged field of IncrementalAlterConfigs.

use vltava_acl::{Operation, Resource, ResourceType};
use vltava_admin_messages::clients::{CLIENTS, Report, Request};
use vltava_admin_messages::rpc::Failure;
use vltava_protocol::messages::TaggedFields;

use crate::api::request::access::AccessContext;
use crate::loggers::abridged;
use crate::metrics::clients::Selection;

pub const TOPIC_PERMISSION: (Operation, ResourceType) = (Operation::Describe, ResourceType::Topic);

pub async fn handle(context: &AccessContext<'_>, fields: &TaggedFields) -> TaggedFields {
    context.budget.take_thread().await;
    CLIENTS.encode(&respond(context, fields))
}

fn respond(context: &AccessContext<'_>, fields: &TaggedFields) -> Result<Report, Failure> {
    let find = |name: String| {
        let failure = |cause: String| Failure::new(format!("topic {:?} {cause}", abridged(&name)));
        let allowed = context.authorize(Operation::Describe, Resource::topic(&name));
        allowed.map_err(|code| failure(format!("needs the permission Describe: {code}")))?;
        context.image.topic_id(&name).ok_or_else(|| failure("does not exist".to_owned()))
    };
    let selection = Selection {
        topic: CLIENTS.decode::<Request>(fields)?.topic.map(find).transpose()?,
        principal: (!context.allows(Operation::Describe, Resource::CLUSTER)).then_some(context.principal),
        topic_name: &|topic_id| {
            let name = context.image.topic_name(topic_id)?;
            context.allows(Operation::Describe, Resource::topic(name)).then(|| name.to_owned())
        },
        advertised: &|listener| Some(context.broker.config.listener(listener)?.advertised.to_string()),
    };
    Ok(Report { node_id: context.broker.node_id.value(), ..context.broker.counters.clients.report(&selection) })
}
