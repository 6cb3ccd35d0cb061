//! A broker's requests to the controller, with the values that most tests leave alone.

use std::collections::BTreeMap;

use vltava_metadata::Endpoint;
use vltava_metadata::controller::{Heartbeat, LogEvidence, RegisterBroker};
use vltava_types::{BrokerEpoch, BrokerId, IncarnationId, MetadataOffset};

/// The first registration of a broker without listeners or log directories.
#[must_use]
pub fn register_broker(
    broker_id: BrokerId,
    cluster_id: &str,
    incarnation_id: IncarnationId,
    peer: Endpoint,
) -> RegisterBroker {
    RegisterBroker {
        broker_id,
        cluster_id: cluster_id.to_owned(),
        incarnation_id,
        listeners: BTreeMap::new(),
        peer,
        rack: None,
        log_dirs: vec![],
        is_broker: true,
        previous_broker_epoch: BrokerEpoch::NONE,
        last_broker_epoch: BrokerEpoch::NONE,
    }
}

/// The heartbeat of a broker that has applied all metadata and has nothing to report.
#[must_use]
pub fn heartbeat(broker_id: BrokerId, broker_epoch: BrokerEpoch) -> Heartbeat {
    Heartbeat {
        broker_id,
        broker_epoch,
        applied: MetadataOffset(i64::MAX),
        want_fence: false,
        want_shutdown: false,
        offline_log_dirs: vec![],
        offline_partitions: vec![],
        log_ends: vec![],
        evidence: LogEvidence::default(),
        sequence: 0,
        min_insync_replicas: None,
    }
}
