//! Creates, configures and deletes queues (share groups). [`crate::reset`] resets them.

pub mod redrive;
mod settings;

use std::collections::BTreeMap;

use anyhow::{bail, ensure};
use vltava_client::admin::{ShareOffsets, ShareProblem};
use vltava_client::{Admin, AdminError, ApiError};
use vltava_protocol::messages::ShareGroupDescribeRequest;
use vltava_types::ErrorCode;

use crate::failures::{cannot, some_of};
use crate::place::Place;
use crate::probe::Probe;
use crate::progress::OffsetKind;
use crate::reset::{self, Target};
use crate::{Notices, lookup};
pub use settings::{Settings, settings};

pub(crate) const SHARE_GROUP_DESCRIBE_VERSION: i16 = 1;

/// Fails unless the share group exists.
pub async fn offsets(admin: &mut Admin, name: &str) -> anyhow::Result<ShareOffsets> {
    let what = || cannot(format!("describe {name}"));
    admin.describe_share_group(name).await.map_err(what())?;
    admin.share_offsets(name).await.map_err(what())
}

/// Each reason why records in their back-off keep new ones from being delivered, with the partitions that it stops.
#[must_use]
pub fn stopped(offsets: &ShareOffsets) -> Vec<String> {
    let mut partitions: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for ((topic, index), partition) in &offsets.partitions {
        if let Some(ShareProblem::StoppedByBackoff(problem)) = partition.details.as_ref().and_then(ShareProblem::of) {
            partitions.entry(problem).or_default().push(format!("{topic}-{index}"));
        }
    }
    partitions
        .into_iter()
        .map(|(problem, names)| format!("takes no new records of {}: {problem}", some_of(names)))
        .collect()
}

/// The last step creates the group, so an attempt that has failed can be repeated.
pub async fn create(
    admin: &mut Admin,
    name: &str,
    topics: &[String],
    from: Place,
    settings: Settings,
    notices: &mut dyn Notices,
) -> anyhow::Result<()> {
    ensure!(!topics.is_empty(), "a queue needs at least one topic");
    let groups = Probe::new(admin, "list groups").await?.watch(admin.list_groups(&[], &[])).await?;
    match groups.iter().find(|group| group.group_id.as_str() == name).map(|group| group.group_type.as_str()) {
        Some("share") => {
            bail!("queue {name} exists; change it with `vltava queues configure` or `vltava queues reset`")
        }
        Some(kind) => bail!("{name} is the id of a {kind} group; choose another name"),
        None => {}
    }
    check_support(admin).await.map_err(cannot(format!("create {name}")))?;
    let partitions = lookup::partitions(admin, topics).await?;
    let plan = reset::plan_partitions(admin, name, partitions, Target::Place(from), &BTreeMap::new(), notices).await?;
    let settings = settings.for_new_queue(name, from);
    settings.warn_of_inherited(admin, name, notices).await?;
    settings.apply(admin, name, topics, notices).await?;
    reset::apply(admin, name, OffsetKind::Share, &reset::new_offsets(&plan)).await
}

/// A broker without queues would call the requests for their configs malformed. Later requests report other failures.
async fn check_support(admin: &mut Admin) -> Result<(), AdminError> {
    let limit = admin.time_left();
    let request = ShareGroupDescribeRequest::default();
    match tokio::time::timeout(limit, admin.client().call_any(SHARE_GROUP_DESCRIBE_VERSION, &request)).await {
        Ok(Err(error)) if error.is_unsupported() => Err(error.into()),
        _ => Ok(()),
    }
}

pub async fn configure(
    admin: &mut Admin,
    name: &str,
    settings: Settings,
    notices: &mut dyn Notices,
) -> anyhow::Result<()> {
    let topics = offsets(admin, name).await?.topics();
    settings.apply(admin, name, &topics, notices).await
}

/// Its topics, dead letters and settings stay.
pub async fn delete(admin: &mut Admin, name: &str, notices: &mut dyn Notices) -> Result<(), AdminError> {
    // DeleteGroups would delete a consumer group just as well.
    admin.describe_share_group(name).await?;
    let deleted = admin.delete_group(name).await;
    // The response has no message that could name this cause.
    if matches!(deleted, Err(AdminError::Api(ApiError { code: ErrorCode::NonEmptyGroup, .. })))
        && let Ok(progress) = OffsetKind::Share.read(admin, name).await
        && let Some(warning) = progress.pending_warning(name, |_| true)
    {
        // The deletion's own error is the one to return.
        let _ = notices.notice(warning);
    }
    deleted
}

#[cfg(test)]
mod tests {
    use vltava_client::admin::{ShareDetails, SharePartition};
    use vltava_protocol::make;

    use super::*;

    #[test]
    fn each_problem_is_reported_as_one_kind() {
        let mut offsets = ShareOffsets::default();
        let cases =
            [(2, 0, Some("full")), (3, 9, Some("full")), (0, 9, Some("late")), (0, 0, Some("old")), (4, 9, None)];
        for (index, (pending_dead_letters, delayed, problem)) in (0..).zip(cases) {
            let details = make!(ShareDetails { pending_dead_letters, delayed, problem: problem.map(str::to_owned) });
            offsets.partitions.insert(("jobs".to_owned(), index), make!(SharePartition { details: Some(details) }));
        }
        assert_eq!(offsets.problems(), BTreeMap::from([("full".to_owned(), 5)]));
        assert_eq!(stopped(&offsets), ["takes no new records of jobs-2: late"]);
    }
}
