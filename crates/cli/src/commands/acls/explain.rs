//! `vltava acls explain`: makes a broker's decision here, with its settings and the cluster's ACLs.

use std::net::{IpAddr, Ipv4Addr};

use anyhow::{Context as _, anyhow, ensure};
use clap::Args;
use serde_json::json;
use vltava_acl::{
    AclFilter, AclSet, Authorizer, Operation, PatternFilter, Requester, Resource, WILDCARD, WILDCARD_PRINCIPAL,
};
use vltava_client::admin::ConfigResourceType;
use vltava_client::{Admin, AdminError, ApiError};
use vltava_types::ErrorCode;

use super::{Resources, principal};
use crate::acl_names;
use crate::commands::report::Report;
use crate::commands::{Common, Outcome};
use crate::console::Console;
use crate::failures::cannot;

#[derive(Debug, Args)]
pub struct Arguments {
    /// A user's name, or TYPE:NAME.
    #[arg(value_parser = principal)]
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
    common: Common,
}

pub async fn run(arguments: &Arguments, console: &mut Console<'_>) -> Outcome {
    let questions = questions(arguments)?;
    let mut admin = arguments.common.admin(console).await?;
    let rules = match applying_acls(&mut admin, &arguments.resources).await {
        Ok(acls) => Some((authorizer(&mut admin, arguments.broker).await?, acls)),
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

async fn authorizer(admin: &mut Admin, broker: Option<i32>) -> anyhow::Result<Authorizer> {
    let broker = match broker {
        Some(broker) => broker,
        None => {
            let brokers = admin.describe_cluster(false).await.map_err(cannot("list brokers"))?.brokers;
            brokers.iter().map(|broker| broker.broker_id).min().context("the cluster has no broker")?
        }
    };
    let what = format!("read the configs of broker {broker}");
    let results = admin.describe_configs(Some(broker), &[(ConfigResourceType::Broker, broker.to_string())]).await;
    let result = results.map_err(cannot(&what))?.pop().with_context(|| format!("cannot {what}"))?;
    ApiError::check(result.error_code, result.error_message.as_ref()).map_err(|error| cannot(&what)(error.into()))?;
    let value = |name: &str| {
        let config = result.configs.iter().find(|config| config.name.as_str() == name);
        ensure!(!config.is_some_and(|config| config.is_sensitive), "broker {broker} does not reveal {name}");
        Ok(config.and_then(|config| config.value.as_deref()).unwrap_or_default())
    };
    let super_users = value("super.users")?.split(';').map(str::trim).filter(|user| !user.is_empty());
    Ok(Authorizer {
        super_users: super_users.map(str::to_owned).collect(),
        allow_everyone_if_no_acl_found: value("allow.everyone.if.no.acl.found")?.trim().eq_ignore_ascii_case("true"),
    })
}
