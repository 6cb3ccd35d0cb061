//! What brokers report about mirrors. Each reports the partitions that it leads, and [`merge`] joins the reports.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::inventory::Kind;
use crate::mirrors::messages::Phase;

/// One broker's report.
#[derive(Debug, Serialize, Deserialize)]
pub struct Description {
    pub metadata_offset: i64,
    pub mirrors: Vec<MirrorStatus>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct MirrorStatus {
    pub name: String,
    pub source: String,
    pub pattern: String,
    pub exclude: String,
    pub copies_acls: bool,
    pub copies_quotas: bool,
    pub skips_deleted: bool,
    #[serde(default)]
    pub leaves_behind: BTreeSet<Kind>,
    pub throttle: i64,
    pub is_paused: bool,
    pub is_finished: bool,
    /// The read-only topics, with their partition counts.
    pub topics: BTreeMap<String, i32>,
    /// The writable topics, with the offsets at which their copies ended.
    pub promoted: BTreeMap<String, Vec<i64>>,
    /// The time since the group offsets here were read. `None` until every broker has copied them.
    pub offsets_age_ms: Option<u64>,
    /// Ordered by topic and index, once merged.
    pub partitions: Vec<PartitionStatus>,
    /// What fails apart from single partitions, such as the copying of group offsets.
    pub problems: BTreeSet<String>,
    /// The configs, ACLs and quotas that cannot be copied.
    pub warnings: BTreeSet<String>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct PartitionStatus {
    pub topic: String,
    pub partition: i32,
    pub leader_epoch: i32,
    pub state: State,
    /// Why it is stopped or failing.
    pub reason: Option<String>,
    pub phase: Phase,
    pub log_start_offset: i64,
    pub high_watermark: i64,
    /// No election can change the log.
    pub is_settled: bool,
    /// It may have missed tombstones, and has not been compared with the source since.
    pub is_unverified: bool,
    /// Its offsets may mean other records on the source.
    pub has_diverged: bool,
    /// The source's producer id and the first offset of each.
    pub open_transactions: Vec<(i64, i64)>,
    /// The source's log start offset and high watermark, as this leader last saw them.
    pub source: Option<(i64, i64)>,
    /// The age of the oldest write to the source that may be missing here.
    pub lag_ms: Option<i64>,
    /// This leader has reached the end of the source at least once.
    pub has_caught_up: bool,
    /// The offsets compared so far, in any run.
    pub verified_offsets: i64,
    pub verification: Option<Verification>,
}

/// Ordered by how much attention each needs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum State {
    CaughtUp,
    Verifying,
    Copying,
    Starting,
    Paused,
    Promoting,
    Failing,
    /// No leader has reported it.
    #[default]
    Offline,
    Stopped,
}

/// The result of comparing one partition with the source.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Verification {
    pub run: i64,
    pub start_offset: i64,
    pub end_offset: i64,
    /// The copied offsets from `end_offset` on, which wait for an open transaction.
    pub unstable_offsets: i64,
    /// The records that both sides have, and their checksum.
    pub records: u64,
    pub checksum: u32,
    pub difference: Option<String>,
    /// Why the comparison could not be completed.
    pub error: Option<String>,
}

/// The sum of some partitions. A value is `None` if it is unknown for any of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Summary {
    pub state: State,
    pub lag_records: Option<i64>,
    pub lag_ms: Option<i64>,
    /// Rounded down, so 100 means all.
    pub percent: Option<i64>,
}

/// The mirrors as the most current broker knows them, with every partition. One that no leader reports is offline.
#[must_use]
pub fn merge(mut descriptions: Vec<Description>) -> Vec<MirrorStatus> {
    descriptions.sort_by_key(|description| description.metadata_offset);
    let mut mirrors = descriptions.pop().map(|newest| newest.mirrors).unwrap_or_default();
    for other in descriptions.into_iter().flat_map(|description| description.mirrors) {
        if let Some(mirror) = mirrors.iter_mut().find(|mirror| mirror.name == other.name) {
            mirror.partitions.extend(other.partitions);
            mirror.problems.extend(other.problems);
            mirror.warnings.extend(other.warnings);
            mirror.offsets_age_ms = mirror.offsets_age_ms.zip(other.offsets_age_ms).map(|(one, two)| one.max(two));
        }
    }
    for mirror in &mut mirrors {
        mirror.partitions.sort_by_key(|status| status.leader_epoch);
        let mut reported: BTreeMap<_, _> = mirror.partitions.drain(..).map(|status| (status.key(), status)).collect();
        for (topic, count) in &mirror.topics {
            mirror.partitions.extend((0..*count).map(|partition| {
                let offline = PartitionStatus { topic: topic.clone(), partition, ..PartitionStatus::default() };
                reported.remove(&offline.key()).unwrap_or(offline)
            }));
        }
    }
    mirrors
}

