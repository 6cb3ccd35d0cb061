//! What `kafka-storage format` leaves in a node's directories, and how the node applies it.
//!
//! A node prepares its directories itself. The file only carries the tool's arguments to it, as defaults for settings.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use serde_json::{Value, json};
use vltava_host::fs;
use vltava_security::sasl::scram::{INITIAL_USERS, InitialUser};

pub const FILE_NAME: &str = "bootstrap.json";
const BOOTSTRAP_SERVERS: &str = "controller.quorum.bootstrap.servers";

type Properties = BTreeMap<String, String>;

/// The arguments of `kafka-storage format`.
#[derive(Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Formatted {
    pub cluster_id: String,
    /// In the syntax of `vltava.scram.initial.users`, with derived keys instead of passwords.
    pub users: String,
    /// Each as `host:port`.
    pub initial_controllers: Vec<String>,
}

impl Formatted {
    /// The file of the first directory that has one.
    pub fn find(directories: &[PathBuf]) -> anyhow::Result<Option<Self>> {
        let Some(path) = directories.iter().map(|path| path.join(FILE_NAME)).find(|path| fs::metadata(path).is_ok())
        else {
            return Ok(None);
        };
        let bytes = fs::read(&path).with_context(|| format!("cannot read {}", path.display()))?;
        let corrupt = || format!("{} is corrupt; remove it and run `kafka-storage format` again", path.display());
        Self::parse(&bytes).with_context(corrupt).map(Some)
    }

    /// Fills in the settings that the operator has not set, and adds the users that the setting does not list.
    pub fn apply(&self, properties: &mut Properties) -> anyhow::Result<()> {
        // A node that has joined a cluster keeps that cluster's id.
        let has_joined = directories(properties).iter().any(|path| fs::metadata(path.join("meta.properties")).is_ok());
        if !has_joined && !is_set(properties, "cluster.id") {
            properties.insert("cluster.id".to_owned(), self.cluster_id.clone());
        }
        if !self.initial_controllers.is_empty() && !names_controllers(properties) {
            properties.insert(BOOTSTRAP_SERVERS.to_owned(), self.initial_controllers.join(","));
        }
        let listed = properties.get(INITIAL_USERS).cloned().unwrap_or_default();
        let known = InitialUser::parse_list(&listed).context(INITIAL_USERS)?;
        let mut added = InitialUser::parse_list(&self.users).context(FILE_NAME)?;
        added.retain(|user| known.iter().all(|other| (&other.name, other.mechanism) != (&user.name, user.mechanism)));
        if !added.is_empty() {
            let added: Vec<_> = added.iter().map(InitialUser::derived_entry).collect();
            properties.insert(INITIAL_USERS.to_owned(), format!("{listed},{}", added.join(",")));
        }
        Ok(())
    }

    pub fn write(&self, directory: &Path) -> io::Result<()> {
        let document = json!({
            "version": 1,
            "clusterId": self.cluster_id,
            "scramUsers": self.users,
            "initialControllers": self.initial_controllers,
        });
        fs::create_private_dir_durably(directory)?;
        fs::write_atomically(&directory.join(FILE_NAME), format!("{document:#}\n").as_bytes())
    }

    fn parse(bytes: &[u8]) -> Option<Self> {
        let document: Value =
            vltava_json::from_slice(bytes).ok().filter(|document: &Value| document["version"] == 1)?;
        let text = |value: &Value| value.as_str().map(str::to_owned);
        Some(Self {
            cluster_id: text(&document["clusterId"])?,
            users: text(&document["scramUsers"])?,
            initial_controllers: document["initialControllers"].as_array()?.iter().map(text).collect::<Option<_>>()?,
        })
    }
}

/// The log directories and the metadata directory of a node with these properties, sorted.
#[must_use]
pub fn directories(properties: &Properties) -> Vec<PathBuf> {
    let get = |name| properties.get(name).map(|value| value.trim()).filter(|value| !value.is_empty());
    let logs = get("log.dirs").or_else(|| get("log.dir")).unwrap_or("vltava-data").split(',').map(str::trim);
    let all = logs.filter(|path| !path.is_empty()).chain(get("metadata.log.dir"));
    let mut all: Vec<_> = all.map(|path| std::path::absolute(path).unwrap_or_else(|_| path.into())).collect();
    all.sort();
    all.dedup();
    all
}

/// Whether the properties name the first controllers. They then take precedence: only a node that asks all the others
/// can tell a new cluster from its own lost disk.
pub fn names_controllers(properties: &Properties) -> bool {
    ["controller.quorum.voters", BOOTSTRAP_SERVERS].iter().any(|name| is_set(properties, name))
}

fn is_set(properties: &Properties, name: &str) -> bool {
    properties.get(name).is_some_and(|value| !value.trim().is_empty())
}
