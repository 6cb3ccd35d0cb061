//! Finds topics whose names differ only in `.` and `_`, which are the same in the names of metrics, or only by case,
//! which some file systems ignore.

use std::collections::BTreeSet;
use std::sync::Arc;

use vltava_types::TopicId;

use super::topics::{CONSUMER_OFFSETS_TOPIC, TRANSACTION_STATE_TOPIC};
use crate::{ClusterImage, ImageMap};

/// Logs that a cluster has or will need, although the image may not list them.
const RESERVED: [&str; 4] = ["__cluster_metadata", CONSUMER_OFFSETS_TOPIC, TRANSACTION_STATE_TOPIC, "_schemas"];

/// An index of topic names. Each lookup first applies the differences to its image, so the result depends on that image alone.
#[derive(Debug, Default)]
pub(super) struct NameCollisions {
    ignores_case: bool,
    indexed: Arc<ImageMap<String, TopicId>>,
    /// Pairs of folded name and topic name, for the names in `indexed` that can collide.
    names: BTreeSet<(String, String)>,
}

impl NameCollisions {
    pub(super) fn ignoring_case() -> Self {
        Self { ignores_case: true, ..Self::default() }
    }

    /// The first topic of the image that collides with this name.
    pub(super) fn collision(&mut self, image: &ClusterImage, name: &str) -> Option<&str> {
        let differs_by_case = |reserved: &&str| *reserved != name && reserved.eq_ignore_ascii_case(name);
        if let Some(reserved) = RESERVED.into_iter().find(differs_by_case).filter(|_| self.ignores_case) {
            return Some(reserved);
        }
        let first = (self.fold(name)?, String::new());
        self.update(image);
        let similar = self.names.range(&first..).take_while(|(folded, _)| *folded == first.0);
        let collides = |other: &&str| other.eq_ignore_ascii_case(name) || metric_name(other) == metric_name(name);
        similar.map(|(_, other)| other.as_str()).find(collides)
    }

    fn update(&mut self, image: &ClusterImage) {
        for change in image.topic_ids.changes_since(&self.indexed) {
            let Some(folded) = self.fold(change.key) else { continue };
            let entry = (folded, change.key.clone());
            match change.after {
                Some(_) => self.names.insert(entry),
                None => self.names.remove(&entry),
            };
        }
        self.indexed = Arc::clone(&image.topic_ids);
    }

    /// It is equal for names that collide, and `None` for a name that cannot.
    fn fold(&self, name: &str) -> Option<String> {
        match self.ignores_case {
            true => Some(metric_name(name).to_ascii_lowercase()),
            false => name.contains(['.', '_']).then(|| metric_name(name)),
        }
    }
}

fn metric_name(name: &str) -> String {
    name.replace('.', "_")
}
