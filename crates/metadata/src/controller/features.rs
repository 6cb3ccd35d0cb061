//! The first records of a cluster: its id, its feature levels and its `min.insync.replicas`.

use super::Controller;
use crate::features;
use crate::image::ClusterImage;
use crate::record::{ConfigResource, MetadataRecord};

impl Controller {
    /// The records that form a cluster. Empty if the image already has a cluster id.
    ///
    /// `min.insync.replicas` becomes a dynamic config of the cluster, as in Kafka with ELR enabled. The controller and
    /// every leader must agree on it, and the brokers' properties files could differ.
    #[must_use]
    pub fn form_cluster(&self, image: &ClusterImage, cluster_id: &str) -> Vec<MetadataRecord> {
        if !image.cluster_id.is_empty() {
            return vec![];
        }
        let mut records = vec![MetadataRecord::ClusterId { cluster_id: cluster_id.to_owned() }];
        for feature in features::ALL {
            records.push(MetadataRecord::FeatureLevel { name: feature.name.to_owned(), level: feature.max_level });
        }
        records.push(MetadataRecord::Config {
            resource: ConfigResource::ClusterDefault,
            name: "min.insync.replicas".to_owned(),
            value: Some(self.config.min_insync_replicas.to_string()),
        });
        records
    }
}
