//! What a broker has counted of its clients. All strings are printable and of limited length.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Add;

use serde::{Deserialize, Serialize};

use crate::rpc::Service;

/// Shows all clients to a user with Describe on the cluster, and to others those of their own principal.
pub const CLIENTS: Service = Service::new(
    0x5643,
    "it does not list its clients; Apache Kafka and older releases of Vltava have no such request",
);

/// The most clients in one [`Report`].
pub const MAX_REPORTED: usize = 1000;

/// Returns a [`Report`].
#[derive(Debug, Serialize, Deserialize)]
pub struct Request {
    /// Only the clients that write or read this topic, with their traffic on it.
    pub topic: Option<String>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Report {
    pub node_id: i32,
    /// The noisiest first.
    pub clients: Vec<Client>,
    /// Whether the clients of other principals are hidden.
    pub is_restricted: bool,
    /// The clients beyond [`MAX_REPORTED`].
    pub omitted: usize,
    /// The disconnected clients that the broker has forgotten at its limit.
    pub forgotten: u64,
    /// Whether the broker has reached a limit of topics for which it counts each client's traffic.
    pub lacks_topics: bool,
}

/// The connections with one principal, address and client id.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Client {
    pub user: String,
    pub address: String,
    /// Ends in `*` if `folded_ids` is not zero.
    pub client_id: String,
    /// How many client ids this row sums up. An id that returns counts again.
    pub folded_ids: u64,
    /// Name and version (KIP-511).
    pub software: Option<String>,
    /// The `client.rack` of its fetches.
    pub racks: BTreeSet<String>,
    pub connections: u64,
    pub total: Counts<u64>,
    /// Over the last 10 to 20 seconds, or since the burst for which a quota still delays it.
    pub per_second: Counts<f64>,
    /// In and out together.
    pub peak_bytes_per_second: f64,
    pub peak_requests_per_second: f64,
    /// When the client had the most bytes, if it has had any.
    pub peak_at_ms: Option<i64>,
    pub last_seen_ms: i64,
    /// By name, for all topics.
    pub errors: BTreeMap<String, u64>,
    /// The busiest topics that it has written, and those that it has read.
    pub writes: BTreeSet<String>,
    pub reads: BTreeSet<String>,
    /// Whether `writes` and `reads` leave out topics that the user may describe.
    pub has_more_topics: bool,
    /// Whether it has asked where a topic or a coordinator is.
    pub has_looked_up: bool,
    /// Whether it has sent a request that a bootstrap connection does not carry.
    pub is_past_bootstrap: bool,
    /// What its listener advertises.
    pub advertised: BTreeSet<String>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Counts<T> {
    pub requests: T,
    /// Of record batches that were appended.
    pub bytes_in: T,
    pub records_in: T,
    /// Of record batches that were fetched.
    pub bytes_out: T,
    /// The part of `bytes_out` that came from a broker outside the client's rack. Absent from the reports of older nodes.
    #[serde(default)]
    pub cross_rack_bytes_out: T,
    pub new_connections: T,
    pub new_producer_ids: T,
    pub throttled_ms: T,
}

impl<T: Copy> Counts<T> {
    pub fn map<U>(self, convert: impl Fn(T) -> U) -> Counts<U> {
        self.combine(self, |value, _| convert(value))
    }

    fn combine<U>(self, other: Self, combine: impl Fn(T, T) -> U) -> Counts<U> {
        Counts {
            requests: combine(self.requests, other.requests),
            bytes_in: combine(self.bytes_in, other.bytes_in),
            records_in: combine(self.records_in, other.records_in),
            bytes_out: combine(self.bytes_out, other.bytes_out),
            cross_rack_bytes_out: combine(self.cross_rack_bytes_out, other.cross_rack_bytes_out),
            new_connections: combine(self.new_connections, other.new_connections),
            new_producer_ids: combine(self.new_producer_ids, other.new_producer_ids),
            throttled_ms: combine(self.throttled_ms, other.throttled_ms),
        }
    }
}

impl<T: Copy + Add<Output = T>> Add for Counts<T> {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        self.combine(other, T::add)
    }
}

impl Counts<f64> {
    /// The load on a broker, in bytes: a request counts as 1 KB, and a new connection or producer id as 10 KB.
    #[must_use]
    pub fn noise(&self) -> f64 {
        self.bytes_in + self.bytes_out + 1e3 * self.requests + 1e4 * (self.new_connections + self.new_producer_ids)
    }
}

impl Counts<u64> {
    #[must_use]
    pub fn per(self, seconds: f64) -> Counts<f64> {
        self.map(|count| count as f64 / seconds)
    }
}

impl Client {
    /// Whether it is Vltava's command line or console, and has moved no records.
    #[must_use]
    pub fn is_own_tool(&self) -> bool {
        matches!(self.client_id.as_str(), "vltava" | "vltava-console")
            && self.total.bytes_in + self.total.bytes_out == 0
    }

    /// Orders the noisiest first: by the present rates, and then by the totals. The reader's own tools come last.
    #[must_use]
    pub fn by_noise(&self, other: &Self) -> std::cmp::Ordering {
        let by_rates = other.per_second.noise().total_cmp(&self.per_second.noise());
        self.is_own_tool().cmp(&other.is_own_tool()).then(by_rates).then_with(|| self.by_total_noise(other))
    }

    /// As [`Self::by_noise`], by the totals only.
    #[must_use]
    pub fn by_total_noise(&self, other: &Self) -> std::cmp::Ordering {
        let total = |client: &Self| client.total.per(1.0).noise();
        self.is_own_tool().cmp(&other.is_own_tool()).then(total(other).total_cmp(&total(self)))
    }
}
