//! Follows the consumer groups of one coordinator, and names those that are stuck, fall behind, do not commit, or have
//! skipped records.
//!
//! The evidence is not in the [`Store`](crate::Store), because the coordinator has only the offsets. What clients fetch
//! is known to the partitions' leaders. So each round has two steps: [`Watch::observe`] takes the offsets and returns
//! [`Questions`] about the suspicious ones, and [`Watch::learn`] takes the other brokers' [`Answers`].
//!
//! A coordinator that takes over a group gets each offset's [`Pace`] from its log, and gathers the rest again.
//!
//! A Fetch request names no group. A connection counts as a group's if it has the client id and the address of a member.
//! Where several connections fit and disagree, nothing is reported.
//!
//! All times are milliseconds of a monotonic clock, unless their names say otherwise.

mod behind;
mod group;
mod progress;
mod renamed;
mod stall;
mod stuck;
#[cfg(test)]
mod tests;
mod uncommitted;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use vltava_types::event::{Category, EventKind};

use super::Finding;
use crate::{Client, Subject};
use group::Group;

const LEFT_OUT: EventKind = EventKind::info("groups-left-out", Category::Group);

/// The most partitions of all groups that are followed. Groups with members come first.
pub const MAX_PARTITIONS: usize = 20_000;

/// The most partitions in the questions of one round. Further ones take turns.
pub const MAX_ASKED_PARTITIONS: usize = 1000;

/// The most topics in each list of the questions.
pub const MAX_ASKED_TOPICS: usize = 20;

/// The most [`StoppedGroup`]s in an answer. Those that stopped last come first.
const MAX_STOPPED_GROUPS: usize = 100;

/// What a coordinator remembers of its groups. It forgets a group that has moved to another one.
#[derive(Debug, Default)]
pub struct Watch {
    groups: BTreeMap<String, Group>,
    /// The number of groups beyond [`MAX_PARTITIONS`].
    left_out: usize,
}

/// The recent members and committers of each group that has offsets or assignments.
#[derive(Debug, Default)]
pub struct Workers(BTreeMap<String, BTreeSet<Client>>);

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Partition {
    pub topic: Arc<str>,
    pub index: i32,
}

/// A member, or a client that assigns partitions itself.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Consumer {
    pub member_id: Option<String>,
    /// Without its user, whom the coordinator does not know.
    pub client: Client,
}

/// A group, as its coordinator sees it now.
#[derive(Clone, Debug, Default)]
pub struct Observation {
    pub group_id: String,
    pub has_members: bool,
    pub has_had_members: bool,
    pub is_streams: bool,
    /// Whether it has committed to an earlier coordinator.
    pub is_inherited: bool,
    /// Those with an offset or a member.
    pub partitions: BTreeMap<Partition, Position>,
    /// Since the previous observation.
    pub visits: Vec<Visit>,
}

#[derive(Clone, Debug, Default)]
pub struct Position {
    pub committed: Option<i64>,
    /// The high watermark, if there is an offset and the leader has answered.
    pub end: Option<i64>,
    /// The age of the first record after the offset, by its timestamp.
    pub age_ms: Option<i64>,
    pub member: Option<Arc<Consumer>>,
    /// Only if the offset was committed to an earlier coordinator too.
    pub pace: Option<Pace>,
}

/// What the log of commits says about an offset.
#[derive(Clone, Copy, Debug)]
pub struct Pace {
    /// The time since it last moved.
    pub still_ms: i64,
    /// The longest recent time between two moves, if the log has enough of them.
    pub interval_ms: Option<i64>,
}

