//! The totals, rates and peaks of all clients, in bounded memory. The time is an argument.
//!
//! A connected client has an entry of its own. The ids that one principal has used at one address are folded when many
//! of them have disconnected, so a client that invents ids takes few entries and displaces no other.

mod history;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use vltava_admin_messages::clients::{Client, Counts, MAX_REPORTED, Report};
use vltava_protocol::messages::error_name;
use vltava_security::Principal;
use vltava_types::TopicId;

use super::tally::{MAX_TOPICS, Pending, Tally};
use super::troubles::{Kind, Trouble};
use super::{client_name, printable};

/// Beyond this many entries, a new client counts for the entry `*` of its principal and address.
const MAX_ENTRIES: usize = 20_000;

/// Beyond this many disconnected clients, those that left first are forgotten.
const MAX_DISCONNECTED: usize = 5000;

/// The most disconnected ids of one principal and address. The quietest of any more are folded into `*`.
const MAX_DISCONNECTED_IDS: usize = 64;

/// This many disconnected ids with one [`family`] are folded into it.
const MIN_FAMILY_IDS: usize = 16;

/// The limits are applied after this many new entries, and at the end of each interval.
const MAX_NEW_ENTRIES: usize = 1000;

/// The most pairs of a client and a topic.
const MAX_CLIENT_TOPICS: usize = 50_000;

/// A report names this many topics of each client.
const MAX_NAMED_TOPICS: usize = 10;

/// The most racks of one entry, whose consumers may share an address and a client id.
const MAX_RACKS: usize = 8;

/// A leak is suspected while a client has this many connections, most of them idle, and more than ever.
const MANY_CONNECTIONS: usize = 200;

/// A leak is suspected while a client takes this many producer ids in an interval, from all brokers together.
const MANY_PRODUCER_IDS: usize = 10;

#[derive(Debug)]
pub(super) struct Table {
    entries: BTreeMap<Key, Entry>,
    /// The start of the previous interval, and that of the current one.
    intervals: (Instant, Instant),
    next_ticket: u64,
    new_entries: usize,
    forgotten: u64,
    topics: TopicBudget,
    /// The families that had [`MANY_CONNECTIONS`] at the end of the last interval, and the most since they reached it.
    crowded: BTreeMap<Key, usize>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Key {
    principal: Principal,
    address: IpAddr,
    is_folded: bool,
    client_id: String,
}

#[derive(Debug, Default)]
struct TopicBudget {
    used: usize,
    was_exceeded: bool,
}

#[derive(Debug)]
struct Entry {
    /// By ticket. The flag is set if the connection has sent a request in this interval.
    connections: BTreeMap<u64, (Arc<Tally>, bool)>,
    listener: String,
    software: Option<String>,
    racks: BTreeSet<String>,
    folded_ids: u64,
    usage: Usage,
    topics: BTreeMap<TopicId, TopicUsage>,
    errors: BTreeMap<i16, u64>,
    has_looked_up: bool,
    /// In this interval: see [`Pending`].
    lookups: u64,
    local_lookups: u64,
    is_past_bootstrap: bool,
    /// The quota that has last delayed it, and until when at most.
    throttle: Option<(&'static str, Instant)>,
    /// While it waits for a quota, its rates go back to this time, so that they include the burst that it waits for.
    rates_since: Option<Instant>,
}

#[derive(Clone, Copy, Debug)]
struct TopicUsage {
    usage: Usage,
    is_written: bool,
    is_read: bool,
}

#[derive(Clone, Copy, Debug)]
struct Usage {
    total: Counts<u64>,
    previous: Counts<u64>,
    current: Counts<u64>,
    /// Since the history's last sample.
    unsampled: Counts<u64>,
    peak: Peak,
    last_seen: Instant,
}

#[derive(Clone, Copy, Debug)]
struct Peak {
    bytes: f64,
    requests: f64,
    /// Of the most bytes.
    at: Instant,
}

/// What an interval has shown.
#[derive(Default)]
pub(super) struct Signs {
    /// Each with the number of its occurrences, and its cause.
    pub troubles: Vec<(Trouble, u64, String)>,
    pub stranded: Vec<Stranded>,
}

/// A client that should have come back to this broker after its lookups. No client at its address ever has.
pub(super) struct Stranded {
    pub trouble: Trouble,
    pub listener: String,
    pub lookups: u64,
}

/// What a report may and should show.
pub(crate) struct Selection<'a> {
    pub principal: Option<&'a Principal>,
    pub topic: Option<TopicId>,
    /// `None` if the topic is deleted, or hidden from the user.
    pub topic_name: &'a dyn Fn(TopicId) -> Option<String>,
    /// The address that a listener advertises.
    pub advertised: &'a dyn Fn(&str) -> Option<String>,
}

/// A report without topic names, which are authorized outside the table's lock.
pub(super) struct Snapshot {
    report: Report,
    clients: Vec<(Client, Vec<TopicSummary>)>,
}

struct TopicSummary {
    topic_id: TopicId,
    bytes: u64,
    is_written: bool,
    is_read: bool,
}

impl Key {
    pub fn new(principal: Principal, address: IpAddr, client_id: &str) -> Self {
        Self { principal, address, is_folded: false, client_id: printable(client_id) }
    }

