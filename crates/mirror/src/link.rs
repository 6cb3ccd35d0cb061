//! The state that the tasks of one mirror share on one broker.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, sleep_until};
use vltava_admin_messages::mirrors::Failure;
use vltava_host::task::{self, JoinHandle};
use vltava_metadata::ClusterImage;
use vltava_types::TopicPartition;

use crate::node::Node;
use crate::partition::LedPartition;

/// A periodic job waits this multiple of its last duration, within these bounds, so that a large source is not kept busy.
const REST_FACTOR: u32 = 10;
const MIN_REST: Duration = Duration::from_secs(2);
const MAX_REST: Duration = Duration::from_secs(60);

/// The most problems, and the most warnings, that a job reports.
const MAX_NOTES: usize = 100;

pub struct Link {
    pub node: Arc<Node>,
    pub name: String,
    /// Wakes `routing`, after an error or a change of leaderships here.
    pub reroute: Notify,
    /// Held while group offsets are copied, so that an older reading cannot overwrite a newer one.
    pub offsets_turn: tokio::sync::Mutex<()>,
    /// The start of the last complete pass over the group offsets.
    pub offsets_read_at: Mutex<Option<Instant>>,
    partitions: Mutex<BTreeMap<TopicPartition, Arc<LedPartition>>>,
    notes: Mutex<BTreeMap<&'static str, Notes>>,
    /// When the bytes read so far are within the throttle.
    throttled_until: Mutex<Instant>,
}

/// What the last run of a periodic job has to report.
#[derive(Clone, Default)]
pub struct Notes {
    pub problems: Vec<String>,
    pub warnings: Vec<String>,
}

/// A task that ends when this is dropped.
pub struct Task(JoinHandle<()>);

impl Link {
    pub fn new(node: &Arc<Node>, name: &str) -> Arc<Self> {
        Arc::new(Self {
            node: Arc::clone(node),
            name: name.to_owned(),
            reroute: Notify::new(),
            offsets_turn: tokio::sync::Mutex::default(),
            offsets_read_at: Mutex::default(),
            partitions: Mutex::default(),
            notes: Mutex::default(),
            throttled_until: Mutex::new(Instant::now()),
        })
    }

    /// The mirrored partitions that this broker leads.
    pub fn partitions(&self) -> Vec<Arc<LedPartition>> {
        self.partitions.lock().values().cloned().collect()
    }

    pub fn on_image(&self, image: &ClusterImage) {
        let mut partitions = self.partitions.lock();
        let mut former = std::mem::take(&mut *partitions);
        for (topic_id, mirrored) in image.mirrors.topics_of(&self.name) {
            for (index, state) in image.topic(topic_id).into_iter().flat_map(|topic| topic.indexed_partitions()) {
                let id = TopicPartition { topic_id, partition: index };
                let is_led = state.leader == Some(self.node.config.node_id);
                let Some(replica) = self.node.replicas.partition(id).filter(|_| is_led) else { continue };
                let kept = former.remove(&id);
                let kept =
                    kept.filter(|led| led.leader_epoch == state.leader_epoch && Arc::ptr_eq(&led.replica, &replica));
                let led = kept.unwrap_or_else(|| {
                    self.reroute.notify_one();
                    Arc::new(LedPartition::new(replica, state.leader_epoch, mirrored.clone()))
                });
                led.on_flag(image.mirrors.flags.get(&id));
                partitions.insert(id, led);
            }
        }
    }

    pub fn on_settings_changed(&self) {
        self.notes.lock().clear();
        *self.throttled_until.lock() = Instant::now();
        self.partitions().iter().for_each(|partition| partition.state.lock().cursor.interrupt());
    }

    pub fn notes(&self) -> Vec<Notes> {
        self.notes.lock().values().cloned().collect()
    }

    /// Publishes the outcome of a periodic job, and waits until its next run is due.
    pub async fn finish_run(&self, job: &'static str, started: Instant, outcome: Result<Notes, Failure>) {
        sleep(self.publish(job, started, outcome)).await;
    }

    /// As [`Link::finish_run`], but returns the time to wait.
    pub fn publish(&self, job: &'static str, started: Instant, outcome: Result<Notes, Failure>) -> Duration {
        let rest = if outcome.is_ok() { (started.elapsed() * REST_FACTOR).clamp(MIN_REST, MAX_REST) } else { MIN_REST };
        let failed = |failure| Notes { problems: vec![format!("cannot copy {job}: {failure}")], warnings: vec![] };
        let mut notes = outcome.unwrap_or_else(failed);
        for list in [&mut notes.problems, &mut notes.warnings] {
            if list.len() > MAX_NOTES {
                let omitted = list.split_off(MAX_NOTES).len();
                list.push(format!("{omitted} more about {job} are not shown"));
            }
        }
        let previous = self.notes.lock().insert(job, notes.clone()).unwrap_or_default();
        for problem in notes.problems.iter().filter(|problem| !previous.problems.contains(problem)) {
            tracing::warn!(mirror = self.name, "{problem}");
        }
        rest
    }

    /// Waits until `bytes` more, requested at `started`, are within `rate` bytes per second. 0 means no limit.
    pub async fn throttle(&self, rate: i64, bytes: usize, started: Instant) {
        if rate > 0 && bytes > 0 {
            let until = {
                let mut until = self.throttled_until.lock();
                *until = started.max(*until) + Duration::from_secs_f64(bytes as f64 / rate as f64);
                *until
            };
            sleep_until(until).await;
        }
    }
}

impl Task {
    pub fn spawn(task: impl Future<Output = ()> + Send + 'static) -> Self {
        Self(task::spawn(task::critical("mirror", task)))
    }
}

impl Drop for Task {
    fn drop(&mut self) {
        self.0.abort();
    }
}
