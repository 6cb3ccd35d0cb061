//! Derives the partition counts of a topology's internal topics, and its tasks, from the cluster's topics.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use vltava_types::ErrorCode;

use crate::group::Topics;
use crate::group::consumer::GroupError;
use crate::group::consumer::assignors::hash_of;
use crate::records::streams_group::{CopartitionGroup, InternalTopic, Subtopology, Topology};

/// Of all source and repartition topics together. A topology has at most this many tasks.
pub(super) const MAX_INPUT_PARTITIONS: usize = 40_000;

/// The status codes of a topology that cannot run.
const MISSING_SOURCE_TOPICS: i8 = 1;
const INCORRECTLY_PARTITIONED_TOPICS: i8 = 2;
pub const MISSING_INTERNAL_TOPICS: i8 = 3;

/// A status code and its text.
pub(super) type Status = (i8, String);

type Counts<'a> = BTreeMap<&'a str, i32>;

#[derive(Debug, Default)]
pub(super) struct Partitioning {
    /// Changes when a topic of the topology is created, deleted or given more partitions.
    pub topics_hash: i64,
    /// Why the topology cannot run. There are no tasks then.
    pub obstacle: Option<Status>,
    pub subtopologies: BTreeMap<Arc<str>, TaskRange>,
    /// With their partition counts.
    pub missing_topics: Arc<[InternalTopic]>,
}

/// The tasks of one subtopology, which are numbered from 0.
#[derive(Clone, Copy, Debug)]
pub(super) struct TaskRange {
    pub count: i32,
    /// Only tasks with a changelog get standbys.
    pub is_stateful: bool,
}

impl Partitioning {
    /// Fails for a topology that no creation of topics can make valid.
    pub fn derive(topology: &Topology, topics: &Topics) -> Result<Self, GroupError> {
        let subtopologies = || topology.subtopologies.values();
        let changelogs = subtopologies().flat_map(|it| &it.changelog_topics).map(|topic| topic.name.as_str());
        let names = subtopologies().flat_map(Subtopology::inputs).chain(changelogs);
        let topics_hash = hash_of(&names.filter_map(|name| topics.get(name)).collect());
        let blocked = |status| Self { topics_hash, obstacle: Some(status), ..Self::default() };

        let mut derivation = Derivation { topology, topics, derived: Counts::new() };
        derivation.size_repartition_topics()?;
        let copartitioning = derivation.check_sources().and_then(|()| derivation.enforce_copartitioning());
        derivation.check_size()?;
        Ok(match copartitioning.and_then(|()| derivation.missing_topics()) {
            Err(status) => blocked(status),
            Ok(missing) if missing.is_empty() => {
                let range = |it: &Subtopology| TaskRange {
                    count: derivation.task_count(it),
                    is_stateful: !it.changelog_topics.is_empty(),
                };
                let subtopologies = topology.subtopologies.iter().map(|(id, it)| (Arc::clone(id), range(it))).collect();
                Self { topics_hash, subtopologies, ..Self::default() }
            }
            Ok(missing) => {
                let names = summary(missing.iter().map(|topic| topic.name.as_str()));
                let status = (MISSING_INTERNAL_TOPICS, format!("Internal topics are missing: {names}"));
                Self { missing_topics: missing.into(), ..blocked(status) }
            }
        })
    }

    /// Any task is accepted while the topology cannot run, because members may still hold earlier ones.
    pub fn check_tasks(&self, id: &str, partitions: &[i32]) -> Result<(), GroupError> {
        let message = match self.subtopologies.get(id) {
            _ if self.obstacle.is_some() => return Ok(()),
            Some(&TaskRange { count, .. }) => {
                let Some(task) = partitions.iter().find(|task| !(0..count).contains(*task)) else { return Ok(()) };
                format!("Task {task} for subtopology {id} is invalid. Number of tasks for this subtopology: {count}")
            }
            None => format!("Subtopology {id} does not exist in the topology."),
        };
        Err(GroupError::new(ErrorCode::InvalidRequest, message))
    }
}

pub(super) fn invalid_topology(message: impl Into<String>) -> GroupError {
    GroupError::new(ErrorCode::StreamsInvalidTopology, message)
}

struct Derivation<'a> {
    topology: &'a Topology,
    topics: &'a Topics,
    /// The partition counts that the repartition topics should have.
    derived: Counts<'a>,
}

