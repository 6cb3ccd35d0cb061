//! Decides which events a node keeps and logs. It owns no file and no clock.
//!
//! Each category has its own share of the budget. Within it, each event has a subject, such as a group or a client. A
//! full category thins out its largest subject, and drops its oldest event only if no subject is large. A storm thus
//! displaces little of the other history, however long it lasts.

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use vltava_admin_messages::events::{Page, Record, Request, rounded_duration};
use vltava_host::rate::TokenBucket;

/// A subject is large if it has more than this fraction of its category's share, in more than [`MIN_THINNED`] events.
const LARGE_FRACTION: usize = 32;
const MIN_THINNED: usize = 16;

/// A subject's rate, as an interval and a burst. Beyond it, each event replaces the previous one, which bounds the writes.
const KEPT_RATE: (Duration, u32) = (Duration::from_secs(1), 2000);
const LOGGED_RATE: (Duration, u32) = (Duration::from_secs(10), 50);
/// For all subjects of a category together.
const CATEGORY_LOGGED_RATE: (Duration, u32) = (Duration::from_millis(100), 1000);

/// After a longer pause, a repeated failure is shown again.
const MAX_FOLDED_PAUSE_MS: u64 = 15 * 60_000;

const MAX_PAGE_EVENTS: usize = 1000;
const MAX_PAGE_BYTES: usize = 1 << 20;

#[derive(Default)]
pub struct History {
    shares: BTreeMap<String, Share>,
    latest: u64,
    /// The events of this run, by kind.
    pub recorded: BTreeMap<&'static str, u64>,
    /// How many events this run has removed.
    pub dropped: u64,
}

#[derive(Serialize, Deserialize)]
pub struct Entry {
    /// Counts the subject's events, so a gap shows how many were left out.
    ordinal: u64,
    pub record: Record,
}

/// The events after some sequence number, in no order. Each has the number of those left out just before it.
pub struct Snapshot {
    pub entries: Vec<(Arc<Entry>, u64)>,
    pub latest: u64,
    pub dropped_until_ms: BTreeMap<String, i64>,
}

#[derive(Default)]
struct Share {
    subjects: BTreeMap<String, Subject>,
    bytes: usize,
    dropped_until_ms: Option<i64>,
    logged: TokenBucket,
}

/// Invariant: it has an entry.
#[derive(Default)]
struct Subject {
    entries: VecDeque<Arc<Entry>>,
    bytes: usize,
    kept: TokenBucket,
    is_last_beyond_rate: bool,
    logged: TokenBucket,
    unlogged: u64,
}

impl History {
    /// Adds a new event. If it is to be logged, also returns how many of its subject were not since the last line.
    pub fn record(&mut self, kind: &'static str, mut record: Record, now: Instant) -> (Arc<Entry>, Option<u64>) {
        *self.recorded.entry(kind).or_default() += 1;
        // The time keeps the numbers growing after a run whose last events did not reach the file.
        self.latest = self.latest.saturating_add(1).max(record.time_ms.unsigned_abs().saturating_mul(1000));
        record.sequence = self.latest;
        let share = self.shares.entry(record.category.clone()).or_default();
        let subject = share.subjects.entry(subject_of(&record)).or_default();
        let ordinal = subject.entries.back().map_or(0, |last| last.ordinal.saturating_add(1));
        let admit = |bucket: &mut TokenBucket, (interval, burst): (Duration, u32)| bucket.admit(interval, burst, now);

        let is_beyond_rate = !admit(&mut subject.kept, KEPT_RATE);
        if std::mem::replace(&mut subject.is_last_beyond_rate, is_beyond_rate) && is_beyond_rate {
            share.bytes -= subject.remove(subject.entries.len() - 1);
            self.dropped += 1;
        }
        let is_logged = admit(&mut subject.logged, LOGGED_RATE) && admit(&mut share.logged, CATEGORY_LOGGED_RATE);
        subject.unlogged += u64::from(!is_logged);
        let to_log = is_logged.then(|| std::mem::take(&mut subject.unlogged));

        let entry = Arc::new(Entry { ordinal, record });
        share.bytes += subject.push(Arc::clone(&entry));
        self.dropped += share.shrink_to(budget(&entry.record.category));
        (entry, to_log)
    }

