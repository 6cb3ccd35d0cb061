//! Follows the finalized feature levels: logs them, and records them in the node's directories.
//!
//! The recorded levels let an older release refuse a directory before it changes anything. If the node crashes before
//! it has recorded a level, an older release stops later, when it replays that level from the metadata log.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::sync::watch;
use tracing::{info, warn};
use vltava_broker::config::BrokerConfig;
use vltava_host::task;
use vltava_metadata::ClusterImage;
use vltava_metadata::features::{self, SupportedFeatures};
use vltava_storage::LogDir;

/// The pause before a directory that is full is tried again.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// Runs until the quorum stops. It does not keep the directories locked.
pub async fn follow(
    config: Arc<BrokerConfig>,
    mut images: watch::Receiver<Arc<ClusterImage>>,
    directories: Vec<Weak<LogDir>>,
) {
    loop {
        let image = images.borrow().clone();
        announce(&config, &image);
        let levels = Arc::clone(&image.features);
        drop(image);
        while !record(&levels, directories.clone(), config.storage.disk_reserve_bytes).await {
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
        if images.wait_for(|image| image.features != levels).await.is_err() {
            return;
        }
    }
}

fn announce(config: &BrokerConfig, image: &ClusterImage) {
    info!(levels = ?image.features, "finalized feature levels");
    let pending = features::ALL.iter().filter(|feature| feature.level(image) < feature.max_level);
    let pending: Vec<&str> = pending.map(|feature| feature.name).collect();
    if !pending.is_empty() {
        let broker =
            config.listeners.first().map_or("BROKER:PORT".to_owned(), |listener| listener.advertised.to_string());
        warn!(
            "the upgrade is not finalized ({}); once every node runs this release, run \
             `vltava features upgrade --bootstrap-server {broker}`, after which rollback is impossible",
            pending.join(", ")
        );
    }
}

/// Returns false if a directory should be tried again.
async fn record(finalized: &BTreeMap<String, i16>, directories: Vec<Weak<LogDir>>, reserve_bytes: u64) -> bool {
    let storage_level = finalized.get(features::STORAGE_VERSION.name).copied().unwrap_or(0);
    // The first release rejects a directory with any recorded level, so the levels that it supports are not recorded.
    let mut levels = finalized.clone();
    levels.retain(|name, level| SupportedFeatures::first_release().check(name, *level).is_err());
    task::blocking(move || {
        let mut is_done = true;
        for directory in directories.iter().filter_map(Weak::upgrade) {
            if let Err(error) = directory.require_features(&levels) {
                warn!(log_dir = %directory.path().display(), %error, "cannot record the feature levels");
                is_done &= !error.is_full();
            } else if storage_level >= 1 {
                // Enable the journal only after the level is recorded, so that a release that would ignore the journal
                // rejects the directory.
                directory.journal().allow_large_files(storage_level >= 2);
                directory.journal().enable(reserve_bytes);
            }
        }
        is_done
    })
    .await
}
