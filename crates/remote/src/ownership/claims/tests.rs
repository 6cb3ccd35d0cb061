use std::collections::BTreeSet;

use super::*;

const fn claim(sequence: u64, nonce: u64) -> Claim {
    Claim { sequence, nonce }
}

/// A broker that has just started, in a cluster whose claim is 5.
fn started(stored: &[Claim]) -> View {
    View { inherited: claim(5, 1), earlier: claim(5, 1), own: claim(5, 1), stored: stored.to_vec(), ..View::default() }
}

#[test]
fn a_single_broker_acts_without_a_wait() {
    for (stored, expected) in [
        (vec![claim(4, 9), claim(5, 1)], Step::Renew),
        (vec![claim(4, 9)], Step::Store),
        (vec![claim(3, 9)], Step::Refuse),
        (vec![], Step::Refuse),
        (vec![claim(5, 1), claim(5, 2)], Step::Stop),
        (vec![claim(5, 1), claim(6, 2)], Step::Stop),
    ] {
        assert_eq!(View { is_holder: true, ..started(&stored) }.step(), expected, "{stored:?}");
    }
}

#[test]
fn a_starting_broker_is_confirmed_only_in_the_store_that_its_peer_writes_to() {
    let start = View { has_peer: true, ..started(&[claim(5, 1)]) };
    assert_eq!(View { is_holder: true, ..start.clone() }.step(), Step::Request);
    assert_eq!((start.step(), start.is_confirmed()), (Step::Request, false));
    let requested = View { own: claim(6, 1), ..start };
    assert_eq!((requested.step(), requested.is_confirmed()), (Step::Wait, false));
    assert_eq!(View { is_vacant: true, ..requested.clone() }.step(), Step::Wait);
    assert_eq!(View { earlier: claim(7, 1), own: claim(7, 1), ..requested.clone() }.step(), Step::Refuse);
    let stored = View { stored: vec![claim(5, 1), claim(6, 1)], ..requested };
    assert_eq!((stored.step(), stored.is_confirmed()), (Step::Wait, true));
}

#[test]
fn the_holder_renews_before_its_peers_and_before_a_copy() {
    let first_renewal = |view: View| (0..9).find(|age| View { age: *age, ..view.clone() }.step() == Step::Renew);
    let running = View { inherited: claim(1, 1), ..started(&[claim(5, 1)]) };
    assert_eq!(first_renewal(View { is_holder: true, ..running.clone() }), Some(1));
    assert_eq!(first_renewal(running), Some(2));
    assert_eq!(first_renewal(View { is_holder: true, may_be_copy: true, ..started(&[claim(5, 1)]) }), Some(2));
}

#[test]
fn a_running_broker_replaces_a_failed_holder_before_a_starting_one() {
    let first_store = |view: View| (0..9).find(|age| View { age: *age, ..view.clone() }.step() == Step::Store);
    let starting = View { own: claim(6, 1), has_peer: true, ..started(&[claim(5, 1)]) };
    assert_eq!(first_store(View { inherited: claim(1, 1), ..starting.clone() }), Some(2));
    assert_eq!(first_store(View { has_peer: false, ..starting.clone() }), Some(2));
    assert_eq!(first_store(starting), Some(6));
}

#[test]
fn an_adoption_wins_against_a_later_renewal() {
    let renewed = successor(Claim::default());
    let adopted = adoption(Claim::default());
    assert_eq!([renewed, adopted].map(|own| has_conflict(own, &[renewed, adopted])), [true, false]);
    assert_eq!([renewed, adopted, successor(adopted)].map(adoptions), [0, 1, 1]);
}

#[test]
fn the_claims_below_the_floor_change_no_decision() {
    let own = claim(100, 1);
    let candidates =
        [claim(3, 1), claim(floor(own) - 1, 1), claim(98, 1), claim(99, 1), own, claim(100, 2), claim(101, 2)];
    for (subset, inherited) in (0..1_u32 << candidates.len()).flat_map(|subset| [1, 99, 100].map(|it| (subset, it))) {
        let decide = |floor: u64| {
            let chosen =
                (0_u32..).zip(candidates).filter(|(bit, it)| (subset >> *bit) & 1 == 1 && floor <= it.sequence);
            let stored = chosen.map(|(_, it)| it).collect();
            let inherited = claim(inherited, 1);
            let view = View { inherited, earlier: own, own, stored, is_holder: true, age: 1, ..View::default() };
            (view.step(), view.step() != Step::Refuse && view.is_confirmed())
        };
        assert_eq!(decide(floor(own)), decide(0), "{subset:b}");
    }
}

/// Three clusters from the same disks, and their store.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Model {
    stored: BTreeSet<Claim>,
    sequences: [u64; 3],
    /// The claims that a cluster has decided to delete.
    deleted: BTreeSet<Claim>,
    writers: BTreeSet<usize>,
}

impl Model {
    /// Any request that a cluster has ever sent may take effect, also late or again.
    fn successors(&self, cluster: usize) -> Vec<Self> {
        let of = |sequence| claim(sequence, if sequence == 0 { 0 } else { cluster as u64 });
        let own = of(self.sequences[cluster]);
        let stored = Vec::from_iter(self.stored.iter().copied());
        let view = View { earlier: own, own, stored, is_holder: true, age: 1, ..View::default() };
        let with = |change: &dyn Fn(&mut Self)| {
            let mut next = self.clone();
            change(&mut next);
            next
        };
        let writes = (0..=own.sequence).map(|sequence| with(&|next| _ = next.stored.insert(of(sequence))));
        let deletions = self.deleted.iter().map(|old| with(&|next| _ = next.stored.remove(old)));
        let check = with(&|next| {
            if view.is_confirmed() && !matches!(view.step(), Step::Stop | Step::Refuse) {
                next.writers.insert(cluster);
                next.deleted.extend(view.superseded());
            }
            next.sequences[cluster] += u64::from(view.step() == Step::Renew && own.sequence < 4);
        });
        writes.chain(deletions).chain([check]).collect()
    }
}

#[test]
fn in_every_order_of_requests_at_most_one_cluster_writes() {
    let mut seen = BTreeSet::new();
    let mut open = vec![Model::default()];
    while let Some(model) = open.pop() {
        assert!(model.writers.len() <= 1, "{:?}", model.stored);
        open.extend((0..3).flat_map(|cluster| model.successors(cluster)).filter(|next| seen.insert(next.clone())));
    }
    assert!(seen.iter().any(|model| model.sequences == [0, 4, 0] && model.stored.len() == 2));
}
