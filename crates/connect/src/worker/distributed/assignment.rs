//! Decides which worker runs each connector, incrementally as in KIP-415. Owns no socket or clock.
//!
//! A connector has one task, and the two move together. A live worker stops a task in one rebalance, and another starts it
//! in the next. The tasks of a lost worker wait for its return.
//!
//! The coordinator stores all subscriptions and assignments in one record, so each names only its own member's connectors.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

/// What a member sends when it joins.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Subscription {
    /// The address of its REST API, as `host:port`.
    pub(super) worker_id: String,
    pub(super) config_offset: i64,
    pub(super) config_topic: String,
    /// Includes the connectors that it is still stopping.
    pub(super) running: BTreeSet<String>,
    /// With the part of the delay that remains. `None` under a new member id.
    pub(super) previous: Option<Assignment>,
}

/// The leader's decision for one member.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Assignment {
    pub(super) generation: i32,
    /// A worker id.
    pub(super) leader: String,
    /// The leader's. A member with another belongs to another group.
    pub(super) config_topic: String,
    pub(super) member_count: usize,
    pub(super) config_offset: i64,
    /// The [`fingerprint`] of all connectors.
    pub(super) fingerprint: u32,
    pub(super) owned: BTreeSet<String>,
    /// The member joins again once it has stopped these.
    pub(super) revoked: BTreeSet<String>,
    /// How long the lost connectors still wait, if there are any.
    pub(super) delay_ms: Option<u64>,
}

/// The leader's view of a rebalance.
pub(super) struct Round {
    pub(super) generation: i32,
    /// A worker id.
    pub(super) leader: String,
    pub(super) config_topic: String,
    /// By member id. Not empty.
    pub(super) members: BTreeMap<String, Subscription>,
    /// With the offsets at which they were created.
    pub(super) connectors: BTreeMap<String, i64>,
    pub(super) config_offset: i64,
    pub(super) max_delay_ms: u64,
}

/// The leader's decision.
#[derive(Default)]
pub(super) struct Plan {
    /// By member id.
    pub(super) assignments: BTreeMap<String, Assignment>,
    pub(super) lost: BTreeSet<String>,
}

impl Plan {
    pub(super) fn has_owner(&self, connector: &str) -> bool {
        self.assignments.values().any(|assignment| assignment.owned.contains(connector))
    }
}

/// Of names in ascending order.
pub(super) fn fingerprint<'a>(connectors: impl Iterator<Item = &'a String>) -> u32 {
    connectors.fold(0, |sum, name| crc32c::crc32c_append(crc32c::crc32c_append(sum, name.as_bytes()), b"\n"))
}

