//! The cluster's `min.insync.replicas`, and how it follows the brokers' properties files.
//!
//! The controller and every leader must agree on the value, and the files could differ. It is therefore a dynamic config
//! of the cluster, as in Kafka with ELR enabled. Brokers report their files' values in their heartbeats. A value on which
//! they all agree replaces a lower or an unset one, unless an operator has set that.

use super::configs::reevaluate_partitions;
use super::draft::Draft;
use crate::features::CONTROLLER_VERSION;
use crate::record::{ConfigResource, MetadataRecord};
use crate::replica_defaults::{MIN_INSYNC_REPLICAS, MinInsyncOrigin};

/// The `controller.version` from which the origin is recorded, and the value may be unset.
const FIRST_LEVEL: i16 = 6;

/// Stores the value of the first controller's file in a new cluster.
pub(super) fn on_formation(draft: &mut Draft<'_>) {
    let configured = draft.config.min_insync_replicas;
    if CONTROLLER_VERSION.level(&draft.image) < FIRST_LEVEL {
        return store(draft, configured.unwrap_or(1));
    }
    if let Some(value) = configured {
        store(draft, value);
    }
    draft.push(MetadataRecord::MinInsyncOrigin(MinInsyncOrigin::Files));
}

/// From now on the files do not count.
pub(super) fn on_set_by_operator(draft: &mut Draft<'_>) {
    let is_recorded = CONTROLLER_VERSION.level(&draft.image) >= FIRST_LEVEL;
    if is_recorded && draft.image.min_insync_origin != MinInsyncOrigin::Operator {
        draft.push(MetadataRecord::MinInsyncOrigin(MinInsyncOrigin::Operator));
    }
}

/// Applies the value on which the brokers' files agree.
pub(super) fn follow_files(draft: &mut Draft<'_>) {
    if CONTROLLER_VERSION.level(&draft.image) < FIRST_LEVEL {
        return;
    }
    let Some(agreed) = agreed_value(draft) else { return };
    let stored = draft.image.config(&ConfigResource::ClusterDefault, MIN_INSYNC_REPLICAS);
    let stored = stored.and_then(|value| value.trim().parse::<i32>().ok());
    match draft.image.min_insync_origin {
        MinInsyncOrigin::Operator => {}
        MinInsyncOrigin::Files => {
            if let Some(value) = agreed
                && stored.is_none_or(|stored| stored < value)
            {
                store(draft, value);
            }
        }
        origin @ (MinInsyncOrigin::Unknown | MinInsyncOrigin::Import) => {
            // Earlier releases stored 1 unasked. Any other value that differs from the files may be an operator's, and stays.
            let of_files = agreed.unwrap_or(1);
            let is_unasked = origin == MinInsyncOrigin::Unknown && stored == Some(1);
            let is_of_files = is_unasked || stored.is_none_or(|stored| stored == of_files);
            if is_of_files && stored != Some(of_files) {
                store(draft, of_files);
            }
            let origin = if is_of_files { MinInsyncOrigin::Files } else { MinInsyncOrigin::Operator };
            draft.push(MetadataRecord::MinInsyncOrigin(origin));
        }
    }
}

/// What all brokers' files have, which may be no value. `None` if they differ, or a broker is down or has not reported.
fn agreed_value(draft: &Draft<'_>) -> Option<Option<i32>> {
    // In a new cluster, another broker may register before the controller's own.
    if draft.config.local_node.is_some_and(|(id, _)| draft.image.broker(id).is_none()) {
        return None;
    }
    let brokers = draft.image.brokers.values().filter(|node| node.is_broker);
    let mut reports = brokers.map(|broker| draft.reported_min_insync_replicas(broker.broker_id));
    let first = reports.next()??;
    reports.all(|report| report == Some(first)).then_some(first)
}

fn store(draft: &mut Draft<'_>, value: i32) {
    draft.push(MetadataRecord::Config {
        resource: ConfigResource::ClusterDefault,
        name: MIN_INSYNC_REPLICAS.to_owned(),
        value: Some(value.to_string()),
    });
    reevaluate_partitions(draft, &ConfigResource::ClusterDefault);
}
