use vltava_acl::{Operation, PatternType, Permission, ResourceType};
use vltava_types::PartitionIndex;

use super::*;
use crate::controller::tests::small_cluster;
use crate::controller::{AlterConfigs, ConfigOperation, ControllerConfig, TopicSelector};
use crate::mirrors::SourceConfig;
use crate::record::ConfigResource;

const FROZEN: Phase = Phase::Frozen { attempt: 1 };

/// A cluster with its own topic `a`, and mirror `m` of topic `t`.
struct Cluster {
    controller: Controller,
    image: ClusterImage,
}

impl Cluster {
    fn new() -> Self {
        let mut controller = Controller::new(ControllerConfig::default());
        let mut cluster = Self { image: small_cluster(&mut controller), controller };
        for feature in crate::features::ALL {
            let name = feature.name.to_owned();
            let level = feature.max_level;
            cluster.image.replay(&MetadataRecord::FeatureLevel { name, level });
        }
        let source_config = SourceConfig { values: [("sasl.password".into(), "hunter2".into())].into() };
        cluster.change(MirrorChange::Create(MirrorSettings { source_config, ..Default::default() }.into())).unwrap();
        assert_eq!(cluster.follow("t", 9, 1), []);
        cluster
    }

    /// Also checks that a snapshot rebuilds the result.
    fn change(&mut self, change: MirrorChange) -> Result<Vec<(String, String)>, String> {
        let decision = self.controller.change_mirror(&self.image, "m", &change);
        self.image.replay_all(&decision.records);
        let mut rebuilt = ClusterImage::default();
        rebuilt.replay_all(&self.image.to_records());
        assert_eq!(rebuilt, self.image);
        decision.response.map(|changed| changed.skipped).map_err(|error| error.message)
    }

    fn follow(&mut self, name: &str, source_id: u8, partition_count: i32) -> Vec<(String, String)> {
        let topic = SourceTopic {
            name: name.to_owned(),
            source_topic_id: TopicId::from_random([source_id; 16]),
            topic_id: TopicId::from_random([name.as_bytes()[0]; 16]),
            partition_count,
            replication_factor: 3,
            configs: [("retention.ms".into(), "-1".into())].into(),
        };
        self.change(MirrorChange::FollowTopics(vec![topic])).unwrap()
    }

    fn set_phase(&mut self, phase: Phase) -> bool {
        self.change(MirrorChange::SetPhase { topics: vec!["t".into()], phase }).is_ok()
    }

    fn promote(&mut self, phase: Phase, finishes_mirror: bool) -> bool {
        self.change(MirrorChange::Promote { topics: vec![("t".into(), vec![Offset(7)])], phase, finishes_mirror })
            .is_ok()
    }

    fn id(&self) -> TopicId {
        self.image.topic_id("t").unwrap()
    }
}

#[test]
fn an_existing_topic_is_never_changed() {
    let mut cluster = Cluster::new();
    let before = cluster.image.clone();
    assert_eq!(cluster.follow("a", 9, 5), [("a".into(), "a topic of this name already exists here".into())]);
    assert_eq!(cluster.image, before);
}

#[test]
fn partitions_are_added_only_from_the_same_source_topic() {
    let mut cluster = Cluster::new();
    cluster.follow("t", 9, 2);
    cluster.follow("t", 8, 5);
    assert_eq!(cluster.image.topic_by_name("t").unwrap().partitions.len(), 2);
}

#[test]
fn only_the_attempt_that_froze_a_topic_promotes_it() {
    let mut cluster = Cluster::new();
    assert!(!cluster.promote(Phase::Mirroring, false));
    assert!(cluster.set_phase(FROZEN) && cluster.set_phase(Phase::Frozen { attempt: 2 }));
    assert!(!cluster.promote(FROZEN, false));
    assert!(cluster.image.mirrors.check_writable(cluster.id()).is_err());
    assert!(cluster.set_phase(FROZEN) && cluster.promote(FROZEN, true) && cluster.promote(FROZEN, true));
    assert_eq!(cluster.image.mirrors.check_writable(cluster.id()), Ok(()));
    assert_eq!(settings_of(&cluster.image, "m").unwrap().source_config, SourceConfig::default());
}

#[test]
fn mirroring_cannot_resume_after_transactions_were_aborted() {
    let mut cluster = Cluster::new();
    assert!(cluster.set_phase(Phase::Aborting));
    assert!(!cluster.set_phase(Phase::Mirroring));
    cluster.change(MirrorChange::Resume).unwrap();
    assert!(cluster.promote(Phase::Aborting, false));
}

#[test]
fn a_deleted_topic_is_copied_again_unless_it_was_promoted() {
    for is_promoted in [false, true] {
        let mut cluster = Cluster::new();
        assert!(!is_promoted || (cluster.set_phase(FROZEN) && cluster.promote(FROZEN, false)));
        let deletion = cluster.controller.delete_topics(&cluster.image, &[TopicSelector::Name("t".into())]);
        cluster.image.replay_all(&deletion.records);
        cluster.follow("t", 9, 1);
        assert_eq!(cluster.image.topic_id("t").is_none(), is_promoted);
        assert_eq!(cluster.change(MirrorChange::Delete).is_ok(), is_promoted);
    }
}

