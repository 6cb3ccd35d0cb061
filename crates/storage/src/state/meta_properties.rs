//! `meta.properties`: the node and cluster that a directory belongs to.
//!
//! Version 2 adds a line `feature.<name>=<level>` for each feature level that the data may depend on. The first release
//! refuses that version, and later releases refuse levels that they do not support.
//!
//! Kafka's `add-controller` reads the file too, and knows only version 1. Java takes the last line with a key and every
//! release of Vltava takes the first, so version 2 ends with a second `version` line.

use std::collections::BTreeMap;

use vltava_types::{BrokerId, DirectoryId};

/// Recorded like a feature while the journal may be on another volume, so that older releases refuse the directory.
pub(crate) const JOURNAL_DIR_FEATURE: &str = "vltava.journal.dir";

/// The contents of `meta.properties` that identify the directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MetaProperties {
    pub node_id: BrokerId,
    pub cluster_id: String,
    /// Random, given at the directory's first use; a wiped directory gets another one (KIP-853, KIP-858).
    pub directory_id: DirectoryId,
}

impl MetaProperties {
    /// The file's name within its directory.
    pub const FILE_NAME: &'static str = "meta.properties";

    pub(crate) fn print(&self) -> String {
        self.print_with(&BTreeMap::new())
    }

    pub(crate) fn print_with(&self, features: &BTreeMap<String, i16>) -> String {
        let Self { node_id, cluster_id, directory_id } = self;
        let version = if features.is_empty() { 1 } else { 2 };
        let mut text =
            format!("version={version}\nnode.id={node_id}\ncluster.id={cluster_id}\ndirectory.id={directory_id}\n");
        text.extend(features.iter().map(|(name, level)| format!("feature.{name}={level}\n")));
        if version == 2 {
            text.push_str("# For Apache Kafka's tools:\nversion=1\n");
        }
        text
    }

    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let value = |key: &str| {
            text.lines()
                .map(str::trim)
                .filter(|line| !line.starts_with('#'))
                .filter_map(|line| line.split_once('='))
                .find(|(name, _)| name.trim() == key)
                .map(|(_, value)| value.trim())
                .ok_or_else(|| format!("{key} is missing"))
        };
        if !matches!(value("version")?, "1" | "2") {
            return Err(
                "unknown version; use the release that wrote it, or remove the file if it is damaged".to_owned()
            );
        }
        let node_id = value("node.id")?.parse().map_err(|_| "node.id is not a number".to_owned())?;
        let directory_id = value("directory.id")?.parse().map_err(|error| format!("directory.id is {error}"))?;
        Ok(Self {
            node_id: BrokerId(node_id),
            cluster_id: value("cluster.id")?.to_owned(),
            directory_id: DirectoryId(directory_id),
        })
    }
}

/// Whether the text begins with a version that this release does not know yet.
pub(crate) fn is_later_version(text: &str) -> bool {
    text.lines().next().and_then(|line| line.strip_prefix("version=")?.parse::<u32>().ok()) > Some(2)
}

/// The feature levels in the file's text.
pub(crate) fn parse_features(text: &str) -> BTreeMap<String, i16> {
    let pairs = text.lines().filter_map(|line| line.strip_prefix("feature.")?.split_once('='));
    pairs.filter_map(|(name, level)| Some((name.trim().to_owned(), level.trim().parse().ok()?))).collect()
}

#[cfg(test)]
mod tests {
    use vltava_types::{BrokerId, DirectoryId};

    use super::MetaProperties;

    #[test]
    fn text_round_trips_and_comments_are_skipped() {
        let properties = MetaProperties {
            node_id: BrokerId(3),
            cluster_id: "4L6g3nShT-eMCtK--X86sw".to_owned(),
            directory_id: DirectoryId::from_random([7; 16]),
        };
        assert_eq!(MetaProperties::parse(&properties.print()), Ok(properties.clone()));
        assert_eq!(MetaProperties::parse(&format!("#\n#Sat Nov 21\n{}", properties.print())), Ok(properties));
        assert!(MetaProperties::parse("version=1\nnode.id=3\ncluster.id=a\n").is_err());
        assert!(MetaProperties::parse("version=0\nbroker.id=3\n").is_err());
    }
}
