//! Named client settings. A profile is a private properties file, in the form that `--command-config` takes.
//!
//! A profile is used whole or not at all: its credentials are never combined with another cluster's address.

use std::collections::BTreeMap;
use std::fs::{DirBuilder, File};
use std::io::ErrorKind;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use vltava_host::fs;

use crate::bootstrap::is_subset;
use crate::settings_file::{read_settings, write_private};
use crate::text_file;

pub const BOOTSTRAP_SERVERS: &str = "bootstrap.servers";

const EXTENSION: &str = ".properties";

/// The file that names the current profile.
const CURRENT: &str = "current";

const MAX_NAME_BYTES: usize = 64;

/// The directory of one user's profiles. It need not exist.
pub struct Store(PathBuf);

pub struct Profile {
    pub name: String,
    pub file: String,
    /// They have `bootstrap.servers`.
    pub settings: BTreeMap<String, String>,
}

impl Store {
    pub fn of_user() -> anyhow::Result<Self> {
        let directory = |variable| std::env::var_os(variable).map(PathBuf::from).filter(|path| path.is_absolute());
        let config = directory("XDG_CONFIG_HOME").or_else(|| Some(directory("HOME")?.join(".config")));
        Ok(Self(config.context("profiles need a directory: set HOME or XDG_CONFIG_HOME")?.join("vltava/profiles")))
    }

    /// Creates the directory, and makes other writers wait until the result is dropped.
    pub fn lock(&self) -> anyhow::Result<File> {
        let lock = || {
            DirBuilder::new().recursive(true).mode(0o700).create(&self.0)?;
            let file = File::options().create(true).append(true).open(self.0.join("lock"))?;
            file.lock().map(|()| file)
        };
        lock().with_context(|| format!("cannot write to {}", self.0.display()))
    }

    pub fn names(&self) -> anyhow::Result<Vec<String>> {
        let entries = match std::fs::read_dir(&self.0) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries.with_context(|| format!("cannot read {}", self.0.display()))?,
        };
        let names =
            entries.filter_map(|entry| Some(entry.ok()?.file_name().to_str()?.strip_suffix(EXTENSION)?.to_owned()));
        let mut names: Vec<_> = names.filter(|name| is_name(name)).collect();
        names.sort();
        Ok(names)
    }

    pub fn file(&self, name: &str) -> anyhow::Result<String> {
        // The message does not quote the name, which may be a misplaced secret.
        ensure!(
            is_name(name),
            "a profile's name has up to {MAX_NAME_BYTES} letters, digits, '-', '_' and '.', and begins with a letter or digit"
        );
        let path = self.0.join(format!("{name}{EXTENSION}"));
        path.to_str().map(str::to_owned).with_context(|| format!("the path {} is not UTF-8", path.display()))
    }

    pub fn existing_file(&self, name: &str) -> anyhow::Result<String> {
        let file = self.file(name)?;
        ensure!(Path::new(&file).exists(), "there is no profile {name}; see `vltava profile list`");
        Ok(file)
    }

    pub fn load(&self, name: &str) -> anyhow::Result<Profile> {
        let file = self.existing_file(name)?;
        let settings = read_settings(&file)?;
        ensure!(settings.contains_key(BOOTSTRAP_SERVERS), "{file} does not set {BOOTSTRAP_SERVERS}");
        Ok(Profile { name: name.to_owned(), file, settings })
    }

    pub fn current(&self) -> anyhow::Result<Option<String>> {
        let file = self.0.join(CURRENT);
        if !file.exists() {
            return Ok(None);
        }
        let text = text_file::read(&file.to_string_lossy(), 4 * MAX_NAME_BYTES as u64)?;
        Ok(Some(text.trim().to_owned()).filter(|name| !name.is_empty()))
    }

    pub fn set_current(&self, name: Option<&str>) -> anyhow::Result<()> {
        let file = self.0.join(CURRENT);
        match name {
            Some(name) => write_private(&file, &format!("{name}\n")),
            None => fs::remove_if_present(&file).with_context(|| format!("cannot remove {}", file.display())),
        }
    }
}

impl Profile {
    /// The profile of a command. An empty `name` means none. The current one applies only if no option names a cluster.
    pub fn select(
        name: Option<&str>,
        bootstrap: Option<&str>,
        config_file: Option<&str>,
    ) -> anyhow::Result<Option<Self>> {
        let profile = match name {
            Some("") => return Ok(None),
            Some(name) => Store::of_user()?.load(name)?,
            None if bootstrap.is_some() || config_file.is_some() => return Ok(None),
            None => {
                let Ok(store) = Store::of_user() else { return Ok(None) };
                let Some(name) = store.current()? else { return Ok(None) };
                store.load(&name).context("cannot use the current profile")?
            }
        };
        ensure!(
            config_file.is_none_or(|file| file == profile.file),
            "profile {} conflicts with --command-config or VLTAVA_COMMAND_CONFIG; leave that out, or add --profile ''",
            profile.name
        );
        Ok(Some(profile))
    }

    /// Fails if a command's settings would send the profile's credentials to another broker or token endpoint.
    pub fn check_destinations(&self, settings: &BTreeMap<String, String>) -> anyhow::Result<()> {
        let own = &self.settings[BOOTSTRAP_SERVERS];
        let given = &settings[BOOTSTRAP_SERVERS];
        ensure!(
            given == own || is_subset(given, own),
            "profile {} is for {own}, not {given}; leave that address out of the options and VLTAVA_BOOTSTRAP_SERVER, \
             or add --profile ''",
            self.name
        );
        for (name, url) in settings.iter().filter(|(name, _)| name.ends_with(".endpoint.url")) {
            ensure!(self.settings.get(name) == Some(url), "only `vltava profile set` can change a profile's {name}");
        }
        Ok(())
    }
}

impl std::fmt::Debug for Profile {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Profile").field("name", &self.name).finish_non_exhaustive()
    }
}

fn is_name(name: &str) -> bool {
    name.len() <= MAX_NAME_BYTES
        && name.starts_with(|first: char| first.is_ascii_alphanumeric())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
}
