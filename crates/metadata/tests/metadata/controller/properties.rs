//! Properties that hold for any sequence of events: images keep their invariants, and an electable replica holds every
//! committed record.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use vltava_metadata::controller::{
    AlterConfigs, AlterPartition, AlterPartitions, ConfigOperation, ControllerConfig, ControllerRequest,
    ControllerResponse, CreatePartitionsTopic, CreateTopic, CreateTopics, ElectionType, Heartbeat, LogEnd, LogEvidence,
    LogHistory, Reassignment, TopicSelector,
};
use vltava_metadata::{ClusterImage, ConfigResource, MetadataRecord};
use vltava_types::{
    BrokerEpoch, BrokerId, DirectoryId, IncarnationId, LeaderEpoch, Offset, PartitionIndex, TopicId, TopicPartition,
};

use crate::controller::world::{World, registration};

const BROKERS: i32 = 4;

/// One event. Its numbers select the affected broker or partition.
#[derive(Clone, Copy, Debug)]
enum Event {
    Start {
        broker: i32,
        how: Restart,
    },
    Heartbeat {
        broker: i32,
        shutdown: bool,
        fence: bool,
    },
    Down {
        broker: i32,
    },
    /// All brokers lose power, and come back one after another.
    PowerLoss {
        first: i32,
    },
    FailLog {
        broker: i32,
        partition: usize,
    },
    Unregister {
        broker: i32,
    },
    Wait {
        ms: i64,
    },
    NewController,
    Create {
        partitions: i32,
        replication_factor: i16,
        min_isr: i32,
    },
    Expand {
        partition: usize,
    },
    Delete {
        partition: usize,
    },
    SetMinIsr {
        partition: usize,
        min_isr: i32,
    },
    AllowUnclean {
        partition: usize,
        allowed: bool,
    },
    Elect {
        partition: usize,
        unclean: bool,
    },
    Reassign {
        partition: usize,
        first: i32,
        count: i32,
    },
    Cancel {
        partition: usize,
    },
    /// The leader appends a record.
    Append {
        partition: usize,
    },
    /// A follower copies the leader's log.
    Replicate {
        partition: usize,
        broker: i32,
    },
    /// The leader proposes an ISR without the broker, or with it if it has caught up.
    Propose {
        partition: usize,
        broker: i32,
        stale: bool,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Restart {
    Clean,
    Unclean,
    Wiped,
}

/// The faults that a run may contain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Faults {
    /// All faults.
    Anything,
    /// No fault that is known to lose records: no wiped disk and no unclean election.
    NothingLost,
    /// Like `NothingLost`, but an unclean shutdown truncates broker 1's logs, even where they were flushed. Every
    /// committed record has at least two copies.
    OneBadDisk,
    /// Like `OneBadDisk`, but one copy is enough, and it may be on the bad disk. No broker is absent for long.
    BadDiskAlone,
}

impl Faults {
    const fn has_bad_disk(self) -> bool {
        matches!(self, Self::OneBadDisk | Self::BadDiskAlone)
    }
}

const BAD_DISK: BrokerId = BrokerId(1);

fn event(faults: Faults) -> impl Strategy<Value = Event> {
    let anything = faults == Faults::Anything;
    let copies = if faults == Faults::OneBadDisk { 2 } else { 1 };
    let failing = if faults.has_bad_disk() { 1..=1 } else { 1..=BROKERS };
    let longest_ms = if faults == Faults::BadDiskAlone { 1400 } else { 400_000 };
    let broker = 1..=BROKERS;
    let partition = 0..64usize;
    let restart = prop_oneof![
        3 => Just(Restart::Clean),
        3 => Just(Restart::Unclean),
        1 => Just(if anything { Restart::Wiped } else { Restart::Clean }),
    ];
    prop_oneof![
        12 => (broker.clone(), restart).prop_map(|(broker, how)| Event::Start { broker, how }),
        16 => (broker.clone(), prop::bool::weighted(0.1), prop::bool::weighted(0.05))
            .prop_map(|(broker, shutdown, fence)| Event::Heartbeat { broker, shutdown, fence }),
        6 => broker.clone().prop_map(|broker| Event::Down { broker }),
        3 => broker.clone().prop_map(|first| Event::PowerLoss { first }),
        2 => (failing, partition.clone()).prop_map(|(broker, partition)| Event::FailLog { broker, partition }),
        1 => broker.clone().prop_map(|broker| Event::Unregister { broker }),
        6 => prop_oneof![Just(100i64), Just(1400), Just(3000), Just(400_000)]
            .prop_map(move |ms| Event::Wait { ms: ms.min(longest_ms) }),
        1 => Just(Event::NewController),
        4 => (1..4i32, copies..4i16, i32::from(copies)..4).prop_map(|(partitions, replication_factor, min_isr)| {
            Event::Create { partitions, replication_factor, min_isr }
        }),
        1 => partition.clone().prop_map(|partition| Event::Expand { partition }),
        1 => partition.clone().prop_map(|partition| Event::Delete { partition }),
        2 => (partition.clone(), i32::from(copies)..4).prop_map(|(partition, min_isr)| Event::SetMinIsr { partition, min_isr }),
        1 => (partition.clone(), any::<bool>()).prop_map(move |(partition, allowed)| {
            Event::AllowUnclean { partition, allowed: allowed && anything }
        }),
        3 => (partition.clone(), any::<bool>()).prop_map(move |(partition, unclean)| {
            Event::Elect { partition, unclean: unclean && anything }
        }),
        4 => (partition.clone(), broker.clone(), i32::from(copies)..=BROKERS)
            .prop_map(|(partition, first, count)| Event::Reassign { partition, first, count }),
        2 => partition.clone().prop_map(|partition| Event::Cancel { partition }),
        16 => partition.clone().prop_map(|partition| Event::Append { partition }),
        30 => (partition.clone(), broker.clone())
            .prop_map(|(partition, broker)| Event::Replicate { partition, broker }),
        16 => (partition, broker, prop::bool::weighted(0.1))
            .prop_map(|(partition, broker, stale)| Event::Propose { partition, broker, stale }),
    ]
}

/// A cluster whose brokers keep minimal logs of record numbers.
struct Cluster {
    world: World,
    runs: BTreeMap<BrokerId, u8>,
    /// The log of each replica.
    logs: BTreeMap<(TopicPartition, BrokerId), Vec<u32>>,
    /// The records that have ever been below a high watermark.
    committed: BTreeMap<TopicPartition, Vec<u32>>,
    /// The leader epochs of records.
    epochs: BTreeMap<u32, LeaderEpoch>,
    has_bad_disk: bool,
    /// The replicas that recovery has truncated, and that have not been in sync since.
    truncated: BTreeSet<(TopicPartition, BrokerId)>,
    next_record: u32,
    next_topic: u8,
}

impl Cluster {
    fn new(faults: Faults) -> Self {
        let mut cluster = Self {
            world: World::new(ControllerConfig::default()),
            runs: BTreeMap::new(),
            logs: BTreeMap::new(),
            committed: BTreeMap::new(),
            epochs: BTreeMap::new(),
            has_bad_disk: faults.has_bad_disk(),
            truncated: BTreeSet::new(),
            next_record: 0,
            next_topic: 0,
        };
        for broker in 1..=BROKERS {
            cluster.apply(Event::Start { broker, how: Restart::Unclean });
            cluster.apply(Event::Heartbeat { broker, shutdown: false, fence: false });
        }
        cluster.apply(Event::Create { partitions: 2, replication_factor: 3, min_isr: 2 });
        cluster
    }

