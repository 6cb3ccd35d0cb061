//! The controller, which makes all decisions about the cluster's metadata.
//!
//! A decision reads an image and returns records. It takes effect only when they commit. The `quorum` crate passes
//! requests in one at a time, and replays each decision's records into a scratch image before the next. The
//! [`Controller`] therefore keeps no copy of replicated state. It keeps only broker sessions and timers, which a new
//! controller can safely start without.
//!
//! Broker sessions are described in `controller/sessions.rs`, and leader election in `controller/elections/`.

mod balancing;
mod brokers;
mod client_metrics;
mod configs;
mod draft;
mod elections;
mod explanation;
mod features;
mod full_disks;
mod growth;
mod handover;
mod heartbeats;
mod isr;
mod liveness;
mod min_insync;
pub mod mirrors;
mod name_collisions;
mod placement;
mod producer_ids;
mod reassignment;
pub mod remote;
mod requests;
pub mod security;
mod sessions;
mod topics;
mod voters;

use std::collections::{BTreeMap, BTreeSet};

use vltava_types::{BrokerId, IncarnationId, TopicPartition};

use crate::image::ClusterImage;
use crate::record::MetadataRecord;
use balancing::Balancing;
use elections::planned_elections::PlannedElections;
use handover::Handovers;
use name_collisions::NameCollisions;
use sessions::Sessions;

pub use crate::configs::operation::ConfigOperation;
pub use crate::error::ControllerError;
pub use configs::{check_config, check_record_limit_enabled, check_topic_operations, is_broker_config_settable};
pub use elections::log_evidence::{LogEvidence, LogHistory};
pub use elections::waits::{ElectionWait, LogVerdict, ReplicaVerdict, WaitReason};
pub use elections::{unclean_elections, unclean_leaders};
pub use explanation::Trigger;
pub use full_disks::{FullReplica, FullReplicas};
pub use requests::{
    AlterConfigs, AlterPartition, AlterPartitions, AlteredPartition, AlteredPartitions, ControllerRequest,
    ControllerResponse, CreatePartitionsTopic, CreateTopic, CreateTopics, CreatedTopic, CreatedTopicDetail, Decided,
    DeletedTopics, ElectionType, Heartbeat, HeartbeatReply, LogEnd, ProducerIdBlock, Reassignment, RegisterBroker,
    TopicSelector, UserResults,
};
pub use topics::{CONSUMER_OFFSETS_TOPIC, TRANSACTION_STATE_TOPIC};
pub use voters::{QuorumMember, VoterChange};

/// The result of a request. It takes effect only when `records` commit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Decision<T> {
    pub records: Vec<MetadataRecord>,
    pub response: T,
}

/// The settings of the controller's own node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ControllerConfig {
    /// This process, if it is a broker too. Its earlier incarnations are known to be dead.
    pub local_node: Option<(BrokerId, IncarnationId)>,
    /// `broker.session.timeout.ms`: a broker that sends no heartbeat for this long is fenced.
    pub session_timeout_ms: i64,
    /// `num.partitions`, for topics created without a count.
    pub default_partition_count: i32,
    /// `default.replication.factor` if it is set, for topics created without one.
    pub default_replication_factor: Option<i16>,
    /// `min.insync.replicas` if it is set, for a new cluster. After formation it is a dynamic config of the cluster.
    pub min_insync_replicas: Option<i32>,
    /// `unclean.leader.election.enable` of topics that do not set it, unless a cluster-wide dynamic config does.
    pub unclean_leader_election_enable: bool,
    /// `auto.leader.rebalance.enable`.
    pub auto_leader_rebalance_enable: bool,
    /// `leader.imbalance.check.interval.seconds`, in milliseconds.
    pub leader_imbalance_check_interval_ms: i64,
    /// `leader.imbalance.per.broker.percentage`.
    pub leader_imbalance_per_broker_percentage: i32,
    /// The largest number of partitions that one request may create.
    pub max_partitions_per_request: usize,
    /// `remote.log.storage.system.enable`.
    pub has_remote_storage: bool,
    /// The node's `log.*` settings, which are the defaults of topic configs.
    pub log_properties: BTreeMap<String, String>,
    /// The node's `vltava.balancer.*` settings.
    pub balancer_properties: BTreeMap<String, String>,
}

