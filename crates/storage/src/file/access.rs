//! Explains why this process may not use a directory's files: who owns them, and what the operator can do.

use std::path::{Path, PathBuf};
use std::{fmt, io};

use rustix::fs::Access;
use vltava_host::fs;

use super::lock::LOCK_FILE;
use crate::MetaProperties;

/// A file or directory that this process's user may not use. Its message names the owner and the remedy.
#[derive(Debug, thiserror::Error)]
pub struct AccessDenied {
    /// The log directory that was checked.
    directory: PathBuf,
    /// It may be above `directory`.
    path: PathBuf,
    owner: User,
    user: User,
    /// Whose data `directory` holds. In Bitnami's image, root owns the directory itself.
    writer: User,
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
    /// Checks a log directory and its lock file, but no log. A missing directory passes, and so does a file in its place.
    pub fn check(directory: &Path) -> Result<(), Self> {
        if fs::metadata(directory).is_ok_and(|metadata| !metadata.is_dir()) {
            return Ok(());
        }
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
        let Some((path, owner)) = nearest_owner(path) else { return Ok(()) };
        let writer = nearest_owner(&directory.join(MetaProperties::FILE_NAME)).map_or(owner, |(_, writer)| writer);
        Err(Self { directory: directory.to_owned(), path: path.to_owned(), owner, user: User::current(), writer })
    }
}

/// Adds the owner and a remedy to the denial of an operation on `path`, if that belongs to another user.
pub(crate) fn explain_denial(path: &Path, denial: io::Error) -> io::Error {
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

impl fmt::Display for AccessDenied {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { owner, user, writer, .. } = self;
        let (path, directory) = (self.path.display(), self.directory.display());
        let is_above = !self.path.starts_with(&self.directory);
        if owner.uid == user.uid {
            let change = if is_above { format!("u+x {path}") } else { format!("-R u+rwX {directory}") };
            return write!(formatter, "{path} denies access to its owner, user {}. Run `chmod {change}`", user.uid);
        }
        write!(formatter, "{path} belongs to user {}, and denies access to Vltava's user {}. ", owner.uid, user.uid)?;
        if writer.uid != owner.uid && writer.uid != user.uid {
            write!(formatter, "The data belongs to user {}. ", writer.uid)?;
        }
        let switch = format!("Run Vltava as user {} (in a compose file, add `user: \"{writer}\"`)", writer.uid);
        let chown = format!("`chown -R {user} {directory}` while nothing uses that directory");
        if is_above {
            write!(formatter, "{switch}, or let user {} enter that directory", user.uid)
        } else if writer.uid == user.uid {
            write!(formatter, "Run {chown}")
        } else {
            write!(formatter, "{switch}, or run {chown}")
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

/// The path may be missing, and a directory that this user may not enter hides the owners of its entries.
fn nearest_owner(path: &Path) -> Option<(&Path, User)> {
    path.ancestors().find_map(|path| Some((path, owner(path)?)))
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