    fn folded(&self, pattern: String) -> Self {
        Self { principal: self.principal.clone(), address: self.address, is_folded: true, client_id: pattern }
    }

    fn trouble(&self, kind: Kind) -> Trouble {
        Trouble::new(kind, self.address).of(&self.principal, Some(&self.client_id))
    }
}

/// As [`client_name`], but `*` if the start is so short that it is probably random too.
fn family(client_id: &str) -> String {
    Some(client_name(client_id)).filter(|name| name == client_id || name.len() > 4).unwrap_or_else(|| "*".to_owned())
}

impl Table {
    pub const fn new(now: Instant) -> Self {
        Self {
            entries: BTreeMap::new(),
            intervals: (now, now),
            next_ticket: 0,
            new_entries: 0,
            forgotten: 0,
            topics: TopicBudget { used: 0, was_exceeded: false },
            crowded: BTreeMap::new(),
        }
    }

    /// Returns the arguments for [`Self::detach`].
    pub fn attach(&mut self, mut key: Key, listener: &str, tally: Arc<Tally>, now: Instant) -> (Key, u64) {
        if !self.entries.contains_key(&key) {
            self.new_entries += 1;
            if self.new_entries >= MAX_NEW_ENTRIES {
                self.apply_limits();
            }
            if self.entries.len() >= MAX_ENTRIES {
                key = key.folded("*".to_owned());
            }
        }
        self.next_ticket += 1;
        let entry = self.entries.entry(key.clone()).or_insert_with(|| Entry::new(now));
        listener.clone_into(&mut entry.listener);
        entry.folded_ids += u64::from(key.is_folded);
        entry.usage.count(Counts { new_connections: 1, ..Counts::default() }, now);
        entry.connections.insert(self.next_ticket, (tally, true));
        (key, self.next_ticket)
    }

    pub fn detach(&mut self, key: &Key, ticket: u64, now: Instant) {
        let entry = self.entries.get_mut(key).expect("an entry with a connection stays");
        let (tally, _) = entry.connections.remove(&ticket).expect("a connection is detached once");
        entry.count(tally.take(), &mut self.topics, now);
        entry.usage.last_seen = now;
    }

