//! Decisions on ACLs, SCRAM credentials and client quotas, and the limits and the feature level that they share.

mod acls;
mod ip_quotas;
mod quotas;
mod scram;
#[cfg(test)]
mod tests;

use vltava_types::ErrorCode;

use super::ControllerError;
use super::draft::error;
use crate::features::SECURITY_VERSION;
use crate::image::ClusterImage;

pub use acls::check_acl;
pub use ip_quotas::check_ip_quotas_enabled;
pub use quotas::QuotaAlteration;
pub use scram::ScramAlteration;

/// ACLs, credentials or quota entities that one request may change. Keeps its records within one peer message.
pub const MAX_CHANGES_PER_REQUEST: usize = 10_000;

/// Filters of one DeleteAcls request. Each may have to be compared with every ACL.
pub const MAX_FILTERS_PER_REQUEST: usize = 1000;

/// ACLs, SCRAM users and quota entities that a cluster may hold, of each kind. Keeps a snapshot within its limit.
pub const MAX_STORED: usize = 100_000;

/// The length of a resource name, principal, host, user name, client id or salt.
pub const MAX_NAME_BYTES: usize = 1024;

/// Fails unless the cluster may store ACLs, credentials and quotas. A broker checks this before it sends a request that
/// an older controller could not read.
pub fn check_enabled(image: &ClusterImage) -> Result<(), ControllerError> {
    if SECURITY_VERSION.level(image) >= 1 {
        return Ok(());
    }
    let message = "ACLs, SCRAM credentials and quotas need security.version 1. Run `vltava features upgrade`.";
    Err(error(ErrorCode::UnsupportedVersion, message))
}

/// Fails if a request has more than `limit` of `what`.
pub fn check_count(count: usize, limit: usize, what: &str) -> Result<(), ControllerError> {
    if count <= limit {
        return Ok(());
    }
    Err(error(ErrorCode::PolicyViolation, format!("A request may have at most {limit} {what}.")))
}

fn check_capacity(stored: usize, what: &str) -> Result<(), ControllerError> {
    if stored < MAX_STORED {
        return Ok(());
    }
    Err(error(ErrorCode::PolicyViolation, format!("The cluster already has the maximum of {MAX_STORED} {what}.")))
}

fn check_length(value: impl AsRef<[u8]>, what: &str, code: ErrorCode) -> Result<(), ControllerError> {
    if value.as_ref().len() <= MAX_NAME_BYTES {
        return Ok(());
    }
    Err(error(code, format!("The {what} is longer than {MAX_NAME_BYTES} bytes.")))
}
