//! Reads how far the groups have come in the topics that a change concerns, and in those of a group that is deleted.

use std::collections::BTreeSet;

use futures::future::join_all;
use tokio::time::Instant;

use super::{Found, Round};
use crate::forecast::Change;
use crate::forecast::facts::{Facts, IdleGroup};
use crate::groups::overview::{Reader, coordinated_by, read_ends};
use crate::lag::RecordTimes;
use crate::progress::Progress;

type Groups = Vec<(String, Reader, Progress)>;

/// Asks each coordinator for the offsets of all its groups.
pub async fn ask(round: &Round<'_>, changes: &[Change], facts: &Facts) -> Vec<Found<Groups>> {
    let only_grows = changes.iter().all(|change| matches!(change, Change::Partitions { .. }));
    if deleted(changes).is_empty() && (facts.topics.is_empty() || only_grows) {
        return vec![];
    }
    let mut listings = vec![];
    for id in facts.brokers.iter().copied() {
        listings.push(async move {
            let listed =
                round.within(format!("the groups of broker {id}"), coordinated_by(round.admin.fork(), id, None));
            listed.await.map(|(groups, _)| groups)
        });
    }
    join_all(listings).await
}

/// A group that has only transaction markers left has read everything, as in its lag.
pub async fn add(round: &Round<'_>, changes: &[Change], listings: Vec<Found<Groups>>, facts: &mut Facts) {
    let deleted = deleted(changes);
    let mut groups = Groups::from_iter(listings.into_iter().filter_map(|listed| facts.note(listed)).flatten());
    let topics = BTreeSet::from_iter(facts.topics.keys().map(String::as_str));
    for (name, _, progress) in &mut groups {
        if !deleted.contains(name.as_str()) {
            progress.retain_topics(&topics);
        }
    }
    let partitions = BTreeSet::from_iter(groups.iter().flat_map(|(.., progress)| progress.partitions()));
    if partitions.is_empty() {
        return;
    }
    let mut admin = round.admin.fork();
    let mut gaps = vec![];
    let limit = round.deadline.saturating_duration_since(Instant::now()) / 2;
    let lags = round.within("the lag of groups", read_ends(&mut admin, &partitions, limit, &mut gaps)).await;
    facts.gaps.extend(gaps);
    let mut lags = facts.note(lags);
    if let Some(lags) = &mut lags {
        for (.., progress) in &groups {
            lags.add(progress, false, &RecordTimes::default());
        }
        lags.fetch_planned(&mut admin, round.deadline.saturating_duration_since(Instant::now())).await;
    }
    for (name, reader, progress) in &groups {
        let known = progress.offsets().into_iter().filter_map(|(partition, offset)| Some((partition, offset?)));
        let offsets = known.collect();
        let lag = lags.as_ref().and_then(|lags| lags.total(progress, None).records);
        let group = IdleGroup { is_queue: matches!(progress, Progress::Share(_)), offsets, lag };
        for (partition, offset) in &group.offsets {
            let has_read_all = lags.as_ref().is_some_and(|lags| lags.of(progress, partition).records == Some(0));
            if let Some(topic) = facts.topics.get_mut(&partition.0).filter(|_| !has_read_all) {
                topic.readers.entry(name.clone()).or_default().insert(partition.1, *offset);
            }
        }
        if deleted.contains(name.as_str()) && reader.state.eq_ignore_ascii_case("empty") {
            facts.idle_groups.insert(name.clone(), group);
        }
    }
}

fn deleted(changes: &[Change]) -> BTreeSet<&str> {
    let names = changes.iter().filter_map(|change| match change {
        Change::DeleteGroup(name) => Some(name.as_str()),
        _ => None,
    });
    names.collect()
}