    pub fn end_interval(&mut self, now: Instant, live_brokers: usize) -> Signs {
        self.collect(now);
        self.apply_limits();
        let signs =
            Signs { troubles: self.find_troubles(now, live_brokers), stranded: self.find_stranded(live_brokers == 1) };
        let seconds = seconds(now - self.intervals.1);
        for entry in self.entries.values_mut() {
            let is_waiting = entry.usage.current.throttled_ms == 0 && entry.throttling_quota(now).is_some();
            entry.rates_since = is_waiting.then(|| entry.rates_since.unwrap_or(self.intervals.0));
            entry.usage.end_interval(seconds, is_waiting);
            entry.topics.values_mut().for_each(|topic| topic.usage.end_interval(seconds, is_waiting));
            entry.connections.values_mut().for_each(|(_, is_active)| *is_active = false);
            (entry.lookups, entry.local_lookups) = (0, 0);
        }
        self.intervals = (self.intervals.1, now);
        signs
    }

    /// Scans only near a limit, because deleted topics do no other harm.
    pub fn forget_deleted_topics(&mut self, exists: impl Fn(TopicId) -> bool) {
        let is_crowded = self.topics.used > MAX_CLIENT_TOPICS / 2;
        for entry in self.entries.values_mut().filter(|entry| is_crowded || entry.topics.len() > MAX_TOPICS / 2) {
            self.topics.used -= entry.topics.extract_if(.., |topic_id, _| !exists(*topic_id)).count();
        }
    }

    /// `now_ms` is the wall clock at `now`.
    pub fn snapshot(&mut self, selection: &Selection<'_>, (now, now_ms): (Instant, i64)) -> Snapshot {
        self.collect(now);
        self.apply_limits();
        let wall_clock = |at: Instant| now_ms - (now - at).as_millis() as i64;
        let visible = self.entries.iter().filter(|(key, _)| selection.principal.is_none_or(|it| *it == key.principal));
        let mut selected = Vec::from_iter(visible.filter_map(|(key, entry)| {
            let usage = match selection.topic {
                Some(topic_id) => entry.topics.get(&topic_id)?.usage.with_connections_of(&entry.usage),
                None => entry.usage,
            };
            let per_second =
                (usage.previous + usage.current).per(seconds(now - entry.rates_since.unwrap_or(self.intervals.0)));
            let peak = usage.peak.max(Peak::of(per_second, usage.last_seen));
            let client = Client {
                client_id: key.client_id.clone(),
                total: usage.total,
                per_second,
                peak_bytes_per_second: peak.bytes,
                peak_requests_per_second: peak.requests,
                peak_at_ms: (peak.bytes > 0.0).then(|| wall_clock(peak.at.min(usage.last_seen))),
                last_seen_ms: wall_clock(usage.last_seen),
                ..Client::default()
            };
            Some((client, key, entry))
        }));
        selected.sort_by(|(left, ..), (right, ..)| left.by_noise(right));
        let report = Report {
            is_restricted: selection.principal.is_some(),
            omitted: selected.len().saturating_sub(MAX_REPORTED),
            forgotten: self.forgotten,
            lacks_topics: self.topics.was_exceeded,
            ..Report::default()
        };
        let clients = selected.into_iter().take(MAX_REPORTED);
        let clients = clients.map(|(rates, key, entry)| entry.describe(key, rates, selection));
        Snapshot { report, clients: clients.collect() }
    }

    fn collect(&mut self, now: Instant) {
        for entry in self.entries.values_mut() {
            let mut connections = std::mem::take(&mut entry.connections);
            for (tally, is_active) in connections.values_mut() {
                let pending = tally.take();
                *is_active |= pending.counts.requests > 0;
                entry.count(pending, &mut self.topics, now);
            }
            entry.connections = connections;
        }
    }

