//! The directories of a node that returns to Kafka.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail, ensure};
use vltava_broker::config::BrokerConfig;
use vltava_host::fs;
use vltava_quorum::recovery::SurvivingLog;
use vltava_storage::import::KafkaLock;
use vltava_storage::returning::{KafkaFiles, ReturnStage, ReturningDirectory};
use vltava_storage::{METADATA_TOPIC_DIRECTORY, MetaProperties, StoppedDirectory, StorageError, Survey};

use super::Final;
use crate::preflight;

const SAME_SETTINGS: &str = "pass the same file and variables as to `vltava serve`";

/// Unless it is for a preview, the node cannot start while this value lives.
pub struct Directories {
    config: BrokerConfig,
    /// The one with the metadata log comes last.
    all: Vec<ReturningDirectory>,
    _locks: Vec<StoppedDirectory>,
}

impl Directories {
    /// Writes nothing.
    pub fn lock(config: BrokerConfig) -> anyhow::Result<Self> {
        let locks = paths(&config).into_iter().map(|path| lock(path)).collect::<Result<_, _>>();
        match locks {
            Err(StorageError::Locked { path }) => {
                bail!("Vltava or Kafka is running on {}; nothing was changed. Stop it first", path.display())
            }
            locks => Self::open(config, locks?),
        }
    }

    /// Also returns whether the node is running.
    pub(super) fn for_preview(config: BrokerConfig) -> anyhow::Result<(Self, bool)> {
        let is_locked = |path: &&PathBuf| matches!(StoppedDirectory::lock(path), Err(StorageError::Locked { .. }));
        let is_running = paths(&config).iter().any(is_locked);
        Ok((Self::open(config, vec![])?, is_running))
    }

    fn open(mut config: BrokerConfig, locks: Vec<StoppedDirectory>) -> anyhow::Result<Self> {
        let mut all = vec![];
        for path in paths(&config) {
            let directory = ReturningDirectory::new(path, config.roles.broker && config.log_dirs.contains(path))?;
            if directory.stage().is_none() {
                let survey = Survey::of(path)?;
                ensure!(!survey.is_apache_kafka, "{} belongs to Apache Kafka already", path.display());
                preflight::check_no_interrupted_recovery(path)?;
                preflight::check_format(path, &survey)?;
                ensure!(
                    survey.meta_properties.is_some(),
                    "Vltava has not used {}, or its meta.properties is damaged; nothing was changed. Mount it, and \
                     {SAME_SETTINGS}",
                    path.display()
                );
            }
            all.push(directory);
        }
        let found = Vec::from_iter(all.iter().filter(|it| has_metadata_log(it)).map(ReturningDirectory::path));
        ensure!(!found.is_empty(), "no directory of this node has its metadata log; {SAME_SETTINGS}");
        config.metadata_log_dir = preflight::choose_metadata_log(&config, &found)?.to_owned();
        all.sort_by_key(|directory| directory.path() == config.metadata_log_dir);
        let mut directories = Self { config, all, _locks: locks };
        if !directories.is_interrupted() {
            directories.check_identities()?;
        }
        Ok(directories)
    }

    fn check_identities(&mut self) -> anyhow::Result<()> {
        let own = identity(self.all.last().expect("one has the metadata log"))?;
        // With ZooKeeper's settings, the id may have been generated.
        let is_set = |name| self.config.properties.get(name).is_some_and(|id| id.trim() != "-1");
        if !is_set("node.id") && !is_set("broker.id") {
            self.config.node_id = own.node_id;
        }
        for directory in &self.all {
            let MetaProperties { node_id, cluster_id, .. } = identity(directory)?;
            ensure!(
                node_id == self.config.node_id && cluster_id == own.cluster_id,
                "{} holds the data of node {node_id} of cluster {cluster_id}; {SAME_SETTINGS}",
                directory.path().display()
            );
        }
        Ok(())
    }

    #[must_use]
    pub const fn config(&self) -> &BrokerConfig {
        &self.config
    }

    /// Whether a return has changed any directory.
    #[must_use]
    pub fn is_returning(&self) -> bool {
        self.all.iter().any(|directory| directory.stage().is_some())
    }

    pub(super) fn is_returned(&self) -> bool {
        self.all.iter().all(|directory| directory.stage() == Some(ReturnStage::Returned))
    }

    /// Kafka cannot start on this node then, so the changes can be undone without asking the others.
    #[must_use]
    pub fn is_interrupted(&self) -> bool {
        self.is_returning() && !self.is_returned()
    }

    pub(super) fn all(&self) -> &[ReturningDirectory] {
        &self.all
    }

    pub(super) fn metadata(&self) -> anyhow::Result<SurvivingLog> {
        let path = self.all.last().expect("one has the metadata log").originals().join(METADATA_TOPIC_DIRECTORY);
        SurvivingLog::read(&path).with_context(|| {
            format!("cannot read {}. Start the cluster, and wait until this node has joined it", path.display())
        })
    }

    /// `files` has one entry for each of [`Directories::all`].
    pub(super) fn convert(&mut self, files: &[KafkaFiles]) -> Result<(), StorageError> {
        for (directory, files) in self.all.iter_mut().zip(files) {
            directory.convert(files)?;
        }
        self.all.iter_mut().try_for_each(ReturningDirectory::complete)
    }

    /// Gives the directories back to Vltava.
    pub fn undo(&mut self) -> anyhow::Result<()> {
        ensure!(!self.has_kafka_started()?, Final(vec![self.config.node_id]));
        self.all.iter_mut().rev().try_for_each(ReturningDirectory::begin_undo)?;
        Ok(self.all.iter_mut().try_for_each(ReturningDirectory::undo)?)
    }

    pub(super) fn has_kafka_started(&self) -> Result<bool, StorageError> {
        self.all.iter().try_fold(false, |found, directory| Ok(found || directory.has_kafka_started()?))
    }
}

pub(super) fn identity(directory: &ReturningDirectory) -> anyhow::Result<MetaProperties> {
    let path = directory.originals();
    Survey::of(&path)?.meta_properties.with_context(|| format!("{} has no valid meta.properties", path.display()))
}

fn paths(config: &BrokerConfig) -> BTreeSet<&PathBuf> {
    config.log_dirs.iter().filter(|_| config.roles.broker).chain([&config.metadata_log_dir]).collect()
}

/// Kafka's lock is not kept, because it would conflict with Vltava's on a network file system.
fn lock(path: &Path) -> Result<StoppedDirectory, StorageError> {
    KafkaLock::check_free(path)?;
    StoppedDirectory::lock(path)
}

/// Whether it has Vltava's.
fn has_metadata_log(directory: &ReturningDirectory) -> bool {
    let is_in = |place: &Path| fs::metadata(place.join(METADATA_TOPIC_DIRECTORY)).is_ok();
    is_in(&directory.originals()) || (directory.stage() == Some(ReturnStage::Moving) && is_in(directory.path()))
}
