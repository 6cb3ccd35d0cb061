//! The cases of the matrix, and their names.

use std::fmt;

use crate::damage::files::{Damage, KINDS, START_EPOCHS, WHOLE_DISK};

/// An order of the victim `v` and the intact brokers `a` and `b`.
pub type Order = &'static str;

const ORDERS: [Order; 6] = ["vab", "avb", "abv", "vba", "bva", "bav"];

/// The files that describe an emptied log.
const EMPTIED_KINDS: [&str; 5] = [WHOLE_DISK, "partitions", "segments", "log-start-offset-checkpoint", START_EPOCHS];

#[derive(Clone, Copy, Debug)]
pub struct Case {
    pub kind: &'static str,
    pub damage: Damage,
    pub layout: Layout,
    pub stop: Stop,
    pub stop_order: Order,
    pub start_order: Order,
    pub gap: Gap,
    /// The plain topics have had an unverified election, and each record before the damage is deleted at once.
    pub is_emptied: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Layout {
    /// The three brokers are the voters, and have one disk each.
    Voters,
    /// The same with a metadata disk and two data disks, of which one is damaged.
    Jbod,
    /// A separate controller keeps running, so it can elect a broker that is alone.
    Controller,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stop {
    Clean,
    /// The brokers lose power at the same instant.
    Outage,
    /// Each broker loses power after the session of the previous one has expired.
    Crash,
}

/// The time between two starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Gap {
    Short,
    /// One gap is longer than the controller waits for a missing replica.
    Long,
    /// The same, and no client writes until all brokers are back.
    Idle,
}

impl Case {
    /// Depends only on the name, so that a case repeats in any selection.
    pub fn seed(&self) -> u64 {
        self.to_string().bytes().fold(0, |hash, byte| (hash * 257 + u64::from(byte)) % 1_000_000_007)
    }
}

impl fmt::Display for Case {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { kind, damage, layout, stop, stop_order, start_order, gap, is_emptied } = self;
        let logs = if *is_emptied { "/emptied" } else { "" };
        let name = format!("{kind}/{damage:?}{logs}/{layout:?}/{stop:?}-{stop_order}/start-{start_order}/{gap:?}");
        formatter.write_str(&name.to_lowercase())
    }
}

/// Every combination. The intact brokers are named in the order in which they stop.
pub fn all() -> Vec<Case> {
    let mut restarts = vec![(Stop::Clean, "v", "v"), (Stop::Outage, "v", "v")];
    for start_order in ORDERS {
        restarts.push((Stop::Outage, "vab", start_order));
        for stop in [Stop::Clean, Stop::Crash] {
            restarts.extend(ORDERS[..3].iter().map(|stop_order| (stop, *stop_order, start_order)));
        }
    }
    let mut cases = vec![];
    for (&kind, damage) in KINDS.iter().flat_map(|kind| Damage::ALL.map(|damage| (kind, damage))) {
        for &(stop, stop_order, start_order) in &restarts {
            for layout in [Layout::Voters, Layout::Jbod, Layout::Controller] {
                let case = |gap| Case { kind, damage, layout, stop, stop_order, start_order, gap, is_emptied: false };
                cases.extend([Gap::Short, Gap::Long, Gap::Idle].map(case));
            }
        }
    }
    let emptied = cases.iter().filter(|case| EMPTIED_KINDS.contains(&case.kind));
    let emptied: Vec<Case> = emptied.map(|case| Case { is_emptied: true, ..*case }).collect();
    cases.retain(|case| case.kind != START_EPOCHS);
    [cases, emptied].concat()
}

/// Each damage to each kind, after a clean stop and after a power loss, with the victim starting first and later.
/// The whole disk gets every pair of a stop order and a start order.
pub fn matrix() -> Vec<Case> {
    one_of_each(|case| {
        let orders = (case.kind == WHOLE_DISK).then_some((case.stop as u8, case.stop_order, case.start_order));
        (
            case.kind,
            case.damage as u8,
            case.stop == Stop::Clean,
            case.start_order.starts_with('v'),
            orders,
            case.is_emptied,
        )
    })
}

/// Each kind once, and each damage to the whole disk.
pub fn sample() -> Vec<Case> {
    one_of_each(|case| (case.kind, (case.kind == WHOLE_DISK).then_some(case.damage as u8)))
}

/// Draws one case from each group. Long gaps are drawn less often, because they cost the most.
fn one_of_each<K: Ord>(group: impl Fn(&Case) -> K) -> Vec<Case> {
    let mut cases = all();
    cases.sort_by_cached_key(|case| {
        let cost = if case.gap == Gap::Short { 1 } else { 10 };
        (group(case), vltava_host::random::Generator::new(case.seed()).below(1 << 32) * cost)
    });
    cases.dedup_by_key(|case| group(case));
    cases
}