/// A request that shows a client at work for a group, however briefly.
#[derive(Clone, Debug)]
pub struct Visit {
    pub kind: VisitKind,
    pub consumer: Arc<Consumer>,
    pub partition: Partition,
    pub at_ms: i64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum VisitKind {
    /// OffsetFetch returned no offset.
    FoundNoOffset,
    FoundOffset,
    /// OffsetCommit without membership.
    Committed,
}

#[derive(Debug, Default)]
pub struct Questions {
    /// For the brokers that serve each partition.
    pub partitions: Vec<Question>,
    /// For all brokers: who writes these topics?
    pub written_topics: Vec<Arc<str>>,
    /// For all brokers: which groups have stopped reading these topics?
    pub abandoned_topics: Vec<Arc<str>>,
}

/// What does this client fetch?
#[derive(Clone, Debug)]
pub struct Question {
    pub group_id: String,
    pub partition: Partition,
    pub consumer: Arc<Consumer>,
    /// The offset for [`Reads::record_offset`].
    pub offset: Option<i64>,
}

#[derive(Debug, Default)]
pub struct Answers {
    /// By the index of the question. Absent if the leader has not answered.
    pub partitions: BTreeMap<usize, Reads>,
    /// A client appears once for each broker that it writes to.
    pub writers: Vec<Writer>,
    pub stopped_groups: Vec<StoppedGroup>,
    /// Whether a broker that was asked has not answered.
    pub is_partial: bool,
}

#[derive(Clone, Debug, Default)]
pub struct Reads {
    pub log_start_offset: i64,
    /// The offset after the last record that a consumer gets at any isolation level.
    pub readable_end: i64,
    /// The first offset from [`Question::offset`] on that is neither a transaction marker nor a removed batch.
    pub record_offset: Option<i64>,
    pub readers: Vec<Reader>,
}

/// One connection's fetches of one partition. A run is a sequence of fetches, each of which continues the previous one.
#[derive(Clone, Copy, Debug, Default)]
pub struct Reader {
    pub is_connected: bool,
    pub first_offset: i64,
    /// The time since the fetch of `first_offset`.
    pub age_ms: i64,
    pub run_start: i64,
    /// The offset after the last record of its latest run.
    pub run_end: i64,
    /// By the leader's wall clock. It only tells runs apart, and orders them.
    pub run_started_ms: i64,
    /// Whether its latest run went back to records that the connection had received.
    pub is_rewind: bool,
}

#[derive(Clone, Debug)]
pub struct Writer {
    pub topic: String,
    pub client: Client,
    pub records_per_second: f64,
}

/// A group without members, and the offsets that one of its last clients has left in one topic.
#[derive(Clone, Debug)]
pub struct StoppedGroup {
    pub group_id: String,
    pub topic: String,
    pub client: Client,
    /// The time since it had a member, or moved an offset.
    pub idle_ms: i64,
    pub offsets: BTreeMap<i32, i64>,
}

impl Watch {
    /// Takes all groups of this coordinator.
    pub fn observe(&mut self, mut observations: Vec<Observation>, now_ms: i64) -> Questions {
        let mut previous = std::mem::take(&mut self.groups);
        let mut room = MAX_PARTITIONS;
        observations.sort_by_key(|observation| {
            let was_active = previous.get(&observation.group_id).map(|group| group.active_ms);
            (!observation.has_members, observation.visits.is_empty(), std::cmp::Reverse(was_active))
        });
        let count = observations.len();
        for observation in observations {
            let (group_id, mut group) = match previous.remove_entry(&observation.group_id) {
                Some(known) => known,
                None if observation.partitions.len() > room => continue,
                None => (observation.group_id.clone(), Group::new(&observation, now_ms)),
            };
            group.observe(observation, now_ms);
            if group.partitions.len() <= room {
                room -= group.partitions.len();
                self.groups.insert(group_id, group);
            }
        }
        self.left_out = count - self.groups.len();
        self.questions(now_ms)
    }

    pub fn learn(&mut self, questions: &Questions, answers: &Answers, now_ms: i64) {
        for (index, question) in questions.partitions.iter().enumerate() {
            let group = self.groups.get_mut(&question.group_id);
            if let Some(progress) = group.and_then(|group| group.partitions.get_mut(&question.partition)) {
                progress.learn(question, answers.partitions.get(&index), now_ms);
            }
        }
        for (group_id, group) in &mut self.groups {
            group.trends.values_mut().for_each(|trend| trend.learn(questions, answers));
            renamed::learn(group_id, group, questions, answers, now_ms);
        }
    }

    #[must_use]
    pub fn findings(&self, now_ms: i64, wall_clock_ms: i64) -> Vec<Finding> {
        let mut findings = vec![];
        for (group_id, group) in &self.groups {
            let mut own = stuck::find(group_id, group, now_ms);
            own.extend(uncommitted::find(group_id, group, now_ms));
            own.extend(behind::find(group_id, group, now_ms, wall_clock_ms));
            own.extend(renamed::find(group_id, group));
            findings.append(&mut own);
        }
        if self.left_out > 0 {
            let text = format!(
                "{} of its groups get no findings, because a coordinator follows at most {MAX_PARTITIONS} partitions",
                self.left_out
            );
            let fix = "Watch the lag of these groups in the metrics. Deleting unused groups may make room.";
            findings.push(Finding::new(LEFT_OUT, Subject::default(), text, fix).with_detail("groups", self.left_out));
        }
        findings
    }