    fn pick(&self, partition: usize) -> Option<TopicPartition> {
        let all: Vec<TopicPartition> = self.world.image.partitions().map(|(partition, _)| partition).collect();
        (!all.is_empty()).then(|| all[partition % all.len()])
    }

    fn epoch(&self, broker: BrokerId) -> BrokerEpoch {
        self.world.image.broker(broker).map_or(BrokerEpoch::NONE, |broker| broker.broker_epoch)
    }

    fn leader_log(&self, partition: TopicPartition) -> Option<(BrokerId, Vec<u32>)> {
        let leader = self.world.partition(partition).leader?;
        Some((leader, self.logs.get(&(partition, leader)).cloned().unwrap_or_default()))
    }

    fn apply(&mut self, event: Event) {
        match event {
            Event::Start { broker, how } => self.start(BrokerId(broker), how),
            Event::Heartbeat { broker, shutdown, fence } => {
                let flags = [("shutdown", shutdown), ("fence", fence)];
                let flags: Vec<&str> = flags.into_iter().filter(|(_, set)| *set).map(|(flag, _)| flag).collect();
                self.world.heartbeat(BrokerId(broker), &flags);
                self.report_log_ends(BrokerId(broker));
            }
            Event::Down { broker } => self.stop(BrokerId(broker)),
            Event::PowerLoss { first } => {
                let brokers = (0..BROKERS).map(|step| BrokerId((first + step) % BROKERS + 1));
                brokers.clone().for_each(|broker| self.stop(broker));
                for broker in brokers {
                    self.start(broker, Restart::Unclean);
                    self.world.heartbeat(broker, &[]);
                    self.report_log_ends(broker);
                }
            }
            Event::FailLog { broker, partition } => {
                let Some(partition) = self.pick(partition) else { return };
                let broker_id = BrokerId(broker);
                self.world.call(&ControllerRequest::Heartbeat(Heartbeat {
                    broker_id,
                    broker_epoch: self.epoch(broker_id),
                    applied: self.world.image.offset,
                    want_fence: false,
                    want_shutdown: false,
                    offline_log_dirs: vec![],
                    offline_partitions: vec![partition],
                    log_ends: vec![],
                    evidence: Default::default(),
                    sequence: 0,
                    min_insync_replicas: None,
                }));
            }
            Event::Unregister { broker } => {
                self.world.call(&ControllerRequest::UnregisterBroker { broker_id: BrokerId(broker) });
            }
            Event::Wait { ms } => {
                self.world.now_ms += ms;
                self.world.tick();
                self.world.tick();
            }
            Event::NewController => self.world.elect_controller(),
            Event::Create { partitions, replication_factor, min_isr } => {
                self.next_topic = self.next_topic.wrapping_add(1);
                let topic = CreateTopic {
                    name: format!("topic-{}", self.next_topic % 4),
                    topic_id: TopicId::from_random([self.next_topic; 16]),
                    partition_count: partitions,
                    replication_factor,
                    assignments: BTreeMap::new(),
                    configs: BTreeMap::from([("min.insync.replicas".to_owned(), min_isr.to_string())]),
                    clamp_replication_factor: false,
                };
                let request = CreateTopics { topics: vec![topic], validate_only: false };
                self.world.call(&ControllerRequest::CreateTopics(request));
            }
            Event::Expand { partition } => {
                let Some(partition) = self.pick(partition) else { return };
                let topic = self.world.image.topic(partition.topic_id).expect("the topic was just picked");
                let count = i32::try_from(topic.partitions.len()).expect("few") + 1;
                let topics = vec![CreatePartitionsTopic { name: topic.name.clone(), count, assignments: None }];
                self.world.call(&ControllerRequest::CreatePartitions { topics, validate_only: false });
            }
            Event::Delete { partition } => {
                let Some(partition) = self.pick(partition) else { return };
                let topics = vec![TopicSelector::Id(partition.topic_id)];
                self.world.call(&ControllerRequest::DeleteTopics { topics });
            }
            Event::SetMinIsr { partition, min_isr } => {
                self.configure(partition, "min.insync.replicas", &min_isr.to_string());
            }
            Event::AllowUnclean { partition, allowed } => {
                self.configure(partition, "unclean.leader.election.enable", &allowed.to_string());
            }
            Event::Elect { partition, unclean } => {
                let Some(partition) = self.pick(partition) else { return };
                let election_type = if unclean { ElectionType::Unclean } else { ElectionType::Preferred };
                self.world.call(&ControllerRequest::ElectLeaders { election_type, partitions: Some(vec![partition]) });
            }
            Event::Reassign { partition, first, count } => {
                let replicas = (0..count).map(|step| BrokerId((first + step) % BROKERS + 1)).collect();
                self.reassign(partition, Some(replicas));
            }
            // Reverting to out-of-sync replicas leaves committed records on fewer than `min.insync.replicas` replicas.
            Event::Cancel { .. } if self.has_bad_disk => {}
            Event::Cancel { partition } => self.reassign(partition, None),
            Event::Append { partition } => {
                let Some((partition, leader)) = self
                    .pick(partition)
                    .and_then(|partition| Some((partition, self.world.partition(partition).leader?)))
                else {
                    return;
                };
                self.next_record += 1;
                self.epochs.insert(self.next_record, self.world.partition(partition).leader_epoch);
                self.logs.entry((partition, leader)).or_default().push(self.next_record);
                self.advance(partition);
            }
            Event::Replicate { partition, broker } => {
                let Some(partition) = self.pick(partition) else { return };
                let Some((_, log)) = self.leader_log(partition) else { return };
                let broker = BrokerId(broker);
                if self.world.partition(partition).replicas.contains(&broker) && self.world.image.is_live(broker) {
                    self.logs.insert((partition, broker), log);
                    if self.world.image.elections.get(&partition).is_some_and(|it| it.overruled.contains(&broker)) {
                        let topic = self.world.image.topic_name(partition.topic_id).expect("the topic was just picked");
                        self.world.heartbeat(broker, &[&format!("match={topic}-{}", partition.partition)]);
                    }
                    self.advance(partition);
                }
            }
            Event::Propose { partition, broker, stale } => self.propose(partition, BrokerId(broker), stale),
        }
        let image = &self.world.image;
        let is_in_sync = |(id, broker): &(TopicPartition, BrokerId)| {
            image.partition(id.topic_id, id.partition).is_some_and(|partition| partition.isr.contains(broker))
        };
        self.truncated.retain(|replica| !is_in_sync(replica));
    }

