//! A finished topology: its sub-topologies, its topic names, and the partition counts that they need.

use std::collections::{BTreeMap, BTreeSet};

use vltava_protocol::compression::Compression;

use crate::config::Processing;
use crate::failure::ErrorHandler;
use crate::limits::Limits;
use crate::topology::{Graph, Source, SourceId, StoreId, StoreSpec, Topic, TopicIndex};
use crate::{Error, Result};

const MAX_TOPIC_NAME_BYTES: usize = 249;

pub(crate) struct Plan {
    /// By [`TopicIndex`].
    pub(crate) topics: Vec<String>,
    pub(crate) sources: Vec<Source>,
    pub(crate) stores: Vec<StoreSpec>,
    /// By [`StoreId`].
    pub(crate) changelogs: Vec<String>,
    pub(crate) subtopologies: Vec<Subtopology>,
    pub(crate) dead_letter_topic: Option<TopicIndex>,
    /// The dead-letter topic, or else one that the library creates. `None` if late records are dropped, or cannot occur.
    pub(crate) late_topic: Option<TopicIndex>,
    pub(crate) error_handler: Option<ErrorHandler>,
    pub(crate) checks_partitioner: bool,
    /// A source of the sub-topology that writes a topic, and that topic.
    pub(crate) sinks: Vec<(SourceId, TopicIndex)>,
    /// By [`TopicIndex`]. An instance replaces these with what the cluster reports.
    pub(crate) topic_limits: Vec<Limits>,
    /// Likewise, by [`StoreId`].
    pub(crate) changelog_limits: Vec<Limits>,
}

/// Operators that are connected without a topic between them. Each partition number is one task.
#[derive(Default)]
pub(crate) struct Subtopology {
    pub(crate) sources: Vec<SourceId>,
    pub(crate) stores: Vec<StoreId>,
}

impl Plan {
    pub(crate) fn new(mut graph: Graph, processing: &Processing) -> Result<Self> {
        if let Some(store) = graph.unconnected_stores.first() {
            return Err(Error::Topology(format!("no processor uses the store {}", graph.stores[*store].name)));
        }
        let id = &processing.application_id;
        let limits = Limits::of_producer(processing.max_request_size, Compression::None);
        let dead_letter_topic = processing.dead_letter_topic.clone().map(|name| graph.topic(Topic::External(name)));
        let late_topic = (processing.keeps_late_records && graph.stores.iter().any(StoreSpec::is_windowed))
            .then(|| dead_letter_topic.unwrap_or_else(|| graph.topic(Topic::External(format!("{id}-late-records")))));
        let topics = graph.topics.iter().map(|topic| match topic {
            Topic::External(name) => name.clone(),
            Topic::Repartition(name) => format!("{id}-{name}-repartition"),
        });
        let plan = Self {
            topics: topics.collect(),
            changelogs: graph.stores.iter().map(|store| format!("{id}-{}-changelog", store.name)).collect(),
            subtopologies: subtopologies(&graph),
            topic_limits: vec![limits; graph.topics.len()],
            changelog_limits: vec![limits; graph.stores.len()],
            sinks: graph.sinks,
            error_handler: graph.error_handler,
            late_topic,
            sources: graph.sources,
            stores: graph.stores,
            dead_letter_topic,
            checks_partitioner: processing.checks_partitioner,
        };
        match graph.problems.into_iter().next().or_else(|| plan.problem()) {
            Some(problem) => Err(Error::Topology(problem)),
            None => Ok(plan),
        }
    }

    pub(crate) fn source_topic(&self, source: SourceId) -> &str {
        &self.topics[self.sources[source].topic]
    }

    pub(crate) fn source_of(&self, topic: &str) -> Option<SourceId> {
        (0..self.sources.len()).find(|source| self.source_topic(*source) == topic)
    }

    pub(crate) fn subtopology_of(&self, source: SourceId) -> usize {
        self.subtopologies.iter().position(|part| part.sources.contains(&source)).expect("each source has one")
    }