    fn apply_limits(&mut self) {
        self.new_entries = 0;
        for (key, into) in self.plan_folds() {
            let entry = self.entries.remove(&key).expect("the plan names each entry once");
            let last_seen = entry.usage.last_seen;
            self.entries.entry(into).or_insert_with(|| Entry::new(last_seen)).absorb(entry, &mut self.topics);
        }
        let disconnected = self.entries.iter().filter(|(_, entry)| entry.connections.is_empty());
        let mut disconnected = Vec::from_iter(disconnected.map(|(key, entry)| (entry.usage.last_seen, key)));
        // Connected clients need room for their topics too.
        let has_many_topics = self.topics.used > MAX_CLIENT_TOPICS / 10 * 9;
        let excess = disconnected.len().saturating_sub(MAX_DISCONNECTED);
        let excess = if has_many_topics { excess.max(disconnected.len() / 10) } else { excess };
        if excess > 0 {
            disconnected.sort_unstable();
            for key in Vec::from_iter(disconnected[..excess].iter().map(|(_, key)| (*key).clone())) {
                self.topics.used -= self.entries.remove(&key).map_or(0, |entry| entry.topics.len());
                self.forgotten += 1;
            }
        }
    }

    /// Which entries to fold, and into which.
    fn plan_folds(&self) -> Vec<(Key, Key)> {
        let disconnected = self.entries.iter().filter(|(key, entry)| !key.is_folded && entry.connections.is_empty());
        let disconnected = Vec::from_iter(disconnected);
        let mut folds = vec![];
        for source in disconnected.chunk_by(|(a, _), (b, _)| (a.address, &a.principal) == (b.address, &b.principal)) {
            let mut families = BTreeMap::<Key, Vec<(&Key, &Entry)>>::new();
            for &(key, entry) in source {
                families.entry(key.folded(family(&key.client_id))).or_default().push((key, entry));
            }
            let mut others = vec![];
            for (into, members) in families {
                if members.len() >= MIN_FAMILY_IDS || self.entries.contains_key(&into) {
                    folds.extend(members.into_iter().map(|(key, _)| (key.clone(), into.clone())));
                } else {
                    others.extend(members);
                }
            }
            others.sort_by_key(|(_, entry)| Reverse(entry.usage.total.per(1.0).noise() as u64));
            let quietest = others.into_iter().skip(MAX_DISCONNECTED_IDS);
            folds.extend(quietest.map(|(key, _)| (key.clone(), key.folded("*".to_owned()))));
        }
        folds
    }

    fn find_troubles(&mut self, now: Instant, live_brokers: usize) -> Vec<(Trouble, u64, String)> {
        // A producer takes its id from any broker.
        let many_producer_ids = (MANY_PRODUCER_IDS / live_brokers.max(1)).max(1) as u64;
        let mut families = BTreeMap::<Key, (Counts<u64>, usize, usize, Option<&str>)>::new();
        for (key, entry) in &self.entries {
            let (counts, open, idle, quota) = families.entry(key.folded(family(&key.client_id))).or_default();
            *counts = *counts + entry.usage.current;
            *quota = quota.or(entry.throttling_quota(now));
            *open += entry.connections.len();
            *idle += entry.connections.values().filter(|(_, is_active)| !is_active).count();
        }
        let mut troubles = vec![];
        let was_crowded = std::mem::take(&mut self.crowded);
        for (key, (counts, open, idle, quota)) in families {
            if let Some(quota) = quota {
                troubles.push((key.trouble(Kind::Throttled), 1, format!("it exceeds its {quota}")));
            }
            if counts.new_producer_ids >= many_producer_ids {
                let cause =
                    format!("it took {} producer ids from this broker in the last 10 s", counts.new_producer_ids);
                troubles.push((key.trouble(Kind::ProducerIdLeak), counts.new_producer_ids, cause));
            }
            if open >= MANY_CONNECTIONS {
                let most = was_crowded.get(&key).copied().unwrap_or(open);
                if idle > open / 2 && open > most {
                    let cause = format!("it holds {open}, of which {idle} are idle");
                    troubles.push((key.trouble(Kind::ConnectionLeak), 1, cause));
                }
                self.crowded.insert(key, open.max(most));
            }
        }
        troubles
    }

