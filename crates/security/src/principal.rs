//! The identity of a connection's peer.

use std::fmt;
use std::sync::Arc;

const USER: &str = "User:";

/// An authenticated identity in the form that ACLs use, such as `User:alice`. Cheap to clone.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Principal(Arc<str>);

impl Principal {
    #[must_use]
    pub fn user(name: &str) -> Self {
        Self(format!("{USER}{name}").into())
    }

    /// The principal of a peer that presented no credentials.
    #[must_use]
    pub fn anonymous() -> Self {
        Self::user("ANONYMOUS")
    }

    /// The name without its type, as quotas and SCRAM credentials use it.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.0[USER.len()..]
    }

    /// The type and the name.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for Principal {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.pad(&self.0)
    }
}
