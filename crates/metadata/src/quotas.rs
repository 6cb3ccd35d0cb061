//! Client quotas (KIP-546) as the cluster stores them, and which of them applies to a client. Brokers enforce them.

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;

use crate::map::ImageMap;

/// All quotas, by entity.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClientQuotas {
    /// Invariant: every entity has a value.
    entities: ImageMap<QuotaEntity, QuotaValues>,
    ips: ImageMap<Option<String>, u32>,
}

/// The limit on new connections from one address to each broker (KIP-612).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct IpQuota {
    /// In canonical form. `None` is the default, which each address without a quota of its own gets.
    pub address: Option<String>,
    /// Connections per second, at least 1. `None` removes the quota.
    pub rate: Option<u32>,
}

/// The quotas of one entity.
pub type QuotaValues = BTreeMap<QuotaKey, QuotaValue>;

/// The clients that a quota applies to. At least one of the two parts is present.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct QuotaEntity {
    pub user: EntityName,
    pub client_id: EntityName,
}

/// One part of an entity.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum EntityName {
    /// All names share the quota.
    Absent,
    /// Each name without a quota of its own gets this one.
    Default,
    Named(String),
}

/// What a quota limits, on each broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum QuotaKey {
    /// Bytes of Produce requests per second.
    ProducerByteRate,
    /// Bytes of Fetch responses per second.
    ConsumerByteRate,
    /// Time spent on requests, in percent of one thread.
    RequestPercentage,
    /// Partitions created or deleted per second (KIP-599).
    ControllerMutationRate,
}

/// A limit. Stored limits are finite and positive. Compared bit by bit.
#[derive(Clone, Copy, Debug)]
pub struct QuotaValue(pub f64);

/// The quota that applies to a client, and who shares it.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct ResolvedQuota {
    /// Finite and positive.
    pub limit: f64,
    /// Whether each user has a bucket of its own.
    pub by_user: bool,
    /// Whether each client id has a bucket of its own.
    pub by_client_id: bool,
}

impl ClientQuotas {
    /// The most specific quota for this key: the named user, then the default user, then no user; within each, the
    /// named client id, then the default one, then none. `user` is a principal's name, without its type.
    #[must_use]
    pub fn resolve(&self, key: QuotaKey, user: &str, client_id: &str) -> Option<ResolvedQuota> {
        if self.is_empty() {
            return None;
        }
        let candidates = |name: &str| [EntityName::Named(name.to_owned()), EntityName::Default, EntityName::Absent];
        let mut entity = QuotaEntity { user: EntityName::Absent, client_id: EntityName::Absent };
        for user in candidates(user) {
            entity.user = user;
            for client_id in candidates(client_id) {
                entity.client_id = client_id;
                if let Some(value) = self.get(&entity).and_then(|values| values.get(&key)) {
                    return Some(ResolvedQuota {
                        limit: value.0,
                        by_user: entity.user != EntityName::Absent,
                        by_client_id: entity.client_id != EntityName::Absent,
                    });
                }
            }
        }
        None
    }

    /// The quotas set on exactly this entity.
    #[must_use]
    pub fn get(&self, entity: &QuotaEntity) -> Option<&QuotaValues> {
        self.entities.get(entity)
    }

    /// Every entity that has a quota, in order.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&QuotaEntity, &QuotaValues)> {
        self.entities.iter()
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.entities.is_empty()
    }

    /// The connections per second that an address may open.
    #[must_use]
    pub fn connection_rate(&self, address: IpAddr) -> Option<u32> {
        self.ip_rate(&IpQuota::new(Some(address), None).address).or_else(|| self.ip_rate(&None))
    }

    /// The rate set on exactly this [`IpQuota::address`].
    #[must_use]
    pub fn ip_rate(&self, address: &Option<String>) -> Option<u32> {
        self.ips.get(address).copied()
    }

    /// The quotas of addresses, which [`Self::iter`] and [`Self::is_empty`] leave out.
    pub fn ips(&self) -> impl ExactSizeIterator<Item = IpQuota> {
        self.ips.iter().map(|(address, rate)| IpQuota { address: address.clone(), rate: Some(*rate) })
    }

    pub(crate) fn set_ip(&mut self, quota: &IpQuota) {
        if let Some(rate) = quota.rate {
            self.ips.insert(quota.address.clone(), rate);
        } else {
            self.ips.remove(&quota.address);
        }
    }

    pub(crate) fn set(&mut self, entity: &QuotaEntity, values: &QuotaValues) {
        if values.is_empty() {
            self.entities.remove(entity);
        } else {
            self.entities.insert(entity.clone(), values.clone());
        }
    }
}

