//! The first records of a cluster: its identity, and what all its members can rely on.

use super::Controller;
use crate::features;
use crate::image::ClusterImage;
use crate::record::{ConfigResource, MetadataRecord};

impl Controller {
    /// The first records of a cluster's life, if the image has none yet.
    ///
    /// `min.insync.replicas` becomes a dynamic config of the cluster, as Kafka does where it keeps ELRs: the controller
    /// and every leader must agree on it, and properties files of single brokers could differ.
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
