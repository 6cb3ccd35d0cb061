//! `vltava acls explain`: makes a broker's decision here, with its settings and the cluster's ACLs.

use std::net::{IpAddr, Ipv4Addr};

use anyhow::anyhow;
use clap::Args;
use serde_json::json;
use vltava_acl::{AclFilter, AclSet, Operation, PatternFilter, Requester, Resource, WILDCARD, WILDCARD_PRINCIPAL};
use vltava_admin::authorizer;
use vltava_client::{Admin, AdminError};
use vltava_types::ErrorCode;

use super::Resources;
use crate::acl_names;
use crate::commands::report::Report;
use crate::commands::{Listing, Outcome};
use crate::console::Console;
use crate::failures::cannot;

#[derive(Debug, Args)]
pub struct Arguments {
    /// A user's name, or TYPE:NAME.
    #[arg(value_parser = acl_names::principal)]
    principal: String,
    /// Such as read or write. The default is every operation of the resource's type.
    #[arg(value_delimiter = ',', value_parser = acl_names::operation)]
    operations: Vec<Operation>,
    #[command(flatten)]
    resources: Resources,
    /// The client's IP address. Without it, ACLs for particular hosts do not count.
    #[arg(long)]
    host: Option<IpAddr>,
    /// The broker whose super.users and allow.everyone.if.no.acl.found count. The default is the first.
    #[arg(long, value_name = "ID")]
    broker: Option<i32>,
    #[command(flatten)]
    common: Listing,
}

pub async fn run(arguments: &Arguments, console: &mut Console<'_>) -> Outcome {
    let questions = questions(arguments)?;
    let mut admin = arguments.common.admin(console).await?;
    let rules = match applying_acls(&mut admin, &arguments.resources).await {
        Ok(acls) => Some((authorizer::read(&mut admin, arguments.broker).await?, acls)),
        Err(AdminError::Api(error)) if error.code == ErrorCode::SecurityDisabled => None,
        Err(error) => return Err(cannot("list ACLs")(error)),
    };
    let principal = arguments.principal.as_str();
    let requester = Requester { principal, address: arguments.host.unwrap_or(Ipv4Addr::UNSPECIFIED.into()) };
    let mut report = Report::new(&["operation", "resource", "decision", "reason"])
        .with_alarm(|column, value| column == "decision" && value == "denied");
    for (operation, resource) in questions {
        let decision = rules.as_ref().map(|(authorizer, acls)| authorizer.decide(acls, requester, operation, resource));
        let verdict = if decision.is_none_or(|decision| decision.is_allowed()) { "allowed" } else { "denied" };
        let reason = decision.map_or("the broker has no authorizer".to_owned(), |decision| decision.to_string());
        report.push(vec![json!(operation.name()), json!(resource.to_string()), json!(verdict), json!(reason)]);
    }
    let mut acls = rules.iter().flat_map(|(_, acls)| acls.iter());
    let depends_on_host =
        acls.any(|acl| acl.host != WILDCARD && [principal, WILDCARD_PRINCIPAL].contains(&&*acl.principal));
    if depends_on_host && arguments.host.is_none() {
        console.complain("warning: some ACLs of this principal apply only to particular hosts; add --host")?;
    }
    arguments.common.show(&report, console)
}

fn questions(arguments: &Arguments) -> anyhow::Result<Vec<(Operation, Resource<'_>)>> {
    let is_every = arguments.operations.is_empty() || arguments.operations.contains(&Operation::All);
    let mut questions = vec![];
    for (resource_type, name) in arguments.resources.required()? {
        for operation in if is_every { resource_type.operations() } else { &arguments.operations } {
            acl_names::check_operation(*operation, resource_type).map_err(|problem| anyhow!(problem))?;
            questions.push((*operation, Resource { resource_type, name }));
        }
    }
    Ok(questions)
}

/// Every principal's, because any ACL on a resource ends `allow.everyone.if.no.acl.found` for it.
async fn applying_acls(admin: &mut Admin, resources: &Resources) -> Result<AclSet, AdminError> {
    let mut acls = vec![];
    for filter in resources.filters(&AclFilter { pattern_type: PatternFilter::Match, ..AclFilter::default() }) {
        acls.extend(admin.describe_acls(&filter).await?);
    }
    Ok(acls.into_iter().collect())
}
