//! Resets the offsets of groups, queues and stream applications. A plan changes nothing; [`apply`] writes its offsets.

pub mod streams;

use std::collections::{BTreeMap, BTreeSet};

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use jiff::tz::TimeZone;
use vltava_client::admin::{ByPartition, EARLIEST, LATEST, Partition};
use vltava_client::{Admin, AdminError, ClientError};
use vltava_host::clock;

pub use crate::failures::Mistake;
use crate::failures::{Failures, cannot, some_of};
use crate::groups::Group;
use crate::moves::name;
use crate::place::{InvalidPlace, Place};
use crate::progress::{OffsetKind, Offsets};
use crate::{Notices, lookup};

pub type Plan = BTreeMap<Partition, Change>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    Place(Place),
    /// Leaves out a partition without an offset.
    Shift(i64),
    /// The group's offset, even outside the log, or else the high watermark.
    Current,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Change {
    pub old: Option<i64>,
    /// Before it was clamped to the log. `None` if no record is as late as the target's time.
    pub requested: Option<i64>,
    pub new: i64,
    pub start: i64,
    pub end: i64,
}

#[derive(Debug, thiserror::Error)]
#[error("{0} has no offsets; name topics with --topic")]
pub struct NoOffsets(String);

/// A group that does not exist gets committed offsets.
pub async fn kind_of(admin: &mut Admin, group: &str) -> anyhow::Result<OffsetKind> {
    let queue = Group::describe_queue(admin, group).await.map_err(cannot_reset(group))?;
    Ok(if queue.is_some() { OffsetKind::Share } else { OffsetKind::Committed })
}

/// Without `topics`, plans for the partitions that a group has offsets in, or for all partitions of a queue's topics.
pub async fn plan(
    admin: &mut Admin,
    group: &str,
    kind: OffsetKind,
    topics: &[String],
    target: Target,
    notices: &mut dyn Notices,
) -> anyhow::Result<Plan> {
    plan_chosen(admin, group, kind, topics, &[], target, notices).await
}

/// As [`plan`], for the partitions of [`lookup::chosen_partitions`]. `indexes` need no topic if the group has only one.
pub async fn plan_chosen(
    admin: &mut Admin,
    group: &str,
    kind: OffsetKind,
    topics: &[String],
    indexes: &[i32],
    target: Target,
    notices: &mut dyn Notices,
) -> anyhow::Result<Plan> {
    let progress = kind.read(admin, group).await.map_err(cannot_reset(group))?;
    let old = progress.offsets();
    let current = Vec::from_iter(progress.topics().into_iter().cloned());
    let partitions = match kind {
        _ if !topics.is_empty() => lookup::chosen_partitions(admin, topics, indexes).await?,
        _ if old.is_empty() => return Err(NoOffsets(group.to_owned()).into()),
        _ if !indexes.is_empty() => lookup::chosen_partitions(admin, &current, indexes).await?,
        OffsetKind::Share => lookup::partitions(admin, &current).await?,
        OffsetKind::Committed => old.keys().cloned().collect(),
    };
    if let Target::Shift(_) = target {
        let unset = Vec::from_iter(partitions.iter().filter(|it| old.get(*it).is_none_or(Option::is_none)));
        let is_named = |(topic, _): &&Partition| !indexes.is_empty() || !topics.is_empty() && !topics.contains(topic);
        if unset.len() == partitions.len() || unset.iter().any(is_named) {
            let unset = some_of(unset.into_iter().map(name));
            return Err(Mistake(format!("{group} has no offset to shift in {unset}")).into());
        }
    }
    let mut warnings = Vec::<String>::new();
    let plan = plan_partitions(admin, group, partitions, target, &old, &mut warnings).await?;
    if let Target::Place(place) = target {
        place.check(plan.values().map(|change| change.end))?;
    }
    for warning in warnings.into_iter().chain(target.warning(&plan, clock::now().value())) {
        notices.notice(warning)?;
    }
    if let Some(warning) = progress.pending_warning(group, |partition| plan.contains_key(partition)) {
        notices.notice(warning)?;
    }
    Ok(plan)
}

pub fn new_offsets(plan: &Plan) -> Offsets {
    plan.iter().map(|(partition, change)| (partition.clone(), change.new)).collect()
}

/// Identifies what offsets were planned for. It changes if the group changes its kind or a topic is created again.
pub async fn basis(admin: &mut Admin, kind: OffsetKind, offsets: &Offsets) -> anyhow::Result<String> {
    let mut names = Vec::from_iter(offsets.keys().map(|(topic, _)| topic.clone()));
    names.dedup();
    let topics = admin.topics(Some(&names)).await.map_err(cannot("list topics"))?;
    let ids = BTreeSet::from_iter(topics.iter().map(|topic| topic.topic_id.as_bytes()));
    Ok(format!("{kind:?} {}", BASE64_URL_SAFE_NO_PAD.encode(Vec::from_iter(ids.into_iter().flatten().copied()))))
}

/// The coordinator refuses this while the group has members.
pub async fn apply(admin: &mut Admin, group: &str, kind: OffsetKind, offsets: &Offsets) -> anyhow::Result<()> {
    let verb = if kind == OffsetKind::Share { "set" } else { "reset" };
    let outcomes = kind.write(admin, group, offsets).await.map_err(cannot(format!("{verb} the offsets of {group}")))?;
    let mut failures = Failures::to("set the start offset of");
    for ((topic, index), outcome) in outcomes {
        failures.check_api(format_args!("{topic}-{index}"), outcome);
    }
    failures.finish()
}

