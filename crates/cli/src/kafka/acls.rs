//! kafka-acls: adds, removes and lists ACLs.

mod selection;

use std::collections::{BTreeMap, BTreeSet};

use vltava_acl::{AclBinding, AclFilter, PatternFilter};
use vltava_client::{Admin, AdminError, ApiError};

use super::connection::reach;
use super::exceptions::java_text;
use super::options::{OptionSpec, Options, flag, value};
use crate::bootstrap::Target;
use crate::console::Console;
use crate::error::Failure;
use crate::input;
use selection::{Entry, Pattern, Selection};

const OPTIONS: &[OptionSpec] = &[
    value("bootstrap-server", "server to connect to", "A comma-separated list of brokers, as host:port."),
    value("bootstrap-controller", "controller to connect to", "Not supported: ask the brokers."),
    value("command-config", "command-config", "A properties file with settings of the client."),
    flag("add", "Add ACLs."),
    flag("remove", "Remove ACLs."),
    flag("list", "List the ACLs of the given resources, or all."),
    value("topic", "topic", "A topic, or * for all. May be repeated."),
    flag("cluster", "The cluster."),
    value("group", "group", "A group, or * for all. May be repeated."),
    value("transactional-id", "transactional-id", "A transactional id, or * for all. May be repeated."),
    value("delegation-token", "delegation-token", "A delegation token, or * for all. May be repeated."),
    value("user-principal", "user-principal", "A user as a resource, for CreateTokens and DescribeTokens."),
    value(
        "resource-pattern-type",
        "ANY|MATCH|LITERAL|PREFIXED",
        "How names are compared (default: literal). With --list and --remove, any selects both types, and match \
         selects every ACL that applies to the resource.",
    ),
    value(
        "operation",
        "operation",
        "Read, Write, Create, Delete, Alter, Describe, ClusterAction, DescribeConfigs, AlterConfigs, IdempotentWrite, \
         CreateTokens, DescribeTokens, TwoPhaseCommit or All (the default). May be repeated.",
    ),
    value("allow-principal", "allow-principal", "A principal to allow, such as User:alice or User:*."),
    value("deny-principal", "deny-principal", "A principal to deny. A deny overrides every allow."),
    value("principal", "principal", "With --list: only this principal's ACLs. May be repeated."),
    value("allow-host", "allow-host", "An IP address of the allowed principals (default: *)."),
    value("deny-host", "deny-host", "An IP address of the denied principals (default: *)."),
    flag("producer", "Write, Describe and Create on topics; Write and Describe on transactional ids."),
    flag("idempotent", "With --producer: IdempotentWrite on the cluster too."),
    flag("consumer", "Read and Describe on topics, and Read on groups."),
    flag("force", "Remove without asking."),
];

pub async fn run(arguments: &[String], console: &mut Console<'_>) -> Result<u8, Failure> {
    let purpose = "This tool helps to manage acls on kafka.";
    let Some(options) = Options::read(OPTIONS, arguments, purpose, console)? else { return Ok(0) };
    selection::check(&options)?;
    match execute(&options, console).await {
        Ok(()) => Ok(0),
        Err(AclError::Failure(failure)) => Err(failure),
        Err(AclError::Execution(message)) => {
            console.line(format_args!("Error while executing ACL command: {message}"))?;
            Ok(1)
        }
    }
}

enum AclError {
    Failure(Failure),
    /// Kafka's tool prints these to standard output.
    Execution(String),
}

async fn execute(options: &Options, console: &mut Console<'_>) -> Result<(), AclError> {
    let selection = Selection::read(options)?;
    if options.has("cluster") && !selection.has_cluster() {
        console
            .complain("warning: --cluster has no effect with --producer, or with a pattern type other than literal")?;
    }
    let bootstrap = options.value("bootstrap-server")?.unwrap_or_default();
    let connection = Target::new(bootstrap, options.value("command-config")?)?;
    if options.has("remove") {
        // Before connecting, so that the time taken to answer does not count towards the timeout.
        let filters = confirmed_filters(&selection, options.has("force"), console).await?;
        for deleted in reach(&connection, console).await?.delete_acls(&filters).await? {
            deleted?;
        }
        return Ok(());
    }
    let mut admin = reach(&connection, console).await?;
    if options.has("add") {
        add(&selection, &mut admin, console).await
    } else {
        list(&selection, &mut admin, console).await
    }
}

