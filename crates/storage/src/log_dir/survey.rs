//! Examines a directory without writing to it, so that a node can refuse it before it changes anything.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::path::Path;

use vltava_host::fs;
use vltava_types::DirectoryId;

use super::Entry;
use crate::error::AtPath;
use crate::file::import_stage::Stage;
use crate::file::return_stage::ReturnStage;
use crate::state::meta_properties;
use crate::{METADATA_TOPIC_DIRECTORY, MetaProperties, StorageError};

/// What a directory of `log.dirs` or `metadata.log.dir` holds.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Survey {
    /// Apache Kafka formatted or used the directory, and Vltava never has.
    pub is_apache_kafka: bool,
    /// A Kafka broker with ZooKeeper wrote `meta.properties`. A migration to KRaft does not change that.
    pub has_zookeeper_identity: bool,
    pub import_stage: Option<Stage>,
    pub return_stage: Option<ReturnStage>,
    pub has_metadata_log: bool,
    pub has_partitions: bool,
    /// The feature levels that a release must support to use the directory.
    pub required_features: BTreeMap<String, i16>,
    /// `None` if `meta.properties` is missing or malformed.
    pub meta_properties: Option<MetaProperties>,
    /// `meta.properties` exists, and neither parses nor states a later version.
    pub has_malformed_meta_properties: bool,
    /// The ids of the directories that belonged to the same broker at its last start.
    pub siblings: BTreeSet<DirectoryId>,
}

impl Survey {
    /// A missing directory counts as empty.
    pub fn of(directory: &Path) -> Result<Self, StorageError> {
        let Some(entries) = if_present(fs::read_dir(directory)).at(directory)? else { return Ok(Self::default()) };
        let mut has_partitions = false;
        for entry in entries {
            if matches!(Entry::at(&entry.at(directory)?.path()), Ok(Entry::Log(_))) {
                has_partitions = true;
                break;
            }
        }
        let properties = read(&directory.join(MetaProperties::FILE_NAME))?.unwrap_or_default();
        let quorum_state = read(&directory.join(METADATA_TOPIC_DIRECTORY).join("quorum-state"))?;
        let exists = |name: &str| fs::metadata(directory.join(name)).is_ok();
        let is_apache_kafka = match &quorum_state {
            // Kafka writes this file as JSON.
            Some(state) => state.starts_with('{'),
            None if exists(super::siblings::SIBLINGS_FILE) => false,
            // Java starts a properties file with a comment. Brokers that use ZooKeeper have a `broker.id`.
            None => properties.starts_with('#') || properties.contains("broker.id=") || exists("bootstrap.checkpoint"),
        };
        let mut required_features = meta_properties::parse_features(&properties);
        required_features.remove(meta_properties::JOURNAL_DIR_FEATURE);
        let meta_properties =
            MetaProperties::parse(&properties).ok().filter(|_| !properties.contains(char::REPLACEMENT_CHARACTER));
        let has_malformed_meta_properties = meta_properties.is_none()
            && exists(MetaProperties::FILE_NAME)
            && !meta_properties::is_later_version(&properties);
        Ok(Self {
            is_apache_kafka,
            has_zookeeper_identity: is_apache_kafka && properties.lines().any(|line| line.trim() == "version=0"),
            import_stage: Stage::of(directory)?,
            return_stage: ReturnStage::of(directory)?,
            has_metadata_log: quorum_state.is_some(),
            has_partitions,
            required_features,
            meta_properties,
            has_malformed_meta_properties,
            siblings: super::siblings::read(directory),
        })
    }
}

fn read(path: &Path) -> Result<Option<String>, StorageError> {
    Ok(if_present(fs::read(path)).at(path)?.map(|bytes| String::from_utf8_lossy(&bytes).into_owned()))
}

fn if_present<T>(outcome: std::io::Result<T>) -> std::io::Result<Option<T>> {
    match outcome {
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => Ok(None),
        outcome => outcome.map(Some),
    }
}
