//! Decides whether a promotion may proceed. An error refuses it, and `Some` says what it must wait for.

use std::collections::BTreeSet;

use crate::inventory::SCHEMAS_TOPIC;
use crate::mirrors::messages::{CopiedOffsets, Phase, SourceOffsets, Survey};
use crate::mirrors::status::{PartitionStatus, State, Summary};
use crate::mirrors::{Failure, omissions};

pub fn all_followed(survey: &Survey) -> Result<(), Failure> {
    let Some((topic, reason)) = survey.skipped.first_key_value() else { return Ok(()) };
    Err(Failure::new(format!(
        "topic {topic} is not followed: {reason}\nresolve that, or leave it out with `vltava mirror update --exclude` or \
         `promote --topics`"
    )))
}

pub fn all_groups_copied(copied: CopiedOffsets) -> Result<CopiedOffsets, Failure> {
    let Some(refusal) = copied.refusals.first() else { return Ok(copied) };
    Err(Failure::new(format!("nothing was promoted: {refusal}\nstop its members here, then promote")))
}

/// A partition may grow only by the end of transactions that were open before. Another quiet period must follow that.
pub fn no_writes(before: &Survey, after: &Survey) -> Result<Option<String>, Failure> {
    let mut waiting = None;
    for (topic, index, now) in offsets(after) {
        let earlier = lookup(before, topic, index).unwrap_or_default();
        if now.high_watermark <= earlier.high_watermark {
            continue;
        }
        let was_open = earlier.last_stable_offset < earlier.high_watermark;
        let is_open = now.last_stable_offset < now.high_watermark;
        let has_older_open = (earlier.last_stable_offset + 1..earlier.high_watermark).contains(&now.last_stable_offset);
        if !was_open || (is_open && !has_older_open) {
            return Err(still_written(topic, index, earlier, now));
        }
        waiting = Some(format!("a transaction in {topic}-{index} has just ended"));
    }
    Ok(waiting)
}

/// What has yet to be copied.
pub fn outstanding(partitions: &[PartitionStatus], survey: &Survey) -> Result<Option<String>, Failure> {
    let mut waiting = vec![];
    for partition in partitions {
        let name = partition.name();
        let source = source_of(partition, survey)?;
        let behind = source.high_watermark - partition.high_watermark;
        waiting.extend(match &partition.reason {
            _ if partition.state == State::Offline => unsettled(partition, Phase::Mirroring),
            Some(reason) => Some(format!("{name}: {reason}")),
            _ if behind > 0 => Some(format!("{name} is {behind} records behind")),
            _ if source.last_stable_offset < source.high_watermark || !partition.open_transactions.is_empty() => {
                Some(format!("{name} has an open transaction on the source"))
            }
            _ if partition.state != State::CaughtUp => Some(format!("{name} is {}", partition.state.name())),
            _ if behind < 0 || partition.log_start_offset < source.log_start_offset => {
                Some(format!("{name} does not have the source's offsets yet"))
            }
            _ => unsettled(partition, Phase::Mirroring),
        });
    }
    if partitions.len() < offsets(survey).count() {
        waiting.push("new partitions are being created".to_owned());
    }
    Ok(match waiting.len() {
        0 | 1 => waiting.pop(),
        count => Some(format!("{}, and {} more partition(s) are not ready", waiting[0], count - 1)),
    })
}

/// Why the partition's log may still change in this phase.
pub fn unsettled(partition: &PartitionStatus, phase: Phase) -> Option<String> {
    let cause = match partition {
        PartitionStatus { state: State::Offline, .. } => "has no leader here",
        _ if partition.phase != phase => "has a leader that is at another step of the promotion",
        PartitionStatus { is_settled: false, .. } => "is waiting for its replicas here",
        _ if phase == Phase::Aborting && !partition.open_transactions.is_empty() => "is aborting its transactions",
        _ => return None,
    };
    Some(format!("{} {cause}", partition.name()))
}

