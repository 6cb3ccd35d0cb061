//! Restores another cluster's backup, or its tiered topics. The brokers copy the records. This starts them, waits, and
//! then asks for the groups and the settings.

mod scope;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context, bail};
use tokio::time::{Instant, sleep};
use vltava_client::Admin;

use crate::Monitor;
use crate::inventory::{Kind, SCHEMAS_TOPIC};
use crate::tiering::restore::{Options, PartitionReport, RestoreAdmin, State};
use scope::Scope;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
const UNFINISHED: &str = "the restore is not finished; run the command again to continue";

/// ACLs are last, because they may take the operator's rights away.
const LATE_SETTINGS: [Kind; 4] = [Kind::GroupConfigs, Kind::Quotas, Kind::Users, Kind::Acls];

pub struct Request {
    /// A pattern. `None` asks for the whole cluster.
    pub topics: Option<String>,
    /// The old cluster's id or directory.
    pub from: Option<String>,
    /// The time of the backup point, or a later one.
    pub at: Option<i64>,
    /// Ignores the backup, and takes the newest uploads of the tiered topics.
    pub is_tiered_only: bool,
    pub leave_behind: BTreeSet<Kind>,
    /// Chooses deleted topics instead of the others.
    pub deleted: Option<Deleted>,
    pub options: Options,
}

#[derive(Clone, Copy, Debug)]
pub struct Deleted {
    /// `None` for the newest of each name.
    pub generation: Option<u64>,
}

#[derive(Default)]
pub struct Restored {
    pub partitions: Vec<PartitionReport>,
    /// The number of positions that each group was given.
    pub groups: BTreeMap<String, usize>,
    /// The restore is complete only if there are none.
    pub problems: Vec<String>,
}

struct Run<'a> {
    admin: RestoreAdmin,
    scope: Scope,
    options: Options,
    monitor: &'a mut dyn Monitor,
    restored: Restored,
}

/// A second run continues the first.
pub async fn run(
    admin: Admin,
    request: Request,
    max_stall: Duration,
    monitor: &mut dyn Monitor,
) -> anyhow::Result<Restored> {
    let mut admin = RestoreAdmin::new(admin);
    let scope = Scope::choose(&mut admin, &request, monitor).await?;
    let mut run = Run { admin, scope, options: request.options, monitor, restored: Restored::default() };
    run.restored.problems.extend(run.scope.refusal.take());
    // The defaults decide what retention deletes of the restored topics.
    run.settings(Kind::ClusterConfigs).await?;
    let begun = run.begin_topics().await?;
    if !begun.is_empty() {
        if !run.options.is_dry_run {
            let waited = wait(&mut run.admin, &begun, max_stall, run.monitor).await;
            run.restored.partitions = waited.context(UNFINISHED)?;
        }
        run.restored.problems.extend(damage(&run.restored.partitions));
        run.groups(&begun).await;
    }
    for kind in LATE_SETTINGS {
        run.settings(kind).await?;
    }
    Ok(run.restored)
}

impl Run<'_> {
    /// Returns the topics whose restores have begun.
    async fn begin_topics(&mut self) -> anyhow::Result<Vec<String>> {
        let (Scope { source, point, is_from_backup, topics, .. }, mut begun) = (&self.scope, vec![]);
        for topic in topics {
            let plan = if *is_from_backup || topic == SCHEMAS_TOPIC {
                self.admin.begin_from_backup((source, point), topic, self.options.clone()).await
            } else {
                self.admin.begin(source, topic, self.options.clone()).await
            };
            match plan {
                Ok(plan) => {
                    for warning in plan.warnings {
                        self.monitor.notice(format!("warning: topic {topic}: {warning}"))?;
                    }
                    self.restored.partitions.extend(plan.partitions);
                    begun.push(topic.clone());
                }
                Err(failure) if failure.is_retriable => bail!("topic {topic}: {failure}\n{UNFINISHED}"),
                // No record may come back without its schema.
                Err(failure) if topic == SCHEMAS_TOPIC => bail!("topic {topic}: {failure}"),
                Err(failure) => self.restored.problems.push(format!("topic {topic}: {failure}")),
            }
        }
        Ok(begun)
    }

    async fn groups(&mut self, topics: &[String]) {
        let (Scope { source, point, is_from_backup, .. }, Restored { groups, problems, .. }) =
            (&self.scope, &mut self.restored);
        let report = if *is_from_backup {
            self.admin.groups_of_backup((source, point), topics, self.options.is_dry_run).await
        } else {
            self.admin.groups(source, topics, self.options.is_dry_run).await
        };
        match report {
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
    }

    async fn settings(&mut self, kind: Kind) -> anyhow::Result<()> {
        let Scope { source, point, has_settings: true, .. } = &self.scope else { return Ok(()) };
        let is_dry_run = self.options.is_dry_run;
        let report = self.admin.settings((source, point), kind, is_dry_run).await;
        let report = report.with_context(|| format!("cannot restore the {kind}")).context(UNFINISHED)?;
        if report.restored + report.kept > 0 && report.problems.is_empty() {
            let verb = if is_dry_run { "to restore" } else { "restored" };
            self.monitor.notice(format!("{kind}: {} {verb}, {} already set here", report.restored, report.kept))?;
        }
        for difference in &report.differences {
            self.monitor.notice(format!("warning: {kind}: {}", difference.escape_debug()))?;
        }
        if report.is_ignored {
            self.monitor
                .notice("warning: this cluster has no authorizer.class.name, so the ACLs have no effect".to_owned())?;
        }
        self.restored.problems.extend(report.problems.iter().map(|problem| format!("{kind}: {problem}")));
        Ok(())
    }
}

/// ISO 8601 in UTC. `None` if the time is not known.
pub fn time(timestamp_ms: i64) -> Option<String> {
    jiff::Timestamp::from_millisecond(timestamp_ms).ok().filter(|_| timestamp_ms >= 0).map(|time| format!("{time:.3}"))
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
