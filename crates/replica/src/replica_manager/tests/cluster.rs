//! Several brokers' replica managers in one process. They use real logs in temporary directories, real streams over
//! loopback, and the real controller, whose decisions commit at once instead of through a quorum.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tempfile::TempDir;
use tokio::sync::watch;
use tokio::time::Instant;
use vltava_host::task::JoinHandle;
use vltava_host::{net, task};
use vltava_metadata::controller::{
    self, AlterConfigs, ConfigOperation, ControllerConfig, ControllerRequest, ControllerResponse, CreateTopic,
    CreateTopics, ElectionType, Heartbeat, Reassignment, RegisterBroker, TopicSelector,
};
use vltava_metadata::features::{CONTROLLER_VERSION, Feature};
use vltava_metadata::{ClusterImage, ConfigResource, Endpoint, MetadataRecord, PartitionImage};
use vltava_peer::server::{self, Acceptor, PlaneServer, Routes};
use vltava_peer::{Plane, promises, replica};
use vltava_protocol::batch::{BatchBuilder, Origin, batches, records};
use vltava_replication::{IsolatedBroker, IsrProposal};
use vltava_storage::{LogDir, LogManager, MetaProperties, StorageError};
use vltava_testing::{heartbeat, register_broker};
use vltava_types::{
    BrokerEpoch, BrokerId, DirectoryId, ErrorCode, IncarnationId, Offset, PartitionIndex, TimestampMs, TopicId,
    TopicPartition,
};

use crate::controller::{Controller, ControllerUnavailable, QuorumStatus, Voters};
use crate::partition::{Acks, AppendError, AppendOptions, Appended, Isolation, Partition, ReadRequest};
use crate::replica_manager::ReplicaManager;
use crate::replica_manager::jobs::repair::Repairer;
use vltava_config::BrokerConfig;

/// The timeout for anything that should happen at once.
const TIMEOUT: Duration = Duration::from_secs(20);

/// The controller, whose decisions commit at once.
pub(super) struct Quorum {
    state: Mutex<(controller::Controller, ClusterImage)>,
    links: Mutex<Vec<Arc<Link>>>,
    started: Instant,
}

/// One broker's connection to the controller, which a test can disconnect.
pub(super) struct Link {
    quorum: Arc<Quorum>,
    images: watch::Sender<Arc<ClusterImage>>,
    is_disconnected: AtomicBool,
    are_images_late: AtomicBool,
}

impl Quorum {
    fn new() -> Arc<Self> {
        let mut image = ClusterImage::default();
        image.replay(&MetadataRecord::ClusterId { cluster_id: "test-cluster".to_owned() });
        let Feature { name, max_level, .. } = CONTROLLER_VERSION;
        image.replay(&MetadataRecord::FeatureLevel { name: name.to_owned(), level: max_level });
        let mut controller = controller::Controller::new(ControllerConfig {
            auto_leader_rebalance_enable: false,
            ..ControllerConfig::default()
        });
        controller.on_elected(&image, 0);
        Arc::new(Self { state: Mutex::new((controller, image)), links: Mutex::default(), started: Instant::now() })
    }

    pub(super) fn call(&self, request: &ControllerRequest) -> ControllerResponse {
        let mut state = self.state.lock();
        let (controller, image) = &mut *state;
        let now_ms = i64::try_from(self.started.elapsed().as_millis()).expect("tests are short");
        let decision = controller.handle(image, request, now_ms);
        self.commit(image, &decision.records);
        decision.response
    }

    /// Fences the broker as if its process were known to be dead.
    pub(super) fn fence(&self, id: BrokerId) {
        let mut state = self.state.lock();
        let (controller, image) = &mut *state;
        let Some(epoch) = image.broker(id).map(|broker| broker.broker_epoch) else { return };
        let records = controller.on_broker_down(image, id, epoch);
        self.commit(image, &records);
    }

    pub(super) fn image(&self) -> ClusterImage {
        self.state.lock().1.clone()
    }

    fn commit(&self, image: &mut ClusterImage, records: &[MetadataRecord]) {
        for record in records {
            image.replay(record);
        }
        image.offset.0 += 1;
        for link in self.links.lock().iter().filter(|link| link.delivers_images()) {
            link.images.send_replace(Arc::new(image.clone()));
        }
    }