/// The last check, on frozen partitions.
pub fn still_complete(partitions: &[PartitionStatus], before: &Survey, after: &Survey) -> Result<(), Failure> {
    no_writes(before, after)?;
    let changed = |what: &str| Err(Failure::retriable(format!("nothing was promoted: {what} has changed; try again")));
    for partition in partitions {
        let is_complete = partition.high_watermark == source_of(partition, after)?.high_watermark;
        if !is_complete || partition.is_unverified || !partition.open_transactions.is_empty() {
            return changed(&partition.name());
        }
    }
    if partitions.len() == offsets(after).count() { Ok(()) } else { changed("the source's list of partitions") }
}

/// What a forced promotion gives up.
pub fn losses(partitions: &[PartitionStatus], survey: Option<&Survey>) -> BTreeSet<String> {
    let mut losses = BTreeSet::from([match survey {
        Some(_) => "the source is still reachable; what is written to it from now on is not copied".to_owned(),
        None => "the source did not respond: recent topics, configs and group offsets may be missing".to_owned(),
    }]);
    let skipped = survey.iter().flat_map(|survey| &survey.skipped);
    losses.extend(skipped.map(|(topic, reason)| format!("topic {topic} is not followed: {reason}")));
    let copied: BTreeSet<_> = partitions.iter().map(|status| (status.topic.as_str(), status.partition)).collect();
    let absent = survey.into_iter().flat_map(offsets).filter(|(topic, index, _)| !copied.contains(&(*topic, *index)));
    losses.extend(absent.map(|(topic, index, _)| format!("{topic}-{index} exists only on the source")));
    for partition in partitions {
        let name = partition.name();
        let end = partition.high_watermark;
        let current = survey.and_then(|survey| lookup(survey, &partition.topic, partition.partition));
        let source_end = current.map(|source| source.high_watermark).or(partition.source.map(|(_, end)| end));
        let age = partition.lag_ms.map(|ms| format!(", written in the last {} seconds", ms / 1000 + 1));
        losses.extend(match source_end {
            _ if partition.state == State::Offline => Some(format!("{name} has no leader here")),
            Some(known) if end < known => {
                Some(format!("{name}: offsets {end} to {} are missing, and any after them", known - 1))
            }
            _ if current.is_some() => None,
            _ => Some(format!(
                "{name}: records from offset {end} may be missing{}",
                age.as_deref().unwrap_or("; its lag is unknown")
            )),
        });
        if let (State::Stopped, Some(reason)) = (partition.state, &partition.reason) {
            losses.insert(format!("{name} is stopped: {reason}"));
        }
        if partition.has_diverged {
            losses.insert(format!(
                "{name}: group offsets are not copied since it stopped, because they may mean other records; groups \
                 resume where they were then"
            ));
        }
        if partition.topic == SCHEMAS_TOPIC && current.is_none_or(|source| end < source.high_watermark) {
            losses.insert(format!(
                "{name}: copied records may use schemas that are missing; import those with their ids before anything \
                 is registered here"
            ));
        }
        if partition.is_unverified {
            losses.insert(format!("{name} may hold records that the source has deleted or aborted"));
        }
        losses.extend(partition.open_transactions.iter().map(|(producer, offset)| {
            format!(
                "{name}: the transaction of producer {producer} from offset {offset} is aborted; other partitions may \
                 have committed it"
            )
        }));
    }
    if survey.is_none() || losses.len() > 1 {
        let longest = Summary::of(partitions).lag_ms.map(|ms| format!(", at least {} seconds", ms / 1000 + 1));
        losses.insert(format!(
            "a group may have passed input whose output is missing or aborted; rewind it with `vltava groups reset`{}",
            longest.unwrap_or_default()
        ));
    }
    losses.extend(omissions::describe(survey.iter().flat_map(|survey| &survey.omissions)));
    losses
}

/// Fails for a partition that can never be complete.
fn source_of(partition: &PartitionStatus, survey: &Survey) -> Result<SourceOffsets, Failure> {
    let topic = &partition.topic;
    let stop = partition.reason.as_deref().filter(|_| partition.state == State::Stopped);
    lookup(survey, topic, partition.partition).filter(|_| stop.is_none()).ok_or_else(|| {
        let reason = partition.reason.as_deref().unwrap_or("the source does not show it to the mirror's user");
        let advice = stop.map(|_| format!("\n{}", partition.advice())).unwrap_or_default();
        Failure::new(format!("{} cannot be completed: {reason}{advice}", partition.name()))
    })
}