#[test]
fn a_stop_needs_the_current_leader_and_lasts_until_the_mirror_is_resumed() {
    let mut cluster = Cluster::new();
    let partition = TopicPartition { topic_id: cluster.id(), partition: PartitionIndex(0) };
    let stopped = Some(PartitionFlag::Stopped { reason: "truncated".into(), is_prefix: false });
    for (change, expected) in [
        (MirrorChange::Flag(vec![(partition, LeaderEpoch(7), stopped.clone())]), None),
        (MirrorChange::Flag(vec![(partition, LeaderEpoch(0), stopped.clone())]), stopped.clone()),
        (MirrorChange::Flag(vec![(partition, LeaderEpoch(0), None)]), stopped),
        (MirrorChange::Resume, Some(PartitionFlag::Suspect)),
        (MirrorChange::Flag(vec![(partition, LeaderEpoch(0), None)]), None),
    ] {
        cluster.change(change).unwrap();
        assert_eq!(cluster.image.mirrors.flags.get(&partition), expected.as_ref());
    }
}

#[test]
fn only_local_configs_can_be_set_and_they_are_kept() {
    let mut cluster = Cluster::new();
    let resource = ConfigResource::Topic(cluster.id());
    for (name, value, expected) in [("retention.ms", "5", "-1"), ("vltava.durability", "page-cache", "page-cache")] {
        let resources = vec![(resource.clone(), vec![ConfigOperation::Set { name: name.into(), value: value.into() }])];
        let request = AlterConfigs { resources, replace_all: false, validate_only: false };
        let decision = cluster.controller.alter_configs(&cluster.image, &request);
        assert_eq!(decision.response[0].1.is_ok(), value == expected);
        cluster.image.replay_all(&decision.records);
        cluster.follow("t", 9, 1);
        assert_eq!(cluster.image.config(&resource, name), Some(expected));
    }
}

#[test]
fn only_copied_acls_are_removed() {
    let [local, copied] = ["User:local", "User:copied"].map(|principal| AclBinding {
        resource_type: ResourceType::Topic,
        pattern_type: PatternType::Literal,
        resource_name: "t".into(),
        principal: principal.into(),
        host: "*".into(),
        operation: Operation::Read,
        permission: Permission::Allow,
    });
    let mut cluster = Cluster::new();
    cluster.image.replay(&MetadataRecord::Acl(local.clone()));
    for is_on_source in [true, false] {
        let acls = vec![(local.clone(), is_on_source), (copied.clone(), is_on_source)];
        cluster.change(MirrorChange::FollowSecurity { acls, quotas: vec![] }).unwrap();
        assert_eq!([&local, &copied].map(|acl| cluster.image.acls.contains(acl)), [true, is_on_source]);
    }
}

#[test]
fn credentials_are_not_printed() {
    assert!(!format!("{:?}", Cluster::new().image).contains("hunter2"));
}

#[test]
fn nothing_is_recorded_below_the_feature_level() {
    let mut cluster = Cluster::new();
    cluster.image.replay(&MetadataRecord::FeatureLevel { name: MIRROR_VERSION.name.into(), level: 0 });
    assert!(cluster.change(MirrorChange::Resume).unwrap_err().contains("vltava features upgrade"));
}

#[test]
fn a_new_cleanup_policy_needs_verification() {
    let mut cluster = Cluster::new();
    let resource = ConfigResource::Topic(cluster.id());
    let value = Some("compact".to_owned());
    cluster.image.replay(&MetadataRecord::Config { resource, name: "cleanup.policy".into(), value });
    cluster.follow("t", 9, 1);
    assert_eq!(cluster.image.mirrors.flags.values().collect::<Vec<_>>(), [&PartitionFlag::Unverified]);
}

#[test]
fn a_pause_does_not_allow_more_compaction() {
    let mut cluster = Cluster::new();
    let before = Box::new(settings_of(&cluster.image, "m").unwrap().clone());
    let after = MirrorSettings { is_paused: true, ..*before.clone() }.into();
    cluster.change(MirrorChange::Update { before, after }).unwrap();
    let is_allowed = |name: &str| {
        let resource = ConfigResource::Topic(cluster.id());
        let operation = ConfigOperation::Delete { name: name.into() };
        check_configs_alterable(&cluster.image, &resource, &[operation], false).is_ok()
    };
    assert_eq!(["min.insync.replicas", "min.compaction.lag.ms"].map(is_allowed), [true, false]);
}

#[test]
fn what_a_mirror_may_leave_behind_is_recorded_from_level_2_on() {
    let mut cluster = Cluster::new();
    let kinds = vec!["schemas".to_owned()];
    cluster.change(MirrorChange::LeaveBehind(kinds.clone())).unwrap();
    assert_eq!(cluster.image.mirrors.by_name["m"].leaves_behind, kinds);
    cluster.image.replay(&MetadataRecord::FeatureLevel { name: MIRROR_VERSION.name.into(), level: 1 });
    assert!(cluster.change(MirrorChange::LeaveBehind(vec![])).unwrap_err().contains("mirror.version 2"));
}
