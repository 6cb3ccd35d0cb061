//! Decides whether a mirror's topics, and the state that it carries with them, equal those of its source.

use std::collections::BTreeMap;
use std::time::Duration;

use vltava_client::admin::Partition;

use super::messages::{CopiedOffsets, Survey};
use super::omissions::Omission;
use super::status::{MirrorStatus, PartitionStatus, State, Verification};
use super::{Failure, MirrorAdmin, TopicPattern, omissions};
use crate::inventory::{Carriage, Carrier, Kind};

/// Longer than a broker's timeout for the source, so that its error is shown.
const MIN_STALL: Duration = Duration::from_secs(30);

#[derive(Debug)]
pub struct Comparison {
    pub partitions: BTreeMap<Partition, Compared>,
    /// Why the copy does not count as equal.
    pub failure: Option<String>,
    /// The records and the state that were left out, which is no failure.
    pub omissions: Vec<String>,
}

#[derive(Debug)]
pub struct Compared {
    pub found: Verification,
    /// `None` if both sides are equal.
    pub problem: Option<String>,
}

/// Compares the topics that match `pattern`. Calls `on_progress` with the number of partitions that are left.
pub async fn compare(
    admin: &mut MirrorAdmin,
    pattern: &str,
    max_stall: Duration,
    mut on_progress: impl FnMut(usize),
) -> Result<Comparison, Failure> {
    let results = admin.verify(pattern, max_stall.max(MIN_STALL), &mut on_progress).await?;
    let status = admin.status().await?;
    let mut comparison = judge(results, status.clone(), pattern == TopicPattern::ALL);
    if status.is_paused {
        comparison.omissions.push("the mirror is paused, so only records were compared".to_owned());
    } else if comparison.failure.is_none() {
        let topics = comparison.partitions.keys().map(|(topic, _)| topic.clone()).collect();
        let found = async { Ok::<_, Failure>((admin.inventory(pattern).await?, admin.compare_groups(&topics).await?)) };
        match found.await {
            Ok((survey, groups)) => comparison.add_state(&status, survey, groups),
            Err(failure) => comparison.failure = Some(format!("only records were compared: {failure}")),
        }
    }
    Ok(comparison)
}

impl Comparison {
    /// A difference fails if the mirror is meant to carry its kind.
    fn add_state(&mut self, status: &MirrorStatus, survey: Survey, groups: CopiedOffsets) {
        let is_expected = |kind: Kind| match kind.carriage(Carrier::Mirror) {
            _ if status.leaves_behind.contains(&kind) => false,
            Carriage::Carried => true,
            Carriage::OnRequest(_) => {
                if kind == Kind::Acls {
                    status.copies_acls
                } else {
                    status.copies_quotas
                }
            }
            Carriage::Left(_) | Carriage::Replaced(_) => false,
        };
        let all = survey.omissions.iter().chain(&groups.omissions);
        let (different, named): (Vec<&Omission>, Vec<_>) = all.partition(|it| it.is_noticed && is_expected(it.kind));
        let mut failures = omissions::describe(different);
        failures.extend(groups.refusals);
        self.failure = (!failures.is_empty()).then(|| failures.join("\n"));
        self.omissions.extend(omissions::describe(named));
        self.omissions.extend(survey.warnings.into_iter().chain(groups.warnings));
    }
}

fn judge(results: BTreeMap<Partition, Verification>, status: MirrorStatus, is_whole_mirror: bool) -> Comparison {
    let stopped = status.partitions.iter().filter(|partition| partition.state == State::Stopped);
    let stops: BTreeMap<_, _> = stopped.filter_map(|it| Some((it.key(), it.reason.as_ref()?))).collect();
    let unstable: i64 = results.values().map(|found| found.unstable_offsets).sum();
    let behind: i64 = status.partitions.iter().filter_map(PartitionStatus::lag_records).sum();
    let mut partitions = BTreeMap::new();
    for (partition, found) in results {
        let stop = stops.get(&partition).map(|reason| format!("stopped: {reason}"));
        let is_blocked = found.start_offset == found.end_offset && found.unstable_offsets > 0;
        let error = found.error.as_deref().or(is_blocked.then_some("all its records are behind an open transaction"));
        let problem = found.difference.clone().or(stop).or(error.map(|error| format!("not compared: {error}")));
        partitions.insert(partition, Compared { found, problem });
    }
    let failure = match partitions.values().filter(|compared| compared.problem.is_some()).count() {
        0 => (is_whole_mirror && !status.problems.is_empty()).then(|| Vec::from_iter(status.problems).join("\n")),
        count => Some(format!("{count} partition(s) differ or were not compared")),
    };
    let omissions = [
        (unstable > 0).then(|| format!("{unstable} record(s) behind open transactions were not compared")),
        (behind > 0).then(|| format!("the mirror has yet to copy {behind} record(s), which were not compared")),
    ];
    Comparison { partitions, failure, omissions: omissions.into_iter().flatten().collect() }
}
