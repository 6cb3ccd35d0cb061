//! Quorums of several nodes in one process, over real sockets and files. Each node has its own runtimes. Dropping them
//! stops it abruptly, which looks like a process crash to the others.

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::path::PathBuf;
use std::time::Duration;

use futures::future::join_all;
use tempfile::TempDir;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};
use vltava_host::{fs, net, random};
use vltava_metadata::Endpoint;
use vltava_metadata::controller::{
    Controller, ControllerConfig, ControllerRequest, ControllerResponse, CreateTopic, CreateTopics, RegisterBroker,
    TopicSelector,
};
use vltava_peer::server::{Acceptor, accept_peers};
use vltava_protocol::batch;
use vltava_quorum::{DEFAULT_ELECTION_TIMEOUT, Handle, QuorumConfig};
use vltava_types::{BrokerEpoch, BrokerId, ErrorCode, IncarnationId, TopicId};

vltava_testing::raise_open_file_limit!();

const TIMEOUT: Duration = Duration::from_secs(20);

/// Nodes by id, running or not.
struct Cluster {
    root: TempDir,
    voters: BTreeMap<i32, Endpoint>,
    ports: BTreeMap<i32, u16>,
    nodes: BTreeMap<i32, Node>,
}

struct Node {
    handle: Handle,
    incarnation_id: IncarnationId,
    accepting: JoinHandle<()>,
}

impl Drop for Node {
    fn drop(&mut self) {
        self.accepting.abort();
    }
}

impl Cluster {
    async fn new(voters: &[i32], learners: &[i32]) -> Self {
        // Only the first call in the process installs the subscriber.
        let filter = tracing_subscriber::EnvFilter::from_default_env();
        let _ = tracing_subscriber::fmt().with_env_filter(filter).with_test_writer().try_init();
        let mut ports = BTreeMap::new();
        let mut listeners = Vec::new();
        for id in voters.iter().chain(learners) {
            let listener = net::bind("127.0.0.1", 0).await.expect("a free port");
            ports.insert(*id, listener.local_addr().expect("bound").port());
            listeners.push(listener);
        }
        let voters = voters.iter().map(|id| (*id, endpoint(ports[id]))).collect();
        Self { root: tempfile::tempdir().expect("a temporary directory"), voters, ports, nodes: BTreeMap::new() }
    }

    async fn start(&mut self, id: i32) {
        self.start_with(id, DEFAULT_ELECTION_TIMEOUT).await;
    }

    async fn start_with(&mut self, id: i32, election_timeout: Duration) {
        let incarnation_id = IncarnationId::from_random(random::bytes());
        let config = QuorumConfig {
            node_id: BrokerId(id),
            incarnation_id,
            peer: endpoint(self.ports[&id]),
            voters: self.voters.iter().map(|(id, endpoint)| (BrokerId(*id), endpoint.clone())).collect(),
            bootstrap_servers: vec![],
            metadata_log_dir: self.directory(id),
            reserve_bytes: 0,
            cluster_id: None,
            election_timeout,
            snapshot_every: 50,
        };
        // Sessions are long, so that no test depends on their expiry.
        let controller =
            Controller::new(ControllerConfig { session_timeout_ms: 60_000, ..ControllerConfig::default() });
        let handle = Handle::start(config, controller).await.expect("the node starts");
        // The port of a node that has just been stopped is released by a background thread.
        let listener = eventually("the port is free", || net::bind("127.0.0.1", self.ports[&id])).await;
        let acceptor = Acceptor::new(handle.control_plane(), None);
        let accepting = tokio::spawn(accept_peers(listener, acceptor));
        self.nodes.insert(id, Node { handle, incarnation_id, accepting });
    }

    async fn start_all(&mut self) {
        for id in self.ports.keys().copied().collect::<Vec<_>>() {
            self.start(id).await;
        }
    }

    /// Stops a node abruptly.
    async fn kill(&mut self, id: i32) {
        let node = self.nodes.remove(&id).expect("a running node");
        node.accepting.abort();
        drop(node);
        // Threads of the dropped runtime may be in the middle of a write.
        sleep(Duration::from_millis(100)).await;
    }

