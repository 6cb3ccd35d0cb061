//! Finds who owns a file that this process may not use.

use std::path::Path;
use std::{fmt, io};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct User {
    pub uid: u32,
    gid: u32,
}

/// Adds the owner and a remedy to the denial of an operation on `path`, if that belongs to another user.
pub(super) fn explain_denial(path: &Path, denial: io::Error) -> io::Error {
    let Some((path, owner)) = nearest_owner(path) else { return denial };
    let user = User::current();
    if owner.uid == user.uid {
        return denial;
    }
    let message = format!(
        "{denial}: {} belongs to user {}, and Vltava runs as user {}. Run `chown -R {user}` on the node's directories",
        path.display(),
        owner.uid,
        user.uid
    );
    io::Error::new(denial.kind(), message)
}

impl User {
    pub fn current() -> Self {
        Self { uid: rustix::process::geteuid().as_raw(), gid: rustix::process::getegid().as_raw() }
    }
}

impl fmt::Display for User {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}:{}", self.uid, self.gid)
    }
}

/// The path may be missing, and a directory that this user may not enter hides the owners of its entries.
pub(crate) fn nearest_owner(path: &Path) -> Option<(&Path, User)> {
    path.ancestors().find_map(|path| Some((path, owner(path)?)))
}

/// A simulated disk has no owners.
pub(crate) fn owner(path: &Path) -> Option<User> {
    if cfg!(vltava_sim) {
        return None;
    }
    rustix::fs::stat(path).ok().map(|status| User { uid: status.st_uid, gid: status.st_gid })
}
