//! Parses the parts of an ACL as people write them.

use vltava_acl::{AclBinding, Operation, PatternType, ResourceType, WILDCARD};

/// Reads `DescribeConfigs`, `describe-configs` or `DESCRIBE_CONFIGS`.
pub fn operation(text: &str) -> Result<Operation, String> {
    let letters = |name: &str| name.trim().replace(['-', '_'], "").to_ascii_uppercase();
    let found = Operation::ALL.iter().copied().find(|operation| letters(operation.name()) == letters(text));
    found.ok_or_else(|| format!("{text:?} is not an operation; use one of {}", join(Operation::ALL)))
}

/// Fails if the operation means nothing for resources of this type.
pub fn check_operation(operation: Operation, resource_type: ResourceType) -> Result<(), String> {
    let supported = resource_type.operations();
    if operation == Operation::All || supported.contains(&operation) {
        return Ok(());
    }
    Err(format!("ResourceType {resource_type} only supports operations [{}, ALL]", join(supported)))
}

/// A name without a type is a user's.
pub fn principal(text: &str) -> Result<String, &'static str> {
    match text.split_once(':') {
        _ if text.is_empty() => Err("the principal is empty"),
        None => Ok(format!("User:{text}")),
        Some((kind, _)) if kind != "User" && kind.eq_ignore_ascii_case("user") => Err("the type is written `User`"),
        Some(_) => Ok(text.to_owned()),
    }
}

/// A host name in an ACL would never match.
pub fn host(text: &str) -> Result<String, &'static str> {
    let address = text.split_once('/').map_or(text, |(address, _)| address);
    let is_valid = text == WILDCARD || address.parse::<std::net::IpAddr>().is_ok();
    is_valid.then(|| text.to_owned()).ok_or("use an IP address, a CIDR block or `*`")
}

/// Only the whole name `*` is a wildcard, so another name with one matches no topic.
pub fn check_name(resource_type: ResourceType, name: &str, is_prefix: bool) -> Result<(), String> {
    let is_glob = name.contains('*') && (is_prefix || name != WILDCARD);
    if is_glob && resource_type == ResourceType::Topic { Err(format!("{name} matches no topic")) } else { Ok(()) }
}

/// Why no request can ever match the ACL's principal, host or resource name.
pub fn check_matches(acl: &AclBinding) -> Result<(), String> {
    principal(&acl.principal)?;
    host(&acl.host).map_err(|problem| format!("as its host, {problem}"))?;
    check_name(acl.resource_type, &acl.resource_name, acl.pattern_type == PatternType::Prefixed)
}

fn join(operations: &[Operation]) -> String {
    operations.iter().map(|operation| operation.name()).collect::<Vec<_>>().join(", ")
}