impl IpQuota {
    /// Kafka's name of the quota.
    pub const KEY: &'static str = "connection_creation_rate";

    #[must_use]
    pub fn new(address: Option<IpAddr>, rate: Option<u32>) -> Self {
        Self { address: address.map(|address| address.to_canonical().to_string()), rate }
    }
}

impl QuotaEntity {
    /// Kafka's entity type for users.
    pub const USER: &'static str = "user";
    /// Kafka's entity type for client ids.
    pub const CLIENT_ID: &'static str = "client-id";

    /// The parts that are not absent, as entity type and name. The default has no name.
    pub fn parts(&self) -> impl Iterator<Item = (&'static str, Option<&str>)> {
        [(Self::USER, &self.user), (Self::CLIENT_ID, &self.client_id)].into_iter().filter_map(|(kind, name)| match name
        {
            EntityName::Absent => None,
            EntityName::Default => Some((kind, None)),
            EntityName::Named(name) => Some((kind, Some(name.as_str()))),
        })
    }
}

impl QuotaKey {
    pub const ALL: [Self; 4] =
        [Self::ProducerByteRate, Self::ConsumerByteRate, Self::RequestPercentage, Self::ControllerMutationRate];

    /// The key that Kafka calls `name`.
    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|key| key.name() == name)
    }

    /// Kafka's name.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::ProducerByteRate => "producer_byte_rate",
            Self::ConsumerByteRate => "consumer_byte_rate",
            Self::RequestPercentage => "request_percentage",
            Self::ControllerMutationRate => "controller_mutation_rate",
        }
    }
}

impl fmt::Display for QuotaKey {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.pad(self.name())
    }
}

impl PartialEq for QuotaValue {
    fn eq(&self, other: &Self) -> bool {
        self.0.to_bits() == other.0.to_bits()
    }
}

impl Eq for QuotaValue {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_most_specific_entity_with_the_key_applies() {
        use EntityName::{Absent, Default, Named};
        let alice = || Named("alice".to_owned());
        let app = || Named("app".to_owned());
        let precedence = [
            (alice(), app(), true, true),
            (alice(), Default, true, true),
            (alice(), Absent, true, false),
            (Default, app(), true, true),
            (Default, Default, true, true),
            (Default, Absent, true, false),
            (Absent, app(), false, true),
            (Absent, Default, false, true),
        ];
        let key = QuotaKey::ProducerByteRate;
        let mut quotas = ClientQuotas::default();
        let most_specific = QuotaEntity { user: alice(), client_id: app() };
        quotas.set(&most_specific, &[(QuotaKey::ConsumerByteRate, QuotaValue(99.0))].into());
        assert_eq!(quotas.resolve(key, "alice", "app"), None);
        for (limit, (user, client_id, by_user, by_client_id)) in (1..).map(f64::from).zip(precedence.into_iter().rev())
        {
            quotas.set(&QuotaEntity { user, client_id }, &[(key, QuotaValue(limit))].into());
            assert_eq!(quotas.resolve(key, "alice", "app"), Some(ResolvedQuota { limit, by_user, by_client_id }));
        }
        let limit = |user, client_id| quotas.resolve(key, user, client_id).map(|quota| quota.limit);
        assert_eq!([limit("alice", "other"), limit("bob", "app"), limit("bob", "")], [7.0, 5.0, 4.0].map(Some));
    }
}