    fn wipe(&self, id: i32) {
        std::fs::remove_dir_all(self.directory(id)).expect("removed");
    }

    fn directory(&self, id: i32) -> PathBuf {
        self.root.path().join(id.to_string())
    }

    fn handle(&self, id: i32) -> &Handle {
        &self.nodes[&id].handle
    }

    /// The leader that a majority of the running nodes agrees on.
    async fn leader(&self) -> i32 {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let known: Vec<_> = self.nodes.values().map(|node| *node.handle.leader().borrow()).collect();
            let running = |leader: &BrokerId| self.nodes.contains_key(&leader.0);
            if let Some(Some(leader)) = known.first()
                && known.iter().all(|other| *other == Some(*leader))
                && running(leader)
            {
                return leader.0;
            }
            assert!(Instant::now() < deadline, "no leader: {known:?}");
            sleep(Duration::from_millis(5)).await;
        }
    }

    /// Waits until all running nodes have the same image.
    async fn converge(&self) {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let images: Vec<_> = self.nodes.values().map(|node| node.handle.images().borrow().clone()).collect();
            if images.windows(2).all(|pair| pair[0] == pair[1]) {
                return;
            }
            let offsets: Vec<_> = images.iter().map(|image| image.offset).collect();
            assert!(Instant::now() < deadline, "images differ: {offsets:?}");
            sleep(Duration::from_millis(10)).await;
        }
    }

    fn voters_according_to(&self, id: i32) -> BTreeSet<i32> {
        self.handle(id).status().voters.iter().map(|voter| voter.node_id.0).collect()
    }
}

fn endpoint(port: u16) -> Endpoint {
    Endpoint { host: "127.0.0.1".to_owned(), port, security_protocol: "PLAINTEXT".to_owned() }
}

async fn eventually<T, E, F>(what: &str, mut attempt: impl FnMut() -> F) -> T
where
    F: Future<Output = Result<T, E>>,
    E: std::fmt::Debug,
{
    let deadline = Instant::now() + TIMEOUT;
    loop {
        match attempt().await {
            Ok(value) => return value,
            Err(error) => assert!(Instant::now() < deadline, "{what}: {error:?}"),
        }
        sleep(Duration::from_millis(20)).await;
    }
}

async fn call(handle: &Handle, request: ControllerRequest) -> ControllerResponse {
    handle.call(request, Instant::now() + TIMEOUT).await.expect("the controller answers")
}

async fn register(handle: &Handle, id: i32, port: u16) -> BrokerEpoch {
    let incarnation_id = IncarnationId::from_random([u8::try_from(id).expect("a small id"); 16]);
    try_to_register(handle, id, port, incarnation_id).await.expect("registered")
}

async fn try_to_register(
    handle: &Handle,
    id: i32,
    port: u16,
    incarnation_id: IncarnationId,
) -> Result<BrokerEpoch, ErrorCode> {
    let request = ControllerRequest::RegisterBroker(registration(handle, id, port, incarnation_id));
    match call(handle, request).await {
        ControllerResponse::RegisterBroker(answer) => answer.map_err(|error| error.code),
        other => panic!("not an answer to a registration: {other:?}"),
    }
}

fn registration(handle: &Handle, id: i32, port: u16, incarnation_id: IncarnationId) -> RegisterBroker {
    let cluster_id = handle.images().borrow().cluster_id.clone();
    vltava_testing::register_broker(BrokerId(id), &cluster_id, incarnation_id, endpoint(port))
}

/// The heartbeat of a broker that is up to date.
fn heartbeat(id: i32, broker_epoch: BrokerEpoch) -> ControllerRequest {
    ControllerRequest::Heartbeat(vltava_testing::heartbeat(BrokerId(id), broker_epoch))
}

fn create_topic(name: &str) -> ControllerRequest {
    let topic = CreateTopic {
        name: name.to_owned(),
        topic_id: TopicId::from_random([7; 16]),
        partition_count: 1,
        replication_factor: 1,
        assignments: BTreeMap::new(),
        configs: BTreeMap::new(),
        clamp_replication_factor: false,
    };
    ControllerRequest::CreateTopics(CreateTopics { topics: vec![topic], validate_only: false })
}