    #[must_use]
    pub fn follows(&self, group_id: &str) -> bool {
        self.groups.contains_key(group_id)
    }

    /// By group and topic, the records that wait for members in partitions without a committed offset.
    #[must_use]
    pub fn lags_without_offsets(&self) -> BTreeMap<(String, String), i64> {
        let mut lags = BTreeMap::new();
        for (group_id, group) in &self.groups {
            for (partition, progress) in group.partitions.iter().filter(|(_, it)| it.member().is_some()) {
                if let Some(lag) = progress.stall.as_ref().and_then(|stall| stall.lag_without_offset) {
                    *lags.entry((group_id.clone(), partition.topic.to_string())).or_default() += lag;
                }
            }
        }
        lags
    }

    #[must_use]
    pub fn workers(&self) -> Workers {
        let known = self.groups.iter().filter(|(_, group)| !group.partitions.is_empty());
        Workers(known.map(|(id, group)| (id.clone(), group.workers().into_iter().cloned().collect())).collect())
    }

    /// The answer to another coordinator's [`Questions::abandoned_topics`].
    #[must_use]
    pub fn stopped_groups(&self, topics: &[String], now_ms: i64) -> Vec<StoppedGroup> {
        let stopped =
            self.groups.iter().flat_map(|(group_id, group)| renamed::stopped(group_id, group, topics, now_ms));
        let mut stopped = Vec::from_iter(stopped);
        stopped.sort_by_key(|group| group.idle_ms);
        stopped.truncate(MAX_STOPPED_GROUPS);
        stopped
    }

    /// By how much each group's offsets have advanced since this coordinator has followed it.
    pub fn consumed(&self) -> impl Iterator<Item = (&str, u64)> {
        self.groups.iter().map(|(group_id, group)| (group_id.as_str(), group.consumed))
    }

    fn questions(&self, now_ms: i64) -> Questions {
        let mut due = vec![];
        let mut written_topics = vec![];
        let mut abandoned_topics = vec![];
        for (group_id, group) in &self.groups {
            for (partition, progress) in &group.partitions {
                if let Some(consumer) = progress.consumer_to_ask_about(now_ms) {
                    due.push((group_id, partition, progress, consumer));
                }
            }
            written_topics.extend(group.trends.values().filter_map(behind::Trend::topic_without_writer));
            abandoned_topics.extend(renamed::topics_to_ask_about(group, now_ms));
        }
        due.sort_by_key(|(_, _, progress, _)| progress.asked_ms);
        let partitions = due.into_iter().take(MAX_ASKED_PARTITIONS).map(|(group_id, partition, progress, consumer)| {
            let offset = progress.offset_to_look_up(now_ms);
            Question {
                group_id: group_id.clone(),
                partition: partition.clone(),
                consumer: Arc::clone(consumer),
                offset,
            }
        });
        Questions {
            partitions: partitions.collect(),
            written_topics: limited(written_topics),
            abandoned_topics: limited(abandoned_topics),
        }
    }
}

impl Workers {
    /// Whether a visit is worth noting. A lag exporter asks each group about all partitions of the cluster.
    #[must_use]
    pub fn is_relevant(&self, group_id: &str, client: &Client, kind: VisitKind) -> bool {
        kind != VisitKind::FoundNoOffset || self.0.get(group_id).is_none_or(|workers| workers.contains(client))
    }
}

fn limited(mut topics: Vec<Arc<str>>) -> Vec<Arc<str>> {
    topics.sort();
    topics.dedup();
    topics.truncate(MAX_ASKED_TOPICS);
    topics
}

impl std::fmt::Display for Consumer {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match &self.member_id {
            Some(member_id) => write!(formatter, "member {member_id} ({})", self.client),
            None => self.client.fmt(formatter),
        }
    }
}

/// The arguments of a command whose operand is a user's name, which may look like an option.
fn command(words: &[&str], options: &[String], operand: &str) -> Vec<String> {
    let mut command = Vec::from_iter(words.iter().map(|word| (*word).to_owned()));
    command.extend_from_slice(options);
    if operand.starts_with('-') {
        command.push("--".to_owned());
    }
    command.push(operand.to_owned());
    command
}

fn duration(ms: i64) -> String {
    vltava_admin_messages::events::rounded_duration(ms.max(0).unsigned_abs() / 1000 * 1000)
}