/// The replication factor and the minimum ISR size are set, to Kafka's defaults.
impl Default for ControllerConfig {
    fn default() -> Self {
        Self {
            local_node: None,
            session_timeout_ms: 2000,
            default_partition_count: 1,
            default_replication_factor: Some(1),
            min_insync_replicas: Some(1),
            unclean_leader_election_enable: false,
            auto_leader_rebalance_enable: true,
            leader_imbalance_check_interval_ms: 300_000,
            leader_imbalance_per_broker_percentage: 10,
            max_partitions_per_request: 10_000,
            has_remote_storage: false,
            log_properties: BTreeMap::new(),
            balancer_properties: BTreeMap::new(),
        }
    }
}

/// The active controller. It holds its settings and the volatile broker sessions, and no replicated state. Times are
/// monotonic milliseconds.
#[derive(Debug, Default)]
pub struct Controller {
    config: ControllerConfig,
    sessions: Sessions,
    handovers: Handovers,
    planned_elections: PlannedElections,
    /// The planned elections that a client has asked for. Only [`Controller::explain`] uses them.
    requested_elections: BTreeSet<TopicPartition>,
    quorum: BTreeMap<BrokerId, QuorumMember>,
    last_running_ms: Option<i64>,
    next_balancing_ms: Option<i64>,
    next_growth_ms: Option<i64>,
    next_retry_ms: Option<i64>,
    name_collisions: NameCollisions,
    balancing: Balancing,
}

impl Controller {
    #[must_use]
    pub fn new(config: ControllerConfig) -> Self {
        Self { config, ..Self::default() }
    }

    /// Refuses new topics that differ from another only by case, for a file system that would give them one directory.
    #[must_use]
    pub fn with_case_insensitive_names(self) -> Self {
        Self { name_collisions: NameCollisions::ignoring_case(), ..self }
    }

    /// Starts a term. Every unfenced broker gets a new session. Returns these brokers, which the caller should probe.
    pub fn on_elected(&mut self, image: &ClusterImage, now_ms: i64) -> Vec<BrokerId> {
        self.sessions.clear(now_ms);
        self.last_running_ms = Some(now_ms);
        self.next_balancing_ms = None;
        self.next_growth_ms = None;
        self.planned_elections = PlannedElections::default();
        self.requested_elections.clear();
        self.balancing = Balancing::new(image, now_ms);
        // By then, heartbeats have reported which logs are offline.
        self.next_retry_ms = Some(now_ms.saturating_add(elections::RETRY_INTERVAL_MS));
        let mut unfenced = vec![];
        for broker in image.brokers.values().filter(|broker| !broker.fenced) {
            self.sessions.begin(broker.broker_id, broker.broker_epoch, image.offset, now_ms);
            unfenced.push(broker.broker_id);
        }
        unfenced
    }

    /// Shortens the session of the previous controller's broker by the time that it was already silent at the election.
    ///
    /// Otherwise the partitions that it led would wait for a Raft election plus a full session. At least a quarter of a
    /// session remains, so that a live broker has time to find the new controller and send a heartbeat.
    pub fn on_predecessor_silent(&mut self, predecessor: BrokerId, silent_ms: i64) {
        let longest_ms = self.config.session_timeout_ms - self.config.session_timeout_ms / 4;
        self.sessions.shorten(predecessor, silent_ms.clamp(0, longest_ms));
    }