    /// `is_only_broker` says that every lookup leads back here.
    fn find_stranded(&self, is_only_broker: bool) -> Vec<Stranded> {
        let working = self.entries.iter().filter(|(_, entry)| !entry.topics.is_empty());
        let working = BTreeSet::from_iter(working.map(|(key, entry)| (key.address, &entry.listener)));
        let stranded = self.entries.iter().filter_map(|(key, entry)| {
            let lookups = if is_only_broker { entry.lookups } else { entry.local_lookups };
            (lookups > 0 && !entry.is_past_bootstrap && !working.contains(&(key.address, &entry.listener))).then(|| {
                Stranded { trouble: key.trouble(Kind::Unreachable), listener: entry.listener.clone(), lookups }
            })
        });
        stranded.collect()
    }
}

/// At least one, so that a short time gives no huge rate.
fn seconds(duration: Duration) -> f64 {
    duration.as_secs_f64().max(1.0)
}

impl Entry {
    fn new(now: Instant) -> Self {
        Self {
            connections: BTreeMap::new(),
            listener: String::new(),
            software: None,
            racks: BTreeSet::new(),
            folded_ids: 0,
            usage: Usage::new(now),
            topics: BTreeMap::new(),
            errors: BTreeMap::new(),
            has_looked_up: false,
            lookups: 0,
            local_lookups: 0,
            is_past_bootstrap: false,
            throttle: None,
            rates_since: None,
        }
    }

    /// The quota that has delayed it in this interval, or still does.
    fn throttling_quota(&self, now: Instant) -> Option<&'static str> {
        let (quota, until) = self.throttle?;
        (self.usage.current.throttled_ms > 0 || (now < until && !self.connections.is_empty())).then_some(quota)
    }

    fn count(&mut self, pending: Pending, budget: &mut TopicBudget, now: Instant) {
        if pending.counts != Counts::default() {
            self.usage.count(pending.counts, now);
        }
        // A request's delay may be collected after its quota, because a fetch waits between the two.
        if let Some(quota) = pending.quota.or(self.throttle.map(|(quota, _)| quota)) {
            let until = now + Duration::from_millis(pending.counts.throttled_ms);
            self.throttle = Some((quota, self.throttle.map_or(until, |(_, known)| known.max(until))));
        }
        budget.was_exceeded |= pending.lacks_topics;
        for (topic_id, traffic) in pending.topics {
            let mut usage = Usage::new(now);
            usage.count(traffic.counts, now);
            self.add_topic(
                topic_id,
                TopicUsage { usage, is_written: traffic.is_written, is_read: traffic.is_read },
                budget,
            );
        }
        self.add_errors(pending.errors);
        self.add_racks(pending.rack);
        self.software = pending.software.or(self.software.take());
        self.has_looked_up |= pending.lookups > 0;
        self.lookups += pending.lookups;
        self.local_lookups += pending.local_lookups;
        self.is_past_bootstrap |= pending.is_past_bootstrap;
    }

    fn absorb(&mut self, other: Self, budget: &mut TopicBudget) {
        self.usage.absorb(&other.usage);
        budget.used -= other.topics.len();
        for (topic_id, topic) in other.topics {
            self.add_topic(topic_id, topic, budget);
        }
        self.add_errors(other.errors);
        self.add_racks(other.racks);
        self.listener = other.listener;
        self.software = other.software.or(self.software.take());
        self.throttle = other.throttle.or(self.throttle);
        self.folded_ids += 1;
        self.has_looked_up |= other.has_looked_up;
        self.lookups += other.lookups;
        self.local_lookups += other.local_lookups;
        self.is_past_bootstrap |= other.is_past_bootstrap;
    }

    fn add_topic(&mut self, topic_id: TopicId, added: TopicUsage, budget: &mut TopicBudget) {
        if let Some(topic) = self.topics.get_mut(&topic_id) {
            topic.usage.absorb(&added.usage);
            topic.is_written |= added.is_written;
            topic.is_read |= added.is_read;
        } else if self.topics.len() < MAX_TOPICS && budget.used < MAX_CLIENT_TOPICS {
            self.topics.insert(topic_id, added);
            budget.used += 1;
        } else {
            budget.was_exceeded = true;
        }
    }

