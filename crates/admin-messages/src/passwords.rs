//! Compares a password with a stored SCRAM credential, for a caller who may replace that credential.
//!
//! The password does not leave the caller, and no key leaves the broker. The comparison is not a login.

use serde::{Deserialize, Serialize};

use crate::rpc::Service;

pub const PASSWORDS: Service = Service::new(0x5650, "the broker is Apache Kafka or an older Vltava");

/// It needs Alter on the cluster. The answer is `None` if the user has no such credential.
#[derive(Serialize, Deserialize)]
pub struct Question {
    pub user: String,
    /// Its code in AlterUserScramCredentials.
    pub mechanism: i8,
    /// Of the credential that the caller has derived. Empty while the caller does not know the salt.
    pub fingerprint: Vec<u8>,
}

#[derive(Serialize, Deserialize)]
pub struct Answer {
    pub salt: Vec<u8>,
    pub iterations: u32,
    pub is_equal: bool,
}
