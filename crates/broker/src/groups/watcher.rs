//! The shell of the findings about groups. After each poll of the lags, it shows the groups to the [`Watch`], and puts
//! the watch's questions to the brokers.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::time::Instant;
use vltava_coordinator::group::Consumption;
use vltava_history::Client;
use vltava_history::findings::Finding;
use vltava_history::findings::groups::{Consumer, Observation, Pace, Partition, Position, StoppedGroup, Visit, Watch};
use vltava_host::{clock, task};
use vltava_metadata::ClusterImage;
use vltava_types::{TimestampMs, TopicId, TopicPartition};

use super::lag::{Lags, PartitionLag};
use super::readers;
use super::visits::Visits;
use crate::Broker;
use crate::metrics::clients::{Fetches, printable};

#[derive(Debug)]
pub(crate) struct Watcher {
    pub visits: Visits,
    pub fetches: Fetches,
    watch: Mutex<Watch>,
    /// The origin of the watch's clock.
    started: Instant,
    /// When the visits were last taken.
    taken_ms: Mutex<i64>,
}

/// The visits that precede one poll, by group.
pub(super) struct Visited(BTreeMap<String, Vec<Visit>>);

/// Shares each topic's name between its partitions.
struct Names<'a> {
    image: &'a ClusterImage,
    known: BTreeMap<TopicId, Arc<str>>,
}

impl Default for Watcher {
    fn default() -> Self {
        Self {
            visits: Visits::default(),
            fetches: Fetches::default(),
            watch: Mutex::default(),
            started: Instant::now(),
            taken_ms: Mutex::default(),
        }
    }
}

impl Watcher {
    pub fn findings(&self, wall_clock_ms: i64) -> Vec<Finding> {
        self.watch.lock().findings(self.now_ms(), wall_clock_ms)
    }

    /// As [`Watch::consumed`].
    pub fn consumed(&self) -> Vec<(String, u64)> {
        self.watch.lock().consumed().map(|(group_id, consumed)| (group_id.to_owned(), consumed)).collect()
    }

    /// As [`Watch::lags_without_offsets`].
    pub fn lags_without_offsets(&self) -> BTreeMap<(String, String), i64> {
        self.watch.lock().lags_without_offsets()
    }

    pub fn follows(&self, group_id: &str) -> bool {
        self.watch.lock().follows(group_id)
    }

    pub(super) fn stopped_groups(&self, topics: &[String]) -> Vec<StoppedGroup> {
        if topics.is_empty() {
            return vec![];
        }
        self.watch.lock().stopped_groups(topics, self.now_ms())
    }

    /// Call it before the offsets are read, so that they include the commit of each visit.
    pub(super) fn take_visits(&self, image: &ClusterImage) -> Visited {
        let since_ms = std::mem::replace(&mut *self.taken_ms.lock(), self.now_ms());
        let mut names = Names::new(image);
        Visited(self.visits.take(since_ms, |id| names.of(id)))
    }

    fn now_ms(&self) -> i64 {
        self.started.elapsed().as_millis() as i64
    }
}

/// Returns `lags`, which it takes to a blocking thread.
pub(super) async fn follow(broker: &Arc<Broker>, groups: Vec<Consumption>, lags: Lags, visited: Visited) -> Lags {
    let shared = Arc::clone(broker);
    let (questions, lags) = task::blocking(move || {
        let watcher = &shared.group_lags.watcher;
        let now = clock::now();
        watcher.fetches.expire(now.value());
        let observations = observations(&shared.image(), &groups, &lags, visited, now);
        let questions = watcher.watch.lock().observe(observations, watcher.now_ms());
        (questions, lags)
    })
    .await;
    let answers = readers::ask(broker, &questions).await;
    let shared = Arc::clone(broker);
    task::blocking(move || {
        let watcher = &shared.group_lags.watcher;
        let mut watch = watcher.watch.lock();
        watch.learn(&questions, &answers, watcher.now_ms());
        watcher.visits.set_workers(watch.workers());
    })
    .await;
    lags
}

pub(super) fn consumer(member_id: Option<&str>, client_id: &str, address: &str) -> Arc<Consumer> {
    let client = Client { user: String::new(), address: address.to_owned(), client_id: printable(client_id) };
    // A member id begins with the client id, and only its end tells members apart.
    let member_id = member_id.map(|id| printable(&id[id.floor_char_boundary(id.len().saturating_sub(200))..]));
    Arc::new(Consumer { member_id, client })
}

fn observations(
    image: &ClusterImage,
    groups: &[Consumption],
    lags: &Lags,
    Visited(mut visits): Visited,
    now: TimestampMs,
) -> Vec<Observation> {
    let by_group = lags.partitions.chunk_by(|a, b| a.committed.group_id == b.committed.group_id);
    let by_group = BTreeMap::from_iter(by_group.map(|lags| (lags[0].committed.group_id.as_str(), lags)));
    let mut names = Names::new(image);
    let observations = groups.iter().map(|group| {
        let lags = by_group.get(group.group_id.as_str()).copied().unwrap_or_default();
        Observation {
            group_id: group.group_id.clone(),
            has_members: group.has_members,
            has_had_members: group.has_had_members,
            is_streams: group.is_streams,
            is_inherited: !group.paces.is_empty(),
            partitions: positions(group, lags, &mut names, now),
            visits: visits.remove(&group.group_id).unwrap_or_default(),
        }
    });
    observations.collect()
}

/// `lags` are in the order of the group's offsets, and lack those whose leader has not answered.
fn positions(
    group: &Consumption,
    lags: &[PartitionLag],
    names: &mut Names<'_>,
    now: TimestampMs,
) -> BTreeMap<Partition, Position> {
    let mut positions = BTreeMap::<Partition, Position>::new();
    let mut lags = lags.iter().peekable();
    for committed in &group.offsets {
        let lag = lags.next_if(|lag| lag.committed == *committed);
        let Some(topic_id) = names.image.topic_id(&committed.topic) else { continue };
        let is_valid =
            committed.offset.value() >= 0 && (committed.topic_id.is_zero() || committed.topic_id == topic_id);
        let partition = names.of(TopicPartition { topic_id, partition: committed.partition });
        let Some(partition) = partition.filter(|_| is_valid) else { continue };
        let pace = group.paces.get(&committed.topic).and_then(|paces| paces.get(&committed.partition));
        let position = Position {
            committed: Some(committed.offset.value()),
            end: lag.map(|lag| lag.high_watermark().value()),
            age_ms: lag.and_then(|lag| lag.seconds(now)).map(|seconds| (seconds * 1000.0) as i64),
            member: None,
            pace: pace.map(|pace| Pace {
                still_ms: now.value().saturating_sub(pace.moved_at().value()).max(0),
                interval_ms: pace.interval_ms(),
            }),
        };
        positions.insert(partition, position);
    }
    for member in &group.members {
        let consumer = consumer(Some(&member.member_id), &member.client_id, member.client_host.trim_start_matches('/'));
        for partition in member.partitions.iter().filter_map(|id| names.of(*id)) {
            positions.entry(partition).or_default().member = Some(Arc::clone(&consumer));
        }
    }
    positions
}

impl<'a> Names<'a> {
    const fn new(image: &'a ClusterImage) -> Self {
        Self { image, known: BTreeMap::new() }
    }

    fn of(&mut self, id: TopicPartition) -> Option<Partition> {
        let topic = self.image.topic(id.topic_id)?;
        topic.partition(id.partition)?;
        let name = self.known.entry(id.topic_id).or_insert_with(|| topic.name.as_str().into());
        Some(Partition { topic: Arc::clone(name), index: id.partition.value() })
    }
}
