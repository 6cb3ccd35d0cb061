use std::collections::BTreeSet;

use super::*;

const fn claim(sequence: u64, nonce: u64) -> Claim {
    Claim { sequence, nonce }
}

#[test]
fn a_starting_cluster_lets_a_running_one_renew_first() {
    let (mut renewal, start, interval) = (Renewal::new(claim(5, 0)), Instant::now(), Duration::from_secs(30));
    let is_due =
        |renewal: &mut Renewal, sequence, at| renewal.on_held(claim(sequence, 0), interval, start + interval * at);
    assert_eq!([0, 2, 3].map(|at| is_due(&mut renewal, 5, at)), [false, false, true]);
    renewal.on_failure();
    assert_eq!([4, 6, 7].map(|at| is_due(&mut renewal, 5, at)), [false, false, true]);
    assert_eq!([7, 8].map(|at| is_due(&mut renewal, 6, at)), [false, true]);
    assert_eq!([5, 6].map(|sequence| renewal.is_exclusive(claim(sequence, 0))), [false, true]);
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