impl<'a> Derivation<'a> {
    /// A repartition topic without a fixed count gets the largest count among the inputs of the first subtopology that
    /// writes to it. Kafka Streams numbers subtopologies from the sources on, so they are visited by number.
    fn size_repartition_topics(&mut self) -> Result<(), GroupError> {
        let mut order: Vec<(&Arc<str>, &'a Subtopology)> = self.topology.subtopologies.iter().collect();
        order.sort_by_key(|(id, _)| id.len());
        let mut readers: BTreeMap<&str, Vec<usize>> = BTreeMap::new();
        let mut ready = BTreeSet::new();
        for (index, (_, subtopology)) in order.iter().enumerate() {
            ready.extend((!subtopology.source_topics.is_empty()).then_some(index));
            for topic in &subtopology.repartition_source_topics {
                readers.entry(&topic.name).or_default().push(index);
                if topic.partitions > 0 {
                    self.derived.insert(&topic.name, topic.partitions);
                    ready.insert(index);
                }
            }
        }
        let mut visited = BTreeSet::new();
        while let Some(index) = ready.pop_first() {
            visited.insert(index);
            let subtopology = order[index].1;
            let sources = subtopology.source_topics.iter().filter_map(|name| self.existing(name));
            let repartitioned =
                subtopology.repartition_source_topics.iter().filter_map(|it| self.derived.get(it.name.as_str()));
            let count = sources.chain(repartitioned.copied()).max().unwrap_or(0);
            for sink in &subtopology.repartition_sink_topics {
                self.derived.entry(sink).or_insert(count);
                ready.extend(readers.remove(sink.as_str()).into_iter().flatten().filter(|it| !visited.contains(it)));
            }
        }
        match readers.into_keys().find(|name| !self.derived.contains_key(name)) {
            None => Ok(()),
            Some(name) => Err(invalid_topology(format!(
                "Failed to compute the number of partitions of repartition topic {name}: it is never used as a sink \
                 topic, or only within a loop."
            ))),
        }
    }

    fn check_sources(&self) -> Result<(), Status> {
        let sources = self.topology.subtopologies.values().flat_map(|subtopology| &subtopology.source_topics);
        let missing: BTreeSet<&str> =
            sources.map(String::as_str).filter(|name| self.existing(name).is_none()).collect();
        if missing.is_empty() {
            return Ok(());
        }
        Err((MISSING_SOURCE_TOPICS, format!("Source topics {} are missing.", summary(missing.into_iter()))))
    }

    fn enforce_copartitioning(&mut self) -> Result<(), Status> {
        for subtopology in self.topology.subtopologies.values() {
            for group in &subtopology.copartition_groups {
                self.copartition(subtopology, group)?;
            }
        }
        Ok(())
    }

    /// Source topics and fixed counts must agree, and the other repartition topics follow them.
    fn copartition(&mut self, subtopology: &'a Subtopology, group: &CopartitionGroup) -> Result<(), Status> {
        let sources = group.source_topics.iter().filter_map(|index| subtopology.source_topics.get(*index as usize));
        let repartitioned = group.repartition_source_topics.iter();
        let (fixed, flexible): (Vec<&'a InternalTopic>, Vec<&'a InternalTopic>) = repartitioned
            .filter_map(|index| subtopology.repartition_source_topics.get(*index as usize))
            .partition(|topic| topic.partitions > 0);
        let given = sources.chain(fixed.iter().map(|topic| &topic.name));
        let given: Counts<'_> = given.map(|name| (name.as_str(), self.count(name))).collect();
        if given.values().min() != given.values().max() {
            // One topic for each count, so that the summary shows the difference.
            let by_count: BTreeMap<i32, &str> = given.iter().map(|(name, count)| (*count, *name)).collect();
            let counts: Vec<String> = by_count.iter().map(|(count, name)| format!("{name}={count}")).collect();
            let counts = summary(counts.iter().map(String::as_str));
            let message = format!("Following topics do not have the same number of partitions: [{{{counts}}}]");
            return Err((INCORRECTLY_PARTITIONED_TOPICS, message));
        }
        let count = given.into_values().next().or_else(|| flexible.iter().map(|topic| self.count(&topic.name)).max());
        self.derived.extend(flexible.into_iter().map(|topic| (topic.name.as_str(), count.unwrap_or(0))));
        Ok(())
    }

    fn check_size(&self) -> Result<(), GroupError> {
        let inputs = self.topology.subtopologies.values().flat_map(Subtopology::inputs);
        let total: u64 = inputs.map(|name| u64::from(self.count(name).unsigned_abs())).sum();
        if total <= MAX_INPUT_PARTITIONS as u64 {
            return Ok(());
        }
        Err(invalid_topology(format!(
            "The topology reads {total} partitions, and the limit is {MAX_INPUT_PARTITIONS}. Split the application, or \
             use group.protocol=classic."
        )))
    }

    /// A changelog topic has one partition for each task.
    fn missing_topics(&self) -> Result<Vec<InternalTopic>, Status> {
        let mut missing = BTreeMap::new();
        for subtopology in self.topology.subtopologies.values() {
            let task_count = self.task_count(subtopology);
            let repartitioned =
                subtopology.repartition_source_topics.iter().map(|it| (it, self.derived[it.name.as_str()]));
            for (topic, partitions) in
                repartitioned.chain(subtopology.changelog_topics.iter().map(|it| (it, task_count)))
            {
                match self.existing(&topic.name) {
                    None => _ = missing.insert(&topic.name, InternalTopic { partitions, ..topic.clone() }),
                    Some(found) if found == partitions => {}
                    Some(found) => {
                        let message = format!(
                            "Existing topic {} has different number of partitions: expected {partitions}, found {found}",
                            topic.name
                        );
                        return Err((INCORRECTLY_PARTITIONED_TOPICS, message));
                    }
                }
            }
        }
        Ok(missing.into_values().collect())
    }

    fn task_count(&self, subtopology: &Subtopology) -> i32 {
        subtopology.inputs().map(|name| self.count(name)).max().unwrap_or(0)
    }

    /// The count that an input has, or will have once it is created. 0 for a missing source topic.
    fn count(&self, name: &str) -> i32 {
        self.existing(name).or_else(|| self.derived.get(name).copied()).unwrap_or(0)
    }

    fn existing(&self, name: &str) -> Option<i32> {
        self.topics.get(name).map(|(_, count)| count)
    }
}

/// Names at most three topics.
fn summary<'a>(mut names: impl Iterator<Item = &'a str>) -> String {
    let shown = names.by_ref().take(3).collect::<Vec<_>>().join(", ");
    match names.count() {
        0 => shown,
        others => format!("{shown} and {others} additional topics"),
    }
}
