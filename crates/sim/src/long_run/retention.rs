//! Checks that the metadata logs stay within their limit during the fault of an [`Availability`] plan.
//!
//! [`Availability`]: super::plan::Availability

use std::collections::BTreeMap;
use std::time::Duration;

use vltava_quorum::observer;

use super::plan::SNAPSHOT_INTERVAL;
use crate::cluster::Cluster;

/// The limit that the manual states.
const MAX_ENTRIES: u64 = 3 * SNAPSHOT_INTERVAL;

/// How long an entry may stay after that many newer ones have arrived. A purge takes two checks and a snapshot.
const MAX_EXCESS_TIME: Duration = Duration::from_secs(2);

#[derive(Default)]
pub struct RetentionChecker {
    /// For each node above the limit: the last entry that it should purge, and since when.
    due: BTreeMap<i32, (u64, Duration)>,
    /// The highest first index of any log, at the first check and at the last.
    starts: Option<(u64, u64)>,
}

impl RetentionChecker {
    /// Describes each log that is above the limit for too long. A node that cannot write a snapshot is exempt.
    pub fn check(&mut self, cluster: &Cluster, now: Duration) -> Vec<String> {
        let mut violated = vec![];
        for (node, entries) in observer::retained() {
            let first = *entries.start();
            let last = *entries.end();
            let (_, highest) = self.starts.get_or_insert((first, first));
            *highest = first.max(*highest);
            let can_purge = cluster.is_up(node) && !cluster.machine(node).is_stalled();
            if !can_purge || self.due.get(&node).is_some_and(|(due, _)| *due < first) {
                self.due.remove(&node);
            } else if first + MAX_ENTRIES <= last {
                let (due, since) = *self.due.entry(node).or_insert((last - MAX_ENTRIES, now));
                if since + MAX_EXCESS_TIME < now {
                    violated.push(format!("node {node} keeps entries {entries:?}, and {due} is due since {since:?}"));
                }
            }
        }
        violated
    }

    /// Whether some log has been purged by more than its limit since the first check.
    pub fn has_purged(&self) -> bool {
        self.starts.is_some_and(|(first, highest)| first + MAX_ENTRIES < highest)
    }
}