    pub(crate) fn is_repartition(&self, source: SourceId) -> bool {
        self.sources[source].upstream.is_some()
    }

    /// The sub-topologies that write to a source's topic.
    pub(crate) fn writers(&self, source: SourceId) -> impl Iterator<Item = usize> {
        let sinks = self.sinks.iter().filter(move |(_, topic)| *topic == self.sources[source].topic);
        sinks.map(|(writer, _)| self.subtopology_of(*writer))
    }

    /// The sub-topologies that a sub-topology's output reaches through topics. In a loop, they include itself.
    pub(crate) fn downstream(&self, subtopology: usize) -> BTreeSet<usize> {
        let mut reached = BTreeSet::new();
        let mut unvisited = vec![subtopology];
        while let Some(writer) = unvisited.pop() {
            let written = (0..self.sources.len()).filter(|source| self.writers(*source).any(|one| one == writer));
            unvisited
                .extend(written.map(|source| self.subtopology_of(source)).filter(|reader| reached.insert(*reader)));
        }
        reached
    }

    /// Whether a sub-topology's output reaches windows, timers or a join through topics. Its tasks then share one
    /// event-time order, or the task that is ahead would make the records of the others late.
    pub(crate) fn feeds_event_time(&self, subtopology: usize) -> bool {
        self.downstream(subtopology).into_iter().any(|reader| self.uses_event_time(reader))
    }

    /// Whether a sub-topology has windows, timers or inputs to merge.
    pub(crate) fn uses_event_time(&self, subtopology: usize) -> bool {
        let Subtopology { sources, stores } = &self.subtopologies[subtopology];
        sources.len() > 1 || stores.iter().any(|store| self.stores[*store].expiry.is_some())
    }

    /// The stores of a sub-topology for which a record can be late.
    pub(crate) fn windowed_stores(&self, subtopology: usize) -> impl Iterator<Item = StoreId> {
        self.subtopologies[subtopology].stores.iter().copied().filter(|store| self.stores[*store].is_windowed())
    }

    /// The topic for late records, if the library creates it.
    pub(crate) fn own_late_topic(&self) -> Option<&str> {
        match self.dead_letter_topic {
            Some(_) => None,
            None => Some(&self.topics[self.late_topic?]),
        }
    }

    /// The highest stream time at which a record with this event time is late for none of the stores.
    pub(crate) fn horizon(&self, stores: &[StoreId], time: i64) -> i64 {
        let horizons = stores.iter().filter_map(|store| self.stores[*store].expiry.as_ref()?.horizon.as_ref());
        horizons.map(|horizon| horizon(time.max(0))).min().unwrap_or(i64::MAX)
    }

    /// Of the topics that a sub-topology's output reaches, the one that accepts the fewest future timestamps.
    pub(crate) fn strictest_topic(&self, subtopology: usize) -> Option<(String, Limits)> {
        let mut writers = self.downstream(subtopology);
        writers.insert(subtopology);
        let sinks = self.sinks.iter().filter(|(source, _)| writers.contains(&self.subtopology_of(*source)));
        let (_, topic) = sinks.min_by_key(|(_, topic)| self.topic_limits[*topic].max_ahead_ms)?;
        Some((self.topics[*topic].clone(), self.topic_limits[*topic]))
    }

