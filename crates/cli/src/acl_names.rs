//! Parses the names of ACL operations on the command line.

use vltava_acl::{Operation, ResourceType};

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

fn join(operations: &[Operation]) -> String {
    operations.iter().map(|operation| operation.name()).collect::<Vec<_>>().join(", ")
}
