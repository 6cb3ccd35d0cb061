use std::collections::BTreeMap;

use super::*;
use crate::ClusterImage;
use crate::controller::remote::RemoteChange;
use crate::controller::tests::small_cluster;
use crate::controller::{Controller, ControllerConfig, TopicSelector};
use crate::remote::{Generation, StoreId};

const TOPIC: TopicId = TopicId(vltava_types::Uuid([77; 16]));
const PARTITION: TopicPartition = TopicPartition { topic_id: TOPIC, partition: PartitionIndex(0) };

struct Cluster {
    controller: Controller,
    image: ClusterImage,
}

impl Cluster {
    fn new() -> Self {
        let mut controller = Controller::new(ControllerConfig { has_remote_storage: true, ..Default::default() });
        let mut image = small_cluster(&mut controller);
        image.replay(&MetadataRecord::FeatureLevel { name: "remote.storage.version".into(), level: 1 });
        Self { controller, image }
    }

    /// Returns whether anything changed. Also checks that a snapshot rebuilds the result.
    fn change(&mut self, change: &RemoteChange) -> Result<bool, ErrorCode> {
        let decision = self.controller.change_remote(&self.image, change);
        self.image.replay_all(&decision.records);
        let mut rebuilt = ClusterImage::default();
        rebuilt.replay_all(&self.image.to_records());
        assert_eq!(rebuilt, self.image);
        decision.response.map(|_| !decision.records.is_empty()).map_err(|error| error.code)
    }

    fn begin(&mut self, edit: fn(&mut RestoreTopic)) -> Result<bool, ErrorCode> {
        let mut request = RestoreTopic {
            topic: CreateTopic {
                name: "t".into(),
                topic_id: TOPIC,
                partition_count: 1,
                replication_factor: 1,
                assignments: BTreeMap::new(),
                configs: [("remote.storage.enable".into(), "true".into())].into(),
                clamp_replication_factor: false,
            },
            source: RestoreSource { store_id: StoreId(1), generation: Generation(4) },
            offsets: vec![(Offset(10), Offset(20))],
            leader_epoch: LeaderEpoch(5),
            next_producer_id: ProducerId(9000),
            skips_damaged: false,
            validate_only: false,
        };
        edit(&mut request);
        self.change(&RemoteChange::BeginRestore(request.into()))
    }

    fn end(&mut self, epoch: i32, damage: Option<&str>) -> Result<bool, ErrorCode> {
        let leader = RemoteLeader { partition: PARTITION, generation: Generation(0), leader_epoch: LeaderEpoch(epoch) };
        self.change(&RemoteChange::EndRestore { leader, damage: damage.map(str::to_owned) })
    }
}

#[test]
fn restore_creates_its_topic_once_and_ends_with_it() {
    let mut cluster = Cluster::new();
    assert_eq!(cluster.begin(|request| request.validate_only = true), Ok(false));
    assert_eq!(cluster.begin(|request| request.topic.configs.clear()), Err(ErrorCode::InvalidConfig));
    assert_eq!([cluster.begin(|_| ()), cluster.begin(|_| ())], [Ok(true), Ok(false)]);
    assert_eq!(cluster.begin(|request| request.source.store_id = StoreId(2)), Err(ErrorCode::TopicAlreadyExists));
    assert_eq!(cluster.image.next_producer_id, ProducerId(9000));
    let deletion = cluster.controller.delete_topics(&cluster.image, &[TopicSelector::Name("t".into())]);
    cluster.image.replay_all(&deletion.records);
    assert!(cluster.image.remote.restores.is_empty());
}

#[test]
fn only_the_current_attempt_finishes_a_restore() {
    let mut cluster = Cluster::new();
    let resume = RemoteChange::ResumeRestore { topic_id: TOPIC, skips_damaged: true };
    cluster.begin(|_| ()).unwrap();
    assert_eq!([cluster.end(5, Some("corrupt")), cluster.end(6, None)], [Ok(true), Ok(false)]);
    assert_eq!(cluster.change(&resume), Ok(true));
    assert_eq!(cluster.end(5, Some("corrupt")), Err(ErrorCode::NotLeaderOrFollower));
    assert_eq!([cluster.end(7, None), cluster.change(&resume)], [Ok(true), Ok(false)]);
    let RestoreState::Finished { leader_epoch, missing, .. } = &cluster.image.remote.restores[&PARTITION].state else {
        panic!("the restore is not finished");
    };
    assert_eq!(*leader_epoch, cluster.image.partition(TOPIC, PartitionIndex(0)).unwrap().leader_epoch);
    assert_eq!(*missing, [(Offset(10), Offset(20))]);
}

#[test]
fn a_resumed_restore_keeps_the_epoch_of_a_partition_that_awaits_its_first_election() {
    let mut cluster = Cluster::new();
    cluster.begin(|_| ()).unwrap();
    cluster.image = crate::recovery::Recovery::default().image(&cluster.image).unwrap();
    let epoch = |cluster: &Cluster| cluster.image.partition(TOPIC, PARTITION.partition).unwrap().leader_epoch;
    let before = epoch(&cluster);
    let resume = RemoteChange::ResumeRestore { topic_id: TOPIC, skips_damaged: true };
    let records = cluster.controller.change_remote(&cluster.image, &resume).records;
    cluster.image.replay_all(&records);
    assert_eq!((records.is_empty(), epoch(&cluster)), (false, before));
}
