//! The steps from a cluster's state to what the files say.

mod access;
mod configs;

use std::collections::BTreeSet;

use super::desired::{Desired, Resource, Topic};
use super::state::{Configs, State};
use super::step::{Change, Stage, Step};
use crate::inventory::Kind;

/// Those that Vltava does not have.
const KAFKAS_INTERNAL_TOPICS: [&str; 2] = ["__share_group_state", "__remote_log_metadata"];

/// Steps in the order in which they are taken.
pub struct Plan {
    pub steps: Vec<Step>,
}

/// With `prune`, the plan also deletes what the files' sections do not list.
#[must_use]
pub fn plan(desired: &Desired, state: &State, prune: bool) -> Plan {
    let mut steps = vec![];
    for (name, topic) in desired.topics.iter().flatten() {
        match state.topics.get(name) {
            Some(replicas) => steps.extend(reshape(name, topic, replicas)),
            None => steps.push(create(name, topic, desired)),
        }
    }
    if let Some(listed) = desired.topics.as_ref().filter(|_| prune) {
        let is_spared =
            |name: &String| name.starts_with('_') || is_internal(name) || desired.foreign_topics.contains(name);
        let others = state.topics.keys().filter(|name| !listed.contains_key(*name) && !is_spared(name));
        steps.extend(others.map(|name| Step::deletion(Stage::Deletions, None, Change::DeleteTopic(name.clone()))));
    }
    for (resource, settings) in &desired.configs {
        // A new topic gets its configs when it is created.
        let current = state.configs.get(resource);
        steps.extend(current.and_then(|current| configs::step(resource, settings, current, state.is_unused)));
    }
    steps.extend(schemas(desired, state, prune));
    steps.extend(access::quotas(desired, state, prune));
    steps.extend(access::users(desired, state, prune));
    steps.extend(access::acls(desired, state, prune));
    steps.sort_by_key(|step| step.stage);
    Plan { steps }
}

/// Whether the cluster creates the topic itself, and depends on its partitions.
#[must_use]
pub fn is_internal(topic: &str) -> bool {
    Kind::of_topic(topic) != Kind::Topics || KAFKAS_INTERNAL_TOPICS.contains(&topic)
}

impl Plan {
    /// The number of steps, without those that only set secrets again.
    #[must_use]
    pub fn drift(&self) -> usize {
        self.steps.iter().filter(|step| !step.is_refresh).count()
    }

    /// Why the plan must not be carried out, with a line for each step.
    #[must_use]
    pub fn refusals(&self, allow_destructive: bool) -> Vec<String> {
        let refusal = |step: &Step| match (&step.obstacle, &step.danger) {
            (Some(obstacle), _) => Some(step.problem(obstacle)),
            (None, Some(danger)) if !allow_destructive => {
                Some(step.problem(format!("that {danger}, which needs --allow-destructive")))
            }
            _ => None,
        };
        self.steps.iter().filter_map(refusal).collect()
    }

    /// The steps of each stage.
    pub fn stages(&self) -> impl Iterator<Item = &[Step]> {
        self.steps.chunk_by(|one, other| one.stage == other.stage)
    }
}

fn create(name: &str, topic: &Topic, desired: &Desired) -> Step {
    let resource = Resource::Topic(name.to_owned());
    let settings = desired.configs.get(&resource);
    let configs = settings.map(|settings| configs::alterations(&resource, settings, &Configs::default()));
    let change = Change::CreateTopic {
        name: name.to_owned(),
        partitions: topic.partitions,
        replication_factor: topic.replication_factor,
        configs: configs.unwrap_or_default(),
    };
    let obstacle = if is_internal(name) {
        Some("the cluster creates this internal topic itself".to_owned())
    } else {
        settings.and_then(|settings| configs::missing_secret(settings, &Configs::default()))
    };
    Step { obstacle, ..Step::new(Stage::NewTopics, Some(&topic.place), change) }
}

/// `replicas` has the number of each partition's replicas.
fn reshape(name: &str, topic: &Topic, replicas: &[usize]) -> Vec<Step> {
    let mut steps = vec![];
    let place = Some(&topic.place);
    if let Some(to) = topic.replication_factor.map(|factor| usize::from(factor.unsigned_abs())) {
        let change = |from: &usize| Change::Replicas { topic: name.to_owned(), from: *from, to };
        if let Some(from) = replicas.iter().max().filter(|most| **most > to) {
            let danger = Some("lowers the replication factor".to_owned());
            steps.push(Step { danger, ..Step::new(Stage::FewerReplicas, place, change(from)) });
        } else if let Some(from) = replicas.iter().min().filter(|fewest| **fewest < to) {
            steps.push(Step::new(Stage::MoreReplicas, place, change(from)));
        }
    }
    let from = replicas.len();
    if let Some(to) = topic.partitions.filter(|to| to.unsigned_abs() as usize != from) {
        let obstacle = if (to.unsigned_abs() as usize) < from {
            Some(format!("it has {from} partitions, and a topic cannot lose any"))
        } else {
            is_internal(name).then(|| "the cluster depends on this internal topic's number of partitions".to_owned())
        };
        let change = Change::Partitions { topic: name.to_owned(), from, to };
        steps.push(Step { obstacle, ..Step::new(Stage::Partitions, place, change) });
    }
    steps
}

fn schemas(desired: &Desired, state: &State, prune: bool) -> Vec<Step> {
    let Some(schemas) = &desired.schemas else { return vec![] };
    let mut steps = vec![];
    for (subject, (level, place)) in &desired.levels {
        if state.levels.get(subject) != Some(level) {
            let change = Change::SetCompatibility { subject: subject.clone(), level: *level };
            steps.push(Step::new(Stage::Schemas, Some(place), change));
        }
    }
    for (index, schema) in schemas.iter().enumerate() {
        if !state.registered.contains(&index) {
            let change = Change::Register { subject: schema.subject.clone(), definition: schema.definition.clone() };
            steps.push(Step::new(Stage::Schemas, Some(&schema.place), change));
        }
    }
    if prune {
        let references = schemas.iter().flat_map(|schema| &schema.definition.references);
        let mut used = BTreeSet::from_iter(references.map(|reference| &reference.subject));
        used.extend(schemas.iter().map(|schema| &schema.subject));
        let others = state.subjects.iter().filter(|subject| !used.contains(subject));
        steps.extend(others.map(|name| Step::deletion(Stage::Deletions, None, Change::DeleteSubject(name.clone()))));
    }
    steps
}
