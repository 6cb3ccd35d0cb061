//! Copies topics from another Kafka cluster, the source, with their offsets (ADR 14).
//!
//! Every broker runs these tasks for each mirror:
//! - `routing` and `fetcher` copy the partitions that it leads, and `cursor` and `lookahead` decide what may be appended.
//! - `verification` compares those partitions with the source, and `leadership` records their stops and deletions.
//! - `groups` copies the offsets and configs of the groups and queues that it coordinates.
//! - `topics` and `security` follow the source's metadata, on the live broker with the lowest id. `schemas` decides
//!   which topics' schema ids are safe here, and `inventory` finds what is left behind.
//!
//! Only `source` opens connections to the source, and it sends nothing that writes.
//!
//! The image holds each mirror's settings, its topics' phases and its stopped partitions.
//!
//! Invariant: a mirrored log receives only the source's batches, apart from offsets that the source has deleted and
//! transactions without a marker. That holds until a forced promotion aborts its open transactions and skips schema
//! ids. The phase is checked under the partition lock.

mod assessment;
mod cursor;
mod fetcher;
mod groups;
mod inventory;
mod leadership;
mod link;
mod lookahead;
mod node;
mod partition;
mod requests;
mod routing;
mod schemas;
mod security;
mod source;
mod topics;
mod verification;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use vltava_acl::Authorizer;
use vltava_config::BrokerConfig;
use vltava_metadata::mirrors::MirrorSettings;
use vltava_replica::controller::Controller;
use vltava_replica::copied_batches as batches;
use vltava_replica::replica_manager::ReplicaManager;

pub use groups::{COPIED_OFFSET_EPOCH, Groups, QueuePosition};
use link::{Link, Task};
use node::Node;
pub use schemas::{Registry, Texts};

/// Each image costs a pass over the mirrored partitions, so a burst of images is taken as one.
const MIN_IMAGE_INTERVAL: Duration = Duration::from_millis(20);

type Links = Arc<Mutex<BTreeMap<String, Arc<Link>>>>;

/// One broker's part in all mirrors. Dropping it ends their tasks.
pub struct Mirrors {
    node: Arc<Node>,
    links: Links,
    _task: Task,
}

impl Mirrors {
    /// Must be called on a Tokio runtime.
    #[must_use]
    pub fn start(
        config: Arc<BrokerConfig>,
        controller: Arc<dyn Controller>,
        replicas: Arc<ReplicaManager>,
        groups: Box<dyn Groups>,
        registry: Box<dyn Registry>,
        authorizer: Option<Authorizer>,
    ) -> Self {
        let node = Arc::new(Node { config, controller, replicas, groups, registry, authorizer });
        let links = Links::default();
        Self { _task: Task::spawn(follow_images(Arc::clone(&node), Arc::clone(&links))), node, links }
    }
}

/// Keeps one [`Link`] for each unfinished mirror, and restarts its tasks when its settings change.
async fn follow_images(node: Arc<Node>, links: Links) {
    let mut images = node.replicas.applied_images();
    let mut running: BTreeMap<String, (MirrorSettings, Vec<Task>)> = BTreeMap::new();
    loop {
        let image = Arc::clone(&images.borrow_and_update());
        let mirrors = image.mirrors.by_name.iter().map(|(name, mirror)| (name, &mirror.settings));
        let wanted: BTreeMap<_, _> = mirrors.filter(|(_, settings)| !settings.is_finished).collect();
        running.retain(|name, (settings, _)| wanted.get(name).is_some_and(|wanted| *wanted == settings));
        links.lock().retain(|name, _| wanted.contains_key(name));
        for (name, settings) in wanted {
            let link = Arc::clone(links.lock().entry(name.clone()).or_insert_with(|| Link::new(&node, name)));
            link.on_image(&image);
            running.entry(name.clone()).or_insert_with(|| (settings.clone(), start_tasks(&link, settings)));
        }
        if !running.is_empty() {
            tokio::time::sleep(MIN_IMAGE_INTERVAL).await;
        }
        if images.changed().await.is_err() {
            return;
        }
    }
}

fn start_tasks(link: &Arc<Link>, settings: &MirrorSettings) -> Vec<Task> {
    link.on_settings_changed();
    let source = source::Source::new(settings.clone());
    let mut tasks = vec![
        Task::spawn(routing::run(Arc::clone(link), source.fork())),
        Task::spawn(leadership::run(Arc::clone(link))),
        Task::spawn(leadership::trim_remote_logs(Arc::clone(link))),
        Task::spawn(verification::run(Arc::clone(link), source.fork())),
        Task::spawn(topics::run(Arc::clone(link), source.fork())),
    ];
    if !settings.is_paused {
        tasks.push(Task::spawn(security::run(Arc::clone(link), source.fork())));
        tasks.push(Task::spawn(groups::run(Arc::clone(link), source)));
    }
    tasks
}
