//! The doctor's request for a node's report, which arrives in a tagged field of IncrementalAlterConfigs.

use vltava_acl::{Operation, Resource};
use vltava_admin_messages::reports::{REPORTS, Request};
use vltava_admin_messages::rpc::Failure;
use vltava_peer::client::{FIRST_CALL_TIMEOUT, NodeAddress};
use vltava_peer::reports::Name;
use vltava_protocol::messages::TaggedFields;
use vltava_types::BrokerId;

use super::any_node::User;
use crate::api::request::access::AccessContext;

pub async fn handle(context: &AccessContext<'_>, fields: &TaggedFields) -> TaggedFields {
    respond(context, fields).await.unwrap_or_else(|failure| REPORTS.encode(&Err::<(), _>(failure)))
}

async fn respond(context: &AccessContext<'_>, fields: &TaggedFields) -> Result<TaggedFields, Failure> {
    let denied = |_| Failure::denied(context.principal.as_str(), Operation::DescribeConfigs);
    context.authorize(Operation::DescribeConfigs, Resource::CLUSTER).map_err(denied)?;
    let report = match REPORTS.decode::<Request>(fields)?.voter {
        None => context.broker.reporter.get().map(|reporter| {
            let user = User::of(context);
            reporter.report_for(&|name| match name {
                Name::Topic(topic) => user.may(Operation::Describe, Resource::topic(topic)),
                Name::Group(group) => user.may(Operation::Describe, Resource::group(group)),
            })
        }),
        Some(id) => {
            let endpoint = context.broker.controller.voters().endpoints.remove(&BrokerId(id));
            let endpoint = endpoint.ok_or_else(|| Failure::new(format!("node {id} is not a voter")))?;
            let report =
                vltava_peer::reports::read(&NodeAddress::new(BrokerId(id), &endpoint), FIRST_CALL_TIMEOUT).await;
            report.map_err(|error| Failure::retriable(error.to_string()))?
        }
    };
    Ok(report.map(|json| REPORTS.wrap(json)).unwrap_or_default())
}
