//! Decides which worker runs each connector, incrementally as in KIP-415. Owns no socket or clock.
//!
//! A connector has one task, and the two move together. A live worker stops a task in one rebalance, and another starts it
//! in the next. The tasks of a lost worker wait for its return.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

/// What a member sends when it joins.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Subscription {
    /// The address of its REST API, as `host:port`.
    pub(super) worker_id: String,
    pub(super) config_offset: i64,
    /// Includes the connectors that it is still stopping.
    pub(super) running: BTreeSet<String>,
    /// With the part of the delay that remains.
    pub(super) previous: Option<Assignment>,
}

/// The leader's decision. Every member receives all of it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Assignment {
    pub(super) generation: i32,
    /// A member id.
    pub(super) leader: String,
    /// The worker id of each member.
    pub(super) members: BTreeMap<String, String>,
    pub(super) config_offset: i64,
    pub(super) connectors: BTreeMap<String, Place>,
    /// How long the lost connectors still wait.
    pub(super) delay_ms: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Place {
    Member(String),
    /// Its last worker rejoins once it has stopped the task.
    Revoked,
    Lost,
}

impl Assignment {
    /// The member that runs a connector.
    pub(super) fn owner(&self, connector: &str) -> Option<&str> {
        match self.connectors.get(connector)? {
            Place::Member(member) => Some(member),
            Place::Revoked | Place::Lost => None,
        }
    }

    pub(super) fn is_lost(&self, connector: &str) -> bool {
        self.connectors.get(connector) == Some(&Place::Lost)
    }

    pub(super) fn has_lost_connectors(&self) -> bool {
        self.connectors.values().any(|place| *place == Place::Lost)
    }
}

/// The leader's view of a rebalance.
pub(super) struct Round {
    pub(super) generation: i32,
    pub(super) leader: String,
    /// By member id. Not empty.
    pub(super) members: BTreeMap<String, Subscription>,
    pub(super) connectors: BTreeSet<String>,
    pub(super) config_offset: i64,
    pub(super) max_delay_ms: u64,
}

pub(super) fn assign(round: Round) -> Assignment {
    let Round { generation, leader, members, mut connectors, config_offset, max_delay_ms } = round;
    // A leader that is behind in the config topic must not stop the connectors that it does not know yet.
    let ahead = members.values().filter(|member| member.config_offset > config_offset);
    connectors.extend(ahead.flat_map(|member| member.running.iter().cloned()));
    let previous = members.values().filter_map(|member| member.previous.as_ref()).max_by_key(|it| it.generation);
    let previous = previous.cloned().unwrap_or_default();

    let mut loads: Loads<'_> = members.keys().map(|member| (member.as_str(), Vec::new())).collect();
    let (mut revoked, mut lost, mut free) = (Vec::new(), Vec::new(), Vec::new());
    for connector in connectors.iter().map(String::as_str) {
        let runner = members.iter().find(|(_, member)| member.running.contains(connector)).map(|(id, _)| id.as_str());
        let owner = previous.owner(connector).filter(|owner| members.contains_key(*owner));
        match (previous.connectors.get(connector), owner.or(runner)) {
            (Some(Place::Revoked), Some(_)) => revoked.push(connector),
            (_, Some(member)) => loads.get_mut(member).expect("it is a member").push(connector),
            (Some(Place::Member(_) | Place::Lost), None) => lost.push(connector),
            (Some(Place::Revoked) | None, None) => free.push(connector),
        }
    }

    let is_new = |member: &str| !previous.members.contains_key(member);
    let delay_ms = if previous.has_lost_connectors() { previous.delay_ms.min(max_delay_ms) } else { max_delay_ms };
    if members.keys().any(|member| is_new(member)) {
        lost.drain(..).for_each(|connector| add(&mut loads, connector, is_new));
    } else if delay_ms == 0 {
        free.append(&mut lost);
    }
    free.into_iter().for_each(|connector| add(&mut loads, connector, |_| true));
    if lost.is_empty() && revoked.is_empty() {
        revoked = balance(&mut loads, &members);
    }

    let owned =
        loads.iter().flat_map(|(member, load)| load.iter().map(|it| (*it, Place::Member((*member).to_owned()))));
    let waiting = revoked.iter().map(|it| (*it, Place::Revoked)).chain(lost.iter().map(|it| (*it, Place::Lost)));
    Assignment {
        generation,
        leader,
        members: members.iter().map(|(id, member)| (id.clone(), member.worker_id.clone())).collect(),
        config_offset,
        connectors: owned.chain(waiting).map(|(connector, place)| (connector.to_owned(), place)).collect(),
        delay_ms: if lost.is_empty() { 0 } else { delay_ms },
    }
}

/// The connectors of each member.
type Loads<'a> = BTreeMap<&'a str, Vec<&'a str>>;