    fn link(self: &Arc<Self>) -> Arc<Link> {
        let images = watch::Sender::new(Arc::new(self.image()));
        let link = Arc::new(Link {
            quorum: Arc::clone(self),
            images,
            is_disconnected: AtomicBool::new(false),
            are_images_late: AtomicBool::new(false),
        });
        self.links.lock().push(Arc::clone(&link));
        link
    }
}

impl Link {
    /// Blocks both images and calls.
    pub(super) fn disconnect(&self) {
        self.is_disconnected.store(true, Ordering::Release);
    }

    /// Calls are still answered, but images are held back.
    pub(super) fn delay_images(&self) {
        self.are_images_late.store(true, Ordering::Release);
    }

    fn delivers_images(&self) -> bool {
        !self.is_disconnected.load(Ordering::Acquire) && !self.are_images_late.load(Ordering::Acquire)
    }

    /// Restores the link. One image delivers all changes that the broker missed.
    pub(super) fn reconnect(&self) {
        self.is_disconnected.store(false, Ordering::Release);
        self.are_images_late.store(false, Ordering::Release);
        self.images.send_replace(Arc::new(self.quorum.image()));
    }
}

impl Controller for Link {
    fn images(&self) -> watch::Receiver<Arc<ClusterImage>> {
        self.images.subscribe()
    }

    fn call(
        &self,
        request: ControllerRequest,
        _deadline: Instant,
    ) -> BoxFuture<'_, Result<ControllerResponse, ControllerUnavailable>> {
        async move {
            if self.is_disconnected.load(Ordering::Acquire) {
                return Err(ControllerUnavailable);
            }
            Ok(self.quorum.call(&request))
        }
        .boxed()
    }

    fn quorum_status(&self) -> QuorumStatus {
        unimplemented!("these tests do not describe the quorum")
    }

    /// Treats each broker as a voter that listens on its replication port.
    fn voters(&self) -> Voters {
        let image = self.images.borrow();
        let endpoints: BTreeMap<_, _> =
            image.brokers.values().map(|broker| (broker.broker_id, broker.peer.clone())).collect();
        Voters { sets: vec![endpoints.keys().copied().collect()], endpoints }
    }
}

pub(super) struct Cluster {
    pub(super) quorum: Arc<Quorum>,
    properties: Vec<(String, String)>,
    directories: Vec<TempDir>,
    brokers: BTreeMap<BrokerId, Broker>,
}

/// The replication part of a running broker.
pub(super) struct Broker {
    pub(super) manager: Arc<ReplicaManager>,
    pub(super) link: Arc<Link>,
    accepting: JoinHandle<()>,
    _server: Arc<PlaneServer>,
}

impl Cluster {
    /// Starts and unfences brokers 1 to `count`. `properties` are Kafka's, as `name=value`.
    pub(super) async fn start(count: i32, properties: &[&str]) -> Self {
        let split = |property: &&str| {
            let (name, value) = property.split_once('=').expect("name=value");
            (name.to_owned(), value.to_owned())
        };
        let mut cluster = Self {
            quorum: Quorum::new(),
            properties: properties.iter().map(split).collect(),
            directories: (0..count).map(|_| tempfile::tempdir().expect("a temporary directory")).collect(),
            brokers: BTreeMap::new(),
        };
        for id in 1..=count {
            cluster.start_broker(id).await;
        }
        cluster
    }

    /// Starts a broker on its existing directories. Returns the previous broker epoch that it registers with.
    pub(super) async fn start_broker(&mut self, id: i32) -> BrokerEpoch {
        let index = usize::try_from(id - 1).expect("ids begin at 1");
        let broker = Broker::start(BrokerId(id), self.directories[index].path(), &self.properties, &self.quorum).await;
        let previous = broker.manager.previous_broker_epoch();
        self.brokers.insert(BrokerId(id), broker);
        previous
    }

    /// Simulates a process crash that keeps the page cache. The controller is not informed.
    pub(super) async fn kill(&mut self, id: i32) {
        let broker = self.brokers.remove(&BrokerId(id)).expect("the broker is running");
        self.quorum.links.lock().retain(|link| !Arc::ptr_eq(link, &broker.link));
        broker.manager.tasks.abort_all();
        broker.manager.fetchers.stop();
        broker.accepting.abort();
        let directories: Vec<_> =
            broker.manager.log_dirs.disks().iter().map(|disk| disk.log_dir.path().to_owned()).collect();
        drop(broker);
        // The last tasks release the directories one by one. A start would treat a directory that is still locked as
        // failed.
        for directory in directories.iter().filter(|directory| directory.exists()) {
            let is_unlocked = || !matches!(LogDir::open(directory), Err(StorageError::Locked { .. }));
            until("the directory is unlocked", is_unlocked).await;
        }
    }

