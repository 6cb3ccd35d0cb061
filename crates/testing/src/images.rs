//! Records from which tests build metadata images.

use std::collections::BTreeMap;

use vltava_metadata::{BrokerRegistration, Endpoint, MetadataRecord};
use vltava_types::{BrokerEpoch, BrokerId, IncarnationId};

/// Registers a broker without listeners or log directories, in broker epoch 1.
#[must_use]
pub fn registration(broker_id: i32, fenced: bool) -> MetadataRecord {
    MetadataRecord::RegisterBroker(BrokerRegistration {
        broker_id: BrokerId(broker_id),
        broker_epoch: BrokerEpoch(1),
        incarnation_id: IncarnationId::ZERO,
        listeners: BTreeMap::new(),
        peer: Endpoint { host: "a".to_owned(), port: 1, security_protocol: "PLAINTEXT".to_owned() },
        rack: None,
        log_dirs: vec![],
        is_broker: true,
        fenced,
        in_controlled_shutdown: false,
    })
}
