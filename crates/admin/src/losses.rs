//! Lists the partitions and offsets that an unclean election, an abort or one of Kafka's tools is about to put at risk.
//! Other changes have a [forecast](crate::forecast).
//!
//! The command goes on even if they cannot be listed, and reports what does not exist or is not allowed itself.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use tokio::time::timeout;
use vltava_client::admin::{EARLIEST, LATEST, Partition};
use vltava_client::{Admin, AdminError};

use crate::Notices;
use crate::lookup::{partitions_of, topic_name};
use crate::moves::name;
use crate::reports::{REPORTS, Report, Request};
use crate::rpc::Channel;

/// How long the lookup may delay the command.
const TIMEOUT: Duration = Duration::from_secs(3);

const MAX_LINES: usize = 100;

type Lines = Result<Vec<String>, AdminError>;

/// Names the offsets of the topics' partitions that have any. `action` completes a line such as `deleting orders-0`.
pub async fn of_topics(admin: &mut Admin, topics: &[String], action: &str, out: &mut impl Notices) -> io::Result<()> {
    let lines = offset_ranges(admin.fork(), topics, action, |_| Some(i64::MAX));
    announce(admin, lines, out).await
}

/// Names the offsets that DeleteRecords removes. A negative one stands for the high watermark.
pub async fn of_deletion(admin: &mut Admin, ends: &BTreeMap<Partition, i64>, out: &mut impl Notices) -> io::Result<()> {
    let mut topics = Vec::from_iter(ends.keys().map(|(topic, _)| topic.clone()));
    topics.dedup();
    let end = |partition: &Partition| ends.get(partition).map(|end| if *end < 0 { i64::MAX } else { *end });
    let lines = offset_ranges(admin.fork(), &topics, "deleting", end);
    announce(admin, lines, out).await
}

/// Names where the running replicas' logs end, for the partitions in `scope` that have no leader. `None` stands for all.
pub async fn of_unclean_election(
    admin: &mut Admin,
    scope: Option<&[Partition]>,
    out: &mut impl Notices,
) -> io::Result<()> {
    let lines = log_ends(admin.fork(), scope);
    announce(admin, lines, out).await
}

/// Names where a producer's open transaction begins in each of its partitions.
pub async fn of_abort(
    admin: &mut Admin,
    producer_id: i64,
    partitions: &[Partition],
    out: &mut impl Notices,
) -> io::Result<()> {
    let mut asking = admin.fork();
    let lines = async move {
        let described = asking.describe_producers(partitions).await?;
        let lines = described.into_iter().filter_map(|(partition, producers)| {
            let start = producers.ok()?.iter().find(|it| it.producer_id == producer_id)?.current_txn_start_offset;
            (start >= 0)
                .then(|| format!("discarding the transaction's records in {}: from offset {start}", name(&partition)))
        });
        Ok(lines.collect())
    };
    announce(admin, lines, out).await
}

async fn announce(admin: &mut Admin, lines: impl Future<Output = Lines>, out: &mut impl Notices) -> io::Result<()> {
    let lines = match timeout(TIMEOUT.min(admin.time_left() / 2), Box::pin(lines)).await {
        Ok(Ok(lines)) => lines,
        Ok(Err(error)) => vec![format!("warning: cannot list the records at risk: {error}")],
        Err(_) => vec!["warning: cannot list the records at risk in time".to_owned()],
    };
    let more = lines.len().checked_sub(MAX_LINES).filter(|more| *more > 0);
    let more = more.map(|count| format!("and {count} more partitions"));
    lines.into_iter().take(MAX_LINES).chain(more).try_for_each(|line| out.notice(line))
}

/// `end` returns the offset below which a partition is affected, if it is.
async fn offset_ranges(
    mut admin: Admin,
    topics: &[String],
    action: &str,
    end: impl Fn(&Partition) -> Option<i64>,
) -> Lines {
    let mut partitions = if topics.is_empty() { [].into() } else { partitions_of(&admin.topics(Some(topics)).await?) };
    partitions.retain(|partition, _| end(partition).is_some());
    let online = || partitions.iter().filter(|(_, has_leader)| **has_leader).map(|(partition, _)| partition.clone());
    let at = |place: i64| BTreeMap::from_iter(online().map(|partition| (partition, place)));
    let starts = admin.list_offsets(&at(EARLIEST)).await?;
    let ends = admin.list_offsets(&at(LATEST)).await?;
    let lines = partitions.keys().filter_map(|partition| {
        let (Some(Ok(first)), Some(Ok(next))) = (starts.get(partition), ends.get(partition)) else {
            return Some(format!("{action} {}: its offsets are not available", name(partition)));
        };
        let last = end(partition)?.min(*next) - 1;
        (*first <= last).then(|| format!("{action} {}: offsets {first} to {last}", name(partition)))
    });
    Ok(lines.collect())
}

async fn log_ends(mut admin: Admin, scope: Option<&[Partition]>) -> Lines {
    let topics = admin.topics(None).await?;
    let mut channel = Channel::new(admin, REPORTS);
    // Kafka and older releases have no such reports.
    let reports = channel.call_all::<Report>(&Request { voter: None }, TIMEOUT / 3).await.unwrap_or_default().0;
    let known: BTreeMap<(i32, &Partition), i64> = reports
        .iter()
        .flat_map(|report| report.log_ends.iter().map(|(partition, end)| ((report.node_id, partition), *end)))
        .collect();
    let partitions = topics.iter().flat_map(|topic| topic.partitions.iter().map(move |it| (topic_name(topic), it)));
    let lines = partitions.filter(|(_, state)| state.leader_id < 0).filter_map(|(topic, state)| {
        let partition = (topic.to_owned(), state.partition_index);
        let end_of = |id: &i32| known.get(&(*id, &partition));
        let mut replicas = state.replica_nodes.clone();
        replicas.sort_by_key(|id| end_of(id).is_none());
        let ends = replicas.iter().map(|id| match end_of(id) {
            Some(end) => format!("at offset {end} on broker {id}"),
            None => format!("at an unknown offset on broker {id}"),
        });
        let ends = Vec::from_iter(ends).join(", ");
        let line = format!("{} may lose the records beyond the elected log. The logs end {ends}", name(&partition));
        scope.is_none_or(|scope| scope.contains(&partition)).then_some(line)
    });
    Ok(lines.collect())
}