    /// Adds an event of an earlier run, unless it is out of order.
    pub fn restore(&mut self, entry: Entry) {
        if self.latest < entry.record.sequence {
            self.latest = entry.record.sequence;
            let budget = budget(&entry.record.category);
            let share = self.shares.entry(entry.record.category.clone()).or_default();
            share.bytes += share.subjects.entry(subject_of(&entry.record)).or_default().push(Arc::new(entry));
            share.shrink_to(budget);
        }
    }

    pub fn restore_dropped(&mut self, category: String, until_ms: i64) {
        self.shares.entry(category).or_default().dropped_until_ms = Some(until_ms);
    }

    /// Which of these kinds has occurred last.
    pub fn latest_kind_of(&self, kinds: &[&str]) -> Option<&str> {
        let records = self.subjects().flat_map(|subject| &subject.entries).map(|entry| &entry.record);
        let matching = records.filter(|record| kinds.contains(&record.kind.as_str()));
        matching.max_by_key(|record| record.sequence).map(|record| record.kind.as_str())
    }

    pub fn snapshot(&self, after: u64) -> Snapshot {
        let mut entries = vec![];
        for subject in self.subjects() {
            let newer = subject.entries.iter().enumerate().rev().take_while(|(_, it)| after < it.record.sequence);
            entries.extend(newer.map(|(index, entry)| {
                let previous = index.checked_sub(1).map_or(entry.ordinal, |index| subject.entries[index].ordinal);
                (Arc::clone(entry), entry.ordinal.saturating_sub(previous).saturating_sub(1))
            }));
        }
        let dropped = self.shares.iter().filter_map(|(name, share)| Some((name.clone(), share.dropped_until_ms?)));
        Snapshot { entries, latest: self.latest, dropped_until_ms: dropped.collect() }
    }

    fn subjects(&self) -> impl Iterator<Item = &Subject> {
        self.shares.values().flat_map(|share| share.subjects.values())
    }
}

impl Snapshot {
    pub fn page(mut self, request: &Request) -> Page {
        self.entries.retain(|(entry, _)| request.before.is_none_or(|before| entry.record.sequence < before));
        self.entries.sort_unstable_by_key(|(entry, _)| entry.record.sequence);
        let mut page = Page { latest: self.latest, dropped_until_ms: self.dropped_until_ms, ..Page::default() };
        // For each event of the page, how many it stands for, and the time of the first.
        let mut repeats: Vec<(u64, i64)> = vec![];
        let mut places = BTreeMap::<_, usize>::new();
        let mut bytes = 0;
        for (entry, omitted_before) in self.entries.iter().rev().filter(|(it, _)| request.filter.matches(&it.record)) {
            let record = &entry.record;
            let text = (&record.message, &record.topics, &record.group, &record.transactional_id);
            if let Some(&place) = places.get(&text)
                && repeats[place].1.abs_diff(record.time_ms) <= MAX_FOLDED_PAUSE_MS
            {
                repeats[place] = (repeats[place].0 + 1, record.time_ms);
                page.events[place].omitted_before += omitted_before;
                continue;
            }
            if page.events.len() == request.limit.clamp(1, MAX_PAGE_EVENTS) || MAX_PAGE_BYTES <= bytes {
                page.next = Some(record.sequence.saturating_add(1));
                break;
            }
            if request.folds_repeats && is_failure_of_client(record) {
                places.insert(text, page.events.len());
            }
            bytes += record.size();
            repeats.push((1, record.time_ms));
            page.events.push(Record { omitted_before: *omitted_before, ..record.clone() });
        }
        for (event, (count, first_ms)) in page.events.iter_mut().zip(repeats).filter(|(_, (count, _))| *count > 1) {
            event.message += &format!("; {count} times in {}", rounded_duration(event.time_ms.abs_diff(first_ms)));
        }
        page
    }
}