    pub(super) async fn kill_and_fence(&mut self, id: i32) {
        self.kill(id).await;
        self.quorum.fence(BrokerId(id));
    }

    pub(super) async fn shut_down(&mut self, id: i32) -> bool {
        let clean = self.broker(id).manager.shut_down().await;
        self.kill(id).await;
        clean
    }

    /// Disconnects a broker from the controller and expires its session.
    pub(super) fn end_session(&self, id: i32) {
        self.broker(id).link.disconnect();
        self.broker(id).manager.extend_lease(Instant::now());
    }

    /// Reconnects a broker to the controller and renews its session.
    pub(super) fn resume_session(&self, id: i32) {
        self.broker(id).link.reconnect();
        self.broker(id).manager.extend_lease(Instant::now() + Duration::from_secs(3600));
    }

    /// Waits until a broker without a session has completed a round of probes that began after this call.
    pub(super) async fn until_probed(&self, id: i32) {
        let context = &self.broker(id).manager.context;
        for _ in 0..2 {
            let before = context.isolated();
            let is_new = |seen: &Arc<IsolatedBroker>| before.as_ref().is_none_or(|before| !Arc::ptr_eq(before, seen));
            until("a round of probes has ended", || context.isolated().as_ref().is_some_and(is_new)).await;
        }
    }

    /// Sends a heartbeat with the broker's offline partitions.
    pub(super) fn report_offline(&self, id: i32) {
        self.heartbeat(id, self.broker(id).manager.offline_partitions());
    }

    /// Sends these offline partitions with the broker's current log ends.
    pub(super) fn heartbeat(&self, id: i32, offline_partitions: Vec<TopicPartition>) {
        let manager = &self.broker(id).manager;
        let (log_ends, evidence) = manager.report_logs();
        let answer = self.quorum.call(&ControllerRequest::Heartbeat(Heartbeat {
            applied: self.quorum.image().offset,
            offline_log_dirs: manager.offline_log_dirs(),
            offline_partitions: offline_partitions.clone(),
            log_ends,
            evidence,
            ..heartbeat(BrokerId(id), manager.broker_epoch())
        }));
        let ControllerResponse::Heartbeat(Ok(reply)) = answer else { panic!("{answer:?}") };
        manager.on_offline_known(&offline_partitions, reply.decided);
    }

    /// Waits until the broker finds its replica corrupt and has reset it, with a heartbeat after each of the two steps.
    pub(super) async fn until_reset(&self, broker: i32, id: TopicPartition) {
        until("the loss is found", || self.broker(broker).manager.offline_partitions() == [id]).await;
        self.report_offline(broker);
        until("the replica is reset and online", || self.broker(broker).manager.offline_partitions().is_empty()).await;
        self.report_offline(broker);
    }

    /// Unfences a broker with a heartbeat, such as a dead broker's last one that arrives late.
    pub(super) fn unfence(&self, id: i32) {
        let image = self.quorum.image();
        let broker = image.broker(BrokerId(id)).expect("the broker is registered");
        let request = Heartbeat { applied: image.offset, ..heartbeat(broker.broker_id, broker.broker_epoch) };
        self.quorum.call(&ControllerRequest::Heartbeat(request));
    }

    pub(super) fn broker(&self, id: i32) -> &Broker {
        &self.brokers[&BrokerId(id)]
    }

    pub(super) fn create_topic(&self, name: &str, assignments: &[&[i32]], configs: &[(&str, &str)]) -> TopicId {
        let assignments = assignments.iter().enumerate().map(|(index, replicas)| {
            (PartitionIndex(index as i32), replicas.iter().copied().map(BrokerId).collect::<Vec<_>>())
        });
        let topic = CreateTopic {
            name: name.to_owned(),
            topic_id: TopicId::from_random(vltava_host::random::bytes()),
            partition_count: -1,
            replication_factor: -1,
            assignments: assignments.collect(),
            configs: configs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect(),
            clamp_replication_factor: false,
        };
        let request = ControllerRequest::CreateTopics(CreateTopics { topics: vec![topic], validate_only: false });
        match self.quorum.call(&request) {
            ControllerResponse::CreateTopics(mut created) => {
                created.remove(0).result.expect("the topic is created").topic_id
            }
            other => panic!("{other:?}"),
        }
    }

