//! The commit times that the brokers have measured, and what they mean for a producer.

use super::{Item, or_pass, setups};
use crate::failures::some_of;
use crate::health::facts::Facts;
use crate::setup::Disk;

/// From here on, brokers avoid a disk if others are much faster.
const SLOW_COMMIT_US: u64 = 50_000;

/// The few flushes of a start or of a new log say little.
const MIN_FLUSHES: usize = 10;

pub fn items(facts: &Facts) -> Vec<Item> {
    let (setups, mut items) = setups(facts, facts.brokers.keys().copied());
    let mut unmeasured = vec![];
    for (id, setup) in setups {
        let uses_page_cache = facts.brokers[&id].defaults.as_ref().is_some_and(|it| it.uses_page_cache);
        for disk in &setup.disks {
            let name = format!("{} on broker {id}", disk.path);
            if uses_page_cache {
                items.push(Item::pass(format!("{name}: in page-cache mode, producers do not wait for commits")));
            } else if disk.flushes < MIN_FLUSHES {
                unmeasured.push(name);
            } else {
                items.push(measured(&name, disk));
            }
        }
    }
    if !unmeasured.is_empty() {
        let fix = format!(
            "Run the doctor again when producers have written there. To write now, run `vltava topics create commit-test \
             --partitions 12 --replication-factor {}`, `vltava perf produce commit-test --records 1000 --rate 200` and \
             `vltava topics delete commit-test`, with the doctor's connection options.",
            facts.brokers.len()
        );
        items.push(Item::unknown(format!("too few commits since the broker's start: {}", some_of(unmeasured)), fix));
    }
    or_pass(items, "no log directory is in use")
}

fn measured(name: &str, disk: &Disk) -> Item {
    let ms = |us: u64| us as f64 / 1000.0;
    let text = format!(
        "{name}: {:.2} ms (slowest of the last {}: {:.2} ms); acks=all takes at least that, so a producer that awaits \
         each record sends at most {} a second",
        ms(disk.median_us),
        disk.flushes,
        ms(disk.slowest_us),
        1_000_000_u64.div_ceil(disk.median_us.max(1)),
    );
    if disk.median_us < SLOW_COMMIT_US {
        return Item::pass(text);
    }
    Item::warning(text, "Use a faster or less busy disk, or consider page-cache mode; see docs/operate/sizing.md.")
}
