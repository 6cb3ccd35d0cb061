//! Ends the waits of Fetch and ShareFetch early for a moment after leaders have changed.
//!
//! A consumer has one fetch in flight to each broker, and its other requests queue behind that fetch. It takes several
//! requests to find a new leader and to fetch from it, so each wait would add up to `fetch.max.wait.ms` to its pause.
//!
//! The broker cannot tell which consumers are affected, so all of them fetch more often. That is limited in two ways: by
//! how often it may happen, and by longer waits when there are many consumers.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use tokio::sync::watch;
use tokio::time::{Duration, Instant, sleep};
use vltava_host::rate::TokenBucket;
use vltava_host::task::{self, JoinHandle};
use vltava_metadata::ClusterImage;
use vltava_types::BrokerId;

const SHORTEST_WAIT: Duration = Duration::from_millis(10);

/// What each waiting fetch, and each of its partitions, adds to a short wait. Both exceed the time to serve them.
const MICROS_PER_FETCH: u64 = 100;
const MICROS_PER_PARTITION: u64 = 10;

/// Follows images until it is dropped.
pub struct ShortWaits {
    period: watch::Receiver<Option<Period>>,
    /// The sum over the waiting fetches.
    micros: Arc<AtomicU64>,
    task: JoinHandle<()>,
}

#[derive(Clone, Copy)]
struct Period {
    end: Instant,
    wait: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Change {
    /// This broker has taken over from one that runs, and that sends its clients here.
    Move,
    /// A leader has died or stops. Its clients may ask any broker for the new one.
    Failover,
}

/// Grants periods of one length. One is earned in each interval, and a few can be saved. A refusal uses up what has
/// been earned, so that changes which keep coming faster get none.
struct Allowance {
    length: Duration,
    interval: Duration,
    burst: u32,
    periods: TokenBucket,
    /// The end of the last period. The elections of one event may arrive in several images.
    granted_until: Instant,
}

/// Counts a fetch while it waits.
struct Waiting<'a>(&'a AtomicU64, u64);

impl ShortWaits {
    /// Must be called on a runtime. The broker has taken its roles from each of `images`.
    pub fn start(broker_id: BrokerId, images: watch::Receiver<Arc<ClusterImage>>) -> Self {
        let (sender, period) = watch::channel(None);
        let micros = Arc::default();
        let task = task::spawn(follow(broker_id, images, sender, Arc::clone(&micros)));
        Self { period, micros, task }
    }

    /// Completes when a fetch of this many partitions, which begins to wait now, should be answered early.
    pub async fn end_of_wait(&self, partitions: usize) {
        let waiting = Waiting(&self.micros, MICROS_PER_FETCH + MICROS_PER_PARTITION * partitions as u64);
        waiting.0.fetch_add(waiting.1, Ordering::Relaxed);
        let mut periods = self.period.clone();
        let current = periods.borrow_and_update().filter(|period| Instant::now() < period.end);
        match current {
            Some(period) => sleep(period.wait).await,
            None if periods.changed().await.is_ok() => {}
            None => std::future::pending().await,
        }
    }
}

impl Drop for ShortWaits {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(self.1, Ordering::Relaxed);
    }
}

async fn follow(
    broker_id: BrokerId,
    mut images: watch::Receiver<Arc<ClusterImage>>,
    periods: watch::Sender<Option<Period>>,
    micros: Arc<AtomicU64>,
) {
    let [mut moves, mut failovers] = [Change::Move, Change::Failover].map(|it| Allowance::of(it, Instant::now()));
    let mut before = images.borrow_and_update().clone();
    while images.changed().await.is_ok() {
        let image = images.borrow_and_update().clone();
        let end = match leader_change(broker_id, &before, &image) {
            Some(Change::Move) => moves.grant(Instant::now()),
            Some(Change::Failover) => failovers.grant(Instant::now()),
            None => None,
        };
        if let Some(end) = end {
            let wait = SHORTEST_WAIT.max(Duration::from_micros(micros.load(Ordering::Relaxed)));
            periods
                .send_modify(|period| *period = Some(Period { end: period.map_or(end, |it| it.end.max(end)), wait }));
        }
        before = image;
    }
}

fn leader_change(broker_id: BrokerId, before: &ClusterImage, image: &ClusterImage) -> Option<Change> {
    let topics = image.topics.changes_since(&before.topics).filter_map(|change| change.before.zip(change.after));
    let partitions = topics.flat_map(|(old, new)| old.partitions.iter().zip(&new.partitions));
    let elected = partitions.filter(|(old, new)| new.leader.is_some() && new.leader != old.leader);
    let changes = elected.filter_map(|(old, new)| match old.leader {
        Some(former) if !image.is_active(former) => Some(Change::Failover),
        _ => (new.leader == Some(broker_id)).then_some(Change::Move),
    });
    changes.max()
}

