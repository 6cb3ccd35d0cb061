//! A model checker for one partition's elections. It drives the real controller, [`LeaderState`], start-up [`Verdict`] and
//! truncation through every order of crashes, stops, fencing, returns, writes and one damaged disk. All writes use `acks=all`.
//!
//! Any broker can be fenced, also one that keeps running and leading, as after a refused probe. Each step has a new
//! controller, so that a state is only the image and the disks. `VLTAVA_MODEL_FAULTS` sets the number of faults.

#![allow(clippy::unwrap_used, reason = "the model has one partition, and all its brokers are registered")]

use std::collections::{BTreeMap, HashSet, VecDeque};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use vltava_metadata::controller::{
    AlterPartition, AlterPartitions, Controller, ControllerConfig, ControllerRequest, Heartbeat, LogEnd, LogEvidence,
    LogHistory, RegisterBroker,
};
use vltava_metadata::{ClusterImage, ElectionState, MetadataRecord, PartitionImage};
use vltava_replication::integrity::{DirectoryFacts, LastRun, LogFacts, LogView, Loss, ReplicaIntegrity, Verdict};
use vltava_replication::{
    BrokerStatus, Departure, Discard, DiscardPolicy, Durability, EpochCache, EpochEntry, FetchPosition, FollowerAction,
    FollowerState, FollowerSubscription, LeaderAction, LeaderState, LogOffsets, PartitionAssignment, ReplicationConfig,
    fetch_position,
};
use vltava_types::{BrokerEpoch, BrokerId, DirectoryId, LeaderEpoch, Offset, TopicPartition};

use super::world::{World, registration};

const MINUTE_MS: i64 = 60_000;

/// Beyond this many waiting states, of about 6 KB each, the search goes depth-first.
const MAX_BREADTH: usize = 100_000;

#[derive(Clone, Copy, Debug)]
struct Setup {
    replicas: usize,
    min_isr: usize,
    durability: Durability,
    faults: u8,
    /// A second write can take the offset of an uncommitted record.
    writes: u8,
    has_damage: bool,
    /// `controller.version`.
    level: i16,
}

