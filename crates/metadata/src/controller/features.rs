//! The first records of a cluster: its id, its feature levels and its `min.insync.replicas`.

use super::draft::Draft;
use super::{Controller, min_insync};
use crate::features::{self, Feature};
use crate::image::ClusterImage;
use crate::record::MetadataRecord;

impl Controller {
    /// The records that form a cluster of this release. Empty if the image already has a cluster id.
    #[must_use]
    pub fn form_cluster(&self, image: &ClusterImage, cluster_id: &str) -> Vec<MetadataRecord> {
        self.form_cluster_at(image, cluster_id, |feature| feature.max_level)
    }

    /// Like [`Self::form_cluster`], with each feature at the level that `level_of` gives it.
    #[must_use]
    pub fn form_cluster_at(
        &self,
        image: &ClusterImage,
        cluster_id: &str,
        level_of: impl Fn(&Feature) -> i16,
    ) -> Vec<MetadataRecord> {
        if !image.cluster_id.is_empty() {
            return vec![];
        }
        let mut draft = Draft::new(image, &self.config, &self.sessions);
        draft.push(MetadataRecord::ClusterId { cluster_id: cluster_id.to_owned() });
        for feature in features::ALL {
            let level = level_of(feature);
            if level > 0 {
                draft.push(MetadataRecord::FeatureLevel { name: feature.name.to_owned(), level });
            }
        }
        min_insync::on_formation(&mut draft);
        draft.into_records()
    }
}
