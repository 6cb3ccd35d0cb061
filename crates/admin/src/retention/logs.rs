//! Asks the leaders about the logs that groups read. Each lookup is one request to each leader, and reads no records.

use std::collections::{BTreeMap, BTreeSet};

use vltava_client::admin::{ConfigResourceType, EARLIEST, EARLIEST_LOCAL, LATEST, LATEST_TIERED, Partition};
use vltava_client::{Admin, AdminError};

use super::{Log, Retention};
use crate::progress::Offsets;

const TOPICS_PER_REQUEST: usize = 200;

pub type Logs = BTreeMap<Partition, Log>;

/// Leaves out the topics whose configs the user may not describe.
pub async fn retentions(admin: &mut Admin, topics: &[String]) -> Result<BTreeMap<String, Retention>, AdminError> {
    let mut found = BTreeMap::new();
    for topics in topics.chunks(TOPICS_PER_REQUEST) {
        let resources = Vec::from_iter(topics.iter().map(|topic| (ConfigResourceType::Topic, topic.clone())));
        for topic in admin.describe_configs(None, &resources).await?.iter().filter(|topic| topic.error_code == 0) {
            found.insert(topic.resource_name.to_string(), Retention::of(&topic.configs));
        }
    }
    Ok(found)
}

/// The logs of the partitions in `leaders`, without those for which the leader returns an error.
pub async fn read(
    admin: &mut Admin,
    leaders: &BTreeMap<Partition, i32>,
    retentions: &BTreeMap<String, Retention>,
) -> Result<Logs, AdminError> {
    let at = |place: i64| Offsets::from_iter(leaders.keys().map(|partition| (partition.clone(), place)));
    let starts = offsets(admin, at(EARLIEST)).await?;
    let ends = offsets(admin, at(LATEST)).await?;
    let logs = starts.into_iter().filter_map(|(partition, start)| {
        let end = *ends.get(&partition)?;
        let retention = retentions.get(&partition.0).copied();
        Some((partition, Log { start, end, retention, ..Log::default() }))
    });
    let mut logs = Logs::from_iter(logs);
    add_sizes(admin, leaders, &mut logs).await?;
    Ok(logs)
}

/// Sets [`Log::old_end`] where a group is behind. `slowest` has the lowest committed offset of each partition.
pub async fn add_old_ends(
    admin: &mut Admin,
    slowest: &Offsets,
    now_ms: i64,
    logs: &mut Logs,
) -> Result<(), AdminError> {
    // Retention deletes only the uploaded records of a tiered topic. So groups that keep up cause no read of the store.
    let last_tiered = select(logs, |_, log| log.retention?.is_tiered.then_some(LATEST_TIERED));
    let last_tiered = offsets(admin, last_tiered).await?;
    let wanted = select(logs, |partition, log| {
        let end = last_tiered.get(partition).map_or(log.end, |last| last + 1);
        log.retention?.close_before_ms(now_ms).filter(|_| slowest.get(partition).is_some_and(|offset| *offset < end))
    });
    let first_recent = offsets(admin, wanted).await?;
    // If no record is recent, all are old, unless they have no timestamps.
    let first_dated = select(logs, |partition, _| (*first_recent.get(partition)? < 0).then_some(0));
    let first_dated = offsets(admin, first_dated).await?;
    for (partition, log) in logs {
        let are_all_old = first_dated.get(partition).is_some_and(|offset| *offset >= 0);
        log.old_end = if are_all_old { Some(log.end) } else { first_recent.get(partition).copied() };
    }
    Ok(())
}

/// The sizes stay unknown to a user who may not describe the cluster.
async fn add_sizes(admin: &mut Admin, leaders: &BTreeMap<Partition, i32>, logs: &mut Logs) -> Result<(), AdminError> {
    let limited = select(logs, |_, log| log.retention?.bytes);
    let tiered = select(logs, |_, log| log.retention.filter(|it| it.is_tiered)?.bytes.and(Some(EARLIEST_LOCAL)));
    let local_starts = offsets(admin, tiered).await?;
    for leader in BTreeSet::from_iter(limited.keys().filter_map(|partition| leaders.get(partition).copied())) {
        let directories = admin.describe_log_dirs(leader).await.unwrap_or_default();
        for topic in directories.iter().flat_map(|directory| &directory.topics) {
            for replica in topic.partitions.iter().filter(|replica| !replica.is_future_key) {
                let partition = (topic.name.to_string(), replica.partition_index);
                if let Some(log) = logs.get_mut(&partition).filter(|_| leaders.get(&partition) == Some(&leader)) {
                    let local_start = local_starts.get(&partition).copied().unwrap_or(log.start);
                    log.local_size = Some((replica.partition_size, log.end - local_start));
                }
            }
        }
    }
    Ok(())
}

fn select(logs: &Logs, value: impl Fn(&Partition, &Log) -> Option<i64>) -> Offsets {
    logs.iter().filter_map(|(partition, log)| Some((partition.clone(), value(partition, log)?))).collect()
}

async fn offsets(admin: &mut Admin, wanted: Offsets) -> Result<Offsets, AdminError> {
    let found = admin.list_offsets(&wanted).await?.into_iter();
    Ok(found.filter_map(|(partition, offset)| Some((partition, offset.ok()?))).collect())
}