    /// Decides one request.
    pub fn handle(
        &mut self,
        image: &ClusterImage,
        request: &ControllerRequest,
        now_ms: i64,
    ) -> Decision<ControllerResponse> {
        use ControllerRequest as Request;
        use ControllerResponse as Response;
        self.sessions.set_now(now_ms);
        match request {
            Request::RegisterBroker(request) => {
                self.register_broker(image, request, now_ms).map(Response::RegisterBroker)
            }
            Request::Heartbeat(request) => self.heartbeat(image, request, now_ms).map(Response::Heartbeat),
            Request::AlterPartitions(request) => {
                self.alter_partitions(image, request, now_ms).map(Response::AlterPartitions)
            }
            Request::CreateTopics(request) => self.create_topics(image, request).map(Response::CreateTopics),
            Request::DeleteTopics { topics } => self.delete_topics(image, topics).map(Response::DeleteTopics),
            Request::CreatePartitions { topics, validate_only } => {
                self.create_partitions(image, topics, *validate_only).map(Response::CreatePartitions)
            }
            Request::AlterConfigs(request) => self.alter_configs(image, request).map(Response::AlterConfigs),
            Request::ElectLeaders { election_type, partitions } => {
                self.elect_leaders(image, *election_type, partitions.as_deref()).map(Response::ElectLeaders)
            }
            Request::AlterPartitionReassignments { partitions, allow_replication_factor_change } => self
                .alter_partition_reassignments(image, partitions, *allow_replication_factor_change)
                .map(Response::AlterPartitionReassignments),
            Request::AllocateProducerIds { broker_id, broker_epoch } => {
                producer_ids::allocate_producer_ids(image, *broker_id, *broker_epoch, self.sessions.skip_count)
                    .map(Response::AllocateProducerIds)
            }
            Request::UnregisterBroker { broker_id } => {
                self.unregister_broker(image, *broker_id).map(Response::UnregisterBroker)
            }
            Request::ChangeVoter(change) => self.change_voter(image, change).map(Response::ChangeVoter),
            Request::ReportFullReplicas(report) => {
                self.report_full_replicas(image, report, now_ms).map(Response::ReportFullReplicas)
            }
            Request::ChangeMirror { name, change } => {
                self.change_mirror(image, name, change).map(Response::ChangeMirror)
            }
            Request::ChangeRemote(change) => self.change_remote(image, change).map(Response::ChangeRemote),
            Request::ReportLoad(report) => self.report_load(image, report, now_ms).map(Response::ReportLoad),
            Request::Balancer(request) => self.ask_balancer(image, request, now_ms).map(Response::Balancer),
            Request::CreateAcls(acls) => decided(image, Self::create_acls(image, acls)).map(Response::CreateAcls),
            Request::DeleteAcls(filters) => decided(image, Self::delete_acls(image, filters)).map(Response::DeleteAcls),
            Request::AlterScramCredentials(alterations) => {
                decided(image, Self::alter_scram_credentials(image, alterations)).map(Response::AlterScramCredentials)
            }
            Request::StoreInitialUsers(credentials) => {
                decided(image, Self::store_initial_users(image, credentials)).map(Response::StoreInitialUsers)
            }
            Request::AlterIpQuotas { quotas, validate_only } => {
                decided(image, Self::alter_ip_quotas(image, quotas, *validate_only)).map(Response::AlterIpQuotas)
            }
            Request::AlterClientQuotas { alterations, validate_only } => {
                decided(image, Self::alter_client_quotas(image, alterations, *validate_only))
                    .map(Response::AlterClientQuotas)
            }
        }
    }

    /// Runs the periodic work. Call it about every 100 ms.
    ///
    /// To keep a decision small, it performs only the first of these that yields records: fence one broker whose
    /// session has expired, retry pending elections, grow topics, run the balancer, elect preferred leaders.
    pub fn tick(&mut self, image: &ClusterImage, now_ms: i64) -> Vec<MetadataRecord> {
        self.compensate_for_pause(now_ms);
        self.sessions.set_now(now_ms);
        for broker in image.brokers.values().filter(|broker| !broker.fenced) {
            if self.is_expired(image, broker, now_ms) {
                return self.fence(image, broker.broker_id);
            }
        }
        self.handovers.expire(now_ms);
        let mut records = self.retry_pending_changes(image, now_ms);
        if records.is_empty() {
            records = self.grow_topics(image, now_ms);
        }
        if records.is_empty() {
            records = self.balance_replicas(image, now_ms);
        }
        if records.is_empty() { self.balance_leaders(image, now_ms) } else { records }
    }

    /// Extends all sessions if this process was paused (suspended or starved) since the last call. Heartbeats wait in
    /// its queues during a pause, so their absence proves nothing.
    ///
    /// Call it about every 100 ms, also while a slow commit delays [`Self::tick`].
    pub fn compensate_for_pause(&mut self, now_ms: i64) {
        let paused_ms = self.last_running_ms.map_or(0, |last_ms| now_ms.saturating_sub(last_ms));
        if paused_ms > self.config.session_timeout_ms / 2 {
            self.sessions.extend(paused_ms, now_ms);
        }
        self.last_running_ms = Some(now_ms);
    }

