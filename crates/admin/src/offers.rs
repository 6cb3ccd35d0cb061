//! Decides which changes are worth offering: those that the brokers would not refuse whatever the input.
//!
//! This is no access control. A fact that the user may not read counts in favour of the change.

use std::collections::BTreeMap;

use vltava_acl::Operation;
use vltava_metadata::ConfigResource;
use vltava_metadata::configs::Ignored;
use vltava_metadata::controller::is_broker_config_settable;
use vltava_metadata::controller::mirrors::is_config_alterable;
use vltava_metadata::features::{Feature, MIRROR_VERSION, SECURITY_VERSION, SHARE_VERSION};
use vltava_types::BrokerId;

use crate::mirrors::messages::Phase;
use crate::mirrors::status::{MirrorStatus, State};

const CLEANUP_POLICY: &str = "cleanup.policy";

/// The `authorized_operations` of a response.
#[derive(Clone, Copy, Debug, Default)]
pub struct Rights(pub i32);

/// What one user knows of the cluster.
#[derive(Debug)]
pub struct Cluster {
    pub rights: Rights,
    /// The finalized level of each enabled feature.
    pub features: BTreeMap<String, i16>,
}

/// What one user knows of a topic.
#[derive(Debug)]
pub struct Topic {
    pub rights: Rights,
    pub is_internal: bool,
    /// It stores the schemas of this cluster's registry.
    pub is_registry: bool,
    /// The mirror that keeps it read-only.
    pub mirror: Option<MirrorStatus>,
    pub configs: BTreeMap<String, String>,
    /// The brokers' `delete.topic.enable`.
    pub is_deletion_enabled: bool,
}

/// Whether a broker config can be set for this broker, or with `None` for all brokers.
#[must_use]
pub fn can_set_broker_config(broker: Option<i32>, name: &str) -> bool {
    let resource = broker.map_or(ConfigResource::ClusterDefault, |id| ConfigResource::Broker(BrokerId(id)));
    is_broker_config_settable(&resource, name) && Ignored::of(&resource, name) != Some(Ignored::NotPerBroker)
}

/// Whether a mirror is paused, or has a partition that waits for a resumption. Nothing undoes a forced promotion.
#[must_use]
pub fn can_resume(mirror: &MirrorStatus) -> bool {
    let mut resumable = mirror.partitions.iter().filter(|partition| partition.phase != Phase::Aborting);
    mirror.is_paused || resumable.any(|partition| matches!(partition.state, State::Stopped | State::Promoting))
}

impl Rights {
    const OMITTED: i32 = i32::MIN;

    #[must_use]
    pub fn allow(self, operation: Operation) -> bool {
        self.0 == Self::OMITTED || self.0 & Operation::bit_field([operation]) != 0
    }
}

impl Cluster {
    #[must_use]
    pub fn can_create_queues(&self) -> bool {
        self.has(&SHARE_VERSION)
    }

    #[must_use]
    pub fn can_change_mirrors(&self) -> bool {
        self.rights.allow(Operation::Alter) && self.has(&MIRROR_VERSION)
    }

    /// ACLs and SCRAM users.
    #[must_use]
    pub fn can_change_security(&self) -> bool {
        self.rights.allow(Operation::Alter) && self.has(&SECURITY_VERSION)
    }

    fn has(&self, feature: &Feature) -> bool {
        self.features.get(feature.name).is_some_and(|level| *level >= 1)
    }
}

impl Topic {
    #[must_use]
    pub fn can_produce(&self) -> bool {
        self.rights.allow(Operation::Write) && self.is_written_by_clients()
    }

    #[must_use]
    pub fn needs_keys(&self) -> bool {
        self.configs.get(CLEANUP_POLICY).is_some_and(|policy| policy.contains("compact"))
    }

    #[must_use]
    pub fn can_purge(&self) -> bool {
        let deletes = self.configs.get(CLEANUP_POLICY).is_none_or(|policy| policy.contains("delete"));
        self.rights.allow(Operation::Delete) && self.is_written_by_clients() && deletes
    }

    #[must_use]
    pub fn can_add_partitions(&self) -> bool {
        self.rights.allow(Operation::Alter) && self.is_written_by_clients()
    }

    #[must_use]
    pub fn can_delete(&self) -> bool {
        let deletable = self.configs.get(crate::schemas::DELETABLE);
        let is_protected = self.is_registry && !deletable.is_some_and(|value| value.eq_ignore_ascii_case("true"));
        self.rights.allow(Operation::Delete) && self.is_deletion_enabled && !self.is_internal && !is_protected
    }

    #[must_use]
    pub fn can_configure(&self, config: &str) -> bool {
        let is_required = self.is_registry
            && config == CLEANUP_POLICY
            && self.configs.get(config).is_some_and(|policy| policy == "compact");
        self.rights.allow(Operation::AlterConfigs)
            && !is_required
            && self.mirror.as_ref().is_none_or(|mirror| is_config_alterable(config, mirror.is_paused))
    }

    const fn is_written_by_clients(&self) -> bool {
        !self.is_internal && !self.is_registry && self.mirror.is_none()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mirrors::status::PartitionStatus;

    #[test]
    fn only_a_promotion_without_force_can_be_resumed() {
        let resumes = |phase| {
            let partition = PartitionStatus { phase, state: State::Promoting, ..PartitionStatus::default() };
            can_resume(&MirrorStatus { partitions: vec![partition], ..MirrorStatus::default() })
        };
        assert_eq!([Phase::Frozen { attempt: 1 }, Phase::Aborting].map(resumes), [true, false]);
    }
}
