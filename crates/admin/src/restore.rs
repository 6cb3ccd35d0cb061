//! Restores another cluster's tiered topics. The brokers copy the records; this starts them, waits, and then asks for
//! the groups.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use tokio::time::{Instant, sleep};
use vltava_client::Admin;

use crate::Monitor;
use crate::mirrors::TopicPattern;
use crate::tiering::restore::{Options, PartitionReport, RestoreAdmin, Source, State};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
const UNFINISHED: &str = "the restore is not finished; run the command again to continue";

pub struct Restored {
    pub partitions: Vec<PartitionReport>,
    /// The number of positions that each group was given.
    pub groups: BTreeMap<String, usize>,
    /// The restore is complete only if there are none.
    pub problems: Vec<String>,
}

/// `from` is the old cluster's id or directory. A second run continues the first.
pub async fn run(
    admin: Admin,
    pattern: &TopicPattern,
    from: Option<&str>,
    options: Options,
    max_stall: Duration,
    monitor: &mut dyn Monitor,
) -> anyhow::Result<Restored> {
    let mut admin = RestoreAdmin::new(admin);
    let sources = match options.deleted {
        Some(deleted) => admin.deleted_sources(deleted.generation).await?,
        None => admin.sources().await?,
    };
    ensure!(options.deleted.is_none() || !sources.is_empty(), "the object store holds no such deleted topic");
    let source = choose_source(sources, from)?;
    if let Some(unmatched) = pattern.unmatched(source.topics.keys()) {
        bail!("no topic in {} matches {unmatched}; `vltava restore --dry-run` shows all", source.directory);
    }
    ensure!(source.topics.keys().any(|topic| pattern.matches(topic)), "--topics names no topic");
    monitor.notice(format!("source: {}", describe(&source)))?;
    let (mut begun, mut partitions, mut problems) = (vec![], vec![], vec![]);
    for topic in source.topics.keys().filter(|topic| pattern.matches(topic)) {
        match admin.begin(&source, topic, options.clone()).await {
            Ok(plan) => {
                plan.warnings
                    .iter()
                    .try_for_each(|warning| monitor.notice(format!("warning: topic {topic}: {warning}")))?;
                partitions.extend(plan.partitions);
                begun.push(topic.clone());
            }
            Err(failure) if failure.is_retriable => bail!("topic {topic}: {failure}\n{UNFINISHED}"),
            Err(failure) => problems.push(format!("topic {topic}: {failure}")),
        }
    }
    let mut groups = BTreeMap::new();
    if begun.is_empty() {
        return Ok(Restored { partitions, groups, problems });
    }
    if !options.is_dry_run {
        partitions = wait(&mut admin, &begun, max_stall, monitor).await.context(UNFINISHED)?;
    }
    problems.extend(damage(&partitions));
    match admin.groups(&source, &begun, options.is_dry_run).await {
        Ok(report) => {
            problems.extend(report.problems.iter().map(|problem| format!("groups: {problem}")));
            for (group, result) in report.groups {
                match result {
                    Ok(count) => _ = groups.insert(group, count),
                    Err(failure) => problems.push(format!("group {}: {failure}", group.escape_debug())),
                }
            }
        }
        Err(failure) => problems.push(format!("groups: {failure}\n{UNFINISHED}")),
    }
    Ok(Restored { partitions, groups, problems })
}

/// ISO 8601 in UTC. `None` if the time is not known.
pub fn time(timestamp_ms: i64) -> Option<String> {
    jiff::Timestamp::from_millisecond(timestamp_ms).ok().filter(|_| timestamp_ms >= 0).map(|time| format!("{time:.3}"))
}

fn choose_source(mut sources: Vec<Source>, from: Option<&str>) -> anyhow::Result<Source> {
    ensure!(
        !sources.is_empty(),
        "the object store holds no topic of another cluster; vltava.remote.storage.url must be the old cluster's"
    );
    sources.sort_by_key(|source| source.created_at);
    let all = Vec::from_iter(sources.iter().map(describe)).join("\n  ");
    sources.retain(|source| from.is_none_or(|name| source.directory == name || source.cluster_id.as_deref() == from));
    ensure!(sources.len() == 1, "--from must name one of these directories:\n  {all}");
    Ok(sources.remove(0))
}

fn describe(source: &Source) -> String {
    let created = source.created_at.and_then(time);
    let [id, created] = [&source.cluster_id, &created].map(|text| text.as_deref().unwrap_or("unknown"));
    format!("{} (cluster id {id}, created {created}, {} topic(s))", source.directory, source.topics.len())
}

/// Gives up if nothing is copied for `max_stall` and there is a reason. A throttled copy has none.
async fn wait(
    admin: &mut RestoreAdmin,
    topics: &[String],
    max_stall: Duration,
    monitor: &mut dyn Monitor,
) -> anyhow::Result<Vec<PartitionReport>> {
    let mut last = (0, Instant::now());
    loop {
        let partitions = admin.progress(topics).await?;
        let (mut copying, mut left, mut leaderless) = (vec![], 0, None);
        for report in &partitions {
            if let State::Copying { offsets_left, has_leader } = report.state {
                copying.push(report);
                left += offsets_left.unsigned_abs();
                leaderless = leaderless.or((!has_leader).then_some(report));
            }
        }
        // A stopped partition has nothing left either, but was not restored.
        if !copying.is_empty() || damage(&partitions).is_none() {
            monitor.left(left)?;
        }
        if copying.is_empty() {
            monitor.finish()?;
            return Ok(partitions);
        }
        if left != last.0 {
            last = (left, Instant::now());
        } else if max_stall < last.1.elapsed() {
            let leaderless = leaderless.map(|report| format!("{}-{} has no leader", report.topic, report.partition));
            if let Some(obstacle) = admin.obstacle(&copying).await?.or(leaderless) {
                bail!(obstacle);
            }
            last.1 = Instant::now();
        }
        sleep(POLL_INTERVAL).await;
    }
}

fn damage(partitions: &[PartitionReport]) -> Option<String> {
    let stopped = partitions.iter().filter(|it| matches!(it.state, State::Stopped(_))).count();
    if stopped > 0 {
        return Some(format!(
            "{stopped} partition(s) stopped and serve no client; put the objects back and run the command again, or add \
             --skip-damaged"
        ));
    }
    let incomplete = partitions.iter().filter(|it| !it.missing.is_empty()).count();
    (incomplete > 0).then(|| format!("{incomplete} partition(s) lack records whose objects are missing or corrupt"))
}
