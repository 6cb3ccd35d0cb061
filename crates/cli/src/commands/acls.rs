//! `vltava acls`: lists, adds and deletes ACLs, and explains their effect.

mod explain;

use anyhow::{anyhow, ensure};
use clap::{Args, Subcommand};
use serde_json::json;
use vltava_acl::{
    AclBinding, AclFilter, CLUSTER_NAME, Operation, PatternFilter, PatternType, Permission, ResourceType, WILDCARD,
};
use vltava_admin::forecast::Change;

use super::report::Report;
use super::{Common, Guarded, Listing, Outcome, changing};
use crate::acl_names;
use crate::console::Console;
use crate::failures::{Failures, cannot};

#[derive(Debug, Subcommand)]
pub enum Command {
    /// List ACLs. For a resource, lists all that apply to it, prefixes and wildcards included.
    List(List),
    /// Allow a principal operations on resources.
    Allow(Add),
    /// Deny a principal operations on resources. A deny overrides every allow.
    Deny(Add),
    /// Delete the ACLs that have exactly the given principal, resource, operation and host.
    Delete(Delete),
    /// Show whether a principal may do an operation, and which rule decides.
    Explain(explain::Arguments),
}

#[derive(Debug, Args)]
pub struct List {
    /// Only the ACLs that name this principal.
    #[arg(long, value_parser = acl_names::principal)]
    principal: Option<String>,
    #[command(flatten)]
    resources: Resources,
    #[command(flatten)]
    common: Listing,
}

#[derive(Debug, Args)]
pub struct Add {
    /// A user's name, `*` for everyone, or TYPE:NAME.
    #[arg(value_parser = acl_names::principal)]
    principal: String,
    /// Such as read, write, describe-configs or all.
    #[arg(required = true, value_delimiter = ',', value_parser = acl_names::operation)]
    operations: Vec<Operation>,
    #[command(flatten)]
    resources: Resources,
    /// Treat the resource names as prefixes.
    #[arg(long, conflicts_with = "cluster")]
    prefix: bool,
    /// The client's IP address or CIDR block.
    #[arg(long, default_value = WILDCARD, value_parser = acl_names::host)]
    host: String,
    #[command(flatten)]
    common: Guarded,
}

#[derive(Debug, Args)]
pub struct Delete {
    /// A user's name, `*`, or TYPE:NAME.
    #[arg(long, value_parser = acl_names::principal)]
    principal: Option<String>,
    #[arg(long, value_parser = acl_names::operation)]
    operation: Option<Operation>,
    #[command(flatten)]
    resources: Resources,
    /// Delete prefixed ACLs. Without it, a resource name selects literal ones.
    #[arg(long, conflicts_with = "cluster")]
    prefix: bool,
    #[arg(long)]
    host: Option<String>,
    /// Only the ACLs that allow, or only those that deny.
    #[arg(long, value_name = "allow|deny", value_parser = permission)]
    permission: Option<Permission>,
    /// List the ACLs and say what their deletion would do, without deleting them.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    common: Common,
}

#[derive(Debug, Args)]
struct Resources {
    /// A topic, or `*`. May be repeated.
    #[arg(long)]
    topic: Vec<String>,
    /// A group, or `*`. May be repeated.
    #[arg(long)]
    group: Vec<String>,
    /// A transactional id, or `*`. May be repeated.
    #[arg(long, value_name = "ID")]
    transactional_id: Vec<String>,
    /// The cluster.
    #[arg(long)]
    cluster: bool,
}

pub async fn run(command: Command, console: &mut Console<'_>) -> Outcome {
    match command {
        Command::List(List { principal, resources, common }) => {
            let filter = AclFilter { principal, pattern_type: PatternFilter::Match, ..AclFilter::default() };
            common.show(&report(find(&resources.filters(&filter), &common, console).await?), console)
        }
        Command::Allow(arguments) => add(&arguments, Permission::Allow, console).await,
        Command::Deny(arguments) => add(&arguments, Permission::Deny, console).await,
        Command::Delete(arguments) => delete(arguments, console).await,
        Command::Explain(arguments) => explain::run(&arguments, console).await,
    }
}

async fn add(arguments: &Add, permission: Permission, console: &mut Console<'_>) -> Outcome {
    let mut acls = vec![];
    for (resource_type, name) in arguments.resources.required()? {
        acl_names::check_name(resource_type, name, arguments.prefix)
            .map_err(|problem| anyhow!("{problem}; use --prefix without `*`"))?;
        for operation in &arguments.operations {
            acl_names::check_operation(*operation, resource_type).map_err(|problem| anyhow!(problem))?;
            acls.push(AclBinding {
                resource_type,
                pattern_type: if arguments.prefix { PatternType::Prefixed } else { PatternType::Literal },
                resource_name: name.to_owned(),
                principal: arguments.principal.clone(),
                host: arguments.host.clone(),
                operation: *operation,
                permission,
            });
        }
    }
    acls.iter().try_for_each(AclBinding::validate)?;
    let mut admin = arguments.common.admin(console).await?;
    let changes = Vec::from_iter(acls.iter().cloned().map(Change::AddAcl));
    if !arguments.common.announce(&changes, &mut admin, console).await? {
        return Ok(());
    }
    let results = admin.create_acls(&acls).await.map_err(cannot("create ACLs"))?;
    let mut failures = Failures::to("create");
    let created = acls.into_iter().zip(results).filter_map(|(acl, result)| failures.check(&acl, result).map(|()| acl));
    let created: Vec<AclBinding> = created.collect();
    if !created.is_empty() {
        arguments.common.show(&report(created), console)?;
    }
    failures.finish()
}