    fn stop(&mut self, broker_id: BrokerId) {
        let epoch = self.epoch(broker_id);
        let records = self.world.controller.on_broker_down(&self.world.image, broker_id, epoch);
        self.world.commit(&records);
    }

    fn start(&mut self, broker_id: BrokerId, how: Restart) {
        let run = self.runs.get(&broker_id).map_or(1, |run| run + 1);
        let current = self.epoch(broker_id);
        let previous = if how == Restart::Clean { current } else { BrokerEpoch::NONE };
        let mut request = registration(broker_id, 0, previous);
        request.incarnation_id = IncarnationId(vltava_types::Uuid([run; 16]));
        request.last_broker_epoch = current;
        if how == Restart::Wiped {
            request.log_dirs = vec![DirectoryId::from_random([run; 16])];
        } else if let Some(existing) = self.world.image.broker(broker_id) {
            request.log_dirs.clone_from(&existing.log_dirs);
        }
        self.world.has_lost_disks |= how == Restart::Wiped;
        let response = self.world.call(&ControllerRequest::RegisterBroker(request));
        if matches!(response, ControllerResponse::RegisterBroker(Ok(_))) {
            self.runs.insert(broker_id, run);
            if how == Restart::Wiped {
                self.logs.retain(|(_, holder), _| *holder != broker_id);
            }
            if how == Restart::Unclean && self.has_bad_disk && broker_id == BAD_DISK {
                for (replica, log) in self.logs.iter_mut().filter(|((_, holder), _)| *holder == broker_id) {
                    if log.len() > 1 {
                        log.truncate(log.len() * 2 / 3);
                        // In every other run the log is a snapshot, which looks complete.
                        self.truncated.extend(run.is_multiple_of(2).then_some(*replica));
                    }
                }
            }
        }
    }