    fn add_errors(&mut self, errors: BTreeMap<i16, u64>) {
        errors.into_iter().for_each(|(code, count)| *self.errors.entry(code).or_default() += count);
    }

    fn add_racks(&mut self, racks: impl IntoIterator<Item = String>) {
        for rack in racks {
            if self.racks.len() < MAX_RACKS {
                self.racks.insert(rack);
            }
        }
    }

    fn describe(&self, key: &Key, rates: Client, selection: &Selection<'_>) -> (Client, Vec<TopicSummary>) {
        let client = Client {
            user: printable(key.principal.name()),
            address: key.address.to_string(),
            folded_ids: self.folded_ids,
            software: self.software.clone(),
            racks: self.racks.clone(),
            connections: self.connections.len() as u64,
            errors: self.errors.iter().map(|(code, count)| (error_name(*code).to_owned(), *count)).collect(),
            has_looked_up: self.has_looked_up,
            is_past_bootstrap: self.is_past_bootstrap,
            advertised: (selection.advertised)(&self.listener).into_iter().collect(),
            ..rates
        };
        let topics = self.topics.iter().filter(|(topic_id, _)| selection.topic.is_none_or(|it| it == **topic_id));
        let topics = topics.map(|(topic_id, topic)| TopicSummary {
            topic_id: *topic_id,
            bytes: topic.usage.total.bytes_in + topic.usage.total.bytes_out,
            is_written: topic.is_written,
            is_read: topic.is_read,
        });
        (client, topics.collect())
    }
}

impl Snapshot {
    pub fn into_report(self, selection: &Selection<'_>) -> Report {
        let clients = self.clients.into_iter().map(|(mut client, mut topics)| {
            topics.sort_by_key(|topic| Reverse(topic.bytes));
            let mut named = topics.iter().filter_map(|topic| Some(((selection.topic_name)(topic.topic_id)?, topic)));
            for (name, topic) in named.by_ref().take(MAX_NAMED_TOPICS) {
                client.writes.extend(topic.is_written.then(|| name.clone()));
                client.reads.extend(topic.is_read.then_some(name));
            }
            client.has_more_topics = named.next().is_some();
            client
        });
        Report { clients: clients.collect(), ..self.report }
    }
}

impl Usage {
    fn new(now: Instant) -> Self {
        let zero = Counts::default();
        Self {
            total: zero,
            previous: zero,
            current: zero,
            unsampled: zero,
            peak: Peak::of(Counts::default(), now),
            last_seen: now,
        }
    }

    fn count(&mut self, counts: Counts<u64>, now: Instant) {
        (self.total, self.current, self.last_seen) = (self.total + counts, self.current + counts, now);
        self.unsampled = self.unsampled + counts;
    }

    fn absorb(&mut self, other: &Self) {
        self.total = self.total + other.total;
        self.previous = self.previous + other.previous;
        self.current = self.current + other.current;
        self.unsampled = self.unsampled + other.unsampled;
        self.peak = self.peak.max(other.peak);
        self.last_seen = self.last_seen.max(other.last_seen);
    }

    fn end_interval(&mut self, seconds: f64, keeps_previous: bool) {
        let ended = std::mem::take(&mut self.current);
        self.previous = if keeps_previous { self.previous + ended } else { ended };
        self.peak = self.peak.max(Peak::of(ended.per(seconds), self.last_seen));
    }

    /// Adds to the usage of a topic what is counted only for a whole client.
    fn with_connections_of(self, client: &Self) -> Self {
        let join = |topic: Counts<u64>, client: Counts<u64>| {
            let Counts { new_connections, new_producer_ids, throttled_ms, .. } = client;
            Counts { new_connections, new_producer_ids, throttled_ms, ..topic }
        };
        Self {
            total: join(self.total, client.total),
            previous: join(self.previous, client.previous),
            current: join(self.current, client.current),
            ..self
        }
    }
}