/// Looks up each partition's own target. If any partition fails, the result has only the failures.
pub async fn resolve(
    admin: &mut Admin,
    targets: &BTreeMap<Partition, Target>,
    old: &BTreeMap<Partition, Option<i64>>,
) -> Result<ByPartition<Change>, AdminError> {
    let all = |time| targets.keys().map(|partition| (partition.clone(), time)).collect::<Offsets>();
    let times = Offsets::from_iter(targets.iter().filter_map(|(partition, to)| Some((partition.clone(), to.time()?))));
    let mut found: BTreeMap<Partition, Vec<i64>> = BTreeMap::new();
    // The ends come before the times, so that a record that is written in between is not skipped.
    for wanted in [all(EARLIEST), all(LATEST), times] {
        let mut failed = ByPartition::new();
        for (partition, offset) in admin.list_offsets(&wanted).await? {
            match offset {
                Ok(offset) => found.entry(partition).or_default().push(offset),
                Err(error) => _ = failed.insert(partition, Err(error)),
            }
        }
        if !failed.is_empty() {
            return Ok(failed);
        }
    }
    let mut changes = ByPartition::new();
    for (partition, target) in targets {
        let Some([start, end, by_time @ ..]) = found.get(partition).map(Vec::as_slice) else {
            return Err(ClientError::Incomplete.into());
        };
        let change = target.change(old.get(partition).copied().flatten(), *start, *end, by_time.first().copied());
        changes.extend(change.map(|change| (partition.clone(), Ok(change))));
    }
    Ok(changes)
}

pub(crate) async fn plan_partitions(
    admin: &mut Admin,
    group: &str,
    partitions: Vec<Partition>,
    target: Target,
    old: &BTreeMap<Partition, Option<i64>>,
    notices: &mut dyn Notices,
) -> anyhow::Result<Plan> {
    let targets = partitions.into_iter().map(|partition| (partition, target)).collect();
    let plan = lookup::all(resolve(admin, &targets, old).await.map_err(cannot_reset(group))?)?;
    if let Target::Place(place) = target
        && let Some(warning) = place.warning(plan.values().map(|change| change.end)).filter(|_| !plan.is_empty())
    {
        notices.notice(warning)?;
    }
    Ok(plan)
}

fn cannot_reset(group: &str) -> impl FnOnce(AdminError) -> anyhow::Error {
    cannot(format!("reset the offsets of {group}"))
}

impl Target {
    /// A place, or `+N` for a shift.
    pub fn parse(text: &str, now_ms: i64, zone: &TimeZone) -> Result<Self, InvalidPlace> {
        match text.parse() {
            Ok(by) if text.starts_with('+') => Ok(Self::Shift(by)),
            Ok(by) if text.starts_with('-') => Err(InvalidPlace::Negative(by)),
            _ => Place::parse(text, now_ms, zone).map(Self::Place),
        }
    }

    /// What the author of a valid plan may not expect.
    fn warning(self, plan: &Plan, now_ms: i64) -> Option<String> {
        let moved = plan.values().filter(|change| change.old != Some(change.new)).count();
        match self {
            Self::Shift(by) if by != 0 && moved == 0 => {
                Some("warning: no offset moves, because the log has no record in that direction".to_owned())
            }
            _ if self.time() > Some(now_ms) && plan.values().any(|change| change.requested.is_none()) => {
                Some("warning: that time is in the future, which selects the end".to_owned())
            }
            _ => None,
        }
    }

    fn time(self) -> Option<i64> {
        match self {
            Self::Place(Place::Time(time)) if time != EARLIEST && time != LATEST => Some(time),
            _ => None,
        }
    }

    /// `by_time` is -1 if no record is that late.
    pub fn change(self, old: Option<i64>, start: i64, end: i64, by_time: Option<i64>) -> Option<Change> {
        let requested = match self {
            Self::Place(Place::EARLIEST) => Some(start),
            Self::Place(Place::LATEST) => Some(end),
            Self::Place(Place::Time(_)) => by_time.filter(|offset| *offset >= 0),
            Self::Place(Place::Offset(offset)) => Some(offset),
            Self::Shift(by) => Some(old?.saturating_add(by)),
            Self::Current => old.or(Some(end)),
        };
        let offset = requested.unwrap_or(end);
        let new = if self == Self::Current { offset } else { offset.clamp(start, end.max(start)) };
        Some(Change { old, requested, new, start, end })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sign_is_never_dropped() {
        assert_eq!(Target::parse("1", 0, &TimeZone::UTC), Ok(Target::Place(Place::Offset(1))));
        assert_eq!(Target::parse("+1", 0, &TimeZone::UTC), Ok(Target::Shift(1)));
        assert_eq!(Target::parse("-1", 0, &TimeZone::UTC), Err(InvalidPlace::Negative(-1)));
        assert_eq!(Target::parse("-1s", 5000, &TimeZone::UTC), Ok(Target::Place(Place::Time(4000))));
        assert_eq!(Target::parse("+1s", 5000, &TimeZone::UTC), Err(InvalidPlace::Unknown));
    }

    #[test]
    fn targets_in_a_log_from_10_to_20() {
        let at = Target::Place;
        for (target, old, by_time, new) in [
            (at(Place::EARLIEST), None, None, Some(10)),
            (at(Place::LATEST), None, None, Some(20)),
            (at(Place::Offset(-1)), None, None, Some(10)),
            (at(Place::Time(5)), None, Some(12), Some(12)),
            (at(Place::Time(5)), None, Some(-1), Some(20)),
            (Target::Shift(-2), Some(15), None, Some(13)),
            (Target::Shift(i64::MAX), Some(15), None, Some(20)),
            (Target::Shift(1), None, None, None),
            (Target::Current, Some(3), None, Some(3)),
            (Target::Current, None, None, Some(20)),
        ] {
            assert_eq!(target.change(old, 10, 20, by_time).map(|change| change.new), new, "{target:?}");
        }
    }
}
