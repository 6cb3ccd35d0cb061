//! Counters of errors, of connections, and of each topic's produce and fetch requests.
//!
//! Their size is bounded by the APIs and error codes, the listeners, and the topics of the cluster. No label comes from
//! a request.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use parking_lot::{Mutex, RwLock};
use vltava_admin_messages::reports::Problem;
use vltava_metadata::ClusterImage;
use vltava_protocol::messages::error_name;
use vltava_protocol::versions::ApiKey;
use vltava_types::TopicId;

use crate::api::request::error_codes::ErrorCodes;
use crate::config::BrokerConfig;
use crate::history::producers::Producers;
use crate::metrics::clients::{Clients, Tally};

/// What one broker has counted since its start.
#[derive(Debug)]
pub struct Counters {
    pub(crate) clients: Clients,
    pub(crate) producers: Producers,
    errors: Mutex<BTreeMap<(ApiKey, i16), u64>>,
    listeners: BTreeMap<String, ListenerCounters>,
    topics: RwLock<Topics>,
}

/// The client connections of one listener.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct ListenerCounters {
    pub open: AtomicU64,
    pub opened: AtomicU64,
    /// Closed at once because of a connection limit.
    pub over_limit: AtomicU64,
    /// Closed because of a request that is malformed, too large or not served.
    pub invalid_request: AtomicU64,
}

/// Counts as an open connection until it is dropped.
pub(crate) struct OpenConnection<'a>(&'a ListenerCounters);

/// What Kafka's `BrokerTopicMetrics` count. As there, a request counts once for each of its partitions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum TopicCounter {
    ProduceRequests,
    FailedProduceRequests,
    RecordsIn,
    BytesIn,
    FetchRequests,
    FailedFetchRequests,
    BytesOut,
}

const TOPIC_COUNTERS: usize = TopicCounter::BytesOut as usize + 1;

/// A value for each [`TopicCounter`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TopicCounts([u64; TOPIC_COUNTERS]);

#[derive(Debug, Default)]
struct Topics {
    by_id: BTreeMap<TopicId, [AtomicU64; TOPIC_COUNTERS]>,
    /// The sums of deleted topics, so that the broker's totals never fall.
    deleted: TopicCounts,
}

impl Counters {
    pub(crate) fn new(config: &BrokerConfig) -> Self {
        let listeners = config.listeners.iter().map(|listener| (listener.name.clone(), ListenerCounters::default()));
        Self {
            clients: Clients::new(),
            producers: Producers::default(),
            errors: Mutex::default(),
            listeners: listeners.collect(),
            topics: RwLock::default(),
        }
    }

    /// How often each API has responded with each error: the names of both, and the count.
    #[must_use]
    pub fn errors(&self) -> Vec<(&'static str, &'static str, u64)> {
        self.errors.lock().iter().map(|((api, code), count)| (api.name(), error_name(*code), *count)).collect()
    }

    /// The trouble of clients that is still going on, for the doctor.
    #[must_use]
    pub fn client_notes(&self) -> Vec<Problem> {
        self.clients.notes()
    }

    /// By listener name.
    #[must_use]
    pub const fn listeners(&self) -> &BTreeMap<String, ListenerCounters> {
        &self.listeners
    }