    pub(super) fn alter_topic(&self, topic_id: TopicId, config: (&str, &str)) {
        self.alter(ConfigResource::Topic(topic_id), config);
    }

    pub(super) fn alter_broker(&self, id: i32, config: (&str, &str)) {
        self.alter(ConfigResource::Broker(BrokerId(id)), config);
    }

    fn alter(&self, resource: ConfigResource, (name, value): (&str, &str)) {
        let operation = ConfigOperation::Set { name: name.to_owned(), value: value.to_owned() };
        let resources = vec![(resource, vec![operation])];
        let alteration = AlterConfigs { resources, replace_all: false, validate_only: false };
        match self.quorum.call(&ControllerRequest::AlterConfigs(alteration)) {
            ControllerResponse::AlterConfigs(altered) => altered.into_iter().for_each(|(_, done)| done.expect("valid")),
            other => panic!("{other:?}"),
        }
    }

    pub(super) fn delete_topic(&self, topic_id: TopicId) {
        self.quorum.call(&ControllerRequest::DeleteTopics { topics: vec![TopicSelector::Id(topic_id)] });
    }

    pub(super) fn plan_preferred_election(&self, partition: TopicPartition) {
        let partitions = Some(vec![partition]);
        self.quorum.call(&ControllerRequest::ElectLeaders { election_type: ElectionType::Preferred, partitions });
    }

    /// Elects at once, by confirming in the leader's name.
    pub(super) fn elect_preferred(&self, id: TopicPartition) {
        self.plan_preferred_election(id);
        let image = self.quorum.image();
        let partition = image.partition(id.topic_id, id.partition).expect("the partition exists");
        let Some(leader) = partition.leader.filter(|_| image.successors.contains_key(&id)) else { return };
        let with_epoch = |id: &BrokerId| (*id, image.brokers[id].broker_epoch);
        let leader_epoch = partition.leader_epoch;
        let partition_epoch = partition.partition_epoch;
        let new_isr = partition.isr.iter().map(with_epoch).collect();
        let proposals = BTreeMap::from([(id, IsrProposal { leader_epoch, partition_epoch, new_isr })]);
        self.quorum.call(&crate::isr::request(leader, with_epoch(&leader).1, &proposals));
    }

    pub(super) fn elect_unclean(&self, partition: TopicPartition) {
        let partitions = Some(vec![partition]);
        self.quorum.call(&ControllerRequest::ElectLeaders { election_type: ElectionType::Unclean, partitions });
    }

    pub(super) fn reassign(&self, partition: TopicPartition, replicas: &[i32]) {
        let replicas = Some(replicas.iter().map(|id| BrokerId(*id)).collect());
        let partitions = vec![Reassignment { partition, replicas }];
        let allow_replication_factor_change = true;
        self.quorum
            .call(&ControllerRequest::AlterPartitionReassignments { partitions, allow_replication_factor_change });
    }

    /// Makes a leader on broker 1 give up soon on followers that lag. A short time from the start would hit the setup too.
    pub(super) fn shorten_lag_time(&self, leader: &Arc<Partition>) {
        let mut config = self.broker(1).manager.broker.partition_config(&self.quorum.image(), leader.id().topic_id);
        Arc::make_mut(&mut config).replication.lag_time_max_ms = 300;
        leader.on_config(config);
    }

    pub(super) fn image_of(&self, id: TopicPartition) -> PartitionImage {
        let image = self.quorum.image();
        PartitionImage::clone(image.partition(id.topic_id, id.partition).expect("the partition exists"))
    }

    /// Waits until the broker hosts the replica, and returns it.
    pub(super) async fn replica(&self, broker: i32, id: TopicPartition) -> Arc<Partition> {
        until("the replica is hosted", || self.broker(broker).manager.partition(id).is_some()).await;
        self.broker(broker).manager.partition(id).expect("the replica is hosted")
    }

    /// Waits until the elected leader has taken its role, and returns its replica.
    pub(super) async fn leader(&self, id: TopicPartition) -> Arc<Partition> {
        until("the elected leader has taken its role", || {
            let image = self.image_of(id);
            image.leader.and_then(|leader| self.brokers.get(&leader)).is_some_and(|broker| {
                broker.manager.partition(id).is_some_and(|p| p.leader_epoch() == Some(image.leader_epoch))
            })
        })
        .await;
        let leader = self.image_of(id).leader.expect("the partition has a leader");
        self.replica(leader.value(), id).await
    }

