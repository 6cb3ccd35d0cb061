//! Explains why this process may not use a directory's files: who owns them, and what the operator can do.

use std::fmt;
use std::path::{Path, PathBuf};

use rustix::fs::Access;

use super::lock::LOCK_FILE;

/// A file or directory that this process's user may not use. Its message names the owner and the remedy.
#[derive(Debug, thiserror::Error)]
pub struct AccessDenied {
    /// The log directory that was checked.
    directory: PathBuf,
    /// It may be above `directory`.
    path: PathBuf,
    owner: User,
    user: User,
    /// Whether `directory` has the same owner as `path`.
    has_one_owner: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct User {
    uid: u32,
    gid: u32,
}

/// What a process does with a path.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Use {
    Read,
    /// Linux lets a user link a file that it owns, or else may write (`fs.protected_hardlinks`).
    Link,
    Write,
    ChangeEntries,
}

impl AccessDenied {
    /// Checks a log directory and its lock file, but no log. A missing directory passes.
    pub fn check(directory: &Path) -> Result<(), Self> {
        Self::check_use(directory, directory, Use::ChangeEntries)?;
        Self::check_use(directory, &directory.join(LOCK_FILE), Use::Write)
    }

    /// Checks a path in `directory`. Any other error is left to the use itself.
    pub(crate) fn check_use(directory: &Path, path: &Path, intended: Use) -> Result<(), Self> {
        let access = match intended {
            Use::Read => Access::READ_OK,
            Use::Link if owner(path).is_some_and(|it| it.uid == User::current().uid) => Access::READ_OK,
            Use::Link | Use::Write => Access::READ_OK | Access::WRITE_OK,
            Use::ChangeEntries => Access::READ_OK | Access::WRITE_OK | Access::EXEC_OK,
        };
        if !is_denied(path, access) {
            return Ok(());
        }
        // A directory that this user may not enter hides the owners of its entries.
        let Some((path, found)) = path.ancestors().find_map(|path| Some((path, owner(path)?))) else { return Ok(()) };
        Err(Self {
            directory: directory.to_owned(),
            path: path.to_owned(),
            owner: found,
            user: User::current(),
            has_one_owner: owner(directory).is_none_or(|it| it.uid == found.uid),
        })
    }
}

impl fmt::Display for AccessDenied {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { owner, user, .. } = self;
        let (path, directory) = (self.path.display(), self.directory.display());
        let is_above = !self.path.starts_with(&self.directory);
        if owner.uid == user.uid {
            let change = if is_above { format!("u+x {path}") } else { format!("-R u+rwX {directory}") };
            return write!(formatter, "{path} denies access to its owner, user {}. Run `chmod {change}`", user.uid);
        }
        write!(formatter, "{path} belongs to user {}, and denies access to Vltava's user {}. ", owner.uid, user.uid)?;
        let switch = format!("Run Vltava as user {} (in a compose file, add `user: \"{owner}\"`)", owner.uid);
        let chown = format!("`chown -R {user} {directory}` while nothing uses that directory");
        if is_above {
            write!(formatter, "{switch}, or let user {} enter that directory", user.uid)
        } else if self.has_one_owner {
            write!(formatter, "{switch}, or run {chown}")
        } else {
            write!(formatter, "Run {chown}")
        }
    }
}

impl User {
    fn current() -> Self {
        Self { uid: rustix::process::geteuid().as_raw(), gid: rustix::process::getegid().as_raw() }
    }
}

impl fmt::Display for User {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}:{}", self.uid, self.gid)
    }
}

/// A simulated disk has no owners.
fn owner(path: &Path) -> Option<User> {
    if cfg!(vltava_sim) {
        return None;
    }
    rustix::fs::stat(path).ok().map(|status| User { uid: status.st_uid, gid: status.st_gid })
}

fn is_denied(path: &Path, access: Access) -> bool {
    if cfg!(vltava_sim) {
        return false;
    }
    rustix::fs::accessat(rustix::fs::CWD, path, access, rustix::fs::AtFlags::EACCESS) == Err(rustix::io::Errno::ACCESS)
}