    /// The counts of all topics together, deleted ones included, and of each topic of `image` that had a request.
    #[must_use]
    pub fn topics<'a>(&self, image: &'a ClusterImage) -> (TopicCounts, Vec<(&'a str, TopicCounts)>) {
        let topics = self.topics.read();
        let mut total = topics.deleted;
        let mut by_name = Vec::with_capacity(topics.by_id.len());
        for (topic_id, counters) in &topics.by_id {
            let counts = TopicCounts::load(counters);
            total.add_all(counts);
            by_name.extend(image.topic_name(*topic_id).map(|name| (name, counts)));
        }
        (total, by_name)
    }

    /// Takes no lock for a response without errors.
    pub(crate) fn on_response(&self, client: Option<&Tally>, api: ApiKey, response: &impl ErrorCodes) {
        let mut found = BTreeMap::<i16, u64>::new();
        response.for_each_error_code(&mut |code| {
            if code != 0 {
                *found.entry(code).or_default() += 1;
            }
        });
        found.into_iter().for_each(|(code, count)| self.on_errors(client, api, code, count));
    }

    pub(crate) fn on_errors(&self, client: Option<&Tally>, api: ApiKey, code: i16, count: u64) {
        if let Some(client) = client {
            client.on_errors(code, count);
        }
        *self.errors.lock().entry((api, code)).or_default() += count;
    }

    /// `current_image` is called only for a topic's first request, which also forgets deleted topics if they are many.
    pub(crate) fn on_topic_request(
        &self,
        client: Option<&Tally>,
        topic_id: TopicId,
        counts: TopicCounts,
        current_image: impl FnOnce() -> Arc<ClusterImage>,
    ) {
        if let Some(client) = client {
            client.on_topic(topic_id, counts);
        }
        if let Some(counters) = self.topics.read().by_id.get(&topic_id) {
            return counts.add_to(counters);
        }
        let mut topics = self.topics.write();
        topics.forget_deleted(&current_image());
        counts.add_to(topics.by_id.entry(topic_id).or_default());
    }
}

impl Topics {
    /// Scans only when at least half of the entries will be removed, so the amortized cost per topic is constant.
    fn forget_deleted(&mut self, image: &ClusterImage) {
        if self.by_id.len() < 2 * image.topics.len() {
            return;
        }
        self.by_id.retain(|topic_id, counters| {
            let exists = image.topic(*topic_id).is_some();
            if !exists {
                self.deleted.add_all(TopicCounts::load(counters));
            }
            exists
        });
    }
}

impl ListenerCounters {
    pub(crate) fn on_opened(&self) -> OpenConnection<'_> {
        self.opened.fetch_add(1, Relaxed);
        self.open.fetch_add(1, Relaxed);
        OpenConnection(self)
    }
}

impl Drop for OpenConnection<'_> {
    fn drop(&mut self) {
        self.0.open.fetch_sub(1, Relaxed);
    }
}

impl TopicCounts {
    /// The value of one counter.
    #[must_use]
    pub const fn get(&self, counter: TopicCounter) -> u64 {
        self.0[counter as usize]
    }

    pub(crate) const fn add(&mut self, counter: TopicCounter, count: u64) {
        self.0[counter as usize] += count;
    }

    fn add_all(&mut self, other: Self) {
        self.0.iter_mut().zip(other.0).for_each(|(sum, count)| *sum += count);
    }

    fn load(counters: &[AtomicU64; TOPIC_COUNTERS]) -> Self {
        Self(counters.each_ref().map(|counter| counter.load(Relaxed)))
    }

    fn add_to(self, counters: &[AtomicU64; TOPIC_COUNTERS]) {
        for (counter, count) in counters.iter().zip(self.0).filter(|(_, count)| *count > 0) {
            counter.fetch_add(count, Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use vltava_metadata::MetadataRecord;

    use super::*;

    #[test]
    fn deleted_topics_are_forgotten_and_stay_in_the_total() {
        let counters = Counters {
            clients: Clients::new(),
            producers: Producers::default(),
            errors: Mutex::default(),
            listeners: BTreeMap::new(),
            topics: RwLock::default(),
        };
        let mut counts = TopicCounts::default();
        counts.add(TopicCounter::BytesIn, 10);
        for round in 1..=100 {
            let mut image = ClusterImage::default();
            let topic_id = TopicId::from_random([round; 16]);
            image.replay(&MetadataRecord::Topic { topic_id, name: "recreated".to_owned() });
            let image = Arc::new(image);
            counters.on_topic_request(None, topic_id, counts, || Arc::clone(&image));
            let (total, by_name) = counters.topics(&image);
            assert_eq!(total.get(TopicCounter::BytesIn), 10 * u64::from(round));
            assert_eq!(by_name, [("recreated", counts)]);
            assert!(counters.topics.read().by_id.len() <= 2);
        }
    }
}