fn add<'a>(loads: &mut Loads<'a>, connector: &'a str, is_candidate: impl Fn(&str) -> bool) {
    let candidates = loads.iter_mut().filter(|(member, _)| is_candidate(member));
    candidates.min_by_key(|(_, load)| load.len()).expect("there is a candidate").1.push(connector);
}

/// Evens out the loads. Returns the connectors that must stop before they can move.
fn balance<'a>(loads: &mut Loads<'a>, members: &BTreeMap<String, Subscription>) -> Vec<&'a str> {
    let mut revoked = Vec::new();
    loop {
        let least = loads.values().map(Vec::len).min().expect("the group has a member");
        let (_, fullest) = loads.iter_mut().max_by_key(|(_, load)| load.len()).expect("the group has a member");
        if fullest.len() <= least + 1 {
            break;
        }
        let connector = fullest.pop().expect("it has more than another");
        if members.values().any(|member| member.running.contains(connector)) {
            revoked.push(connector);
        }
        add(loads, connector, |_| true);
    }
    loads.values_mut().for_each(|load| load.retain(|connector| !revoked.contains(connector)));
    revoked
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Members that carry out each assignment.
    #[derive(Default)]
    struct Group {
        members: BTreeMap<String, Subscription>,
        connectors: BTreeSet<String>,
        last: Assignment,
    }

    impl Group {
        /// `+a` and `-a` are members that join and die, `+1` and `-1` connectors, and `wait` is the end of the delay.
        fn rebalance(&mut self, events: &str) -> String {
            for event in events.split_whitespace() {
                match event.split_at(1) {
                    ("+", name) if name < "a" => _ = self.connectors.insert(name.to_owned()),
                    ("-", name) if name < "a" => _ = self.connectors.remove(name),
                    ("+", name) => _ = self.members.entry(name.to_owned()).or_default(),
                    ("-", name) => _ = self.members.remove(name),
                    _ => self.members.values_mut().flat_map(|it| &mut it.previous).for_each(|it| it.delay_ms = 0),
                }
            }
            let Some(leader) = self.members.keys().next().cloned() else { return String::new() };
            let (members, connectors) = (self.members.clone(), self.connectors.clone());
            let generation = self.last.generation + 1;
            self.last = assign(Round { generation, leader, members, connectors, config_offset: 0, max_delay_ms: 9 });
            for (id, member) in &self.members {
                let is_kept = |connector: &String| self.last.owner(connector).is_none_or(|owner| owner == id);
                assert!(member.running.iter().all(is_kept), "a task starts before it has stopped elsewhere");
            }
            for (id, member) in &mut self.members {
                member.running = self.connectors.iter().filter(|it| self.last.owner(it) == Some(id)).cloned().collect();
                member.previous = Some(self.last.clone());
            }
            let place = |place: &Place| match place {
                Place::Member(member) => member.clone(),
                Place::Revoked => ">".to_owned(),
                Place::Lost => "?".to_owned(),
            };
            self.last.connectors.values().map(place).collect()
        }
    }

    fn check(steps: &[(&str, &str)]) {
        let mut group = Group::default();
        for (events, expected) in steps {
            assert_eq!(group.rebalance(events), *expected, "after {events}");
        }
    }

    #[test]
    fn a_new_worker_receives_tasks_after_they_have_stopped() {
        check(&[("+a +1 +2 +3 +4", "aaaa"), ("+b", "aa>>"), ("", "aabb"), ("+5", "aabba")]);
    }

    #[test]
    fn a_lost_workers_tasks_wait_for_its_return_or_for_the_delay() {
        check(&[("+a +b +1 +2", "ab"), ("-b", "a?"), ("+3", "a?a"), ("+c", "aca"), ("-a", "?c?"), ("wait", "ccc")]);
    }

    #[test]
    fn a_leader_that_is_behind_keeps_the_connectors_that_it_does_not_know() {
        let mut group = Group::default();
        group.rebalance("+a +b +1 +2");
        group.members.get_mut("b").unwrap().config_offset = 1;
        assert_eq!(group.rebalance("-2"), "ab");
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: prop::test_runner::RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn any_history_ends_with_even_loads(history in prop::collection::vec("([+-][a-d0-9] ){1,4}", 1..20)) {
            let mut group = Group::default();
            history.iter().for_each(|events| _ = group.rebalance(events));
            let settled = ["+a", "wait", "", ""].map(|events| group.rebalance(events));
            prop_assert_eq!(&settled[2], &settled[3]);
            let loads = Vec::from_iter(group.members.values().map(|member| member.running.len()));
            prop_assert_eq!(loads.iter().sum::<usize>(), group.connectors.len());
            prop_assert!(loads.iter().max().unwrap() - loads.iter().min().unwrap() <= 1);
        }
    }
}
