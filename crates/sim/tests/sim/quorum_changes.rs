//! Changes of voters, lost disks, new addresses and stale settings never replace a committed entry.

use vltava_sim::quorum_changes::{Counts, run};
use vltava_sim::show_events;
use vltava_testing::alone;

#[test]
fn the_original_cluster_survives_every_round() {
    alone(|| {
        show_events();
        let mut counts = Counts::new();
        // In seed 47 the second of two voters moves before its promotion is committed.
        for seed in (0..12).chain([47]) {
            for (what, count) in run(seed).unwrap_or_else(|violation| panic!("seed {seed}:\n{violation}")) {
                *counts.entry(what).or_default() += count;
            }
        }
        for what in
            ["add-controller", "remove-controller", "lost disk of a voter", "new address", "second cluster emptied"]
        {
            assert!(counts.contains_key(what), "no seed has reached {what:?}: {counts:?}");
        }
    });
}