impl Peak {
    fn of(rates: Counts<f64>, at: Instant) -> Self {
        Self { bytes: rates.bytes_in + rates.bytes_out, requests: rates.requests, at }
    }

    fn max(self, other: Self) -> Self {
        let higher = if other.bytes > self.bytes { other } else { self };
        Self { requests: self.requests.max(other.requests), ..higher }
    }
}

#[cfg(test)]
mod tests {
    use vltava_protocol::versions::ApiKey;

    use super::super::INTERVAL;
    use super::*;
    use crate::metrics::{TopicCounter, TopicCounts};

    struct Fixture {
        table: Table,
        now: Instant,
    }

    impl Fixture {
        fn new() -> Self {
            let now = Instant::now();
            Self { table: Table::new(now), now }
        }

        fn connect(&mut self, host: u32, client_id: &str) -> (Arc<Tally>, (Key, u64)) {
            let key = Key::new(Principal::anonymous(), IpAddr::V4(host.into()), client_id);
            let tally = Arc::default();
            let attached = self.table.attach(key, "PLAINTEXT", Arc::clone(&tally), self.now);
            (tally, attached)
        }

        /// Creates a producer, writes one batch and disconnects.
        fn write(&mut self, host: u32, client_id: &str, bytes: u64) {
            let (tally, (key, ticket)) = self.connect(host, client_id);
            let mut counts = TopicCounts::default();
            counts.add(TopicCounter::ProduceRequests, 1);
            counts.add(TopicCounter::BytesIn, bytes);
            tally.on_new_producer_id();
            tally.on_request(ApiKey::Produce, Duration::ZERO);
            tally.on_topic(TopicId::from_random([1; 16]), counts);
            self.table.detach(&key, ticket, self.now);
        }

        fn tick(&mut self) -> Signs {
            self.now += INTERVAL;
            self.table.end_interval(self.now, 3)
        }

        fn report(&mut self) -> Report {
            let topic_name = &|_| Some("orders".to_owned());
            let selection = Selection { principal: None, topic: None, topic_name, advertised: &|_| None };
            self.table.snapshot(&selection, (self.now, 0)).into_report(&selection)
        }
    }

    #[test]
    fn a_client_that_has_gone_keeps_its_totals_and_its_peak() {
        let mut fixture = Fixture::new();
        fixture.write(1, "batch", 5000);
        fixture.tick();
        assert_eq!(fixture.report().clients[0].per_second.bytes_in, 500.0);
        (0..9).for_each(|_| drop(fixture.tick()));
        let client = &fixture.report().clients[0];
        assert_eq!((client.connections, client.total.bytes_in, client.per_second.bytes_in), (0, 5000, 0.0));
        assert_eq!(
            (client.peak_bytes_per_second, client.peak_at_ms, client.last_seen_ms),
            (500.0, Some(-100_000), -100_000)
        );
    }

    #[test]
    fn bytes_cross_racks_only_between_two_known_racks_that_differ() {
        let mut fixture = Fixture::new();
        for (client_rack, broker_rack, bytes) in [("a", Some("a"), 1), ("b", Some("a"), 20), ("c", None, 300)] {
            let (tally, _) = fixture.connect(1, "reader");
            tally.on_rack(client_rack, broker_rack);
            // The interval ends while the fetch waits.
            fixture.tick();
            let mut counts = TopicCounts::default();
            counts.add(TopicCounter::BytesOut, bytes);
            tally.on_topic(TopicId::from_random([1; 16]), counts);
        }
        let client = &fixture.report().clients[0];
        assert_eq!(Vec::from_iter(&client.racks), ["a", "b", "c"]);
        assert_eq!((client.total.bytes_out, client.total.cross_rack_bytes_out), (321, 20));
    }