fn still_written(topic: &str, index: i32, earlier: SourceOffsets, now: SourceOffsets) -> Failure {
    Failure::new(format!(
        "the source still receives writes: {topic}-{index} grew from offset {} to {}; stop its producers, then promote",
        earlier.high_watermark, now.high_watermark
    ))
}

fn offsets(survey: &Survey) -> impl Iterator<Item = (&str, i32, SourceOffsets)> {
    let topics = survey.topics.iter();
    topics.flat_map(|(topic, partitions)| (0..).zip(partitions).map(|(index, source)| (topic.as_str(), index, *source)))
}

fn lookup(survey: &Survey, topic: &str, index: i32) -> Option<SourceOffsets> {
    survey.topics.get(topic)?.get(usize::try_from(index).ok()?).copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn survey((last_stable_offset, high_watermark): (i64, i64)) -> Survey {
        let offsets = SourceOffsets { log_start_offset: 0, last_stable_offset, high_watermark };
        Survey { topics: [("t".into(), vec![offsets])].into(), ..Survey::default() }
    }

    fn verdict(result: Result<Option<String>, Failure>) -> &'static str {
        result.map_or("refuse", |waiting| waiting.map_or("proceed", |_| "wait"))
    }

    fn copied(change: fn(&mut PartitionStatus)) -> [PartitionStatus; 1] {
        let topic = "t".to_owned();
        let state = State::CaughtUp;
        let mut status = PartitionStatus { topic, state, high_watermark: 9, is_settled: true, ..Default::default() };
        change(&mut status);
        [status]
    }

    #[test]
    fn only_the_end_of_a_transaction_may_be_written() {
        for (before, after, expected) in [
            ((9, 9), (9, 9), "proceed"),
            ((9, 9), (10, 10), "refuse"),
            ((5, 9), (10, 10), "wait"),
            ((5, 9), (7, 10), "wait"),
            ((5, 9), (5, 12), "refuse"),
            ((5, 9), (10, 12), "refuse"),
        ] {
            assert_eq!(verdict(no_writes(&survey(before), &survey(after))), expected, "{before:?} to {after:?}");
        }
    }

    #[test]
    fn a_partition_must_be_copied_verified_and_replicated() {
        let check = |change, source| verdict(outstanding(&copied(change), &survey(source)));
        assert_eq!(check(|_| (), (9, 9)), "proceed");
        assert_eq!([(10, 10), (5, 9), (8, 8)].map(|source| check(|_| (), source)), ["wait"; 3]);
        assert_eq!(check(|status| status.is_settled = false, (9, 9)), "wait");
        assert_eq!(check(|status| status.state = State::Verifying, (9, 9)), "wait");
        assert_eq!(
            check(|status| (status.state, status.reason) = (State::Stopped, Some("x".into())), (9, 9)),
            "refuse"
        );
        assert_eq!(verdict(outstanding(&[], &survey((0, 0)))), "wait");
    }

    #[test]
    fn losses_include_absent_partitions_and_the_groups_of_diverged_ones() {
        assert!(losses(&[], Some(&survey((9, 9)))).contains("t-0 exists only on the source"));
        let stopped = copied(|status| status.has_diverged = true);
        assert!(losses(&stopped, None).iter().any(|loss| loss.contains("group offsets are not copied")));
    }

    #[test]
    fn a_write_or_a_loss_after_the_freeze_refuses_the_promotion() {
        let check = |change, after| still_complete(&copied(change), &survey((9, 9)), &survey(after)).is_ok();
        assert!(check(|_| (), (9, 9)));
        assert!(!check(|status| status.high_watermark = 10, (10, 10)));
        assert!(!check(|status| status.high_watermark = 8, (9, 9)));
    }
}