impl MirrorStatus {
    /// The state of the mirror as a whole.
    #[must_use]
    pub fn state(&self) -> &'static str {
        let state = Summary::of(&self.partitions).state;
        match self {
            Self { is_finished: true, .. } => "promoted",
            Self { is_paused: true, .. } => state.max(State::Paused).name(),
            _ if !self.problems.is_empty() => state.max(State::Failing).name(),
            _ if self.topics.is_empty() => "no topics",
            _ => state.name(),
        }
    }

    /// The partitions of each topic.
    pub fn by_topic(&self) -> impl Iterator<Item = &[PartitionStatus]> {
        self.partitions.chunk_by(|one, next| one.topic == next.topic)
    }

    /// Everything but a pause that hinders the copying, with advice.
    #[must_use]
    pub fn obstacles(&self) -> Vec<String> {
        let mut problems = self.all_problems();
        let has = |state| self.partitions.iter().any(|partition| partition.state == state);
        problems
            .extend(has(State::Offline).then(|| "some partitions have no leader here; see `vltava doctor`".to_owned()));
        let stopped = self.partitions.iter().filter(|partition| partition.state == State::Stopped);
        problems.extend(stopped.map(PartitionStatus::advice));
        problems.dedup();
        let is_empty = self.topics.is_empty() && self.promoted.is_empty() && !self.is_finished;
        problems.extend(is_empty.then(|| "the mirror has no topics".to_owned()));
        problems
    }

    /// The mirror's problems, then each reason for which partitions are stopped or failing, once.
    #[must_use]
    pub fn all_problems(&self) -> Vec<String> {
        let mut by_reason: BTreeMap<&str, Vec<&PartitionStatus>> = BTreeMap::new();
        for partition in &self.partitions {
            if let Some(reason) = &partition.reason {
                by_reason.entry(reason).or_default().push(partition);
            }
        }
        let reasons = by_reason.into_iter().map(|(reason, partitions)| match partitions.len() - 1 {
            0 => format!("{}: {reason}", partitions[0].name()),
            more => format!("{} and {more} more: {reason}", partitions[0].name()),
        });
        self.problems.iter().cloned().chain(reasons).collect()
    }
}

impl PartitionStatus {
    #[must_use]
    pub fn key(&self) -> (String, i32) {
        (self.topic.clone(), self.partition)
    }

    #[must_use]
    pub fn name(&self) -> String {
        format!("{}-{}", self.topic, self.partition)
    }

    /// Counts offsets, so it includes transaction markers and the gaps of compacted topics.
    #[must_use]
    pub fn lag_records(&self) -> Option<i64> {
        let (start, end) = self.source.filter(|_| !self.has_diverged)?;
        let next = if self.state == State::Stopped { self.high_watermark } else { self.high_watermark.max(start) };
        Some(end.saturating_sub(next).max(0))
    }

    /// What can be done if it is stopped.
    #[must_use]
    pub fn advice(&self) -> String {
        let deletion = match self.has_diverged {
            true => "deleting it here loses the records that the source no longer has, and copies any others again",
            false => "or delete it here to copy it again",
        };
        format!("keep topic {0} as it is with `promote --force --topics {0}`; {deletion}", self.topic)
    }
}

impl State {
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::CaughtUp => "caught up",
            Self::Verifying => "verifying",
            Self::Copying => "copying",
            Self::Starting => "starting",
            Self::Paused => "paused",
            Self::Promoting => "promoting",
            Self::Failing => "failing",
            Self::Offline => "offline",
            Self::Stopped => "stopped",
        }
    }
}

impl Summary {
    #[must_use]
    pub fn of(partitions: &[PartitionStatus]) -> Self {
        let sum = |value: fn(&PartitionStatus) -> Option<i64>| {
            partitions.iter().try_fold(0i64, |sum, partition| Some(sum.saturating_add(value(partition)?)))
        };
        let lag_records = sum(PartitionStatus::lag_records);
        let total = sum(|partition| partition.source.map(|(start, end)| end.saturating_sub(start)));
        let percent = |(lag, total): (i64, i64)| (total - lag).saturating_mul(100).checked_div(total).unwrap_or(100);
        Self {
            state: partitions.iter().map(|partition| partition.state).max().unwrap_or(State::CaughtUp),
            lag_records,
            lag_ms: partitions.iter().try_fold(0, |longest, partition| Some(partition.lag_ms?.max(longest))),
            percent: lag_records
                .zip(total)
                .filter(|_| partitions.iter().all(|it| it.state != State::Stopped))
                .map(percent),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_leader_counts_and_an_unreported_partition_makes_the_lag_unknown() {
        let report = |metadata_offset, leader_epoch, high_watermark| {
            let topic = "t".to_owned();
            let state = State::Copying;
            let source = Some((100, 300));
            let status = PartitionStatus { topic, leader_epoch, high_watermark, state, source, ..Default::default() };
            let mirror =
                MirrorStatus { topics: [("t".into(), 2)].into(), partitions: vec![status], ..Default::default() };
            Description { metadata_offset, mirrors: vec![mirror] }
        };
        let merged = merge(vec![report(9, 2, 299), report(8, 1, 0)]).remove(0);
        let first = Summary::of(&merged.partitions[..1]);
        assert_eq!((first.lag_records, first.percent), (Some(1), Some(99)));
        assert_eq!((merged.state(), Summary::of(&merged.partitions).lag_records), ("offline", None));
    }
}