    #[test]
    fn invented_ids_are_folded_and_displace_nobody() {
        let mut fixture = Fixture::new();
        fixture.write(1, "billing", 100);
        for number in 0..10_000_u32 {
            let letters = String::from_iter(number.to_string().bytes().map(|digit| char::from(digit + 49)));
            fixture.write(1, &format!("worker-{number}"), 1);
            fixture.write(1, &letters, 1);
        }
        let report = fixture.report();
        let find = |id: &str| report.clients.iter().find(|it| it.client_id == id).map(|it| it.folded_ids);
        assert_eq!((find("billing"), find("worker-*"), report.forgotten), (Some(0), Some(10_000), 0));
        assert_eq!(report.clients.iter().map(|it| it.total.bytes_in).sum::<u64>(), 20_100);
        assert_eq!((report.clients.len(), fixture.table.topics.used), (66, 66));
    }

    #[test]
    fn what_exceeds_a_limit_is_counted() {
        let mut fixture = Fixture::new();
        (0..6000).for_each(|host| fixture.write(host, "pod", 1));
        let report = fixture.report();
        assert_eq!((report.clients.len(), report.omitted, report.forgotten), (1000, 4000, 1000));
    }

    #[test]
    fn only_growing_idle_connections_and_many_producer_ids_are_leaks() {
        let kinds = |signs: Signs| Vec::from_iter(signs.troubles.into_iter().map(|(trouble, ..)| trouble.kind));
        let mut fixture = Fixture::new();
        let tallies = Vec::from_iter((0..300).map(|number| fixture.connect(1, &format!("producer-{number}")).0));
        assert_eq!((kinds(fixture.tick()), kinds(fixture.tick())), (vec![], vec![]));
        fixture.connect(1, "producer-300");
        tallies.iter().for_each(|tally| tally.on_request(ApiKey::Produce, Duration::ZERO));
        assert_eq!(kinds(fixture.tick()), []);
        fixture.connect(1, "producer-301");
        (0..4).for_each(|_| fixture.write(2, "function", 1));
        assert_eq!(kinds(fixture.tick()), [Kind::ConnectionLeak, Kind::ProducerIdLeak]);
        for _ in 0..3 {
            let (_, (key, ticket)) = fixture.connect(1, "producer-302");
            fixture.tick();
            fixture.table.detach(&key, ticket, fixture.now);
            fixture.tick();
        }
        fixture.connect(1, "producer-302");
        assert_eq!(kinds(fixture.tick()), [], "a fleet that comes and goes is no leak");
    }

    #[test]
    fn a_throttled_client_has_a_rate_and_a_named_quota_until_its_delay_ends() {
        let mut fixture = Fixture::new();
        let (tally, _) = fixture.connect(1, "exporter");
        tally.on_exceeded("producer_byte_rate");
        tally.on_request(ApiKey::Produce, 4 * INTERVAL);
        fixture.write(1, "exporter", 80_000);
        (0..4).for_each(|_| assert_eq!(fixture.tick().troubles[0].2, "it exceeds its producer_byte_rate"));
        assert_eq!(fixture.report().clients[0].per_second.bytes_in, 2000.0);
        assert!(fixture.tick().troubles.is_empty());
        assert_eq!(fixture.report().clients[0].per_second.bytes_in, 0.0);
    }

    #[test]
    fn a_client_is_stranded_only_if_nobody_at_its_address_came_back() {
        let mut fixture = Fixture::new();
        let (tally, _) = fixture.connect(1, "app");
        let stranded = |fixture: &mut Fixture, is_led_here| {
            tally.on_topic_lookup(is_led_here);
            fixture.tick().stranded.len()
        };
        assert_eq!((stranded(&mut fixture, false), stranded(&mut fixture, true)), (0, 1));
        fixture.write(1, "neighbor", 1);
        assert_eq!(stranded(&mut fixture, true), 0);
    }
}
