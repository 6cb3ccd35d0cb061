//! The properties file that a node writes for Kafka. Only its owner can read it, because it may have passwords.

use std::io::{ErrorKind, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use vltava_broker::config::BrokerConfig;
use vltava_host::fs;
use vltava_kraft::returning::Release;

const DEFAULT_NAME: &str = "kafka.properties";

/// Begins every such file, so that no other is replaced.
const HEADER: &str = "# Written by `vltava return-to-kafka`";

#[derive(Clone, Debug)]
pub struct Output {
    /// `None` for the default.
    pub path: Option<PathBuf>,
    /// The file with Vltava's settings.
    pub input: Option<PathBuf>,
}

impl Output {
    pub fn path(&self, config: &BrokerConfig) -> anyhow::Result<PathBuf> {
        Ok(std::path::absolute(self.path.clone().unwrap_or_else(|| config.metadata_log_dir.join(DEFAULT_NAME)))?)
    }

    /// Fails if the file would replace one that is needed.
    pub(super) fn check(&self, config: &BrokerConfig) -> anyhow::Result<()> {
        let path = self.path(config)?;
        let id = |path: &Path| fs::file_id(&fs::metadata(path).ok()?);
        let is_input = id(&path).is_some() && self.input.as_deref().and_then(id) == id(&path);
        let is_replaceable = match fs::read(&path) {
            Ok(contents) => contents.starts_with(HEADER.as_bytes()) && !is_input,
            Err(error) => error.kind() == ErrorKind::NotFound,
        };
        ensure!(is_replaceable, "Kafka's properties would replace {}. Name a new file with --output", path.display());
        Ok(())
    }

    /// Fails if the file cannot be written, which must not happen only after other nodes have changed.
    pub(super) fn probe(&self, config: &BrokerConfig) -> anyhow::Result<()> {
        let path = self.path(config)?;
        let probed = write_temporary(&path, "").and_then(fs::remove_file);
        probed.with_context(|| format!("cannot write {}. Name another file with --output", path.display()))
    }

    pub(super) fn write(&self, config: &BrokerConfig, release: Release, properties: &str) -> anyhow::Result<()> {
        let path = self.path(config)?;
        let text = format!("{HEADER} for Apache Kafka {release}.\n{properties}");
        let written = write_temporary(&path, &text).and_then(|temporary| fs::rename(temporary, &path));
        let synced = written.and_then(|()| path.parent().map_or(Ok(()), fs::sync_dir));
        synced.with_context(|| format!("cannot write {}", path.display()))
    }

    /// Removes the file, if a return has written it.
    pub fn remove(&self, config: &BrokerConfig) -> anyhow::Result<()> {
        if self.check(config).is_ok() {
            let path = self.path(config)?;
            fs::remove_if_present(&temporary(&path)).and_then(|()| fs::remove_if_present(&path))?;
        }
        Ok(())
    }
}

fn write_temporary(path: &Path, text: &str) -> std::io::Result<PathBuf> {
    let temporary = temporary(path);
    fs::remove_if_present(&temporary)?;
    let mut file = fs::OpenOptions::new().write(true).create_new(true).mode(0o600).open(&temporary)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()?;
    Ok(temporary)
}

fn temporary(path: &Path) -> PathBuf {
    path.with_added_extension("tmp")
}