    /// Renews a session for a heartbeat that has arrived but will be decided later.
    pub fn on_heartbeat_queued(&mut self, heartbeat: &Heartbeat, now_ms: i64) {
        if let Some(session) = self.sessions.get_mut(heartbeat.broker_id, heartbeat.broker_epoch) {
            session.renew(heartbeat, self.config.session_timeout_ms, now_ms);
        }
    }
}

impl<T> Decision<T> {
    fn map<U>(self, into: impl FnOnce(T) -> U) -> Decision<U> {
        Decision { records: self.records, response: into(self.response) }
    }
}

fn decided<T>(image: &ClusterImage, outcome: Result<Decision<T>, ControllerError>) -> Decision<Decided<T>> {
    match outcome {
        Ok(decision) => decision.map(|response| Ok((image.offset, response))),
        Err(error) => Decision { records: vec![], response: Err(error) },
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;
    use vltava_types::{BrokerEpoch, DirectoryId, PartitionIndex, TopicId};

    use super::*;
    use crate::codec::sample_request;
    use crate::record::Endpoint;

    pub(super) fn heartbeat(image: &ClusterImage, id: i32) -> Heartbeat {
        Heartbeat {
            broker_id: BrokerId(id),
            broker_epoch: image.broker(BrokerId(id)).expect("the broker is registered").broker_epoch,
            applied: vltava_types::MetadataOffset(1),
            want_fence: false,
            want_shutdown: false,
            offline_log_dirs: vec![],
            offline_partitions: vec![],
            log_ends: vec![],
            evidence: Default::default(),
            sequence: 0,
            min_insync_replicas: None,
        }
    }

    /// Brokers 0 and 1, the ids that random requests are most likely to name, and one topic with a similarly likely id.
    pub(super) fn small_cluster(controller: &mut Controller) -> ClusterImage {
        cluster_in_racks(controller, &[None, None])
    }

    /// One broker for each of `racks`, numbered from 0, and the topic `a`.
    fn cluster_in_racks(controller: &mut Controller, racks: &[Option<&str>]) -> ClusterImage {
        let mut image = ClusterImage::default();
        image.replay_all(&controller.form_cluster(&image, "cluster"));
        let endpoint = Endpoint { host: "localhost".to_owned(), port: 1, security_protocol: "PLAINTEXT".to_owned() };
        for (id, rack) in (0..).zip(racks) {
            let register = ControllerRequest::RegisterBroker(RegisterBroker {
                broker_id: BrokerId(id),
                cluster_id: String::new(),
                incarnation_id: IncarnationId::ZERO,
                listeners: BTreeMap::new(),
                peer: endpoint.clone(),
                rack: rack.map(str::to_owned),
                log_dirs: vec![DirectoryId::ZERO],
                is_broker: true,
                previous_broker_epoch: BrokerEpoch::NONE,
                last_broker_epoch: BrokerEpoch::NONE,
            });
            image.replay_all(&controller.handle(&image, &register, 0).records);
            let heartbeat = ControllerRequest::Heartbeat(heartbeat(&image, id));
            image.replay_all(&controller.handle(&image, &heartbeat, 0).records);
        }
        let topic = CreateTopic {
            name: "a".to_owned(),
            topic_id: TopicId(vltava_types::Uuid([1; 16])),
            partition_count: 2,
            replication_factor: 2,
            assignments: BTreeMap::new(),
            configs: BTreeMap::new(),
            clamp_replication_factor: false,
        };
        let create = ControllerRequest::CreateTopics(CreateTopics { topics: vec![topic], validate_only: false });
        image.replay_all(&controller.handle(&image, &create, 0).records);
        assert_eq!(image.partitions().count(), 2, "the cluster is up");
        image
    }

    #[test]
    fn new_partitions_are_ordered_by_the_leader_racks_unless_assigned_manually() {
        let check = |topic_racks: Option<&str>, manual: Option<[i32; 3]>, expected: [i32; 3]| {
            let balancer_properties = [("vltava.balancer.leader.racks".to_owned(), "c,b".to_owned())].into();
            let mut controller = Controller::new(ControllerConfig { balancer_properties, ..Default::default() });
            let mut image = cluster_in_racks(&mut controller, &[Some("a"), Some("b"), Some("c")]);
            let manual = manual.map(|ids| vec![ids.map(BrokerId).to_vec(); 3]);
            let configs = topic_racks.map(|racks| ("vltava.leader.racks".to_owned(), racks.to_owned()));
            let topic = CreateTopic {
                name: "t".to_owned(),
                topic_id: TopicId(vltava_types::Uuid([2; 16])),
                partition_count: if manual.is_some() { -1 } else { 3 },
                replication_factor: if manual.is_some() { -1 } else { 3 },
                assignments: (0..).map(PartitionIndex).zip(manual.clone().unwrap_or_default()).collect(),
                configs: configs.into_iter().collect(),
                clamp_replication_factor: false,
            };
            let create = CreateTopics { topics: vec![topic], validate_only: false };
            image.replay_all(&controller.create_topics(&image, &create).records);
            let add = CreatePartitionsTopic { name: "t".to_owned(), count: 6, assignments: manual };
            image.replay_all(&controller.create_partitions(&image, &[add], false).records);

            let partitions = &image.topic_by_name("t").expect("the topic was created").partitions;
            assert_eq!(partitions.len(), 6);
            for partition in partitions {
                assert_eq!(partition.replicas[..], expected.map(BrokerId));
                assert_eq!(partition.leader, Some(BrokerId(expected[0])));
            }
        };
        check(None, None, [2, 1, 0]);
        check(Some("west,b,a"), None, [1, 0, 2]);
        check(Some("c"), Some([0, 1, 2]), [0, 1, 2]);
    }

    #[test]
    fn previous_controllers_silence_shortens_its_session_to_at_least_a_quarter() {
        let fenced_at = |silent_ms| {
            let mut controller = Controller::new(ControllerConfig::default());
            let image = small_cluster(&mut controller);
            controller.on_elected(&image, 0);
            controller.on_predecessor_silent(BrokerId(0), silent_ms);
            (0..100).map(|tick| tick * 100).find(|now_ms| !controller.tick(&image, *now_ms).is_empty())
        };
        assert_eq!([0, 700, 60_000].map(fenced_at), [Some(2000), Some(1300), Some(500)]);
    }

    /// Each entry takes 1.5 seconds to commit. Broker 0 keeps sending heartbeats.
    #[test]
    fn slow_commits_fence_only_silent_brokers() {
        let mut controller = Controller::new(ControllerConfig::default());
        let image = small_cluster(&mut controller);
        controller.on_elected(&image, 0);
        let heartbeat = heartbeat(&image, 0);
        let mut decided = vec![];
        for now_ms in (100..=3000).step_by(100) {
            controller.compensate_for_pause(now_ms);
            if now_ms % 1500 == 0 {
                controller.on_heartbeat_queued(&heartbeat, now_ms);
                decided.extend(controller.tick(&image, now_ms));
            }
        }
        let fenced = decided.iter().filter_map(|record| match record {
            MetadataRecord::BrokerRegistrationChange { broker_id, fenced: true, .. } => Some(*broker_id),
            _ => None,
        });
        assert_eq!(fenced.collect::<Vec<_>>(), [BrokerId(1)]);
    }

    proptest! {
        /// Requests come from other nodes. Each gets a response, and its records can be replayed.
        #[test]
        fn any_request_is_answered(
            requests in prop::collection::vec(prop::collection::vec(0..3u8, 0..200), 1..10),
            noise in prop::collection::vec(any::<u8>(), 0..200),
        ) {
            let mut controller = Controller::new(ControllerConfig::default());
            let mut image = small_cluster(&mut controller);
            for entropy in requests.iter().chain([&noise]) {
                for kind in 0..23 {
                    let entropy = [&[kind], entropy.as_slice()].concat();
                    let decision = controller.handle(&image, &sample_request(&entropy), 0);
                    image.replay_all(&decision.records);
                }
            }
        }
    }
}