    fn report_log_ends(&mut self, broker_id: BrokerId) {
        let awaited = self.world.image.partitions().filter(|(_, image)| image.awaits_log_ends());
        let awaited: Vec<_> = awaited.map(|(partition, image)| (partition, image.leader_epoch)).collect();
        let end = |(partition, leader_epoch): (TopicPartition, LeaderEpoch)| {
            let log = self.logs.get(&(partition, broker_id)).map_or(&[][..], Vec::as_slice);
            let last_epoch = log.last().map_or(LeaderEpoch::NONE, |last| self.epochs[last]);
            let is_whole = !self.truncated.contains(&(partition, broker_id));
            let mut history = LogHistory::default();
            history.epochs = log.iter().map(|record| self.epochs[record]).zip((0..).map(Offset)).collect();
            history.epochs.dedup_by_key(|(epoch, _)| *epoch);
            (
                LogEnd { partition, leader_epoch, last_epoch, log_end_offset: Offset(log.len() as i64), is_whole },
                history,
            )
        };
        let (log_ends, histories) = awaited.into_iter().map(end).unzip();
        let mut evidence = LogEvidence::default();
        evidence.histories = histories;
        self.world.call(&ControllerRequest::Heartbeat(Heartbeat {
            broker_id,
            broker_epoch: self.epoch(broker_id),
            applied: self.world.image.offset,
            want_fence: false,
            want_shutdown: false,
            offline_log_dirs: vec![],
            offline_partitions: vec![],
            log_ends,
            evidence,
            sequence: 0,
            min_insync_replicas: None,
        }));
    }