    /// Waits until the controller has this ISR, and every running broker too unless its images are held back.
    pub(super) async fn until_isr(&self, id: TopicPartition, isr: &[i32]) {
        let wanted: Vec<BrokerId> = isr.iter().copied().map(BrokerId).collect();
        until("the isr is as expected", || {
            let mut isr = self.image_of(id).isr;
            isr.sort_unstable();
            isr == wanted
        })
        .await;
        let offset = self.quorum.image().offset;
        for broker in self.brokers.values().filter(|broker| broker.link.delivers_images()) {
            until("the broker knows the isr", || broker.manager.assigned_images().borrow().offset >= offset).await;
        }
    }

    /// Waits until every running replica has committed `values`, and checks their records.
    pub(super) async fn until_equal(&self, id: TopicPartition, values: &[&str]) {
        let running = self.image_of(id).replicas.into_iter().filter(|replica| self.brokers.contains_key(replica));
        let running: Vec<BrokerId> = running.collect();
        let replicas =
            || running.iter().filter_map(|replica| self.brokers[replica].manager.partition(id)).collect::<Vec<_>>();
        let end = Offset(values.len() as i64);
        until("replicas have caught up", || {
            let replicas = replicas();
            replicas.len() == running.len()
                && replicas.iter().all(|p| p.log_end_offset() == end && p.high_watermark() == end)
        })
        .await;
        for replica in replicas() {
            let found = read_all(&replica);
            assert_eq!(found.len(), values.len(), "records in a replica of {id}");
            assert!(found == values, "a replica of {id} differs");
        }
    }
}

impl Broker {
    async fn start(id: BrokerId, directory: &Path, properties: &[(String, String)], quorum: &Arc<Quorum>) -> Self {
        let listener = net::bind("127.0.0.1", 0).await.expect("a free port");
        let port = listener.local_addr().expect("the listener is bound").port();
        let mut all: BTreeMap<String, String> = properties.iter().cloned().collect();
        all.insert("node.id".to_owned(), id.to_string());
        let names = all.get("log.dirs").map_or("logs", String::as_str).split(',');
        let paths: Vec<String> = names.map(|name| directory.join(name).display().to_string()).collect();
        all.insert("log.dirs".to_owned(), paths.join(","));
        let config = BrokerConfig::from_properties(&all, "localhost").expect("settings are valid").config;
        let link = quorum.link();
        let (logs, failures) = LogManager::open(&config.log_dirs);
        assert!(failures.len() < config.log_dirs.len(), "{failures:?}");
        for log_dir in logs.online() {
            if log_dir.meta_properties().is_none() {
                let properties = MetaProperties {
                    node_id: id,
                    cluster_id: "test-cluster".to_owned(),
                    directory_id: DirectoryId::from_random(vltava_host::random::bytes()),
                };
                log_dir.write_meta_properties(&properties).expect("the disk works");
            }
            log_dir.journal().enable(0);
        }
        let log_dirs: Vec<DirectoryId> = logs.online().iter().map(|log_dir| log_dir.directory_id()).collect();
        let controller: Arc<dyn Controller> = link.clone();
        let manager = ReplicaManager::open(Arc::new(config), controller, logs).await.expect("logs open");
        let routes = replica::add_routes(Routes::new(), Arc::clone(&manager));
        let routes = promises::add_routes(routes, manager.clone());
        let server = Arc::new(server::serve(Plane::Data, routes));
        let control = Arc::new(server::serve(Plane::Control, vltava_peer::clock::add_routes(Routes::new())));
        let accepting =
            task::spawn(server::accept_peers(listener, Acceptor::new(Some(control), Some(Arc::clone(&server)))));
        let peer = Endpoint { host: "127.0.0.1".to_owned(), port, security_protocol: "PLAINTEXT".to_owned() };
        let broker_epoch = register(quorum, id, peer, log_dirs, &manager);
        manager.on_registered(broker_epoch);
        until_unfenced(quorum, id, &manager).await;
        Self { manager, link, accepting, _server: server }
    }

    /// Lets a test run a repair with an image of its choice.
    pub(super) fn repairer(&self) -> Repairer {
        Repairer::new(&self.manager.broker, &self.manager.fetchers)
    }
}

