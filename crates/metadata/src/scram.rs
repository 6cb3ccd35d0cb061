//! SCRAM credentials (RFC 5802, KIP-554) as the cluster stores them. Key derivation and logins happen elsewhere.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use crate::map::ImageMap;

/// All users' credentials.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ScramCredentials {
    /// Invariant: every user has a credential.
    users: ImageMap<String, BTreeMap<ScramMechanism, Arc<ScramCredential>>>,
    has_initial_users: bool,
}

/// What a server needs to verify a password. `Debug` shows only the iterations.
#[derive(Clone, PartialEq, Eq)]
pub struct ScramCredential {
    pub salt: Vec<u8>,
    pub iterations: i32,
    pub stored_key: Vec<u8>,
    pub server_key: Vec<u8>,
}

/// The hash function of a credential.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ScramMechanism {
    Sha256 = 1,
    Sha512 = 2,
}

impl ScramCredentials {
    /// The user's credential for this mechanism.
    #[must_use]
    pub fn get(&self, user: &str, mechanism: ScramMechanism) -> Option<&ScramCredential> {
        self.users.get(user)?.get(&mechanism).map(Arc::as_ref)
    }

    /// The users that have a credential, ordered by name.
    pub fn users(&self) -> impl ExactSizeIterator<Item = &str> {
        self.users.keys().map(String::as_str)
    }

    /// A user's credentials, ordered by mechanism.
    pub fn of_user(&self, user: &str) -> impl Iterator<Item = (ScramMechanism, &ScramCredential)> {
        self.users.get(user).into_iter().flatten().map(|(mechanism, credential)| (*mechanism, credential.as_ref()))
    }

    /// Whether the initial users were ever stored. They may have been changed or deleted since.
    #[must_use]
    pub const fn has_initial_users(&self) -> bool {
        self.has_initial_users
    }

    pub(crate) fn mark_initial_users(&mut self) {
        self.has_initial_users = true;
    }

    pub(crate) fn set(&mut self, user: &str, mechanism: ScramMechanism, credential: Option<&ScramCredential>) {
        let credentials = self.users.get_or_default(user.to_owned());
        match credential {
            Some(credential) => credentials.insert(mechanism, Arc::new(credential.clone())),
            None => credentials.remove(&mechanism),
        };
        if credentials.is_empty() {
            self.users.remove(user);
        }
    }
}

impl fmt::Debug for ScramCredential {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("ScramCredential").field("iterations", &self.iterations).finish_non_exhaustive()
    }
}

impl ScramMechanism {
    /// The mechanism with this wire code.
    #[must_use]
    pub const fn from_code(code: i8) -> Option<Self> {
        match code {
            1 => Some(Self::Sha256),
            2 => Some(Self::Sha512),
            _ => None,
        }
    }

    /// The wire code.
    #[must_use]
    pub const fn code(self) -> i8 {
        self as i8
    }

    /// The SASL mechanism's name.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Sha256 => "SCRAM-SHA-256",
            Self::Sha512 => "SCRAM-SHA-512",
        }
    }

    /// The length of the stored key and of the server key.
    #[must_use]
    pub const fn key_bytes(self) -> usize {
        match self {
            Self::Sha256 => 32,
            Self::Sha512 => 64,
        }
    }
}