async fn delete(arguments: Delete, console: &mut Console<'_>) -> Outcome {
    let Delete { principal, operation, resources, prefix, host, permission, dry_run, common } = arguments;
    let has_resource = !resources.all().is_empty();
    ensure!(has_resource || principal.is_some(), "name a --principal or a resource whose ACLs to delete");
    let pattern_type = match (prefix, has_resource) {
        (true, _) => PatternFilter::Only(PatternType::Prefixed),
        (false, true) => PatternFilter::Only(PatternType::Literal),
        (false, false) => PatternFilter::Any,
    };
    let base = AclFilter { pattern_type, principal, host, operation, permission, ..AclFilter::default() };
    let filters = resources.filters(&base);
    let mut admin = common.admin(console).await?;
    let mut matches = vec![];
    for filter in &filters {
        match admin.describe_acls(filter).await {
            Ok(found) => matches.push(Ok(found)),
            Err(error) if dry_run => return Err(cannot("list ACLs")(error)),
            // The deletion reports its own error.
            Err(_) => break,
        }
    }
    let changes = Vec::from_iter(matches.iter().flatten().flatten().cloned().map(Change::RemoveAcl));
    changing::announce(&changes, !dry_run, &mut admin, &common, console).await?;
    if !dry_run {
        admin.restart_time_limit();
        matches = admin.delete_acls(&filters).await.map_err(cannot("delete ACLs"))?;
    }
    let mut failures = Failures::to("delete the ACLs of");
    let mut acls = vec![];
    let mut unmatched = vec![];
    for (filter, matched) in filters.iter().zip(matches) {
        let subject = filter.resource_name.as_deref().or(filter.principal.as_deref()).unwrap_or_default();
        match failures.check(subject, matched) {
            Some(matched) if matched.is_empty() => unmatched.push(subject),
            matched => acls.extend(matched.into_iter().flatten()),
        }
    }
    let unmatched =
        (!unmatched.is_empty()).then(|| format!("no ACL matches {}; see `vltava acls list`", unmatched.join(", ")));
    if let Some(unmatched) = unmatched {
        ensure!(!acls.is_empty() || !failures.is_empty(), unmatched);
        console.complain(format_args!("warning: {unmatched}"))?;
    }
    if !acls.is_empty() {
        common.show(&report(acls), console)?;
    }
    if dry_run {
        console.complain("nothing is changed with --dry-run")?;
    }
    failures.finish()
}

fn permission(text: &str) -> Result<Permission, &'static str> {
    Permission::ALL.iter().copied().find(|it| it.name().eq_ignore_ascii_case(text)).ok_or("use allow or deny")
}

async fn find(filters: &[AclFilter], common: &Common, console: &mut Console<'_>) -> anyhow::Result<Vec<AclBinding>> {
    let mut admin = common.admin(console).await?;
    let mut acls = vec![];
    for filter in filters {
        acls.extend(admin.describe_acls(filter).await.map_err(cannot("list ACLs"))?);
    }
    Ok(acls)
}

fn report(mut acls: Vec<AclBinding>) -> Report {
    acls.sort();
    acls.dedup();
    let mut report = Report::new(&["principal", "permission", "operation", "resource_type", "pattern", "name", "host"]);
    for acl in acls {
        let permission = acl.permission.name();
        let operation = acl.operation.name();
        let resource_type = acl.resource_type.name();
        let pattern = acl.pattern_type.name();
        let cells = [&acl.principal, permission, operation, resource_type, pattern, &acl.resource_name, &acl.host];
        report.push(cells.into_iter().map(|cell: &str| json!(cell)).collect());
    }
    report
}

impl Resources {
    fn all(&self) -> Vec<(ResourceType, &str)> {
        let named = [
            (ResourceType::Topic, &self.topic),
            (ResourceType::Group, &self.group),
            (ResourceType::TransactionalId, &self.transactional_id),
        ];
        let named = named.into_iter().flat_map(|(kind, names)| names.iter().map(move |name| (kind, name.as_str())));
        named.chain(self.cluster.then_some((ResourceType::Cluster, CLUSTER_NAME))).collect()
    }

    fn required(&self) -> anyhow::Result<Vec<(ResourceType, &str)>> {
        let all = self.all();
        ensure!(!all.is_empty(), "name a resource with --topic, --group, --transactional-id or --cluster");
        Ok(all)
    }

    /// `base` for each resource, or by itself if there is none.
    fn filters(&self, base: &AclFilter) -> Vec<AclFilter> {
        let each = self.all().into_iter().map(|(resource_type, name)| AclFilter {
            resource_type: Some(resource_type),
            resource_name: Some(name.to_owned()),
            ..base.clone()
        });
        let filters: Vec<_> = each.collect();
        if filters.is_empty() { vec![base.clone()] } else { filters }
    }
}
