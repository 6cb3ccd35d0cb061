//! What a broker's registration says about the connections that carry its records (ADR 5).
//!
//! It follows the protocol's name in the entry of the inter-broker listener, as in `SSL key=… records=SSL`. Release 0.1.6
//! stores and replicates that text without reading it, so brokers can use it before any feature level is finalized.

use vltava_types::{BrokerId, SecurityProtocol};

use crate::features::SECURITY_VERSION;
use crate::{BrokerRegistration, ClusterImage, Endpoint};

const KEY: &str = " key=";
const RECORDS: &str = " records=";

/// A broker registers this if any of its listeners uses TLS or SASL.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordAccess<'a> {
    /// The name of the inter-broker listener.
    pub listener: &'a str,
    /// Identifies the broker's process to other brokers. It has no blank.
    pub public_key: &'a str,
    /// How records are served on that listener. `None` if they are served at [`BrokerRegistration::peer`].
    pub protocol: Option<SecurityProtocol>,
}

impl<'a> RecordAccess<'a> {
    #[must_use]
    pub fn of(broker: &'a BrokerRegistration) -> Option<Self> {
        broker.listeners.iter().find_map(|(listener, endpoint)| Self::parse(listener, &endpoint.security_protocol))
    }

    /// Adds this to the entry of the inter-broker listener.
    pub fn add_to(&self, endpoint: &mut Endpoint) {
        endpoint.security_protocol.extend([KEY, self.public_key]);
        if let Some(protocol) = self.protocol {
            endpoint.security_protocol.extend([RECORDS, protocol.name()]);
        }
    }

    fn parse(listener: &'a str, text: &'a str) -> Option<Self> {
        let (_, rest) = text.split_once(KEY)?;
        let (public_key, protocol) = rest.split_once(RECORDS).unwrap_or((rest, ""));
        Some(Self { listener, public_key, protocol: SecurityProtocol::from_name(protocol) })
    }
}

impl Endpoint {
    /// The protocol, without any [`RecordAccess`].
    #[must_use]
    pub fn protocol(&self) -> SecurityProtocol {
        self.security_protocol.split(' ').next().and_then(SecurityProtocol::from_name).unwrap_or_default()
    }
}

/// Whether every broker must pass the inter-broker listener's authentication. Until then one of release 0.1.6 may register
/// at any time, and gets records without it.
#[must_use]
pub fn is_enforced(image: &ClusterImage) -> bool {
    SECURITY_VERSION.level(image) >= 2
}

/// Whether broker `own_id` must serve records on a listener that is weaker than its inter-broker listener, because another
/// broker knows no other way. A fenced broker is in no ISR, and needs no records to be unfenced.
#[must_use]
pub fn needs_weak_listeners(image: &ClusterImage, own_id: BrokerId) -> bool {
    let mut others = image.live_brokers().filter(|broker| broker.broker_id != own_id);
    !is_enforced(image) && others.any(|broker| RecordAccess::of(broker).is_none())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use vltava_types::{BrokerEpoch, IncarnationId};

    use super::*;

    const ACCESS: RecordAccess<'static> =
        RecordAccess { listener: "INTERNAL", public_key: "a-_0", protocol: Some(SecurityProtocol::SaslSsl) };

    fn broker(id: i32, access: Option<RecordAccess<'_>>, fenced: bool) -> BrokerRegistration {
        let peer = Endpoint { host: "a".to_owned(), port: 1, security_protocol: "SSL".to_owned() };
        let mut internal = peer.clone();
        if let Some(access) = access {
            access.add_to(&mut internal);
        }
        BrokerRegistration {
            broker_id: BrokerId(id),
            broker_epoch: BrokerEpoch(1),
            incarnation_id: IncarnationId::from_random([1; 16]),
            listeners: [("EXTERNAL".to_owned(), peer.clone()), ("INTERNAL".to_owned(), internal)].into(),
            peer,
            rack: None,
            log_dirs: vec![],
            is_broker: true,
            fenced,
            in_controlled_shutdown: false,
        }
    }

    #[test]
    fn a_registration_keeps_the_access_and_the_protocol() {
        for access in [None, Some(ACCESS), Some(RecordAccess { protocol: None, ..ACCESS })] {
            let broker = broker(1, access, false);
            assert_eq!(RecordAccess::of(&broker), access);
            assert_eq!(broker.listeners["INTERNAL"].protocol(), SecurityProtocol::Ssl);
        }
    }

    #[test]
    fn only_another_unfenced_broker_without_a_key_needs_weak_listeners() {
        let needs = |level, broker: BrokerRegistration| {
            let mut image = ClusterImage::default();
            Arc::make_mut(&mut image.features).insert(SECURITY_VERSION.name.to_owned(), level);
            Arc::make_mut(&mut image.brokers).insert(broker.broker_id, Arc::new(broker));
            needs_weak_listeners(&image, BrokerId(1))
        };
        assert!(needs(1, broker(2, None, false)));
        assert!(!needs(2, broker(2, None, false)));
        assert!(!needs(1, broker(2, None, true)));
        assert!(!needs(1, broker(1, None, false)));
        assert!(!needs(1, broker(2, Some(ACCESS), false)));
    }
}
