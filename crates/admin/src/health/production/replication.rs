//! Whether acknowledged records outlast the loss of any one node, and writes go on.

use std::collections::{BTreeMap, BTreeSet};

use super::{Item, brokers_where, node_ids, or_pass, setups};
use crate::failures::{brokers, some_of};
use crate::health::diagnosis::defaults::{
    MIN_INSYNC_REPLICAS, REPLICAS, SET_MIN_INSYNC_REPLICAS, set_replication_factor,
};
use crate::health::facts::{Check, Facts, Quorum, TopicConfig};

const MIN_INSYNC: &str = "min.insync.replicas";
const UNCLEAN: &str = "unclean.leader.election.enable";

pub fn items(facts: &Facts) -> Vec<Item> {
    let voters = if let Quorum::Available(voters) = &facts.quorum { voters.len() } else { 0 };
    let size = format!("brokers: {}, voters: {voters}", facts.brokers.len());
    // The other advice needs three brokers.
    if facts.brokers.len() < REPLICAS || (voters < REPLICAS && !matches!(facts.quorum, Quorum::Absent)) {
        return vec![Item::warning(
            format!("the cluster needs three brokers and three voters to outlast the loss of a node ({size})"),
            "Add nodes, and run the doctor again; see docs/operate/quorum.md#changing-the-voters.",
        )];
    }
    let size = Item::pass(format!("there are enough nodes to lose one ({size})"));
    // The advice on the defaults restarts nodes and raises the minimum, which stops topics that have too few replicas.
    [vec![size], topics(facts), defaults(facts)].concat()
}

fn defaults(facts: &Facts) -> Vec<Item> {
    let known = || facts.brokers.values().filter_map(|broker| broker.defaults.as_ref());
    let silent = brokers_where(facts, |broker| broker.defaults.is_none());
    let (controllers, mut items) =
        setups(facts, node_ids(facts).into_iter().filter(|id| !facts.brokers.contains_key(id)));
    items.extend((!silent.is_empty()).then(|| Item::unchecked(&format!("the defaults of {}", brokers(&silent)))));
    let of_controllers = controllers.values().map(|it| usize::try_from(it.default_replication_factor).unwrap_or(0));
    if let Some(factor) =
        known().map(|it| it.replication_factor).chain(of_controllers).min().filter(|it| *it < REPLICAS)
    {
        items.push(Item::warning(format!("default.replication.factor is {factor}"), set_replication_factor(REPLICAS)));
    }
    if known().any(|it| it.min_insync_replicas < MIN_INSYNC_REPLICAS) {
        let text = format!("{MIN_INSYNC} is 1 by default, so one copy can acknowledge an acks=all write");
        items.push(Item::warning(text, "Require two:").with_command(SET_MIN_INSYNC_REPLICAS));
    }
    if known().any(|it| it.elects_unclean) {
        let text = format!("{UNCLEAN} is true by default, so an election can lose acknowledged records");
        let command = ["configs", "set", "broker", "default", &format!("{UNCLEAN}=false")];
        items.push(Item::warning(text, "Turn it off:").with_command(command));
    }
    or_pass(items, "by default a topic has three replicas or more, and acks=all needs at least two")
}

/// What a topic inherits from an unsafe default is left to [`defaults`].
fn topics(facts: &Facts) -> Vec<Item> {
    let mut factors: BTreeMap<&str, usize> = BTreeMap::new();
    for ((topic, _), state) in &facts.partitions {
        let replicas = state.replicas.len().saturating_sub(state.adding.len());
        factors.entry(topic).and_modify(|factor| *factor = replicas.min(*factor)).or_insert(replicas);
    }
    let configured = |matches: &dyn Fn(&TopicConfig, usize) -> bool| {
        let has = |topic: &str, factor: usize| facts.topics.get(topic).is_some_and(|config| matches(config, factor));
        BTreeSet::from_iter(factors.iter().filter(|(topic, factor)| has(topic, **factor)).map(|(topic, _)| *topic))
    };
    let few = BTreeSet::from_iter(factors.iter().filter(|(_, factor)| **factor < REPLICAS).map(|(topic, _)| *topic));
    let one_copy =
        configured(&|it, _| it.min_insync_replicas < MIN_INSYNC_REPLICAS && it.overrides.contains_key(MIN_INSYNC));
    let all_copies = configured(&|it, factor| REPLICAS <= factor && factor <= it.min_insync_replicas);
    let unclean =
        configured(&|it, _| it.overrides.get(UNCLEAN).is_some_and(|value| value.eq_ignore_ascii_case("true")));
    let set: &[&str] = &["configs", "set", "topic"];
    let rules: [(_, _, &[&str], _); 4] = [
        (few, "fewer than three replicas", &["topics", "set-replication-factor"], "3"),
        (one_copy, "one copy can acknowledge an acks=all write", set, "min.insync.replicas=2"),
        (all_copies, "one restart stops acks=all writes", set, "min.insync.replicas=2"),
        (unclean, "an unclean election can lose acknowledged records", set, "unclean.leader.election.enable=false"),
    ];
    let problems = rules.into_iter().filter_map(|(topics, problem, words, value)| {
        let first = *topics.first()?;
        let command = words.iter().copied().chain(first.starts_with('-').then_some("--")).chain([first, value]);
        let fix = "Run this for each topic, or change many with `vltava apply`:";
        Some(Item::warning(format!("{problem}: {}", some_of(&topics)), fix).with_command(command))
    });
    let has_gaps = facts.gaps.iter().any(|gap| gap.check == Check::Partitions);
    let items = problems.chain(has_gaps.then(|| Item::unchecked("some topics"))).collect();
    or_pass(items, "every topic has three replicas or more, and none overrides a default unsafely")
}