pub(super) fn assign(round: Round) -> Plan {
    let Round { generation, leader, config_topic, mut members, mut connectors, config_offset, max_delay_ms } = round;
    let strangers = Vec::from_iter(members.extract_if(.., |_, member| member.config_topic != config_topic));
    // A leader that is behind in the config topic must not stop the connectors that it does not know yet.
    for member in members.values().filter(|member| member.config_offset > config_offset) {
        member.running.iter().for_each(|connector| _ = connectors.entry(connector.clone()).or_default());
    }
    let previous = Vec::from_iter(members.iter().filter_map(|(id, it)| Some((id.as_str(), it.previous.as_ref()?))));
    let latest = previous.iter().map(|(_, it)| *it).max_by_key(|it| it.generation).cloned().unwrap_or_default();
    let has_lost_member = previous.len() < latest.member_count || latest.delay_ms.is_some();

    let mut loads: Loads<'_> = members.keys().map(|member| (member.as_str(), Vec::new())).collect();
    let mut revoked = Vec::new();
    let mut lost = Vec::new();
    let mut free = Vec::new();
    for (connector, created_at) in &connectors {
        let runner = members.iter().find(|(_, it)| it.running.contains(connector)).map(|(id, _)| id.as_str());
        let current = previous.iter().filter(|(_, it)| it.generation == latest.generation);
        let owner = current.clone().find(|(_, it)| it.owned.contains(connector)).map(|(id, _)| *id);
        let was_revoked = current.clone().any(|(_, it)| it.revoked.contains(connector));
        let connector = connector.as_str();
        match owner.or(runner) {
            Some(_) if was_revoked => revoked.push(connector),
            Some(member) => loads.get_mut(member).expect("it is a member").push(connector),
            None if has_lost_member && !was_revoked && *created_at < latest.config_offset => lost.push(connector),
            None => free.push(connector),
        }
    }

    let is_new = |member: &str| members[member].previous.is_none();
    let delay_ms = latest.delay_ms.map_or(max_delay_ms, |left| left.min(max_delay_ms));
    if members.keys().any(|member| is_new(member)) {
        lost.drain(..).for_each(|connector| add(&mut loads, connector, is_new));
    } else if delay_ms == 0 {
        free.append(&mut lost);
    }
    free.into_iter().for_each(|connector| add(&mut loads, connector, |_| true));
    if lost.is_empty() && revoked.is_empty() {
        revoked = balance(&mut loads, &members);
    }

    let fingerprint = fingerprint(connectors.keys());
    let assignment = |(id, member): (&String, &Subscription)| {
        let assignment = Assignment {
            generation,
            leader: leader.clone(),
            config_topic: config_topic.clone(),
            member_count: members.len(),
            config_offset,
            fingerprint,
            owned: loads[id.as_str()].iter().map(|connector| (*connector).to_owned()).collect(),
            revoked: member.running.iter().filter(|it| revoked.contains(&it.as_str())).cloned().collect(),
            delay_ms: (!lost.is_empty()).then_some(delay_ms),
        };
        (id.clone(), assignment)
    };
    let refusal = Assignment { config_topic: config_topic.clone(), ..Assignment::default() };
    let refusals = strangers.into_iter().map(|(id, _)| (id, refusal.clone()));
    Plan {
        assignments: members.iter().map(assignment).chain(refusals).collect(),
        lost: lost.iter().map(|it| (*it).to_owned()).collect(),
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
        connectors: BTreeMap<String, i64>,
        generation: i32,
    }

    impl Group {
        /// `+a` and `-a` are members that join and die, `+1` and `-1` connectors, and `wait` is the end of the delay.
        /// Returns each connector's owner, `>` if it is revoked, or `?` if it is lost.
        fn rebalance(&mut self, events: &str) -> String {
            for event in events.split_whitespace() {
                match event.split_at(1) {
                    ("+", name) if name < "a" => {
                        self.connectors.entry(name.to_owned()).or_insert(self.generation.into());
                    }
                    ("-", name) if name < "a" => _ = self.connectors.remove(name),
                    ("+", name) => _ = self.members.entry(name.to_owned()).or_default(),
                    ("-", name) => _ = self.members.remove(name),
                    _ => {
                        let previous = self.members.values_mut().flat_map(|it| &mut it.previous);
                        previous.flat_map(|it| &mut it.delay_ms).for_each(|delay_ms| *delay_ms = 0);
                    }
                }
            }
            let Some(leader) = self.members.keys().next().cloned() else { return String::new() };
            self.generation += 1;
            let generation = self.generation;
            let members = self.members.clone();
            let connectors = self.connectors.clone();
            let config_topic = String::new();
            let config_offset = generation.into();
            let plan =
                assign(Round { generation, leader, config_topic, members, connectors, config_offset, max_delay_ms: 9 });
            for (id, member) in &mut self.members {
                let assignment = &plan.assignments[id];
                let is_kept = |connector: &String| assignment.owned.contains(connector) || !plan.has_owner(connector);
                assert!(member.running.iter().all(is_kept), "a task starts before it has stopped elsewhere");
                (member.running, member.previous) = (assignment.owned.clone(), Some(assignment.clone()));
            }
            let place = |connector: &String| {
                let owner = plan.assignments.iter().find(|(_, it)| it.owned.contains(connector));
                owner.map_or(if plan.lost.contains(connector) { "?" } else { ">" }, |(id, _)| id.as_str())
            };
            self.connectors.keys().map(place).collect()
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
        group.members.get_mut("b").unwrap().config_offset = 9;
        group.rebalance("-2");
        assert!(group.members["b"].running.contains("2"));
    }

    #[test]
    fn a_connector_waits_for_no_one_if_its_owner_has_only_missed_its_assignment() {
        let mut group = Group::default();
        group.rebalance("+a +b +1");
        let before = group.members["b"].clone();
        assert_eq!(group.rebalance("+2"), "ab");
        group.members.insert("b".to_owned(), before);
        assert_eq!(group.rebalance(""), "ab");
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
