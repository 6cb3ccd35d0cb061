//! The resource patterns and entries that a command line of kafka-acls names.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use vltava_acl::{
    AclBinding, AclFilter, CLUSTER_NAME, Operation, PatternFilter, PatternType, Permission, ResourceType, WILDCARD,
};

use super::AclError;
use crate::acl_names;
use crate::error::Failure;
use crate::kafka::options::Options;

const LITERAL: PatternFilter = PatternFilter::Only(PatternType::Literal);

const RESOURCE_OPTIONS: &[(&str, ResourceType)] = &[
    ("topic", ResourceType::Topic),
    ("group", ResourceType::Group),
    ("transactional-id", ResourceType::TransactionalId),
    ("delegation-token", ResourceType::DelegationToken),
    ("user-principal", ResourceType::User),
];

pub struct Selection {
    /// A pattern without entries stands for all of its ACLs.
    pub entries: BTreeMap<Pattern, BTreeSet<Entry>>,
    pub listed_principals: BTreeSet<String>,
}

/// A resource pattern, or a filter for some. Displayed as Kafka's.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Pattern {
    resource_type: ResourceType,
    name: String,
    pattern_type: PatternFilter,
}

/// An ACL without its pattern. Displayed as Kafka's.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Entry {
    principal: String,
    host: String,
    operation: Operation,
    permission: Permission,
}

/// Refuses options that do not go together, with Kafka's messages.
pub fn check(options: &Options) -> Result<(), Failure> {
    let has = |name| options.has(name);
    let refuse = |is_wrong, message| if is_wrong { Err(options.usage(message)) } else { Ok(()) };
    refuse(has("bootstrap-controller"), "--bootstrap-controller is not supported; use --bootstrap-server")?;
    refuse(!has("bootstrap-server"), "One of --bootstrap-server or --bootstrap-controller must be specified")?;
    let actions = ["add", "remove", "list"].into_iter().filter(|action| has(action));
    refuse(actions.count() != 1, "Command must include exactly one action: --list, --add, --remove. ")?;
    options
        .conflict("list", &["producer", "consumer", "allow-host", "allow-principal", "deny-host", "deny-principal"])?;
    for role in ["producer", "consumer"] {
        options.conflict(role, &["operation", "deny-principal", "deny-host"])?;
    }
    refuse(has("principal") && !has("list"), "The --principal option is only available if --list is set")?;
    refuse(has("producer") && !has("topic"), "With --producer you must specify a --topic")?;
    refuse(has("idempotent") && !has("producer"), "The --idempotent option is only available if --producer is set")?;
    let has_producer_resource = !has("producer") && (has("cluster") || has("transactional-id"));
    refuse(
        has("consumer") && (!has("topic") || !has("group") || has_producer_resource),
        "With --consumer you must specify a --topic and a --group and no --cluster or --transactional-id option \
         should be specified.",
    )
}

impl Selection {
    pub(super) fn read(options: &Options) -> Result<Self, AclError> {
        let usage = |message: &str| Err(options.usage(message).into());
        let pattern_type = pattern_type(options)?;
        if options.has("add") && !matches!(pattern_type, PatternFilter::Only(_)) {
            let name = pattern_type_name(pattern_type);
            return usage(&format!("A '--resource-pattern-type' value of '{name}' is not valid when adding acls."));
        }
        let patterns = patterns(options, pattern_type);
        if patterns.is_empty() && !options.has("list") {
            return usage(
                "You must provide at least one resource: --topic <topic> or --cluster or --group <group> or \
                 --delegation-token <Delegation Token ID>",
            );
        }
        let mut by_pattern = BTreeMap::new();
        for pattern in patterns {
            let operations = operations(options, pattern.resource_type)?;
            if operations.is_empty() {
                continue;
            }
            let entries = entries(options, &operations)?;
            if entries.is_empty() && options.has("add") {
                return usage("You must specify one of: --allow-principal, --deny-principal when trying to add ACLs.");
            }
            for entry in &entries {
                acl_names::check_operation(entry.operation, pattern.resource_type).map_err(|it| options.usage(&it))?;
            }
            by_pattern.insert(pattern, entries);
        }
        Ok(Self { entries: by_pattern, listed_principals: principals(options, "principal")? })
    }

    pub fn has_cluster(&self) -> bool {
        self.entries.keys().any(|pattern| pattern.resource_type == ResourceType::Cluster)
    }
}

impl Pattern {
    pub fn new(resource_type: ResourceType, name: &str, pattern_type: PatternFilter) -> Self {
        Self { resource_type, name: name.to_owned(), pattern_type }
    }

    /// Selects one entry of the pattern, or all.
    pub fn filter(&self, entry: Option<&Entry>) -> AclFilter {
        AclFilter {
            resource_type: Some(self.resource_type),
            pattern_type: self.pattern_type,
            resource_name: Some(self.name.clone()),
            principal: entry.map(|entry| entry.principal.clone()),
            host: entry.map(|entry| entry.host.clone()),
            operation: entry.map(|entry| entry.operation),
            permission: entry.map(|entry| entry.permission),
        }
    }