    /// The number of tasks of each sub-topology, given the partition counts of the existing topics. Its repartition
    /// and changelog topics need as many partitions.
    pub(crate) fn task_counts(&self, existing: &BTreeMap<String, i32>) -> Result<Vec<i32>> {
        let mut counts = Vec::new();
        for Subtopology { sources, stores } in &self.subtopologies {
            let mut inputs = Vec::new();
            for topic in sources.iter().filter(|id| !self.is_repartition(**id)).map(|id| self.source_topic(*id)) {
                let missing = || Error::Topics(format!("the input topic {topic} does not exist"));
                inputs.push((topic, *existing.get(topic).ok_or_else(missing)?));
            }
            if let Some(store) = stores.last()
                && let Some([(one, count), (other, other_count)]) =
                    inputs.windows(2).find(|pair| pair[0].1 != pair[1].1)
            {
                return Err(Error::Topics(format!(
                    "the inputs of {} are not co-partitioned: {one} has {count} partitions and {other} has \
                     {other_count}; call repartition() on one of them",
                    self.stores[*store].name
                )));
            }
            counts.push(inputs.iter().map(|(_, count)| *count).max().unwrap_or(0));
        }
        // The others take the largest count upstream. Each round settles at least one more of them.
        let derived: Vec<usize> = (0..counts.len()).filter(|index| counts[*index] == 0).collect();
        for index in derived.iter().cycle().take(derived.len() * derived.len()) {
            let upstream = self.subtopologies[*index].sources.iter().filter_map(|id| self.sources[*id].upstream);
            counts[*index] = upstream.map(|source| counts[self.subtopology_of(source)]).max().unwrap_or(0);
        }
        for (topic, needed, _) in self.internal_topics(&counts) {
            if let Some(count) = existing.get(topic).filter(|count| **count != needed) {
                return Err(Error::Topics(format!(
                    "the internal topic {topic} has {count} partitions and its input needs {needed}; to rebuild the \
                     state, stop all instances and run `vltava streams reset`"
                )));
            }
        }
        Ok(counts)
    }

    /// The name and partition count of each internal topic, and whether it is a changelog.
    pub(crate) fn internal_topics(&self, task_counts: &[i32]) -> Vec<(&str, i32, bool)> {
        let mut topics = Vec::new();
        for (Subtopology { sources, stores }, count) in self.subtopologies.iter().zip(task_counts) {
            let repartitions = sources.iter().filter(|source| self.is_repartition(**source));
            topics.extend(repartitions.map(|source| (self.source_topic(*source), *count, false)));
            topics.extend(stores.iter().map(|store| (self.changelogs[*store].as_str(), *count, true)));
        }
        topics
    }

    fn problem(&self) -> Option<String> {
        if self.sources.is_empty() {
            return Some("it reads no topic".to_owned());
        }
        let is_legal = |name: &str| {
            (1..=MAX_TOPIC_NAME_BYTES).contains(&name.len())
                && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte))
        };
        if let Some(name) = self.topics.iter().chain(&self.changelogs).find(|name| !is_legal(name)) {
            return Some(format!("{name:?} is not a topic name: use up to 249 letters, digits, '.', '_' and '-'"));
        }
        let mut seen = BTreeSet::new();
        if let Some(store) = self.stores.iter().find(|store| !seen.insert(&store.name)) {
            return Some(format!("two stores are named {}", store.name));
        }
        let mut seen = BTreeSet::new();
        if let Some(source) = self.sources.iter().find(|source| !seen.insert(source.topic)) {
            return Some(format!("{} is read twice; use one stream in both places", self.topics[source.topic]));
        }
        let looping = self.dead_letter_topic.or(self.late_topic).filter(|topic| seen.contains(topic));
        looping.map(|topic| format!("the dead-letter topic {} is also an input", self.topics[topic]))
    }
}

fn subtopologies(graph: &Graph) -> Vec<Subtopology> {
    let mut labels: Vec<usize> = (0..graph.sources.len()).collect();
    for (one, other) in &graph.links {
        let kept = labels[*one];
        let replaced = labels[*other];
        labels.iter_mut().filter(|label| **label == replaced).for_each(|label| *label = kept);
    }
    let mut parts: BTreeMap<usize, Subtopology> = BTreeMap::new();
    for (source, label) in labels.iter().enumerate() {
        parts.entry(*label).or_default().sources.push(source);
    }
    for (store, spec) in graph.stores.iter().enumerate() {
        parts.entry(labels[spec.source]).or_default().stores.push(store);
    }
    parts.into_values().collect()
}