    fn configure(&mut self, partition: usize, name: &str, value: &str) {
        let Some(partition) = self.pick(partition) else { return };
        let operation = ConfigOperation::Set { name: name.to_owned(), value: value.to_owned() };
        self.world.call(&ControllerRequest::AlterConfigs(AlterConfigs {
            resources: vec![(ConfigResource::Topic(partition.topic_id), vec![operation])],
            replace_all: false,
            validate_only: false,
        }));
    }

    fn reassign(&mut self, partition: usize, replicas: Option<Vec<BrokerId>>) {
        let Some(partition) = self.pick(partition) else { return };
        self.world.call(&ControllerRequest::AlterPartitionReassignments {
            partitions: vec![Reassignment { partition, replicas }],
            allow_replication_factor_change: true,
        });
    }

    fn propose(&mut self, partition: usize, broker: BrokerId, stale: bool) {
        let Some(partition) = self.pick(partition) else { return };
        let Some((leader, log)) = self.leader_log(partition) else { return };
        let current = self.world.partition(partition).clone();
        let mut isr = current.isr.clone();
        if isr.contains(&broker) && broker != leader {
            isr.retain(|member| *member != broker);
        } else if self.logs.get(&(partition, broker)).cloned().unwrap_or_default() == log && broker != leader {
            isr.push(broker);
        }
        let mut leader_epoch = current.leader_epoch;
        if stale {
            leader_epoch = LeaderEpoch(leader_epoch.0 - 1);
        }
        let proposal = AlterPartition {
            partition,
            leader_epoch,
            partition_epoch: current.partition_epoch,
            new_isr: isr.into_iter().map(|member| (member, self.epoch(member))).collect(),
            leader_recovered: true,
        };
        let broker_epoch = self.epoch(leader);
        let request = AlterPartitions { broker_id: leader, broker_epoch, partitions: vec![proposal] };
        self.world.call(&ControllerRequest::AlterPartitions(request));
        self.advance(partition);
    }

    /// Advances the high watermark to the shortest log in the ISR, if the ISR has `min.insync.replicas` members.
    fn advance(&mut self, partition: TopicPartition) {
        self.world.confirm_isrs();
        let Some(image) = self.world.image.partition(partition.topic_id, partition.partition) else { return };
        let Some((_, log)) = self.leader_log(partition) else { return };
        if image.isr.len() < self.world.min_isr(partition) {
            return;
        }
        let held = |member: &BrokerId| {
            let own = self.logs.get(&(partition, *member)).cloned().unwrap_or_default();
            // A log that differs has not been truncated yet, and has acknowledged nothing to this leader.
            if log.starts_with(&own) { own.len() } else { 0 }
        };
        let high_watermark = image.isr.iter().map(held).min().unwrap_or(0);
        let committed = self.committed.entry(partition).or_default();
        if high_watermark > committed.len() {
            *committed = log[..high_watermark].to_vec();
        }
    }

    /// Checks that no replica holds more committed records than the leader.
    fn check_best_leads(&self) {
        for (partition, image) in self.world.image.partitions() {
            let Some(committed) = self.committed.get(&partition) else { continue };
            let held = |replica: &BrokerId| {
                let log = self.logs.get(&(partition, *replica)).map_or(&[][..], Vec::as_slice);
                log.iter().zip(committed).take_while(|(own, committed)| own == committed).count()
            };
            let most = image.replicas.iter().map(held).max();
            let leader = image.leader.as_ref().map(held);
            assert!(leader.is_none() || leader == most, "{partition}: {committed:?} {:?} {image:?}", self.logs);
        }
    }

