//! A node's directories: locked against other processes, and marked with the node id and the cluster id.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use anyhow::{Context as _, bail, ensure};
use tracing::{error, warn};
use vltava_broker::config::BrokerConfig;
use vltava_host::{random, task};
use vltava_storage::{LoadProgress, LogDir, LogManager, MetaProperties, Survey};
use vltava_types::DirectoryId;

use super::preflight::{is_only_voter, journal_dir};

/// The locked directories of one node.
pub struct Directories {
    pub logs: LogManager,
    /// Holds the lock on the metadata directory, unless that is also a log directory.
    pub metadata: Option<Arc<LogDir>>,
}

impl Directories {
    /// Locks all directories and creates those that are missing. The node continues without a failed log directory if
    /// another one works. A full directory or a failed metadata directory is an error.
    pub async fn open(config: Arc<BrokerConfig>, progress: LoadProgress) -> anyhow::Result<Self> {
        task::blocking(move || {
            set_aside_malformed_identities(&config)?;
            let paths = if config.roles.broker { config.log_dirs.as_slice() } else { &[] };
            let (logs, failed) = LogManager::open_observed(paths, &progress);
            for (path, error) in &failed {
                if error.is_full() || *path == config.metadata_log_dir || failed.len() == paths.len() {
                    bail!("the directory {} cannot be used: {error}", path.display());
                }
                error!(
                    name: "has-own-check",
                    path = %path.display(), %error, "a log directory failed; continuing without it"
                );
            }
            let metadata = if paths.contains(&config.metadata_log_dir) {
                None
            } else {
                let path = &config.metadata_log_dir;
                Some(
                    LogDir::open(path)
                        .map(Arc::new)
                        .with_context(|| format!("the directory {} cannot be used", path.display()))?,
                )
            };
            Ok(Self { logs, metadata })
        })
        .await
    }

    /// The working log directories and the metadata directory.
    pub fn all(&self) -> Vec<Arc<LogDir>> {
        self.logs.online().into_iter().chain(self.metadata.clone()).collect()
    }

    /// Writes the node id and the cluster id to new directories, and rejects directories of another node or cluster. A
    /// directory that holds only the metadata log gets `quorum_directory_id`, which `kafka-metadata-quorum
    /// add-controller` reads from it. Then tells the log directories where their journals go.
    pub async fn claim(
        self,
        config: Arc<BrokerConfig>,
        cluster_id: String,
        quorum_directory_id: DirectoryId,
    ) -> anyhow::Result<Self> {
        task::blocking(move || {
            for log_dir in self.all() {
                let path = log_dir.path().display();
                let is_metadata_only = self.metadata.as_ref().is_some_and(|dir| Arc::ptr_eq(dir, &log_dir));
                let Some(found) = log_dir.meta_properties() else {
                    log_dir.write_meta_properties(&MetaProperties {
                        node_id: config.node_id,
                        cluster_id: cluster_id.clone(),
                        directory_id: if is_metadata_only {
                            quorum_directory_id
                        } else {
                            DirectoryId::from_random(random::bytes())
                        },
                    })?;
                    continue;
                };
                ensure!(
                    found.node_id == config.node_id,
                    "{path} holds the data of node {}, and this is node {}; check node.id, and the directory's meta.properties",
                    found.node_id,
                    config.node_id
                );
                ensure!(
                    found.cluster_id == cluster_id,
                    "{path} holds the data of cluster {}, and this node belongs to cluster {cluster_id}; \
                     check log.dirs, and the directory's meta.properties",
                    found.cluster_id
                );
                if is_metadata_only && found.directory_id != quorum_directory_id {
                    update_directory_id(&log_dir, &MetaProperties { directory_id: quorum_directory_id, ..found })?;
                }
            }
            let journal_dir = journal_dir(&config);
            for log_dir in self.logs.online() {
                if let Err(error) = log_dir.place_journal(journal_dir.as_deref()) {
                    bail!(
                        "vltava.journal.dir cannot be used: {error}. Repair that, or start without the setting. Keep \
                         the volume mounted, and its *-journal directories: they may hold acknowledged records"
                    );
                }
            }
            Ok(self)
        })
        .await
    }
}

/// A replaced metadata log has a new id. A former log directory keeps the id under which its partitions are known.
fn update_directory_id(log_dir: &LogDir, properties: &MetaProperties) -> anyhow::Result<()> {
    let survey = Survey::of(log_dir.path())?;
    if survey.has_partitions {
        return Ok(());
    }
    // The node works with the old id, so a full disk must not stop it.
    match log_dir.write_meta_properties(properties) {
        Ok(()) => log_dir.require_features(&survey.required_features)?,
        Err(error) => warn!(%error, "cannot update directory.id, which add-controller reads"),
    }
    Ok(())
}

/// Sets aside each malformed `meta.properties` whose directory is known to be this node's: it holds this node's metadata
/// log, or was last used together with another of its directories. [`Directories::claim`] then writes a new file.
fn set_aside_malformed_identities(config: &BrokerConfig) -> anyhow::Result<()> {
    let paths = config.log_dirs.iter().chain([&config.metadata_log_dir]);
    let surveys: BTreeMap<_, _> = paths.filter_map(|path| Some((path, Survey::of(path).ok()?))).collect();
    let intact = surveys.values().filter_map(|survey| survey.meta_properties.as_ref());
    let own: BTreeSet<_> =
        intact.filter(|found| found.node_id == config.node_id).map(|found| found.directory_id).collect();
    for (path, survey) in surveys.iter().filter(|(_, survey)| survey.has_malformed_meta_properties) {
        let file = path.join(MetaProperties::FILE_NAME);
        let is_own =
            vltava_quorum::metadata_log_owner(path) == Some(config.node_id) || !survey.siblings.is_disjoint(&own);
        if is_own && !is_only_voter(config) {
            LogDir::set_aside_meta_properties(path)
                .with_context(|| format!("{} is malformed, and cannot be set aside", file.display()))?;
        } else {
            error!(
                name: "until-restart",
                "{} is malformed; if its directory belongs to this node, remove the file", file.display()
            );
        }
    }
    Ok(())
}
