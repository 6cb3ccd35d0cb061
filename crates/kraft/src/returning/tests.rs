//! Plans for clusters that a test cannot stop in this state. `tests/mirror/test_return.py` starts Kafka on real ones.

use std::collections::BTreeMap;

use vltava_acl::AclBinding;
use vltava_metadata::ElectionState;
use vltava_metadata::controller::{Controller, ControllerConfig};
use vltava_metadata::quotas::{EntityName, IpQuota, QuotaEntity, QuotaKey, QuotaValue};
use vltava_metadata::scram::{ScramCredential, ScramMechanism};
use vltava_metadata::{BrokerRegistration, ClusterImage, Endpoint, MetadataRecord};
use vltava_replication::{EpochCache, EpochEntry};
use vltava_types::{
    BrokerEpoch, BrokerId, DirectoryId, IncarnationId, LeaderEpoch, MetadataOffset, Offset, PartitionEpoch,
    PartitionIndex, ProducerId, TimestampMs, TopicId, TopicPartition, Uuid,
};

use super::{Findings, Log, Node, Release, Stopped, metadata_end};
use crate::tests::leaderless;
use crate::{Options, Replay};

const ORDERS: TopicPartition = TopicPartition { topic_id: TopicId(Uuid([7; 16])), partition: PartitionIndex(0) };

struct Cluster {
    image: ClusterImage,
    nodes: BTreeMap<BrokerId, Node>,
    release: Release,
}

impl Cluster {
    /// Brokers 1 and 2 are in the ELR, and 3 is out of sync. Each log is the epoch of its records, and its end.
    fn with(logs: [(i32, i64); 3]) -> Self {
        let mut image = ClusterImage::default();
        image.replay_all(&Controller::new(ControllerConfig::default()).form_cluster(&image, "c"));
        (image.term, image.offset) = (3, MetadataOffset(40));
        let mut nodes = BTreeMap::new();
        for (id, (epoch, end_offset)) in (1..).zip(logs) {
            let broker_id = BrokerId(id);
            let broker_epoch = BrokerEpoch(100 + i64::from(id));
            let directory_id = DirectoryId(Uuid([id as u8; 16]));
            let peer = Endpoint { host: "h".to_owned(), port: 40_000, security_protocol: "SASL_SSL".to_owned() };
            image.replay(&MetadataRecord::RegisterBroker(BrokerRegistration {
                broker_id,
                broker_epoch,
                incarnation_id: IncarnationId(Uuid([9; 16])),
                listeners: [("CLIENTS".to_owned(), peer.clone())].into(),
                peer: Endpoint { port: 0, ..peer },
                rack: (id == 1).then(|| "a".to_owned()),
                log_dirs: vec![directory_id],
                is_broker: true,
                fenced: true,
                in_controlled_shutdown: false,
            }));
            let epochs = EpochCache::from_entries([EpochEntry { epoch: LeaderEpoch(epoch), start_offset: Offset(0) }]);
            let log = Log { directory_id, end_offset: Offset(end_offset), epochs, ..Log::default() };
            let directory_ids = vec![directory_id];
            let clean_epoch = Some(broker_epoch);
            nodes.insert(
                broker_id,
                Node { directory_ids, clean_epoch, logs: [(ORDERS, log)].into(), ..Node::default() },
            );
        }
        image.replay(&MetadataRecord::Topic { topic_id: ORDERS.topic_id, name: "orders".to_owned() });
        image.replay(&MetadataRecord::Partition(leaderless(ORDERS, &[3, 2, 1], &[], &[1, 2])));
        Self { image, nodes, release: Release::V4_4 }
    }

    fn node(&mut self, id: i32) -> &mut Node {
        self.nodes.get_mut(&BrokerId(id)).expect("it exists")
    }

    fn log(&mut self, id: i32) -> &mut Log {
        self.node(id).logs.get_mut(&ORDERS).expect("it exists")
    }

    /// The image that an import makes of the snapshot, or the refusals.
    fn round_trip(&self) -> Result<ClusterImage, String> {
        let stopped = Stopped {
            image: &self.image,
            voters: &self.nodes.keys().copied().collect(),
            nodes: &self.nodes,
            release: self.release,
            secret: "s",
            new_topic_id: TopicId(Uuid([8; 16])),
            now: TimestampMs(1),
        };
        let mut findings = Findings::default();
        let Some(plan) = stopped.plan(&mut findings) else { return Err(String::from_iter(findings.refusals)) };
        assert!(self.image.last_broker_epoch.0 < plan.snapshot_end.offset);
        let metadata = Replay::from_snapshot(plan.snapshot_end, &plan.snapshot).expect("it is readable").finish();
        let converted = metadata.convert(&Options { min_insync_replicas: 1, ..Options::default() });
        assert!(converted.refusals.is_empty(), "{:?}", converted.refusals);
        Ok(converted.image)
    }

    fn leader(&self) -> i32 {
        let image = self.round_trip().expect("nothing is refused");
        let partition = image.partition(ORDERS.topic_id, ORDERS.partition).expect("it carries over");
        assert_eq!((partition.leader_epoch, partition.partition_epoch), (LeaderEpoch(6), PartitionEpoch(9)));
        assert_eq!(partition.isr, Vec::from_iter(partition.leader));
        partition.leader.expect("it is named").0
    }