impl Share {
    /// Returns how many events it has removed.
    fn shrink_to(&mut self, budget: usize) -> u64 {
        let mut removed = 0;
        while budget < self.bytes {
            let is_large = |it: &&mut Subject| budget / LARGE_FRACTION < it.bytes && MIN_THINNED < it.entries.len();
            if let Some(largest) = self.subjects.values_mut().filter(is_large).max_by_key(|it| it.bytes) {
                self.bytes -= largest.remove(largest.most_redundant());
            } else {
                let oldest = self.subjects.iter_mut().min_by_key(|(_, it)| it.entries[0].record.sequence);
                let (name, subject) = oldest.expect("bytes belong to a subject");
                self.dropped_until_ms = self.dropped_until_ms.max(Some(subject.entries[0].record.time_ms));
                self.bytes -= subject.remove(0);
                if subject.entries.is_empty() {
                    let name = name.clone();
                    self.subjects.remove(&name);
                }
            }
            removed += 1;
        }
        removed
    }
}

impl Subject {
    /// Returns the entry's size.
    fn push(&mut self, entry: Arc<Entry>) -> usize {
        let size = entry.record.size();
        self.entries.push_back(entry);
        self.bytes += size;
        size
    }

    /// Returns the entry's size.
    fn remove(&mut self, index: usize) -> usize {
        let size = self.entries.remove(index).map_or(0, |entry| entry.record.size());
        self.bytes -= size;
        size
    }

    /// The entry of the older half whose neighbours are closest in time. The first and last events of a storm border on
    /// a pause, so they stay.
    fn most_redundant(&self) -> usize {
        let time = |index: usize| self.entries[index].record.time_ms;
        (1..self.entries.len() / 2).rev().min_by_key(|index| time(index + 1).abs_diff(time(index - 1))).unwrap_or(0)
    }
}

/// A category's share, in bytes. Those of today's categories add up to 6 MiB.
fn budget(category: &str) -> usize {
    match category {
        "cluster" | "group" | "change" => 1536 << 10,
        "client" => 1024 << 10,
        _ => 512 << 10,
    }
}

/// The order of all other events matters, so they are never folded.
fn is_failure_of_client(record: &Record) -> bool {
    matches!(record.category.as_str(), "client" | "transaction")
        || matches!(record.kind.as_str(), "change-failed" | "group-member-refused")
}

/// What a storm of this event would have in common.
fn subject_of(record: &Record) -> String {
    let detail = |names: &[&str]| names.iter().find_map(|name| record.details.get(*name)).map(String::as_str);
    let kind = &record.kind;
    match (record.category.as_str(), record.group.as_ref().or(record.transactional_id.as_ref())) {
        ("group" | "transaction", Some(name)) if record.is_warning => format!("{kind} {name}"),
        // Tools and health checks number their groups.
        ("group" | "transaction", Some(name)) => {
            format!("{kind} {}*", name.split(|it: char| it.is_ascii_digit()).next().unwrap_or_default())
        }
        ("change" | "client", _) => {
            let address = detail(&["address", "host", "peer", "client_id"]).unwrap_or_default();
            let host = address.parse::<SocketAddr>().map_or_else(|_| address.to_owned(), |it| it.ip().to_string());
            format!("{kind} {host:.256} {:.256}", detail(&["principal"]).unwrap_or_default())
        }
        _ => format!("{kind} {:?}", record.brokers),
    }
}

#[cfg(test)]
mod tests {
    use vltava_admin_messages::events::Filter;

    use super::*;

    const HOUR_MS: i64 = 3_600_000;

    /// A history, and the instant of its time 0.
    struct Node(History, Instant);

    impl Node {
        fn new() -> Self {
            Self(History::default(), Instant::now())
        }

        fn rebalance(&mut self, group: &str, time_ms: i64) -> Option<u64> {
            let category = "group".to_owned();
            let group = Some(group.to_owned());
            let record = Record { category, group, time_ms, message: "m".repeat(1500), ..Record::default() };
            self.0.record("rebalance", record, self.1 + Duration::from_millis(time_ms.unsigned_abs())).1
        }