    fn check_nothing_is_lost(&self) {
        for (partition, image) in self.world.image.partitions() {
            let Some(committed) = self.committed.get(&partition) else { continue };
            let last_known = image.last_known_eligible_replicas.iter();
            let last_known = last_known.filter(|replica| !self.has_bad_disk || **replica != BAD_DISK);
            for candidate in image.isr.iter().chain(&image.eligible_leader_replicas).chain(last_known) {
                let log = self.logs.get(&(partition, *candidate)).cloned().unwrap_or_default();
                assert!(
                    log.starts_with(committed),
                    "{candidate} can lead {partition}: {committed:?} {log:?} {image:?}"
                );
            }
        }
    }
}

fn replayed(records: &[MetadataRecord]) -> ClusterImage {
    let mut image = ClusterImage::default();
    image.replay_all(records);
    image
}

fn events(faults: Faults) -> impl Strategy<Value = Vec<Event>> {
    prop::collection::vec(event(faults), 1..120)
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(966), ..ProptestConfig::with_cases(400) })]

    /// [`World::commit`] checks the invariants after each event. At the end, any batching of the records and any
    /// snapshot must give the same image.
    #[test]
    fn images_keep_their_invariants(events in events(Faults::Anything), split in any::<prop::sample::Index>()) {
        let mut cluster = Cluster::new(Faults::Anything);
        for event in events {
            cluster.apply(event);
        }
        let mut image = cluster.world.image.clone();
        (image.offset, image.term) = Default::default();

        let (first, second) = cluster.world.log.split_at(split.index(cluster.world.log.len() + 1));
        let published = Arc::new(replayed(first));
        let mut continued = ClusterImage::clone(&published);
        continued.replay_all(second);
        prop_assert_eq!(&continued, &image);
        prop_assert_eq!(&*published, &replayed(first), "a published image does not change");

        let mut restored = replayed(&published.to_records());
        prop_assert_eq!(&restored, &*published);
        restored.replay_all(second);
        prop_assert_eq!(&restored, &image);
    }

    /// Leader candidate completeness (KIP-966): while no disk loses data, every member of the ISR, the ELR and the last
    /// known ELR holds every committed record.
    #[test]
    fn every_leader_candidate_holds_all_committed_records(events in events(Faults::NothingLost)) {
        let mut cluster = Cluster::new(Faults::NothingLost);
        for event in events {
            cluster.apply(event);
            cluster.check_nothing_is_lost();
        }
    }

    /// A log that an unclean shutdown truncated is never elected while another replica holds every committed record.
    #[test]
    fn one_truncated_log_loses_no_committed_record(events in events(Faults::OneBadDisk)) {
        let mut cluster = Cluster::new(Faults::OneBadDisk);
        for event in events {
            cluster.apply(event);
            cluster.check_nothing_is_lost();
        }
    }

    /// The last ISR member is the only candidate, and may be the one whose log was truncated.
    #[test]
    fn a_truncated_log_is_not_elected_while_another_holds_more(events in events(Faults::BadDiskAlone)) {
        let mut cluster = Cluster::new(Faults::BadDiskAlone);
        for event in events {
            // Replicas that were removed keep their logs here.
            if !matches!(event, Event::Reassign { .. }) {
                cluster.apply(event);
                cluster.check_best_leads();
            }
        }
    }

    /// Deciding a batch on a scratch image is equivalent to committing the requests one at a time.
    #[test]
    fn decisions_build_on_each_other_within_a_batch(counts in prop::collection::vec(1..4i32, 1..20)) {
        let mut cluster = Cluster::new(Faults::Anything);
        let mut scratch = cluster.world.image.clone();
        let mut batch = vec![];
        for (count, id) in counts.into_iter().zip(100u8..) {
            let topic = CreateTopic {
                name: format!("batched-{}", count),
                topic_id: TopicId::from_random([id; 16]),
                partition_count: count,
                replication_factor: 2,
                assignments: BTreeMap::new(),
                configs: BTreeMap::new(),
                clamp_replication_factor: false,
            };
            let request = ControllerRequest::CreateTopics(CreateTopics { topics: vec![topic], validate_only: false });
            let decision = cluster.world.controller.handle(&scratch, &request, 0);
            scratch.replay_all(&decision.records);
            batch.extend(decision.records);
        }
        cluster.world.commit(&batch);
        for count in 1..4 {
            if let Some(topic) = cluster.world.image.topic_by_name(&format!("batched-{count}")) {
                prop_assert_eq!(topic.partitions.len(), usize::try_from(count).expect("small"));
                prop_assert!(topic.partition(PartitionIndex(0)).is_some());
            }
        }
    }
}