    /// `None` for the pattern types that only filters have.
    pub fn binding(&self, entry: &Entry) -> Option<AclBinding> {
        let PatternFilter::Only(pattern_type) = self.pattern_type else { return None };
        let Entry { principal, host, operation, permission } = entry.clone();
        let resource_type = self.resource_type;
        let resource_name = self.name.clone();
        Some(AclBinding { resource_type, pattern_type, resource_name, principal, host, operation, permission })
    }
}

impl Entry {
    pub fn of(acl: &AclBinding) -> Self {
        let AclBinding { principal, host, operation, permission, .. } = acl.clone();
        Self { principal, host, operation, permission }
    }
}

impl fmt::Display for Pattern {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let resource_type = self.resource_type;
        let name = &self.name;
        let pattern_type = pattern_type_name(self.pattern_type);
        write!(formatter, "ResourcePattern(resourceType={resource_type}, name={name}, patternType={pattern_type})")
    }
}

impl fmt::Display for Entry {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { principal, host, operation, permission } = self;
        write!(formatter, "(principal={principal}, host={host}, operation={operation}, permissionType={permission})")
    }
}

fn pattern_type(options: &Options) -> Result<PatternFilter, AclError> {
    let Some(text) = options.value("resource-pattern-type")? else { return Ok(LITERAL) };
    let all = [PatternFilter::Any, PatternFilter::Match, LITERAL, PatternFilter::Only(PatternType::Prefixed)];
    let found = all.into_iter().find(|each| pattern_type_name(*each).eq_ignore_ascii_case(text));
    found.ok_or_else(|| AclError::Execution(format!("Cannot parse argument '{text}' of option resource-pattern-type")))
}

const fn pattern_type_name(pattern_type: PatternFilter) -> &'static str {
    match pattern_type {
        PatternFilter::Any => "ANY",
        PatternFilter::Match => "MATCH",
        PatternFilter::Only(pattern_type) => pattern_type.name(),
    }
}

fn patterns(options: &Options, pattern_type: PatternFilter) -> Vec<Pattern> {
    let mut patterns = vec![];
    for (option, resource_type) in RESOURCE_OPTIONS {
        // Kafka's tool trims every name but this one.
        let names = options.values(option).map(|name| if *option == "transactional-id" { name } else { name.trim() });
        patterns.extend(names.map(|name| Pattern::new(*resource_type, name, pattern_type)));
    }
    if options.has("idempotent") || (options.has("cluster") && pattern_type == LITERAL) {
        patterns.push(Pattern::new(ResourceType::Cluster, CLUSTER_NAME, LITERAL));
    }
    patterns
}

/// Empty if the roles have no use for resources of this type.
fn operations(options: &Options, resource_type: ResourceType) -> Result<Vec<Operation>, Failure> {
    use Operation::{All, Create, Describe, IdempotentWrite, Read, Write};
    if options.has("operation") {
        return options
            .values("operation")
            .map(|name| acl_names::operation(name).map_err(|it| options.usage(&it)))
            .collect();
    }
    if !options.has("producer") && !options.has("consumer") {
        return Ok(vec![All]);
    }
    let roles: [(&str, ResourceType, &[Operation]); 5] = [
        ("producer", ResourceType::Topic, &[Write, Describe, Create]),
        ("producer", ResourceType::TransactionalId, &[Write, Describe]),
        ("idempotent", ResourceType::Cluster, &[IdempotentWrite]),
        ("consumer", ResourceType::Topic, &[Read, Describe]),
        ("consumer", ResourceType::Group, &[Read]),
    ];
    let granted = roles.into_iter().filter(|(role, each, _)| options.has(role) && *each == resource_type);
    Ok(granted.flat_map(|(.., operations)| operations).copied().collect())
}

fn entries(options: &Options, operations: &[Operation]) -> Result<BTreeSet<Entry>, AclError> {
    let mut entries = BTreeSet::new();
    for (permission, principal_option, host_option) in
        [(Permission::Allow, "allow-principal", "allow-host"), (Permission::Deny, "deny-principal", "deny-host")]
    {
        let mut hosts: Vec<_> = options.values(host_option).map(str::trim).collect();
        if hosts.is_empty() {
            hosts.push(WILDCARD);
        }
        for principal in principals(options, principal_option)? {
            for host in &hosts {
                entries.extend(operations.iter().map(|operation| Entry {
                    principal: principal.clone(),
                    host: (*host).to_owned(),
                    operation: *operation,
                    permission,
                }));
            }
        }
    }
    Ok(entries)
}

fn principals(options: &Options, option: &str) -> Result<BTreeSet<String>, AclError> {
    let each = options.values(option).map(str::trim).map(|principal| {
        if principal.contains(':') {
            return Ok(principal.to_owned());
        }
        Err(AclError::Execution(format!("expected a string in format principalType:principalName but got {principal}")))
    });
    each.collect()
}