fn register(
    quorum: &Quorum,
    broker_id: BrokerId,
    peer: Endpoint,
    log_dirs: Vec<DirectoryId>,
    manager: &ReplicaManager,
) -> BrokerEpoch {
    quorum.fence(broker_id);
    let request = RegisterBroker {
        log_dirs,
        previous_broker_epoch: manager.previous_broker_epoch(),
        last_broker_epoch: manager.last_broker_epoch(),
        ..register_broker(broker_id, "test-cluster", IncarnationId::from_random(vltava_host::random::bytes()), peer)
    };
    match quorum.call(&ControllerRequest::RegisterBroker(request)) {
        ControllerResponse::RegisterBroker(epoch) => epoch.expect("the registration is accepted"),
        other => panic!("{other:?}"),
    }
}

/// Sends heartbeats until the broker has applied its registration and the controller unfences it.
async fn until_unfenced(quorum: &Quorum, broker_id: BrokerId, manager: &ReplicaManager) {
    let is_unfenced = || {
        let applied = manager.applied_images().borrow().offset;
        let request = Heartbeat { applied, ..heartbeat(broker_id, manager.broker_epoch()) };
        match quorum.call(&ControllerRequest::Heartbeat(request)) {
            ControllerResponse::Heartbeat(reply) => !reply.expect("the broker is registered").is_fenced,
            other => panic!("{other:?}"),
        }
    };
    until("the broker is unfenced", is_unfenced).await;
}

pub(super) fn partition_of(topic_id: TopicId) -> TopicPartition {
    TopicPartition { topic_id, partition: PartitionIndex(0) }
}

pub(super) fn batch(values: &[&str]) -> Bytes {
    let mut builder = BatchBuilder::new();
    for value in values {
        builder.append(TimestampMs(vltava_host::clock::now().value()), None, Some(value.as_bytes()), &[]);
    }
    builder.build()
}

pub(super) fn append(partition: &Arc<Partition>, acks: Acks, batch: &Bytes) -> Result<Appended, AppendError> {
    partition.append_as_leader(batch, &AppendOptions { origin: Origin::Client, acks, leader_epoch: None })
}

/// Appends one batch and waits for all replicas.
pub(super) async fn produce(partition: &Arc<Partition>, values: &[&str]) -> Result<Offset, ErrorCode> {
    let appended = append(partition, Acks::All, &batch(values)).map_err(|error| error.code())?;
    let waited = tokio::time::timeout(TIMEOUT, partition.wait_for_acks(Acks::All, &appended)).await;
    waited.unwrap_or(Err(ErrorCode::RequestTimedOut))?;
    Ok(appended.base_offset)
}

/// The log start checkpoint of the broker's first log directory; empty if the file is missing.
pub(super) fn checkpointed_log_starts(manager: &ReplicaManager) -> String {
    let path = manager.log_dirs.disks()[0].log_dir.path().join("log-start-offset-checkpoint");
    vltava_host::fs::read_to_string(path).unwrap_or_default()
}

/// All values below the high watermark.
pub(super) fn read_all(partition: &Partition) -> Vec<String> {
    let mut values = vec![];
    let mut offset = partition.log_start_offset();
    loop {
        let request = ReadRequest {
            offset,
            max_bytes: 1 << 20,
            max_copied_bytes: usize::MAX,
            at_least_one_batch: true,
            isolation: Isolation::ReadUncommitted,
            current_leader_epoch: None,
            last_fetched_epoch: None,
            allow_follower: true,
        };
        let read = partition.consume(&request).expect("the log is readable");
        if read.records.is_empty() {
            return values;
        }
        for batch in batches(&read.records) {
            let batch = batch.expect("reads return whole batches");
            batch.verify_crc().expect("the CRC matches");
            for record in records(&Bytes::copy_from_slice(batch.bytes), 1 << 20).expect("the codec is supported") {
                let value = record.expect("records are valid").value.expect("test values are not null");
                values.push(String::from_utf8(value.to_vec()).expect("test values are text"));
            }
            offset = batch.header.next_offset();
        }
    }
}

pub(super) async fn until(what: &str, mut condition: impl FnMut() -> bool) {
    let deadline = Instant::now() + TIMEOUT;
    while !condition() {
        assert!(Instant::now() < deadline, "timed out waiting until {what}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}