async fn add(selection: &Selection, admin: &mut Admin, console: &mut Console<'_>) -> Result<(), AclError> {
    for (pattern, entries) in &selection.entries {
        let existing: BTreeSet<_> = admin.describe_acls(&pattern.filter(None)).await?.iter().map(Entry::of).collect();
        for entry in entries.intersection(&existing) {
            console.line(format_args!("Acl (pattern={pattern}, entry={entry}) already exists."))?;
        }
        let new = entries - &existing;
        if !new.is_empty() {
            console.line(format_args!("Adding ACLs for resource `{pattern}`: \n {}", lines(&new)))?;
            let acls: Vec<_> = new.iter().filter_map(|entry| pattern.binding(entry)).collect();
            admin.create_acls(&acls).await?.into_iter().collect::<Result<(), _>>()?;
        }
    }
    Ok(())
}

async fn confirmed_filters(
    selection: &Selection,
    is_forced: bool,
    console: &mut Console<'_>,
) -> Result<Vec<AclFilter>, AclError> {
    let mut answers = (!is_forced).then(|| input::lines(None));
    let mut filters = vec![];
    for (pattern, entries) in &selection.entries {
        if let Some(answers) = &mut answers {
            console.line(if entries.is_empty() {
                format!("Are you sure you want to delete all ACLs for resource filter `{pattern}`? (y/n)")
            } else {
                let acls = lines(entries);
                format!("Are you sure you want to remove ACLs: \n {acls} from resource filter `{pattern}`? (y/n)")
            })?;
            let Some(Ok(answer)) = answers.recv().await else {
                return Err(AclError::Execution("no answer on standard input; use --force".to_owned()));
            };
            if !answer.trim_ascii().eq_ignore_ascii_case(b"y") {
                continue;
            }
        }
        if entries.is_empty() {
            filters.push(pattern.filter(None));
        }
        filters.extend(entries.iter().map(|entry| pattern.filter(Some(entry))));
    }
    Ok(filters)
}

async fn list(selection: &Selection, admin: &mut Admin, console: &mut Console<'_>) -> Result<(), AclError> {
    let mut acls =
        if selection.entries.is_empty() { admin.describe_acls(&AclFilter::default()).await? } else { vec![] };
    for pattern in selection.entries.keys() {
        acls.extend(admin.describe_acls(&pattern.filter(None)).await?);
    }
    if selection.listed_principals.is_empty() {
        console.text(listing(acls.iter()))?;
    }
    for principal in &selection.listed_principals {
        console.line(format_args!("ACLs for principal `{principal}`"))?;
        console.text(listing(acls.iter().filter(|acl| acl.principal == *principal)))?;
    }
    Ok(())
}

fn listing<'a>(acls: impl Iterator<Item = &'a AclBinding>) -> String {
    let mut by_pattern: BTreeMap<Pattern, BTreeSet<Entry>> = BTreeMap::new();
    for acl in acls {
        let pattern = Pattern::new(acl.resource_type, &acl.resource_name, PatternFilter::Only(acl.pattern_type));
        by_pattern.entry(pattern).or_default().insert(Entry::of(acl));
    }
    let each =
        by_pattern.iter().map(|(pattern, acls)| format!("Current ACLs for resource `{pattern}`:\n{}\n", lines(acls)));
    each.collect()
}

fn lines(entries: &BTreeSet<Entry>) -> String {
    entries.iter().map(|entry| format!("\t{entry}\n")).collect()
}

impl From<Failure> for AclError {
    fn from(failure: Failure) -> Self {
        Self::Failure(failure)
    }
}

impl From<std::io::Error> for AclError {
    fn from(error: std::io::Error) -> Self {
        Self::Failure(error.into())
    }
}

impl From<AdminError> for AclError {
    fn from(error: AdminError) -> Self {
        Self::Execution(java_text(&error))
    }
}

impl From<ApiError> for AclError {
    fn from(error: ApiError) -> Self {
        AdminError::Api(error).into()
    }
}