    #[track_caller]
    fn assert_refused(&self, cause: &str) {
        let refusals = self.round_trip().expect_err("it is refused");
        assert!(refusals.contains(cause), "{refusals}");
    }
}

#[test]
fn the_most_up_to_date_complete_replica_leads() {
    assert_eq!(Cluster::with([(4, 11), (4, 10), (4, 12)]).leader(), 1);
    assert_eq!(Cluster::with([(3, 11), (4, 10), (4, 12)]).leader(), 2);
    let mut cluster = Cluster::with([(4, 10), (4, 10), (4, 10)]);
    cluster.log(1).start_offset = Offset(3);
    assert_eq!(cluster.leader(), 1);
    cluster.node(1).logs.clear();
    assert_eq!(cluster.leader(), 2);
    cluster.node(2).logs.clear();
    cluster.assert_refused("no replica is known to have all records and deletions of orders-0");
}

#[test]
fn an_epoch_without_records_does_not_make_a_log_more_recent() {
    let mut cluster = Cluster::with([(4, 10), (4, 11), (4, 0)]);
    cluster.log(1).epochs.assign(LeaderEpoch(5), Offset(10));
    assert_eq!(cluster.leader(), 2);
}

#[test]
fn a_leader_that_has_missed_a_deletion_is_refused() {
    let mut cluster = Cluster::with([(4, 11), (4, 10), (4, 0)]);
    let mut state = ElectionState::default();
    state.deleted = Some((LeaderEpoch(5), (LeaderEpoch(4), Offset(6))));
    cluster.image.replay(&MetadataRecord::ElectionState { partition: ORDERS, state });
    cluster.assert_refused("all records and deletions of orders-0");
    cluster.log(1).start_offset = Offset(6);
    assert_eq!(cluster.leader(), 1);
}

#[test]
fn a_disk_or_a_metadata_log_of_another_time_is_refused() {
    let refused = |change: fn(&mut Cluster), cause| {
        let mut cluster = Cluster::with([(4, 10); 3]);
        change(&mut cluster);
        cluster.assert_refused(cause);
    };
    refused(|it| it.node(3).clean_epoch = Some(BrokerEpoch(20)), "broker 3 was not stopped cleanly");
    refused(|it| it.node(2).directory_ids.clear(), "broker 2 has used a log directory");
    refused(|it| _ = it.log(3).epochs.assign(LeaderEpoch(6), Offset(10)), "broker 3 has doubtful logs");
    let ahead = |it: &mut Cluster| {
        it.node(2).metadata_end = metadata_end(&it.image);
        it.node(2).metadata_end.offset += 1;
    };
    refused(ahead, "the metadata log of node 2");
}

#[test]
fn the_import_reads_back_what_the_snapshot_has() {
    let mut cluster = Cluster::with([(4, 10); 3]);
    let acl = |host| MetadataRecord::Acl(AclBinding::from_codes(2, "ord", 4, "User:é", host, 3, 2).expect("valid"));
    let quota = |user, client_id| MetadataRecord::ClientQuotas {
        entity: QuotaEntity { user, client_id },
        values: [(QuotaKey::ProducerByteRate, QuotaValue(1e6)), (QuotaKey::RequestPercentage, QuotaValue(0.5))].into(),
    };
    let credential = ScramCredential { salt: vec![1; 200], iterations: 4096, stored_key: vec![2], server_key: vec![3] };
    let user = "a".to_owned();
    let credential = Some(credential);
    cluster.image.replay_all(&[
        acl("*"),
        acl("10.0.0.0/8"),
        quota(EntityName::Default, EntityName::Named("c".repeat(300))),
        quota(EntityName::Absent, EntityName::Default),
        MetadataRecord::IpQuota(IpQuota::new(None, Some(7))),
        MetadataRecord::IpQuota(IpQuota::new("::1".parse().ok(), Some(9))),
        MetadataRecord::ScramCredential { user, mechanism: ScramMechanism::Sha512, credential },
        MetadataRecord::InitialUsersStored,
        MetadataRecord::ProducerIds { broker_id: BrokerId(1), broker_epoch: BrokerEpoch(1), next: ProducerId(1 << 40) },
    ]);
    let before = &cluster.image;
    let after = cluster.round_trip().expect("nothing is refused");
    assert_eq!((&before.brokers, &before.topic_ids), (&after.brokers, &after.topic_ids));
    assert_eq!((&before.acls, &before.scram_credentials), (&after.acls, &after.scram_credentials));
    assert_eq!((&before.client_quotas, before.next_producer_id), (&after.client_quotas, after.next_producer_id));
    cluster.release = Release::V4_3;
    cluster.assert_refused("the address blocks 10.0.0.0/8");
}

#[test]
fn a_release_is_named_with_or_without_its_patch() {
    let parsed = ["4.1", "4.4.0", "4.0", "4.10", "4.2.", "4"].map(|text| text.parse().ok());
    assert_eq!(parsed, [Some(Release::V4_1), Some(Release::V4_4), None, None, None, None]);
}
