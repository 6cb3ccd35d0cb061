//! Finds topics whose names differ only in `.` and `_`, which are the same in the names of metrics.

use std::collections::BTreeSet;
use std::sync::Arc;

use vltava_types::TopicId;

use crate::{ClusterImage, ImageMap};

/// An index of topic names. Each lookup first applies the differences to its image, so the result depends on that image alone.
#[derive(Debug, Default)]
pub(super) struct MetricNames {
    indexed: Arc<ImageMap<String, TopicId>>,
    /// Pairs of metric name and topic name, for the names in `indexed` that can collide.
    names: BTreeSet<(String, String)>,
}

impl MetricNames {
    /// The first topic of the image with the same metric name.
    pub(super) fn collision(&mut self, image: &ClusterImage, name: &str) -> Option<&str> {
        let first = (metric_name(name)?, String::new());
        self.update(image);
        self.names.range(&first..).next().filter(|(metric, _)| *metric == first.0).map(|(_, name)| name.as_str())
    }

    fn update(&mut self, image: &ClusterImage) {
        for change in image.topic_ids.changes_since(&self.indexed) {
            let Some(metric) = metric_name(change.key) else { continue };
            let entry = (metric, change.key.clone());
            match change.after {
                Some(_) => self.names.insert(entry),
                None => self.names.remove(&entry),
            };
        }
        self.indexed = Arc::clone(&image.topic_ids);
    }
}

/// `None` for a name that cannot collide.
fn metric_name(name: &str) -> Option<String> {
    name.contains(['.', '_']).then(|| name.replace('.', "_"))
}