#[derive(Clone, Copy, Debug)]
enum Step {
    Crash(usize),
    Stop(usize),
    Fence(usize),
    Start(usize),
    /// A broker that was fenced while it ran reaches the controller again.
    Reconnect(usize),
    Write(usize),
    /// The followers catch up, and the leader proposes an ISR if it wants to.
    Propose,
    WaitAMinute,
    Damage(usize, Damage),
    Remount(usize),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Damage {
    /// The log loses its last record. A flushed one looks intact, as a snapshot does.
    Tail,
    /// The same, but its recovery point shows the loss.
    CheckpointedTail,
    /// An empty disk takes the place of the disk, which may return.
    Unmount,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Disk {
    directory: u8,
    /// The epoch of each record. An epoch and an offset identify a record.
    log: Vec<i32>,
    high_watermark: usize,
    is_marked_incomplete: bool,
    is_original: bool,
    has_lost_end: bool,
    has_clean_marker: bool,
    has_unreplicated_tail: bool,
    is_of_last_run: bool,
}

impl Disk {
    fn epochs(&self) -> EpochCache {
        let entry = |(at, epoch): (usize, &i32)| EpochEntry { epoch: LeaderEpoch(*epoch), start_offset: offset(at) };
        EpochCache::from_entries(self.log.iter().enumerate().map(entry))
    }

    fn offsets(&self) -> LogOffsets {
        let high_watermark = offset(self.high_watermark);
        let end = offset(self.log.len());
        LogOffsets { log_start_offset: Offset(0), high_watermark, durable_offset: end, log_end_offset: end }
    }

    fn open(&self) -> ReplicaIntegrity {
        let mut last_run = LastRun::default();
        last_run.has_unreplicated_tails = self.has_unreplicated_tail;
        ReplicaIntegrity::new(last_run, self.offsets(), &self.epochs())
    }
}

#[derive(Clone)]
struct Broker {
    disk: Disk,
    unmounted: Option<Disk>,
    is_running: bool,
    /// The image that it acts on while it runs and is fenced.
    stale_image: Option<ClusterImage>,
    integrity: ReplicaIntegrity,
    /// For its next heartbeat, which is part of the same step.
    evidence: LogEvidence,
}

#[derive(Clone)]
struct State {
    setup: Setup,
    id: TopicPartition,
    image: ClusterImage,
    brokers: Vec<Broker>,
    committed: Vec<i32>,
    /// The last ISR that could have committed a record, as only the model knows it.
    committers: Vec<BrokerId>,
    damaged: Option<(usize, Damage)>,
    faults: u8,
    writes: u8,
    /// A leader has committed a record alone, and has not told the controller.
    unreported_sole_copy: Option<usize>,
    /// A leader has gone on without committed records that it could not have known of.
    has_lost_records: bool,
    /// The last step has set a tail aside without an alarm.
    has_kept_quietly: bool,
    steps: Vec<Step>,
}

fn broker_id(index: usize) -> BrokerId {
    BrokerId(index as i32 + 1)
}

fn offset(length: usize) -> Offset {
    Offset(length as i64)
}

impl State {
    fn new(setup: Setup) -> Self {
        let mut world = World::new(ControllerConfig::default());
        world.commit(&[MetadataRecord::FeatureLevel { name: "controller.version".to_owned(), level: setup.level }]);
        let ids = Vec::from_iter((1..=setup.replicas).map(|id| id.to_string()));
        world.run(&format!("up {}", ids.join(" ")));
        world.run(&format!("create t on={} min.insync.replicas={}", ids.join(","), setup.min_isr));
        let (id, partition) = world.image.partitions().next().unwrap();
        let disk = Disk {
            directory: 7,
            log: vec![0],
            high_watermark: 1,
            is_marked_incomplete: false,
            has_lost_end: false,
            has_unreplicated_tail: false,
            is_original: true,
            has_clean_marker: false,
            is_of_last_run: true,
        };
        let (integrity, evidence) = Default::default();
        let broker = Broker { disk, unmounted: None, is_running: true, stale_image: None, integrity, evidence };
        Self {
            setup,
            id,
            committers: partition.isr.clone(),
            image: world.image.clone(),
            brokers: vec![broker; setup.replicas],
            committed: vec![0],
            damaged: None,
            faults: 0,
            writes: 0,
            unreported_sole_copy: None,
            has_lost_records: false,
            has_kept_quietly: false,
            steps: vec![],
        }
    }

    fn partition(&self) -> &PartitionImage {
        self.image.partition(self.id.topic_id, self.id.partition).unwrap()
    }

    fn is_connected(&self, index: usize) -> bool {
        self.brokers[index].is_running && self.brokers[index].stale_image.is_none()
    }

    fn running_leader(&self) -> Option<usize> {
        (0..self.brokers.len())
            .find(|index| self.partition().leader == Some(broker_id(*index)) && self.is_connected(*index))
    }

    fn steps(&self) -> Vec<Step> {
        let mut steps = vec![if self.partition().leader.is_some() { Step::Propose } else { Step::WaitAMinute }];
        let may_fail = self.faults < self.setup.faults;
        for (index, broker) in self.brokers.iter().enumerate() {
            let is_running = broker.is_running;
            let is_connected = self.is_connected(index);
            let may_damage = self.setup.has_damage && !is_running && self.damaged.is_none();
            let possible = [
                (Step::Crash(index), is_running && may_fail),
                (Step::Stop(index), is_connected && may_fail),
                (Step::Fence(index), self.image.is_unfenced(broker_id(index)) && (may_fail || !is_running)),
                (Step::Start(index), !is_running),
                (Step::Reconnect(index), is_running && !is_connected),
                (Step::Write(index), is_running && self.writes < self.setup.writes),
                // A clean-shutdown marker is written last, so no earlier state of the disk has it.
                (Step::Damage(index, Damage::Tail), may_damage && !broker.disk.has_clean_marker),
                (Step::Damage(index, Damage::CheckpointedTail), may_damage),
                (Step::Damage(index, Damage::Unmount), may_damage),
                (Step::Remount(index), !is_running && broker.unmounted.is_some()),
            ];
            steps.extend(possible.into_iter().filter_map(|(step, is_possible)| is_possible.then_some(step)));
        }
        steps
    }

    /// Fails if the step breaks safety.
    fn after(&self, step: Step) -> Result<Self, String> {
        let mut next = self.clone();
        next.steps.push(step);
        next.has_kept_quietly = false;
        let mut controller = Controller::new(ControllerConfig::default());
        controller.on_elected(&next.image, 0);
        next.take(step, &mut controller)?;
        let now_ms = if matches!(step, Step::WaitAMinute) { MINUTE_MS } else { 0 };
        for index in (0..next.brokers.len()).cycle().take(2 * next.brokers.len()) {
            let has_news = next.partition().leader.is_none()
                || !next.image.is_unfenced(broker_id(index))
                || next.unreported_sole_copy == Some(index)
                || next.brokers[index].evidence != LogEvidence::default();
            if next.is_connected(index) && has_news {
                next.heartbeat(index, &mut controller, now_ms);
            }
        }
        if let Some(leader) = next.running_leader() {
            next.report_fork_point(leader, &mut controller, now_ms);
        }
        next.check_leader(now_ms == MINUTE_MS)?;
        next.check_replacement_is_quiet()?;
        next.update_committers();
        Ok(next)
    }

    fn take(&mut self, step: Step, controller: &mut Controller) -> Result<(), String> {
        match step {
            Step::Crash(index) | Step::Stop(index) => {
                let broker = &mut self.brokers[index];
                let is_clean = matches!(step, Step::Stop(_));
                (broker.is_running, broker.stale_image, broker.disk.has_clean_marker) = (false, None, is_clean);
                let integrity = std::mem::take(&mut broker.integrity);
                self.faults += 1;
                if is_clean {
                    broker.disk.has_unreplicated_tail =
                        integrity.unreplicated_end(broker.disk.offsets().high_watermark).is_some();
                    self.fence(index, controller);
                } else {
                    broker.disk.high_watermark = 0;
                }
            }
            Step::Fence(index) => {
                if self.brokers[index].is_running {
                    self.brokers[index].stale_image = Some(self.image.clone());
                    self.faults += 1;
                }
                self.fence(index, controller);
            }
            Step::Start(index) => self.start(index, controller),
            Step::Reconnect(index) => self.brokers[index].stale_image = None,
            Step::Write(index) => self.write(index)?,
            Step::Propose => self.propose(controller)?,
            Step::WaitAMinute => {}
            Step::Damage(index, damage) => {
                let Broker { disk, unmounted, .. } = &mut self.brokers[index];
                self.damaged = Some((index, damage));
                if damage == Damage::Unmount {
                    *unmounted = Some(Disk { is_of_last_run: false, ..disk.clone() });
                    let empty = Disk { directory: 8, log: vec![], high_watermark: 0, ..unmounted.clone().unwrap() };
                    *disk = Disk { is_marked_incomplete: true, is_original: false, has_clean_marker: false, ..empty };
                } else {
                    disk.log.pop();
                    disk.has_lost_end = damage == Damage::CheckpointedTail;
                }
            }
            Step::Remount(index) => self.brokers[index].disk = self.brokers[index].unmounted.take().unwrap(),
        }
        Ok(())
    }

    fn commit(&mut self, records: &[MetadataRecord]) {
        self.image.replay_all(records);
        self.image.offset.0 += i64::from(!records.is_empty());
    }

    fn call(&mut self, controller: &mut Controller, request: &ControllerRequest, now_ms: i64) {
        let records = controller.handle(&self.image, request, now_ms).records;
        self.commit(&records);
    }

    fn epoch_of(&self, index: usize) -> BrokerEpoch {
        self.image.broker(broker_id(index)).unwrap().broker_epoch
    }

    fn fence(&mut self, index: usize, controller: &mut Controller) {
        let records = controller.on_broker_down(&self.image, broker_id(index), self.epoch_of(index));
        self.commit(&records);
    }

    fn start(&mut self, index: usize, controller: &mut Controller) {
        self.fence(index, controller);
        let epoch = self.epoch_of(index);
        let broker = &mut self.brokers[index];
        let mut directory = DirectoryFacts::default();
        let mut log = LogFacts::default();
        directory.is_clean_shutdown = broker.disk.has_clean_marker;
        directory.has_flushed_marker = self.setup.durability == Durability::Flush;
        log.has_lost_end = std::mem::take(&mut broker.disk.has_lost_end);
        let verdict = Verdict::of(directory, log);
        broker.disk.is_marked_incomplete |= verdict.possibly_incomplete.is_some();
        if verdict.outdated.is_some() {
            broker.disk.high_watermark = 0;
        }
        broker.integrity = broker.disk.open();
        let is_current = broker.disk.is_of_last_run && verdict.outdated.is_none();
        let is_clean = broker.disk.is_of_last_run && broker.disk.has_clean_marker && verdict.unclean.is_none();
        let epoch_if = |is_known: bool| if is_known { epoch } else { BrokerEpoch::NONE };
        let request = RegisterBroker {
            log_dirs: vec![DirectoryId::from_random([broker.disk.directory; 16])],
            last_broker_epoch: epoch_if(is_current),
            ..registration(broker_id(index), 1 + self.steps.len() as u8, epoch_if(is_clean))
        };
        (broker.is_running, broker.disk.has_clean_marker, broker.disk.is_of_last_run) = (true, false, true);
        self.call(controller, &ControllerRequest::RegisterBroker(request), 0);
    }

    fn heartbeat(&mut self, index: usize, controller: &mut Controller, now_ms: i64) {
        let mut evidence = std::mem::take(&mut self.brokers[index].evidence);
        let Broker { disk, integrity, .. } = &self.brokers[index];
        let epoch_below = |end: usize| end.checked_sub(1).map_or(LeaderEpoch::NONE, |last| LeaderEpoch(disk.log[last]));
        let mut history = LogHistory::default();
        history.epochs = disk.epochs().entries().iter().map(|entry| (entry.epoch, entry.start_offset)).collect();
        history.committed = Some((epoch_below(disk.high_watermark), offset(disk.high_watermark)));
        history.is_original = disk.is_original;
        history.has_refused = integrity.has_refused_before(self.partition().leader_epoch);
        evidence.histories.push(history);
        if disk.is_original && self.unreported_sole_copy.take_if(|sole| *sole == index).is_some() {
            evidence.sole_copies.push(self.id);
        }
        let end = LogEnd {
            partition: self.id,
            leader_epoch: self.partition().leader_epoch,
            last_epoch: epoch_below(disk.log.len()),
            log_end_offset: offset(disk.log.len()),
            is_whole: !disk.is_marked_incomplete,
        };
        let heartbeat = Heartbeat {
            broker_id: broker_id(index),
            broker_epoch: self.epoch_of(index),
            applied: self.image.offset,
            want_fence: false,
            want_shutdown: false,
            offline_log_dirs: vec![],
            offline_partitions: vec![],
            log_ends: vec![end],
            evidence,
            sequence: 0,
            min_insync_replicas: None,
        };
        self.call(controller, &ControllerRequest::Heartbeat(heartbeat), now_ms);
    }

    /// What the leader does in `image` with a log of `length` records, once `followers` have all of them.
    fn lead(&self, index: usize, image: &ClusterImage, length: usize, followers: &[BrokerId]) -> Vec<LeaderAction> {
        let partition = image.partition(self.id.topic_id, self.id.partition).unwrap();
        let eligible = [&partition.eligible_leader_replicas[..], &partition.last_known_eligible_replicas].concat();
        let assignment = PartitionAssignment {
            leader_epoch: partition.leader_epoch,
            partition_epoch: partition.partition_epoch,
            replicas: partition.replicas.clone(),
            isr: partition.isr.clone(),
            other_candidates: [eligible, ElectionState::of(image, self.id).outage.lost].concat(),
            removing_replicas: vec![],
            departure: Departure::None,
            filled_replicas: partition.replicas.len(),
            default_min_in_sync_replicas: partition.default_min_insync_replicas(),
        };
        let statuses = BTreeMap::from_iter(image.brokers.values().map(|it| {
            (
                it.broker_id,
                BrokerStatus { broker_epoch: it.broker_epoch, fenced: it.fenced, in_controlled_shutdown: false },
            )
        }));
        let Setup { durability, min_isr, .. } = self.setup;
        let config = ReplicationConfig {
            durability,
            min_in_sync_replicas: Some(min_isr),
            lag_time_max_ms: 1,
            session_timeout_ms: 1,
        };
        let end = offset(length);
        let offsets = LogOffsets { durable_offset: end, log_end_offset: end, ..LogOffsets::default() };
        let mut leader = LeaderState::new(broker_id(index), assignment, statuses.clone(), offsets, config, 0);
        let mut actions = vec![];
        for &follower in followers.iter().filter(|id| **id != broker_id(index)) {
            let subscription = FollowerSubscription {
                follower,
                broker_epoch: statuses[&follower].broker_epoch,
                stream: 0,
                leader_epoch: partition.leader_epoch,
                fetch_offset: end,
                last_fetched_epoch: LeaderEpoch::NONE,
                durable_offset: end,
                log_start_offset: Offset(0),
                missing_below: Offset(0),
                last_checksum: None,
            };
            actions.extend(leader.on_subscribe(&subscription, &EpochCache::default(), false, 0).unwrap().1);
        }
        actions.extend(leader.on_tick(0));
        actions
    }

    fn commits(actions: &[LeaderAction]) -> bool {
        actions.iter().any(|action| matches!(action, LeaderAction::AdvanceHighWatermark(_)))
    }

    fn update_committers(&mut self) {
        let isr = self.partition().isr.clone();
        if self.running_leader().is_some_and(|leader| Self::commits(&self.lead(leader, &self.image, 1, &isr))) {
            self.committers = isr;
        }
    }

    /// As a broker derives it from its image.
    fn policy(&self, index: usize) -> DiscardPolicy {
        let state = ElectionState::of(&self.image, self.id);
        let mut policy = DiscardPolicy::default();
        (policy.unverified_epoch, policy.handover_epoch) = (state.unverified_epoch, state.handover_epoch);
        (policy.fork_point, policy.unreported_fork) = (state.fork_point(broker_id(index)), state.unreported_fork);
        policy.unclean_epoch = ElectionState::has_outages(&self.image).then_some(state.outage.abandoned_epoch);
        policy.may_refuse = ElectionState::is_recorded(&self.image);
        policy.is_overruled = state.overruled.contains(&broker_id(index));
        policy
    }

    fn report_fork_point(&mut self, leader: usize, controller: &mut Controller, now_ms: i64) {
        let disk = &self.brokers[leader].disk;
        if let Some(position) = self.policy(leader).fork_point_to_report(disk.offsets(), &disk.epochs(), None) {
            let report = (self.id, (self.partition().leader_epoch, position));
            self.brokers[leader].evidence.fork_points.push(report);
            self.heartbeat(leader, controller, now_ms);
        }
    }

    /// The next truncation of a replica whose log does not match the leader's, and the alarm that it would raise.
    fn truncation(
        &self,
        index: usize,
        leader: usize,
        high_watermark: Offset,
    ) -> Option<(usize, Discard, Option<Loss>)> {
        let epoch = self.partition().leader_epoch;
        let Broker { disk, integrity, .. } = &self.brokers[index];
        let offsets = disk.offsets();
        let epochs = disk.epochs();
        let leaders = &self.brokers[leader].disk;
        let mut leader_epochs = leaders.epochs();
        leader_epochs.assign(epoch, offset(leaders.log.len()));
        let last_epoch = epochs.latest().map_or(LeaderEpoch::NONE, |latest| latest.epoch);
        let diverging = match fetch_position(&leader_epochs, leaders.offsets(), offsets.log_end_offset, last_epoch) {
            FetchPosition::Matches => return None,
            FetchPosition::Diverging(diverging) => diverging,
            other => panic!("no log is deleted and no epoch is used twice, but the position is {other:?}"),
        };
        let follower = FollowerState::new(broker_id(index), Some(broker_id(leader)), epoch, offsets);
        let action = follower.on_diverging(epoch, diverging, &epochs).unwrap();
        let FollowerAction::TruncateTo(end) = action else { panic!("every log starts at 0, but got {action:?}") };
        let log = LogView::new(offsets, &epochs, self.policy(index), self.setup.durability);
        let discard = integrity.check(action, epoch, high_watermark, &log);
        let loss =
            if let Discard::AfterSettingAside(kept) = &discard { integrity.loss(kept.start, &log) } else { None };
        Some((end.0 as usize, discard, loss))
    }

    /// Truncates a follower's log and copies the leader's. Returns false if it refuses. Fails on a false alarm: in `flush`
    /// mode, faults that damage no disk must be quiet.
    fn follow(&mut self, index: usize, leader: usize) -> Result<bool, String> {
        let epoch = self.partition().leader_epoch;
        let policy = self.policy(index);
        let Disk { log, high_watermark, .. } = self.brokers[leader].disk.clone();
        while let Some((end, discard, loss)) = self.truncation(index, leader, offset(high_watermark)) {
            let Broker { disk, integrity, evidence, .. } = &mut self.brokers[index];
            if matches!(discard, Discard::Refused | Discard::Postponed) {
                evidence.refusals.extend(integrity.on_refused(epoch).then_some((self.id, epoch)));
                return Ok(false);
            }
            if loss.is_some() && self.damaged.is_none() && self.setup.durability == Durability::Flush {
                return Err(format!("broker {} raises a false alarm, {loss:?}", index + 1));
            }
            self.has_kept_quietly |= discard != Discard::Allowed && loss.is_none();
            disk.log.truncate(end);
            disk.high_watermark = disk.high_watermark.min(end);
            integrity.on_truncated(offset(end));
        }
        let Broker { disk, integrity, evidence, .. } = &mut self.brokers[index];
        if !log.starts_with(&disk.log) {
            return Err(format!("broker {} keeps a record that its leader lacks", index + 1));
        }
        (disk.log, disk.high_watermark) = (log, disk.high_watermark.max(high_watermark));
        evidence.matches.extend(integrity.on_matched(epoch, &policy).then_some((self.id, epoch)));
        Ok(true)
    }

    /// Lets the connected brokers among `wanted` follow, and returns those that then have the leader's log.
    fn replicate(&mut self, leader: usize, wanted: &[BrokerId]) -> Result<Vec<BrokerId>, String> {
        let mut reached = vec![];
        for index in (0..self.brokers.len()).filter(|index| wanted.contains(&broker_id(*index))) {
            if self.is_connected(index) && (index == leader || self.follow(index, leader)?) {
                reached.push(broker_id(index));
            }
        }
        Ok(reached)
    }

    fn write(&mut self, index: usize) -> Result<(), String> {
        let image = self.brokers[index].stale_image.clone().unwrap_or_else(|| self.image.clone());
        let partition = image.partition(self.id.topic_id, self.id.partition).unwrap();
        if partition.leader != Some(broker_id(index)) {
            return Ok(());
        }
        self.writes += 1;
        self.brokers[index].disk.log.push(partition.leader_epoch.0);
        // Followers refuse a leader of an earlier epoch.
        let followers = if self.is_connected(index) { self.replicate(index, &partition.isr)? } else { vec![] };
        let log = self.brokers[index].disk.log.clone();
        if Self::commits(&self.lead(index, &image, log.len(), &followers)) {
            if !log.starts_with(&self.committed) {
                return Err("a committed record is replaced".to_owned());
            }
            self.brokers[index].disk.high_watermark = log.len();
            self.committed = log;
            self.unreported_sole_copy = (partition.isr.len() == 1).then_some(index);
        }
        Ok(())
    }

    fn propose(&mut self, controller: &mut Controller) -> Result<(), String> {
        let Some(leader) = self.running_leader() else { return Ok(()) };
        let followers = self.replicate(leader, &self.partition().replicas.clone())?;
        let actions = self.lead(leader, &self.image, self.brokers[leader].disk.log.len(), &followers);
        let proposal = actions.into_iter().find_map(|action| match action {
            LeaderAction::ProposeIsr(proposal) => Some(proposal),
            LeaderAction::AdvanceHighWatermark(_) => None,
        });
        let Some(proposal) = proposal else { return Ok(()) };
        followers.iter().for_each(|id| self.heartbeat(id.0 as usize - 1, controller, 0));
        let partitions = vec![AlterPartition {
            partition: self.id,
            leader_epoch: proposal.leader_epoch,
            partition_epoch: proposal.partition_epoch,
            new_isr: proposal.new_isr,
            leader_recovered: true,
        }];
        let request = AlterPartitions { broker_id: broker_id(leader), broker_epoch: self.epoch_of(leader), partitions };
        self.call(controller, &ControllerRequest::AlterPartitions(request), 0);
        // The leader may commit at once, although a follower's refusal may end its epoch in the same step.
        self.update_committers();
        for index in self.partition().isr.clone().into_iter().map(|id| id.0 as usize - 1) {
            if self.is_connected(index) {
                (self.brokers[index].disk.is_marked_incomplete, self.brokers[index].disk.is_original) = (false, true);
            }
        }
        Ok(())
    }

    /// Safety. A leader has every committed record. After damage it may lack one that no other disk has, or one whose
    /// other copies have been away for a minute, or one of whose only copy the controller never heard.
    fn check_leader(&mut self, has_waited: bool) -> Result<(), String> {
        let Some(leader) = self.running_leader() else { return Ok(()) };
        let is_complete = |index: &usize| self.brokers[*index].disk.log.starts_with(&self.committed);
        if is_complete(&leader) {
            return Ok(());
        }
        let mut holders =
            (0..self.brokers.len()).filter(|index| self.unreported_sole_copy != Some(*index) && is_complete(index));
        if self.damaged.is_none() || holders.any(|index| !has_waited || self.is_connected(index)) {
            return Err(format!("broker {} leads without a committed record", leader + 1));
        }
        self.has_lost_records = true;
        self.clone().check_loss_is_noticed(leader)
    }

    /// Once that leader has committed other records, each replica with the lost ones sets them aside. It also raises an
    /// alarm, and the balancer may not replace it, unless the damage has left no trace.
    fn check_loss_is_noticed(mut self, leader: usize) -> Result<(), String> {
        let is_traceless =
            self.setup.durability == Durability::Flush && matches!(self.damaged, Some((_, Damage::Tail)));
        let redundant = ElectionState::of(&self.image, self.id).redundant;
        for index in 0..self.brokers.len() {
            let broker = &mut self.brokers[index];
            if !broker.disk.log.starts_with(&self.committed) {
                continue;
            }
            if redundant.contains(&broker_id(index)) && !is_traceless {
                return Err(format!("broker {} has a last copy, but counts as redundant", index + 1));
            }
            broker.disk.high_watermark = broker.disk.high_watermark.min(broker.disk.log.len());
            if !broker.is_running {
                broker.integrity = broker.disk.open();
            }
            match self.truncation(index, leader, Offset(i64::MAX)) {
                Some((_, Discard::AfterSettingAside(_), loss)) if loss.is_some() || is_traceless => {}
                other => return Err(format!("broker {} loses a committed record by {other:?}", index + 1)),
            }
        }
        Ok(())
    }

    /// In `flush` mode and without damage, an absent replica that is replaced returns without an alarm. The exception
    /// is a winner that had itself missed an unverified election, and so names no surviving record (ADR 20).
    fn check_replacement_is_quiet(&self) -> Result<(), String> {
        if self.damaged.is_some() || self.setup.durability != Durability::Flush {
            return Ok(());
        }
        for (index, Broker { disk, .. }) in self.brokers.iter().enumerate().filter(|(_, it)| !it.is_running) {
            let policy = self.policy(index);
            let epochs = disk.epochs();
            let kept = policy.kept_after_removal(Offset(0)..offset(disk.log.len()), &epochs);
            let log = LogView::new(disk.offsets(), &epochs, policy, Durability::Flush);
            let is_known = policy.fork_point.is_some_and(|(epoch, _)| epoch != LeaderEpoch::NONE);
            let loss = kept.filter(|_| is_known).and_then(|from| disk.open().loss(from, &log));
            if let Some(loss) = loss {
                return Err(format!("broker {} would raise a false alarm after its replacement, {loss:?}", index + 1));
            }
        }
        Ok(())
    }

    /// Liveness. Once the controller has heard from all running brokers and waited for the others, the partition has a
    /// leader if their logs provably hold all committed records.
    fn check_availability(&self) -> Result<(), String> {
        let indexes = || 0..self.brokers.len();
        let is_settled =
            indexes().all(|index| self.image.is_unfenced(broker_id(index)) == self.brokers[index].is_running);
        let is_proof = |index: usize| {
            self.committers.contains(&broker_id(index))
                && self.brokers[index].is_running
                && !self.brokers[index].disk.is_marked_incomplete
                && self.damaged.is_none_or(|(damaged, _)| damaged != index)
        };
        let has_every_disk = self.brokers.iter().all(|broker| broker.is_running && broker.unmounted.is_none());
        let have_committers_returned = self.damaged.is_none()
            && self.committers.iter().all(|id| self.brokers[id.0 as usize - 1].is_running)
            && self
                .partition()
                .replicas
                .iter()
                .all(|id| !self.partition().is_leader_candidate(*id) || self.image.is_live(*id));
        let is_provable = indexes().any(is_proof) || has_every_disk || have_committers_returned;
        if is_settled && is_provable && self.partition().leader.is_none() {
            return Err("the partition has no leader".to_owned());
        }
        Ok(())
    }

    /// A hash of everything that later steps depend on. Broker epochs and partition epochs are only compared for equality.
    fn key(&self) -> u64 {
        let describe = |image: &ClusterImage| {
            let partition = image.partition(self.id.topic_id, self.id.partition).unwrap();
            let sorted = |ids: &[BrokerId]| ids.iter().map(|id| 1 << id.0).sum::<u8>();
            let sets = [&partition.isr, &partition.eligible_leader_replicas, &partition.last_known_eligible_replicas];
            (sets.map(|ids| sorted(ids)), partition.leader, partition.last_known_leader, partition.leader_epoch)
        };
        let brokers = self.brokers.iter().zip(self.image.brokers.values()).map(|(broker, registered)| {
            let is_same_disk = registered.log_dirs == [DirectoryId::from_random([broker.disk.directory; 16])];
            let stale = broker.stale_image.as_ref().map(describe);
            (
                &broker.disk,
                &broker.unmounted,
                &broker.integrity,
                broker.is_running,
                stale,
                registered.fenced,
                is_same_disk,
            )
        });
        let progress = (&self.committed, &self.committers, self.damaged, self.faults, self.writes);
        let progress = (progress, self.unreported_sole_copy);
        let election = self.image.elections.get(&self.id);
        let text = format!("{:?}", (describe(&self.image), election, Vec::from_iter(brokers), progress));
        BuildHasherDefault::<DefaultHasher>::new().hash_one(text)
    }
}

/// What an exploration has come across.
#[derive(Debug, Default)]
struct Coverage {
    states: usize,
    quiet_tails: usize,
    redundant_replicas: usize,
    losses: usize,
}

/// Fails with the path to a violation, which is the shortest if the search has stayed within [`MAX_BREADTH`].
fn explore(setup: Setup) -> Result<Coverage, String> {
    let mut coverage = Coverage::default();
    let mut queue = VecDeque::from([State::new(setup)]);
    let mut seen = HashSet::from([queue[0].key()]);
    while let Some(state) = if queue.len() < MAX_BREADTH { queue.pop_front() } else { queue.pop_back() } {
        for step in state.steps() {
            let explain = |violation| format!("{violation}: {setup:?}, after {:?} and {step:?}", state.steps);
            let next = state.after(step).map_err(explain)?;
            if matches!(step, Step::WaitAMinute) {
                next.check_availability().map_err(explain)?;
            }
            coverage.quiet_tails += usize::from(next.has_kept_quietly);
            coverage.redundant_replicas += ElectionState::of(&next.image, next.id).redundant.len();
            coverage.losses += usize::from(next.has_lost_records);
            if !next.has_lost_records && seen.insert(next.key()) {
                queue.push_back(next);
            }
        }
    }
    Ok(Coverage { states: seen.len(), ..coverage })
}

fn faults() -> u8 {
    std::env::var("VLTAVA_MODEL_FAULTS").map_or(1, |faults| faults.parse().expect("a number"))
}

fn check(durability: Durability) {
    let faults = faults();
    for replicas in 1..=3 {
        for min_isr in 1..=replicas {
            // Damage multiplies the states, so a run without it can afford one more fault.
            for (has_damage, faults) in [(true, faults), (false, faults + 1)] {
                let setup = Setup { replicas, min_isr, durability, faults, writes: 1, has_damage, level: 5 };
                let Coverage { states, .. } = explore(setup).unwrap_or_else(|violation| panic!("{violation}"));
                println!("{setup:?}: {states} states");
            }
        }
    }
}

#[test]
fn elections_are_safe_and_live_in_flush_mode() {
    check(Durability::Flush);
}

#[test]
fn elections_are_safe_and_live_in_page_cache_mode() {
    check(Durability::PageCache);
}

/// A leader commits a record in the place of an absent replica's tail. That takes two writes, and a fault of each replica.
#[test]
fn outages_that_damage_no_disk_raise_no_alarm() {
    let durability = Durability::Flush;
    let faults = faults() + 1;
    let replicas = usize::from(faults.min(3));
    let setup = Setup { replicas, min_isr: replicas - 1, durability, faults, writes: 2, has_damage: false, level: 5 };
    let coverage = explore(setup).unwrap_or_else(|violation| panic!("{violation}"));
    assert!(coverage.quiet_tails > 0, "{coverage:?}");
}

/// One fault begins an epoch, and the other two are the outage.
#[test]
#[ignore = "takes up to a minute; part of `just test-long`"]
fn a_winner_with_an_old_high_watermark_causes_no_alarm() {
    let durability = Durability::Flush;
    let setup = Setup { replicas: 2, min_isr: 1, durability, faults: 3, writes: 1, has_damage: false, level: 5 };
    explore(setup).unwrap_or_else(|violation| panic!("{violation}"));
}

/// A replica becomes redundant only if two others return from an outage.
#[test]
#[ignore = "takes up to a minute; part of `just test-long`"]
fn no_last_copy_counts_as_redundant() {
    let durability = Durability::Flush;
    let setup = Setup { replicas: 3, min_isr: 2, durability, faults: 3, writes: 0, has_damage: true, level: 5 };
    let coverage = explore(setup).unwrap_or_else(|violation| panic!("{violation}"));
    assert!(coverage.redundant_replicas > 0 && coverage.losses > 0, "{coverage:?}");
}

#[test]
fn records_that_a_damaged_leader_lacks_are_set_aside() {
    let setup = Setup {
        replicas: 2,
        min_isr: 2,
        durability: Durability::Flush,
        faults: 2,
        writes: 1,
        has_damage: true,
        level: 5,
    };
    let coverage = explore(setup).unwrap_or_else(|violation| panic!("{violation}"));
    assert!(coverage.losses > 0, "{coverage:?}");
}

/// That level drops a replica from the candidates even if no leader runs.
#[test]
fn crashes_of_all_replicas_leave_no_leader_only_at_controller_version_3() {
    let setup = Setup {
        replicas: 3,
        min_isr: 1,
        durability: Durability::Flush,
        faults: 3,
        writes: 1,
        has_damage: false,
        level: 3,
    };
    let violation = explore(setup).unwrap_err();
    assert!(violation.starts_with("the partition has no leader"), "{violation}");
}
