//! Confines the paths in settings that arrived over the network.

use std::io;
use std::path::{Component, Path, PathBuf};

/// The files that a connector may open. The default allows all.
#[derive(Clone, Debug, Default)]
pub struct FileAccess {
    confinement: Option<Confinement>,
}

#[derive(Clone, Debug)]
struct Confinement {
    roots: Vec<PathBuf>,
    /// The worker setting that lists the roots.
    setting: String,
}

impl FileAccess {
    /// Fails unless `path` is allowed once symbolic links are resolved. The file need not exist.
    pub fn check(&self, path: &Path) -> io::Result<()> {
        let Some(Confinement { roots, setting }) = &self.confinement else { return Ok(()) };
        let is_inside =
            |path: PathBuf| roots.iter().filter_map(|root| resolve(root)).any(|root| path.starts_with(root));
        if resolve(path).is_some_and(is_inside) {
            return Ok(());
        }
        let problem = match roots.is_empty() {
            true => format!("a request may name files only if the worker sets {setting}"),
            false => format!("{} is outside the worker's {setting}", path.display()),
        };
        Err(io::Error::new(io::ErrorKind::PermissionDenied, problem))
    }

    #[doc(hidden)]
    pub fn within(roots: Vec<String>, setting: &str) -> Self {
        let roots = roots.into_iter().map(PathBuf::from).collect();
        Self { confinement: Some(Confinement { roots, setting: setting.to_owned() }) }
    }
}

/// The canonical form of the part that exists, followed by the rest. `None` if the rest could lead anywhere.
fn resolve(path: &Path) -> Option<PathBuf> {
    let path = std::path::absolute(path).ok()?;
    // A dangling link counts as existing, and then fails to resolve.
    let existing = path.ancestors().find(|ancestor| ancestor.symlink_metadata().is_ok())?;
    let rest = path.strip_prefix(existing).ok()?;
    let is_plain = rest.components().all(|component| matches!(component, Component::Normal(_)));
    is_plain.then_some(existing.canonicalize().ok()?.join(rest))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn neither_parents_nor_links_lead_outside() {
        let home = tempfile::tempdir().unwrap();
        let root = home.path().join("in");
        vltava_host::fs::create_dir(&root).unwrap();
        symlink(home.path(), root.join("up")).unwrap();
        symlink(home.path().join("absent"), root.join("dangling")).unwrap();
        let access = FileAccess::within(vec![root.display().to_string()], "root");
        for inside in ["a.txt", "new/*.log", "up/in/a.txt"] {
            assert!(access.check(&root.join(inside)).is_ok(), "{inside}");
        }
        for outside in ["../a.txt", "../inside/a", "new/../../a", "*/../../a", "up/a.txt", "dangling"] {
            assert!(access.check(&root.join(outside)).is_err(), "{outside}");
        }
        assert!(FileAccess::within(vec![], "root").check(&root).is_err());
    }
}
