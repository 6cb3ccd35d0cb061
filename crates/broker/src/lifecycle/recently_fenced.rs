//! Tracks recently fenced brokers, which Metadata responses keep listing for a few seconds.
//!
//! librdkafka 2.10 and later drops a broker that is missing from a Metadata response. If the same response moves the
//! broker's partitions to other leaders, dropping the broker undoes the move, and the partitions stall until a timer
//! fires a second later. So one response moves the partitions, and only a later one omits the broker.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;
use vltava_host::task::{self, JoinHandle};
use vltava_metadata::ClusterImage;
use vltava_types::BrokerId;

/// Clients refresh their metadata as soon as a connection breaks, so all of them have done so within this time.
const LISTED_FOR: Duration = Duration::from_secs(3);

/// Follows images until it is dropped.
pub struct RecentlyFenced {
    times: Arc<FenceTimes>,
    task: JoinHandle<()>,
}

/// For each live broker `None`, and for each recently fenced broker the time when it was fenced.
#[derive(Default)]
struct FenceTimes {
    since: Mutex<BTreeMap<BrokerId, Option<Instant>>>,
}

impl RecentlyFenced {
    /// Must be called on a runtime.
    pub fn start(mut images: watch::Receiver<Arc<ClusterImage>>) -> Self {
        let times = Arc::<FenceTimes>::default();
        times.update(&images.borrow_and_update().clone(), Instant::now());
        let updated = Arc::clone(&times);
        let task = task::spawn(async move {
            while images.changed().await.is_ok() {
                let image = images.borrow_and_update().clone();
                updated.update(&image, Instant::now());
            }
        });
        Self { times, task }
    }

    /// Whether a broker that is fenced in the newest image was live until recently.
    pub fn contains(&self, broker_id: BrokerId) -> bool {
        self.times.contains(broker_id, Instant::now())
    }
}

impl Drop for RecentlyFenced {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl FenceTimes {
    fn update(&self, image: &ClusterImage, now: Instant) {
        let mut since = self.since.lock();
        since.retain(|broker_id, since| {
            // An unregistered broker is dropped at once.
            let Some(broker) = image.broker(*broker_id) else { return false };
            if broker.fenced {
                let since = since.get_or_insert(now);
                return now < *since + LISTED_FOR;
            }
            true
        });
        since.extend(image.live_brokers().map(|broker| (broker.broker_id, None)));
    }

    /// A broker that is still recorded as live was fenced by an image that [`Self::update`] has not seen yet.
    fn contains(&self, broker_id: BrokerId, now: Instant) -> bool {
        let since = self.since.lock();
        since.get(&broker_id).is_some_and(|since| since.is_none_or(|since| now < since + LISTED_FOR))
    }
}

#[cfg(test)]
mod tests {
    use vltava_testing::registration;

    use super::*;

    fn image(fenced: Option<bool>) -> ClusterImage {
        let mut image = ClusterImage::default();
        if let Some(fenced) = fenced {
            image.replay(&registration(1, fenced));
        }
        image
    }

    #[test]
    fn fenced_broker_stays_listed_briefly() {
        let times = FenceTimes::default();
        let start = Instant::now();
        let at = |ms: u64| start + Duration::from_millis(ms);
        times.update(&image(Some(true)), at(0));
        assert!(!times.contains(BrokerId(1), at(0)), "it was never live");
        times.update(&image(Some(false)), at(0));
        assert!(times.contains(BrokerId(1), at(9000)), "the image that fences it may not have been seen yet");
        times.update(&image(Some(true)), at(10_000));
        times.update(&image(Some(true)), at(11_000));
        assert!(times.contains(BrokerId(1), at(12_999)));
        assert!(!times.contains(BrokerId(1), at(13_000)));
        times.update(&image(Some(false)), at(14_000));
        times.update(&image(None), at(14_001));
        assert!(!times.contains(BrokerId(1), at(14_001)), "unregistered");
    }
}