        /// Through all pages, the oldest first.
        fn events(&self, group: &str) -> Vec<Record> {
            let filter = Filter { group: Some(group.to_owned()), ..Filter::default() };
            let mut request = Request { filter, limit: 100, ..Request::default() };
            let mut events = vec![];
            loop {
                let page = self.0.snapshot(0).page(&request);
                events.extend(page.events);
                request.before = page.next;
                if page.next.is_none() {
                    events.reverse();
                    return events;
                }
            }
        }
    }

    #[test]
    fn a_storm_keeps_its_ends_and_its_count_and_displaces_nothing_else() {
        for interval_ms in [1, 5000] {
            let mut node = Node::new();
            for hour in 0..40 {
                node.rebalance(if hour % 2 == 0 { "quiet" } else { "stormy" }, hour * HOUR_MS);
            }
            let storm = Vec::from_iter((0..6000).map(|index| 50 * HOUR_MS + index * interval_ms));
            storm.iter().for_each(|time_ms| _ = node.rebalance("stormy", *time_ms));

            assert_eq!(node.events("quiet").len(), 20);
            let stormy = node.events("stormy");
            assert_eq!((stormy[20].time_ms, stormy[stormy.len() - 1].time_ms), (storm[0], storm[5999]));
            assert_eq!(stormy.iter().map(|event| 1 + event.omitted_before).sum::<u64>(), 6020);
            assert_eq!(node.0.dropped, 6020 - stormy.len() as u64);
            assert!(node.0.shares["group"].bytes <= budget("group"));
            assert!(node.0.snapshot(0).dropped_until_ms.is_empty());
        }
    }

    #[test]
    fn without_a_large_subject_the_oldest_events_of_the_category_go() {
        let mut node = Node::new();
        node.0.record("other", Record { category: "change".to_owned(), ..Record::default() }, node.1);
        let name = |index: i64| String::from_iter(index.to_string().bytes().map(|digit| char::from(digit + 17)));
        (0..1000).for_each(|index| _ = node.rebalance(&name(index), index));
        let until_ms = node.0.snapshot(0).dropped_until_ms["group"];
        assert_eq!(node.events(&name(until_ms)).len(), 0);
        assert_eq!(node.events(&name(until_ms + 1)).len(), 1);
        assert_eq!(node.0.shares["change"].subjects.len(), 1);
    }

    #[test]
    fn short_lived_numbered_groups_displace_nothing_else() {
        let mut node = Node::new();
        node.rebalance("billing", 0);
        (1..2000).for_each(|index| _ = node.rebalance(&format!("console-consumer-{index}"), index * 60_000));
        assert_eq!(node.events("billing").len(), 1);
    }

    #[test]
    fn repeated_failures_fold_until_a_pause_and_hide_nothing() {
        let mut node = Node::new();
        let mut record = |category: &str, message: &str, time_ms| {
            let category = category.to_owned();
            let message = message.to_owned();
            node.0.record("tested", Record { category, message, time_ms, ..Record::default() }, node.1);
        };
        record("client", "denied", 0);
        for second in 0..=300 {
            record("client", "denied", HOUR_MS + second * 1000);
            if second % 200 == 10 {
                record("cluster", "fenced", HOUR_MS + second * 1000);
            }
        }
        let page = node.0.snapshot(0).page(&Request { limit: 4, folds_repeats: true, ..Request::default() });
        let messages = Vec::from_iter(page.events.iter().map(|event| event.message.as_str()));
        assert_eq!((messages, page.next), (vec!["denied; 301 times in 5 min", "fenced", "fenced", "denied"], None));
    }

    #[test]
    fn the_log_counts_what_it_has_left_out_of_a_storm() {
        let mut node = Node::new();
        assert_eq!((0..80).filter_map(|_| node.rebalance("stormy", 0)).count(), 50);
        assert_eq!(node.rebalance("quiet", 0), Some(0));
        assert_eq!(node.rebalance("stormy", 10_000), Some(30));
    }
}
