//! What one connection has done since it was last collected. This is all of the accounting that a request runs.
//!
//! The frequent calls are not inlined, so that a profile shows their cost.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use vltava_admin_messages::clients::Counts;
use vltava_protocol::versions::ApiKey;
use vltava_types::TopicId;

use super::fetches::Connection;
use super::printable;
use crate::metrics::{TopicCounter, TopicCounts};

/// The most topics for which a client's traffic is counted separately.
pub(super) const MAX_TOPICS: usize = 5000;

/// Belongs to one connection, so its lock is not contended.
#[derive(Debug, Default)]
pub(crate) struct Tally(Mutex<Pending>, OnceLock<Arc<Connection>>);

#[derive(Debug, Default)]
pub(super) struct Pending {
    pub counts: Counts<u64>,
    pub topics: BTreeMap<TopicId, TopicTraffic>,
    pub lacks_topics: bool,
    pub errors: BTreeMap<i16, u64>,
    pub software: Option<String>,
    /// `client.rack`.
    pub rack: Option<String>,
    /// The quota that has last delayed it.
    pub quota: Option<&'static str>,
    /// The requests that asked where a topic or a coordinator is.
    pub lookups: u64,
    /// Those for a topic with a partition that this broker leads.
    pub local_lookups: u64,
    pub is_past_bootstrap: bool,
    client_id: Option<String>,
    /// Whether the client and this broker have different racks. It outlasts a collection, because a fetch may wait.
    is_cross_rack: bool,
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct TopicTraffic {
    pub counts: Counts<u64>,
    pub is_written: bool,
    pub is_read: bool,
}

impl Tally {
    #[inline(never)]
    pub(crate) fn on_request(&self, api: ApiKey, throttled: Duration) {
        let mut pending = self.0.lock();
        pending.counts.requests += 1;
        pending.counts.throttled_ms += throttled.as_millis() as u64;
        match api {
            ApiKey::ApiVersions | ApiKey::Metadata | ApiKey::InitProducerId => {}
            ApiKey::FindCoordinator => pending.lookups += 1,
            _ => pending.is_past_bootstrap = true,
        }
    }

    /// Call it once for each topic of a request.
    #[inline(never)]
    pub(crate) fn on_topic(&self, topic_id: TopicId, counted: TopicCounts) {
        let mut pending = self.0.lock();
        let bytes_out = counted.get(TopicCounter::BytesOut);
        let counts = Counts {
            bytes_in: counted.get(TopicCounter::BytesIn),
            records_in: counted.get(TopicCounter::RecordsIn),
            bytes_out,
            cross_rack_bytes_out: if pending.is_cross_rack { bytes_out } else { 0 },
            ..Counts::default()
        };
        let is_write = counted.get(TopicCounter::ProduceRequests) > 0;
        pending.counts = pending.counts + counts;
        if !is_write && counts.bytes_out + counted.get(TopicCounter::FetchRequests) == 0 {
            return;
        }
        if pending.topics.len() >= MAX_TOPICS && !pending.topics.contains_key(&topic_id) {
            pending.lacks_topics = true;
            return;
        }
        let topic = pending.topics.entry(topic_id).or_default();
        topic.counts = topic.counts + Counts { requests: 1, ..counts };
        topic.is_written |= is_write;
        topic.is_read |= !is_write;
    }

    /// Call it for each Fetch that names a rack, before its topics are counted.
    #[inline(never)]
    pub(crate) fn on_rack(&self, client_rack: &str, broker_rack: Option<&str>) {
        let mut pending = self.0.lock();
        pending.rack.get_or_insert_with(|| printable(client_rack));
        pending.is_cross_rack = broker_rack.is_some_and(|rack| rack != client_rack);
    }

    #[inline(never)]
    pub(crate) fn on_errors(&self, code: i16, count: u64) {
        *self.0.lock().errors.entry(code).or_default() += count;
    }

    pub(crate) fn on_exceeded(&self, quota: &'static str) {
        self.0.lock().quota = Some(quota);
    }

    pub(crate) fn on_new_producer_id(&self) {
        self.0.lock().counts.new_producer_ids += 1;
    }

    pub(crate) fn on_topic_lookup(&self, is_led_here: bool) {
        let mut pending = self.0.lock();
        pending.lookups += 1;
        pending.local_lookups += u64::from(is_led_here);
    }

    /// Old clients send no name of their software.
    pub(crate) fn on_api_versions(&self, client_id: &str, software_name: &str, software_version: &str) {
        let mut pending = self.0.lock();
        pending.client_id = Some(printable(client_id));
        if !software_name.is_empty() {
            pending.software =
                Some(printable(&format!("{} {}", printable(software_name), printable(software_version))));
        }
    }

    /// That of an ApiVersions request before the login.
    pub(crate) fn take_client_id(&self) -> Option<String> {
        self.0.lock().client_id.take()
    }

    /// Set by the connection's first Fetch.
    pub(super) const fn fetches(&self) -> &OnceLock<Arc<Connection>> {
        &self.1
    }

    pub(super) fn take(&self) -> Pending {
        let mut pending = self.0.lock();
        let next = Pending { is_cross_rack: pending.is_cross_rack, ..Pending::default() };
        std::mem::replace(&mut *pending, next)
    }
}