async fn allocate(handle: &Handle, id: i32, broker_epoch: BrokerEpoch) -> i64 {
    let request = ControllerRequest::AllocateProducerIds { broker_id: BrokerId(id), broker_epoch };
    match call(handle, request).await {
        ControllerResponse::AllocateProducerIds(Ok(block)) => block.first.value(),
        other => panic!("nothing allocated: {other:?}"),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_single_node_is_a_quorum_at_once_and_again_after_a_restart() {
    let mut cluster = Cluster::new(&[7], &[]).await;
    let started = Instant::now();
    cluster.start(7).await;
    assert_eq!(cluster.leader().await, 7);
    println!("a single node leads after {:?}", started.elapsed());
    let epoch = register(cluster.handle(7), 7, 1).await;
    let first = allocate(cluster.handle(7), 7, epoch).await;
    let cluster_id = cluster.handle(7).cluster_id();
    assert!(!cluster_id.is_empty());
    cluster.handle(7).shutdown().await;
    cluster.kill(7).await;

    let started = Instant::now();
    cluster.start(7).await;
    assert!(allocate(cluster.handle(7), 7, epoch).await > first);
    println!("a restarted single node decides after {:?}", started.elapsed());
    assert_eq!(cluster.handle(7).cluster_id(), cluster_id);
    assert_eq!(cluster.handle(7).images().borrow().cluster_id, cluster_id);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_node_reaches_the_controller_and_sees_what_it_decided() {
    let mut cluster = Cluster::new(&[1, 2, 3], &[9]).await;
    let started = Instant::now();
    cluster.start_all().await;
    cluster.leader().await;
    println!("a fresh quorum of three has a leader after {:?}", started.elapsed());
    for id in [1, 2, 3, 9] {
        let epoch = register(cluster.handle(id), id, 1).await;
        allocate(cluster.handle(id), id, epoch).await;
    }
    cluster.converge().await;
    let image = cluster.handle(9).images().borrow().clone();
    assert_eq!(image.brokers.len(), 4);
    for id in [1, 2, 3, 9] {
        assert_eq!(cluster.handle(id).cluster_id(), image.cluster_id);
    }
    let status = cluster.handle(cluster.leader().await).status();
    assert_eq!(status.voters.iter().map(|voter| voter.node_id.0).collect::<Vec<_>>(), [1, 2, 3]);
    assert_eq!(status.observers.iter().map(|observer| observer.node_id.0).collect::<Vec<_>>(), [9]);
    assert!(status.voters.iter().all(|voter| voter.log_end_offset.is_some()), "{status:?}");
    // The configured, committed and latest voters are equal, on learners too.
    let voters = cluster.handle(9).voters();
    assert_eq!(voters.sets, [[1, 2, 3].map(BrokerId).into()]);
    let ports = voters.endpoints.into_iter().map(|(id, endpoint)| (id.0, endpoint.port));
    assert!(ports.eq([1, 2, 3].map(|id| (id, cluster.ports[&id]))));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_death_of_the_leader_is_noticed_without_an_election_timeout() {
    let mut cluster = Cluster::new(&[1, 2], &[]).await;
    cluster.start_all().await;
    let leader = cluster.leader().await;
    let follower = 3 - leader;
    cluster.converge().await;
    cluster.kill(follower).await;
    cluster.start_with(follower, Duration::from_secs(3600)).await;
    register(cluster.handle(follower), 1, 1).await;
    let term = cluster.handle(follower).status().term;
    cluster.kill(cluster.leader().await).await;
    let survivor = cluster.nodes.values().next().expect("one node runs");
    let deadline = Instant::now() + TIMEOUT;
    while survivor.handle.status().term == term {
        assert!(Instant::now() < deadline, "the survivor has not started an election");
        sleep(Duration::from_millis(10)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_death_of_the_leader_loses_nothing() {
    let mut cluster = Cluster::new(&[1, 2, 3], &[]).await;
    cluster.start_all().await;
    cluster.leader().await;
    let epoch = register(cluster.handle(1), 1, 1).await;
    let mut last = allocate(cluster.handle(1), 1, epoch).await;
    for _ in 0..4 {
        let leader = cluster.leader().await;
        let survivor = *cluster.nodes.keys().find(|id| **id != leader).expect("two others");
        let node = cluster.nodes.remove(&leader).expect("the leader runs");
        drop(node);
        let next = allocate(cluster.handle(survivor), 1, epoch).await;
        assert!(next > last);
        last = next;
        sleep(Duration::from_millis(100)).await;
        cluster.start(leader).await;
        cluster.leader().await;
        cluster.converge().await;
    }
}

/// Waiting for a new connection would add its one-second timeout to every failover. A busy machine delays only some
/// failovers, so the first fast one passes the test.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn failover_uses_existing_connections() {
    let mut pauses = Vec::new();
    while pauses.last().is_none_or(|pause| *pause >= Duration::from_millis(700)) {
        assert!(pauses.len() < 20, "no heartbeat was answered for {pauses:?}");
        pauses.push(fail_over_without_new_connections().await);
    }
}

/// Returns how long heartbeats waited after the election.
async fn fail_over_without_new_connections() -> Duration {
    let mut cluster = Cluster::new(&[1, 2, 3], &[9]).await;
    cluster.start_all().await;
    let leader = cluster.leader().await;
    let epoch = register(cluster.handle(9), 9, 1).await;
    cluster.converge().await;
    // Long enough for all nodes to connect to each other.
    sleep(Duration::from_secs(3)).await;
    // New connections now hang, as they would with an unresponsive DNS server.
    let mut unresponsive = Vec::new();
    for (id, node) in &mut cluster.nodes {
        node.accepting.abort();
        unresponsive.push(eventually("the port is free", || net::bind("127.0.0.1", cluster.ports[id])).await);
    }
    cluster.kill(leader).await;
    assert_ne!(cluster.leader().await, leader);
    let elected = Instant::now();
    for node in cluster.nodes.values() {
        // A heartbeat needs a new session stream.
        call(&node.handle, heartbeat(9, epoch)).await;
    }
    let pause = elected.elapsed();
    for node in cluster.nodes.values() {
        allocate(&node.handle, 9, epoch).await;
    }
    cluster.converge().await;
    pause
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restart_of_all_nodes_keeps_everything() {
    let mut cluster = Cluster::new(&[1, 2, 3], &[]).await;
    cluster.start_all().await;
    let epoch = register(cluster.handle(1), 1, 1).await;
    let mut last = 0;
    // Enough for snapshots to replace the beginning of the log.
    for _ in 0..120 {
        last = allocate(cluster.handle(1), 1, epoch).await;
    }
    cluster.converge().await;
    let before = cluster.handle(2).images().borrow().clone();
    for id in [1, 2, 3] {
        cluster.kill(id).await;
    }
    cluster.start_all().await;
    assert!(allocate(cluster.handle(3), 1, epoch).await > last);
    cluster.converge().await;
    let after = cluster.handle(2).images().borrow().clone();
    assert_eq!(after.cluster_id, before.cluster_id);
    assert_eq!(after.brokers.keys().collect::<Vec<_>>(), before.brokers.keys().collect::<Vec<_>>());
    assert!(after.offset > before.offset);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wiped_node_does_not_vote_under_its_old_id() {
    let mut cluster = Cluster::new(&[1, 2, 3], &[]).await;
    cluster.start_all().await;
    let epoch = register(cluster.handle(1), 1, 1).await;
    let last = allocate(cluster.handle(1), 1, epoch).await;
    // A restarted node still names its last leader, so that one stays down. On a busy machine it may be any node.
    let old_leader = cluster.leader().await;
    let [intact, wiped] = [old_leader % 3 + 1, (old_leader + 1) % 3 + 1];
    let old_directory = cluster.handle(wiped).directory_id();
    cluster.converge().await;
    // The leader stops last, or the others might elect another one in between.
    for id in [intact, wiped, old_leader] {
        cluster.kill(id).await;
    }

    // One node with its log and one wiped node are two of three, but not a majority.
    cluster.wipe(wiped);
    cluster.start(intact).await;
    cluster.start(wiped).await;
    assert_ne!(cluster.handle(wiped).directory_id(), old_directory);
    let quiet_until = Instant::now() + Duration::from_secs(4);
    while Instant::now() < quiet_until {
        for id in [intact, wiped] {
            let leader = *cluster.handle(id).leader().borrow();
            assert!(
                leader.is_none() || leader == Some(BrokerId(old_leader)),
                "elected with the vote of a wiped node: {leader:?}"
            );
        }
        sleep(Duration::from_millis(20)).await;
    }

    // The two nodes with logs elect a leader. It adds the wiped node under its new directory, and later promotes it.
    cluster.start(old_leader).await;
    let next = allocate(cluster.handle(old_leader), 1, epoch).await;
    assert!(next > last);
    let new_directory = cluster.handle(wiped).directory_id();
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let status = cluster.handle(old_leader).status();
        if status.voters.iter().any(|voter| voter.node_id == BrokerId(wiped) && voter.directory_id == new_directory) {
            break;
        }
        assert!(Instant::now() < deadline, "node {wiped} does not vote again: {status:?}");
        sleep(Duration::from_millis(20)).await;
    }
    cluster.converge().await;

    // Now its vote counts.
    cluster.kill(old_leader).await;
    assert!(allocate(cluster.handle(wiped), 1, epoch).await > next);
    assert_eq!(cluster.voters_according_to(wiped), BTreeSet::from([1, 2, 3]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wiped_founder_does_not_form_another_cluster() {
    let mut cluster = Cluster::new(&[1, 2, 3], &[]).await;
    cluster.start_all().await;
    let epoch = register(cluster.handle(2), 2, 1).await;
    let last = allocate(cluster.handle(2), 2, epoch).await;
    let cluster_id = cluster.handle(2).cluster_id();
    cluster.kill(1).await;
    cluster.wipe(1);
    cluster.start(1).await;
    assert!(allocate(cluster.handle(1), 2, epoch).await > last);
    assert_eq!(cluster.handle(1).cluster_id(), cluster_id);
    cluster.converge().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wiped_node_catches_up_from_a_snapshot() {
    let mut cluster = Cluster::new(&[1, 2, 3], &[]).await;
    cluster.start_all().await;
    let epoch = register(cluster.handle(2), 2, 1).await;
    for _ in 0..150 {
        allocate(cluster.handle(2), 2, epoch).await;
    }
    cluster.kill(3).await;
    cluster.wipe(3);
    cluster.start(3).await;
    let last = allocate(cluster.handle(3), 2, epoch).await;
    cluster.converge().await;
    let checkpoints = std::fs::read_dir(cluster.directory(3).join("__cluster_metadata-0"))
        .expect("the directory is there")
        .filter(|entry| {
            let path = entry.as_ref().expect("readable").path();
            path.extension().is_some_and(|extension| extension == "checkpoint")
        });
    assert_eq!(checkpoints.count(), 1);
    cluster.kill(3).await;
    cluster.start(3).await;
    assert!(allocate(cluster.handle(3), 2, epoch).await > last);
    cluster.converge().await;
}

/// As after a disk that ignored a flush, or a flipped bit in one of the last entries.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_that_lost_the_tail_of_its_log_catches_up() {
    let mut cluster = Cluster::new(&[1, 2, 3], &[]).await;
    cluster.start_all().await;
    let epoch = register(cluster.handle(1), 1, 1).await;
    cluster.converge().await;
    let leader = cluster.leader().await;
    let follower = if leader == 3 { 2 } else { 3 };
    cluster.kill(follower).await;
    let log = cluster.directory(follower).join("__cluster_metadata-0");
    let files = ["quorum-state", "00000000000000000000.log"].map(|name| log.join(name));
    let earlier = files.each_ref().map(|file| fs::read(file).expect("a file of the log"));
    cluster.start(follower).await;
    for _ in 0..3 {
        allocate(cluster.handle(follower), 1, epoch).await;
    }
    cluster.converge().await;

    cluster.kill(follower).await;
    for (file, contents) in files.iter().zip(earlier) {
        fs::write(file, contents).expect("written");
    }
    cluster.start(follower).await;
    cluster.converge().await;
    // The leader has survived the follower's log reversion.
    allocate(cluster.handle(leader), 1, epoch).await;
    cluster.converge().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_quorum_forms_before_every_voter_has_responded() {
    let mut cluster = Cluster::new(&[1, 2, 3], &[]).await;
    cluster.start(1).await;
    cluster.start(2).await;
    sleep(Duration::from_secs(2)).await;
    for id in [1, 2] {
        assert_eq!(*cluster.handle(id).leader().borrow(), None);
        assert_eq!(cluster.handle(id).cluster_id(), "");
    }
    cluster.start(3).await;
    register(cluster.handle(2), 2, 1).await;
    cluster.converge().await;
}

/// Allocating a block of producer ids reads the image's counter and raises it. A controller that decides before it has
/// applied its predecessors' commits allocates a block twice.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_controller_decides_nothing_on_stale_state() {
    let mut cluster = Cluster::new(&[1, 2, 3], &[4, 5]).await;
    cluster.start_all().await;
    cluster.leader().await;
    let mut asking = Vec::new();
    let stop = tokio::sync::watch::channel(false).0;
    let (progress, mut allocations) = tokio::sync::watch::channel(());
    for id in [4, 5] {
        let epoch = register(cluster.handle(id), id, 1).await;
        for _ in 0..4 {
            let handle = cluster.handle(id).clone();
            let stopped = stop.subscribe();
            let progress = progress.clone();
            asking.push(tokio::spawn(async move {
                let mut blocks = Vec::new();
                while !*stopped.borrow() {
                    blocks.push(allocate(&handle, id, epoch).await);
                    progress.send_replace(());
                }
                blocks
            }));
        }
    }
    drop(progress);
    for _ in 0..5 {
        for _ in 0..5 {
            allocations.changed().await.expect("blocks are being allocated");
        }
        let leader = cluster.leader().await;
        cluster.kill(leader).await;
        sleep(Duration::from_millis(300)).await;
        cluster.start(leader).await;
    }
    stop.send_replace(true);
    let mut allocated = BTreeSet::new();
    let mut count = 0;
    for task in asking {
        for block in task.await.expect("no panic") {
            count += 1;
            assert!(allocated.insert(block), "block {block} was allocated twice");
        }
    }
    println!("{count} blocks were allocated over five controller changes");
    assert!(count > 20);
    cluster.converge().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_quickly_restarted_broker_does_not_wait_for_its_old_session_to_expire() {
    let mut cluster = Cluster::new(&[1, 2, 3], &[]).await;
    cluster.start_all().await;
    let leader = cluster.leader().await;
    let broker = *cluster.nodes.keys().find(|id| **id != leader).expect("two others");
    let port = cluster.ports[&broker];
    let first = cluster.nodes[&broker].incarnation_id;
    let epoch =
        try_to_register(cluster.handle(leader), broker, port, first).await.expect("the id is not registered yet");
    call(cluster.handle(leader), heartbeat(broker, epoch)).await;

    // A second process with the same id does not displace a live one.
    let other = IncarnationId::from_random([99; 16]);
    for _ in 0..5 {
        let refused = try_to_register(cluster.handle(leader), broker, port, other).await;
        assert_eq!(refused, Err(ErrorCode::DuplicateBrokerRegistration));
        sleep(Duration::from_millis(50)).await;
    }

    // The broker restarts before any probe finds its port closed.
    drop(cluster.nodes.remove(&broker));
    cluster.start(broker).await;
    let second = cluster.nodes[&broker].incarnation_id;
    let registered = eventually("the previous incarnation is found dead", || {
        try_to_register(cluster.handle(leader), broker, port, second)
    });
    assert!(epoch < registered.await);
}

/// A request is retried if its response is late (found by seed 4287 of the simulator's long run).
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_retried_create_request_gets_a_new_topic_id() {
    let mut cluster = Cluster::new(&[1], &[]).await;
    cluster.start_all().await;
    let handle = cluster.handle(1);
    let port = cluster.ports[&1];
    let epoch = register(handle, 1, port).await;
    call(handle, heartbeat(1, epoch)).await;
    let create = create_topic("orders");
    let mut topic_ids = BTreeSet::new();
    for _ in 0..2 {
        let ControllerResponse::CreateTopics(created) = call(handle, create.clone()).await else { panic!("no answer") };
        let topic_id = created[0].result.as_ref().expect("created").topic_id;
        topic_ids.insert(topic_id);
        call(handle, ControllerRequest::DeleteTopics { topics: vec![TopicSelector::Id(topic_id)] }).await;
    }
    assert_eq!(topic_ids.len(), 2);
}

/// An entry has to fit into a message to a follower, however many requests come at once.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_requests_that_come_together_become_several_entries() {
    let mut cluster = Cluster::new(&[1], &[]).await;
    cluster.start_all().await;
    let handle = cluster.handle(1);
    let port = cluster.ports[&1];
    register(handle, 1, port).await;
    // One long string costs almost no CPU, unlike the thousands of partitions that fill as many bytes.
    let large =
        |id| RegisterBroker { rack: Some("r".repeat(700_000)), ..registration(handle, id, port, IncarnationId::ZERO) };
    join_all((2..=6).map(|id| call(handle, ControllerRequest::RegisterBroker(large(id))))).await;
    assert_eq!(handle.images().borrow().brokers.len(), 6);
    let files = fs::read_dir(cluster.directory(1).join("__cluster_metadata-0")).expect("the log's directory");
    let segments =
        files.flatten().map(|file| file.path()).filter(|path| path.extension().is_some_and(|it| it == "log"));
    let log: Vec<u8> = segments.flat_map(|path| fs::read(path).expect("a segment")).collect();
    let entries = batch::batches(&log).map_while(Result::ok).map(|entry| entry.bytes.len());
    let largest = entries.max().expect("there are some");
    assert!((500_000..1_800_000).contains(&largest), "{largest} bytes in one entry");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unregistered_broker_is_removed_from_the_quorum_and_can_rejoin() {
    let mut cluster = Cluster::new(&[1, 2, 3], &[4, 5]).await;
    cluster.start_all().await;
    register(cluster.handle(4), 4, 1).await;
    let epoch = register(cluster.handle(5), 5, 1).await;
    let unregister = ControllerRequest::UnregisterBroker { broker_id: BrokerId(4) };
    call(cluster.handle(1), unregister).await;
    cluster.converge().await;
    for id in [4, 5] {
        cluster.kill(id).await;
    }
    eventually("only the registered learner remains", || async {
        let status = cluster.handle(1).status();
        let observers: Vec<_> = status.observers.iter().map(|observer| observer.node_id.0).collect();
        if observers == [5] { Ok(()) } else { Err(observers) }
    })
    .await;

    // Commit an entry that node 4 lacks.
    allocate(cluster.handle(1), 5, epoch).await;
    cluster.start(4).await;
    cluster.converge().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_node_reports_the_progress_of_all_members() {
    let mut cluster = Cluster::new(&[1, 2, 3], &[4]).await;
    cluster.start_all().await;
    let leader = cluster.leader().await;
    for handle in cluster.nodes.values().map(|node| &node.handle) {
        let status = eventually("every member has responded to the leader", || async {
            let status = handle.leader_status(Instant::now() + TIMEOUT).await.expect("there is a leader");
            let members = status.voters.iter().chain(&status.observers);
            let is_complete = members.clone().count() == 4
                && members.clone().all(|member| member.log_end_offset.is_some() && member.last_fetch.is_some());
            if is_complete { Ok(status) } else { Err(status) }
        });
        assert_eq!(status.await.leader, Some(BrokerId(leader)));
    }
}
