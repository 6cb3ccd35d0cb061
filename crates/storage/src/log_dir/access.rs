//! Explains why this process may not use a directory's files: who owns them, and what the operator can do.

use std::fmt;
use std::path::{Path, PathBuf};

use rustix::fs::Access;
use vltava_host::fs;

use crate::MetaProperties;
use crate::error::owner::{User, nearest_owner, owner};
use crate::file::lock::LOCK_FILE;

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

impl fmt::Display for AccessDenied {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { owner, user, writer, .. } = self;
        let path = self.path.display();
        let directory = self.directory.display();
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

fn is_denied(path: &Path, access: Access) -> bool {
    if cfg!(vltava_sim) {
        return false;
    }
    rustix::fs::accessat(rustix::fs::CWD, path, access, rustix::fs::AtFlags::EACCESS) == Err(rustix::io::Errno::ACCESS)
}
