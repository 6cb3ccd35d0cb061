//! SCRAM credentials (RFC 5802, KIP-554) as the cluster stores them. Key derivation and logins happen elsewhere.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use crate::map::ImageMap;

/// All users' credentials.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ScramCredentials {
    /// Invariant: every user has a credential.
    users: ImageMap<String, BTreeMap<ScramMechanism, Entry>>,
    has_initial_users: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Entry {
    credential: Arc<ScramCredential>,
    /// Its address stays the same from the credential's creation to its deletion, through changes of the password.
    /// It is not stored, and equality ignores it.
    identity: Arc<()>,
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
        self.entry(user, mechanism).map(|entry| &*entry.credential)
    }

    /// Whether a credential of `earlier` has been deleted, even if it was created again. A replaced password is no
    /// deletion, unless a snapshot was installed in between: a snapshot does not tell the two apart.
    #[must_use]
    pub fn was_deleted_since(&self, earlier: &Self, user: &str, mechanism: ScramMechanism) -> bool {
        let entries = earlier.entry(user, mechanism).zip(self.entry(user, mechanism));
        entries
            .is_none_or(|(then, now)| !Arc::ptr_eq(&then.identity, &now.identity) && then.credential != now.credential)
    }

    /// The users that have a credential, ordered by name.
    pub fn users(&self) -> impl ExactSizeIterator<Item = &str> {
        self.users.keys().map(String::as_str)
    }

    /// A user's credentials, ordered by mechanism.
    pub fn of_user(&self, user: &str) -> impl Iterator<Item = (ScramMechanism, &ScramCredential)> {
        self.users.get(user).into_iter().flatten().map(|(mechanism, entry)| (*mechanism, &*entry.credential))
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
        let previous = credentials.remove(&mechanism);
        if let Some(credential) = credential {
            let identity = previous.map(|entry| entry.identity).unwrap_or_default();
            credentials.insert(mechanism, Entry { credential: Arc::new(credential.clone()), identity });
        }
        if credentials.is_empty() {
            self.users.remove(user);
        }
    }

    fn entry(&self, user: &str, mechanism: ScramMechanism) -> Option<&Entry> {
        self.users.get(user)?.get(&mechanism)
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

#[cfg(test)]
mod tests {
    use super::ScramMechanism::{Sha256, Sha512};
    use super::*;

    /// A change sets the credential with this salt, or deletes it.
    fn changed(earlier: &ScramCredentials, changes: &[(ScramMechanism, Option<u8>)]) -> ScramCredentials {
        let mut later = earlier.clone();
        for &(mechanism, salt) in changes {
            let credential =
                |salt| ScramCredential { salt: vec![salt], iterations: 4096, stored_key: vec![], server_key: vec![] };
            later.set("alice", mechanism, salt.map(credential).as_ref());
        }
        later
    }

    #[test]
    fn a_deletion_is_noticed_also_if_no_image_in_between_was_seen() {
        let empty = ScramCredentials::default();
        let earlier = changed(&empty, &[(Sha256, Some(1)), (Sha512, Some(1))]);
        for (case, later, is_deleted) in [
            ("replaced", changed(&earlier, &[(Sha256, Some(2))]), false),
            ("the other mechanism deleted", changed(&earlier, &[(Sha512, None)]), false),
            ("deleted", changed(&earlier, &[(Sha256, None)]), true),
            ("created again", changed(&earlier, &[(Sha256, None), (Sha256, Some(2))]), true),
            ("the same in a snapshot", changed(&empty, &[(Sha256, Some(1))]), false),
            ("another in a snapshot", changed(&empty, &[(Sha256, Some(2))]), true),
        ] {
            assert_eq!(later.was_deleted_since(&earlier, "alice", Sha256), is_deleted, "{case}");
        }
    }
}