impl Allowance {
    /// Leaders may keep moving for hours. A failover needs a broker to go down, and the burst covers a rolling restart.
    const fn of(change: Change, now: Instant) -> Self {
        let (length_ms, interval_s, burst) = match change {
            Change::Move => (200, 120, 1),
            Change::Failover => (500, 10, 6),
        };
        Self {
            length: Duration::from_millis(length_ms),
            interval: Duration::from_secs(interval_s),
            burst,
            periods: TokenBucket::new(),
            granted_until: now,
        }
    }

    /// The end of a period that begins now, if one is left and none is running.
    fn grant(&mut self, now: Instant) -> Option<Instant> {
        if now < self.granted_until {
            return None;
        }
        if !self.periods.admit(self.interval, self.burst, now) {
            self.periods.charge(f64::from(self.burst) - self.periods.debt());
            return None;
        }
        self.granted_until = now + self.length;
        Some(self.granted_until)
    }
}

#[cfg(test)]
mod tests {
    use vltava_metadata::{MetadataRecord, PartitionRecord};
    use vltava_testing::registration;
    use vltava_types::{LeaderEpoch, PartitionEpoch, PartitionIndex, TopicId};

    use super::*;

    const MAX_WAIT: Duration = Duration::from_millis(500);

    /// One partition, and brokers that are not fenced.
    fn image(leader: i32, live: &[i32]) -> Arc<ClusterImage> {
        let mut image = ClusterImage::default();
        let topic_id = TopicId::from_random([1; 16]);
        for &id in live {
            image.replay(&registration(id, false));
        }
        image.replay(&MetadataRecord::Topic { topic_id, name: "t".to_owned() });
        image.replay(&MetadataRecord::Partition(PartitionRecord {
            topic_id,
            partition: PartitionIndex(0),
            replicas: [1, 2, 3].map(BrokerId).into(),
            isr: live.iter().copied().map(BrokerId).collect(),
            eligible_leader_replicas: vec![],
            last_known_eligible_replicas: vec![],
            last_known_leader: None,
            adding_replicas: vec![],
            removing_replicas: vec![],
            leader: Some(BrokerId(leader)),
            leader_recovering: false,
            leader_epoch: LeaderEpoch(0),
            partition_epoch: PartitionEpoch(0),
        }));
        Arc::new(image)
    }

    /// The responses of broker 1 to an idle consumer. Broker 2 leads at first, and an image arrives every 300 ms.
    async fn responses(partitions: usize, images: &[Arc<ClusterImage>], seconds: u64) -> u64 {
        let (sender, receiver) = watch::channel(image(2, &[1, 2, 3]));
        let waits = ShortWaits::start(BrokerId(1), receiver);
        let changes = async {
            for image in images {
                sleep(Duration::from_millis(300)).await;
                sender.send_replace(Arc::clone(image));
            }
        };
        let consumer = async {
            let began = Instant::now();
            let mut count = 0;
            while began.elapsed().as_secs() < seconds {
                let _ = tokio::time::timeout(MAX_WAIT, waits.end_of_wait(partitions)).await;
                count += 1;
            }
            count
        };
        tokio::join!(changes, consumer).1
    }

    #[tokio::test(start_paused = true)]
    async fn a_failover_shortens_the_waits_on_every_broker_and_a_move_only_on_the_new_leader() {
        assert_eq!(responses(1, &[], 2).await, 4);
        assert_eq!(responses(1, &[image(3, &[1, 3])], 2).await, 1 + 50 + 3);
        assert_eq!(responses(1, &[image(3, &[1, 2, 3])], 2).await, 4);
        assert_eq!(responses(1, &[image(1, &[1, 2, 3])], 2).await, 1 + 20 + 3);
    }

    #[tokio::test(start_paused = true)]
    async fn leaders_that_keep_moving_cost_an_idle_consumer_nothing() {
        let moves = [image(1, &[1, 2, 3]), image(2, &[1, 2, 3])];
        let failovers = [image(3, &[1, 3]), image(2, &[1, 2])];
        for changes in [moves, failovers] {
            let images: Vec<_> = changes.iter().cycle().take(2200).cloned().collect();
            assert_eq!(responses(1, &images, 660).await - responses(1, &images, 60).await, 1200);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn many_partitions_get_longer_waits() {
        assert_eq!(responses(24_990, &[image(3, &[1, 3])], 2).await, 1 + 2 + 3);
    }
}
