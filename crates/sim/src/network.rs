//! The state of the links between hosts.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use vltava_host::random::Generator;

/// The percentage of a flaky link's held messages that are delivered in each step.
const FLAKY_PERCENT: u64 = 5;

/// All network faults that are active at one moment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NetworkState {
    /// Directed links that deliver nothing. The sender sees no error, as if TCP kept retransmitting.
    pub closed: BTreeSet<(String, String)>,
    /// Links with packet loss. TCP retransmits, so messages arrive late and out of order.
    pub flaky: BTreeSet<(String, String)>,
    /// Slow links, with their maximum latency.
    pub slow: BTreeMap<(String, String), Duration>,
    /// Links with a fixed round trip and a limited bandwidth.
    pub limited: BTreeMap<(String, String), LinkSpeed>,
}

/// The speed of a link. Each message also takes one or two ticks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LinkSpeed {
    pub round_trip: Duration,
    /// In each direction.
    pub mbit_per_second: u64,
}

impl NetworkState {
    /// Closes the link in both directions.
    pub fn close(&mut self, one: &str, other: &str) {
        self.close_one_way(one, other);
        self.close_one_way(other, one);
    }

    pub fn close_one_way(&mut self, from: &str, to: &str) {
        self.closed.insert((from.to_owned(), to.to_owned()));
    }

    pub(crate) fn is_faulty(&self, one: &str, other: &str) -> bool {
        let pair = ordered(one, other);
        let back = (pair.1.clone(), pair.0.clone());
        self.closed.contains(&pair)
            || self.closed.contains(&back)
            || self.flaky.contains(&pair)
            || self.limited.contains_key(&pair)
    }

    pub(crate) fn latency(&self, one: &str, other: &str) -> Option<Duration> {
        self.slow.get(&ordered(one, other)).copied()
    }

    pub(crate) fn link_state(&self, from: &str, to: &str) -> LinkState {
        if self.closed.contains(&(from.to_owned(), to.to_owned())) {
            LinkState::Closed
        } else if self.flaky.contains(&ordered(from, to)) {
            LinkState::Flaky
        } else {
            self.limited.get(&ordered(from, to)).copied().map_or(LinkState::Open, LinkState::Limited)
        }
    }
}

/// The state of a link in one direction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LinkState {
    Open,
    Closed,
    Flaky,
    Limited(LinkSpeed),
}

impl LinkState {
    pub fn lets_through(self, random: &mut Generator, has_arrived: impl FnOnce(LinkSpeed) -> bool) -> bool {
        match self {
            Self::Open => true,
            Self::Closed => false,
            Self::Flaky => random.below(100) < FLAKY_PERCENT,
            Self::Limited(speed) => has_arrived(speed),
        }
    }
}

/// The two hosts in sorted order, as the key of an undirected link.
#[must_use]
pub fn ordered(one: &str, other: &str) -> (String, String) {
    if one < other { (one.to_owned(), other.to_owned()) } else { (other.to_owned(), one.to_owned()) }
}
