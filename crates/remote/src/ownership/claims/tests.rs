use std::collections::BTreeSet;

use vltava_types::BrokerId;

use super::*;

const fn claim(sequence: u64, nonce: u64) -> Claim {
    Claim { sequence, nonce }
}

#[test]
fn a_listing_shows_the_standing_of_a_claim() {
    for (stored, expected) in [
        (vec![claim(4, 1), claim(5, 0)], Standing::Held),
        (vec![claim(4, 0)], Standing::Unwritten),
        (vec![claim(3, 0)], Standing::Outdated),
        (vec![claim(5, 0), claim(5, 1)], Standing::Lost),
        (vec![claim(5, 0), claim(6, 0)], Standing::Lost),
    ] {
        assert_eq!(standing(claim(5, 0), &stored), expected, "{stored:?}");
    }
}

#[test]
fn the_holder_renews_first_and_a_starting_broker_last() {
    let start = Instant::now();
    let at = |seconds| start + Duration::from_secs(seconds);
    let holder = |id, seconds: u64| Holder { broker_id: BrokerId(id), interval_ms: seconds * 1000 };
    let seen = |sequence, holder, time| Observation { claim: claim(sequence, 0), holder: Some(holder), at: at(time) };
    let due = |schedule: &Schedule| (0..).find(|time| schedule.is_renewal_due(at(*time))).unwrap();

    let mut schedule = Schedule::new(holder(1, 5), seen(5, holder(1, 30), 0));
    assert!(schedule.is_write_due(at(0)));
    schedule.on_outage(at(50));
    assert_eq!(due(&schedule), 90);
    schedule.on_outage(at(80));
    assert_eq!(due(&schedule), 110);
    schedule.observe(seen(6, holder(2, 5), 200));
    assert_eq!(due(&schedule), 210);
    assert_eq!([209, 210].map(|time| schedule.is_write_due(at(time))), [false, true]);
    schedule.observe(seen(7, holder(1, 5), 300));
    assert_eq!(due(&schedule), 305);
    schedule.on_write(false, at(300));
    assert_eq!(due(&schedule), 315);
    assert_eq!(schedule.settling_time(), Duration::from_secs(90));
}

/// Three clusters from the same disks, and their store. A cluster's nonce is its index.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Model {
    stored: BTreeSet<Claim>,
    /// For each cluster, the sequence number of its newest claim that a listing showed as held.
    held: [u64; 3],
}

impl Model {
    /// Any request that a cluster has ever sent may take effect, also late or again.
    fn successors(&self, cluster: usize) -> Vec<Self> {
        let (held, stored) = (self.held[cluster], Vec::from_iter(self.stored.iter().copied()));
        let own = |sequence| claim(sequence, cluster as u64);
        let with = |change: &dyn Fn(&mut Self)| {
            let mut next = self.clone();
            change(&mut next);
            next
        };
        let writes = (1..=held + 1).map(|sequence| with(&|next| _ = next.stored.insert(own(sequence))));
        let deletions = superseded(own(held), &stored).map(|old| with(&|next| _ = next.stored.remove(&old)));
        let is_held = held < 6 && standing(own(held + 1), &stored) == Standing::Held;
        writes.chain(deletions).chain(is_held.then(|| with(&|next| next.held[cluster] += 1))).collect()
    }
}

#[test]
fn in_every_order_of_requests_at_most_one_cluster_holds_a_new_claim() {
    let (mut seen, mut open) = (BTreeSet::new(), vec![Model::default()]);
    while let Some(model) = open.pop() {
        assert!(model.held.iter().filter(|held| **held > 0).count() <= 1, "{:?}", model.stored);
        open.extend((0..3).flat_map(|cluster| model.successors(cluster)).filter(|next| seen.insert(next.clone())));
    }
    assert!(seen.iter().any(|model| model.held == [0, 6, 0] && model.stored.len() == 2));
}
