//! Restores a backup, or tiered topics. The brokers copy the records. This starts them, waits, and
//! then asks for the groups and the settings.

mod schemas;
mod scope;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use tokio::time::{Instant, sleep};
use vltava_client::Admin;

use crate::Monitor;
use crate::inventory::{Kind, SCHEMAS_TOPIC};
use crate::tiering::Failure;
use crate::tiering::restore::{GroupsReport, Options, PartitionReport, Plan, Point, PointList, RestoreAdmin, State};
use schemas::Saved;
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
    /// Nothing that was written after this time is restored.
    pub at: Option<i64>,
    /// Ignores the backup, and takes the newest uploads of the tiered topics.
    pub is_tiered_only: bool,
    pub leave_behind: BTreeSet<Kind>,
    /// Chooses deleted topics instead of the others.
    pub deleted: Option<Deleted>,
    /// Restores a topic although its retention deletes some of the records at once.
    pub allows_destructive: bool,
    pub options: Options,
}

/// What only a restore of single topics takes.
#[derive(Default)]
#[non_exhaustive]
pub struct Extras {
    /// Another name for the one restored topic. Its groups get no positions.
    pub target: Option<String>,
    /// This cluster's registry, which gets back the topics' permanently deleted schemas.
    pub registry: Option<vltava_schema_client::Client>,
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
    run_with(admin, request, Extras::default(), max_stall, monitor).await
}

/// The last backup points up to `at`, of the directory `from` or else of the only one with a backup.
pub async fn points(admin: Admin, from: Option<&str>, at: Option<i64>) -> anyhow::Result<PointList> {
    let mut admin = RestoreAdmin::new(admin);
    let source = scope::source_of_points(&mut admin, from).await?;
    Ok(admin.points(&source, at).await?)
}

/// [`run`] with [`Extras`].
pub async fn run_with(
    admin: Admin,
    request: Request,
    extras: Extras,
    max_stall: Duration,
    monitor: &mut dyn Monitor,
) -> anyhow::Result<Restored> {
    let mut admin = RestoreAdmin::new(admin);
    let scope = Scope::choose(&mut admin, &request, extras.target, monitor).await?;
    let mut run = Run { admin, scope, options: request.options, monitor, restored: Restored::default() };
    run.restored.problems.extend(run.scope.refusal.take());
    if !request.allows_destructive && !run.options.is_dry_run {
        run.check_retention().await?;
    }
    // The defaults decide what retention deletes of the restored topics.
    run.settings(Kind::ClusterConfigs).await?;
    let begun = run.begin_topics().await?;
    let is_returning = begun.iter().any(|topic| topic == SCHEMAS_TOPIC);
    let registry = extras.registry.as_ref();
    let are_optional = request.leave_behind.contains(&Kind::Schemas);
    if run.scope.is_own && !is_returning {
        run.import_schemas(registry, &begun, are_optional).await?;
    }
    if !begun.is_empty() {
        if !run.options.is_dry_run {
            let waited = wait(&mut run.admin, &begun, max_stall, run.monitor).await;
            run.restored.partitions = waited.context(UNFINISHED)?;
        }
        // A registry that returns only now has nothing to compare with until then. Another cluster's lacks only what earlier
        // points have.
        let Point { time, registry_time, .. } = run.scope.point;
        let may_lack_schemas = registry_time.is_some_and(|restored| run.scope.is_own || time < restored);
        if is_returning && (request.deleted.is_some() || (may_lack_schemas && request.topics.is_some())) {
            if registry_time.is_some() || !run.options.is_dry_run {
                run.import_schemas(registry, &begun, are_optional).await?;
            } else {
                run.monitor
                    .notice("the registry returns first, and then any deleted schemas of these topics".to_owned())?;
            }
        }
        run.restored.problems.extend(damage(&run.restored.partitions));
        if run.scope.is_own || request.deleted.is_some() {
            run.summarize()?;
        }
        if run.scope.target.is_none() {
            run.groups(&begun).await;
        }
    }
    for kind in LATE_SETTINGS {
        run.settings(kind).await?;
    }
    Ok(run.restored)
}

impl Run<'_> {
    /// For the topics whose restores have begun. A failure is a problem, unless the schemas `are_optional`.
    async fn import_schemas(
        &mut self,
        registry: Option<&vltava_schema_client::Client>,
        begun: &[String],
        are_optional: bool,
    ) -> anyhow::Result<()> {
        let scope = &self.scope;
        let mut by_point = BTreeMap::<i64, BTreeSet<String>>::new();
        for topic in scope.topics.iter().filter(|topic| *topic != SCHEMAS_TOPIC) {
            if begun.contains(scope.target.as_ref().unwrap_or(topic)) {
                by_point.entry(scope.point_of(topic).time).or_default().insert(topic.clone());
                by_point.entry(scope.schemas_until.get(topic).copied().unwrap_or(0)).or_default();
            }
        }
        by_point.retain(|time, _| *time > 0);
        let is_dry_run = self.options.is_dry_run;
        let restored = async {
            let saved = Saved::read((&mut self.admin, &scope.source), &by_point, !scope.deleted.is_empty()).await?;
            saved.restore(registry, is_dry_run).await
        };
        match restored.await {
            Ok(outcome) => {
                let has_tiered = registry.is_some() && scope.deleted.keys().any(|topic| scope.source.topics.contains_key(topic));
                outcome.describe(is_dry_run, has_tiered).into_iter().try_for_each(|line| self.monitor.notice(line))?;
            }
            Err(error) if are_optional => self.monitor.notice(format!("warning: cannot restore deleted schemas: {error:#}"))?,
            Err(error) => self.restored.problems.push(format!(
                "cannot restore deleted schemas: {error:#}; correct that and run the command again, or add --leave-behind \
                 schemas"
            )),
        }
        Ok(())
    }

    /// Says how much of each topic returns.
    fn summarize(&mut self) -> anyhow::Result<()> {
        let mut topics: BTreeMap<&str, (i64, i64)> = BTreeMap::new();
        for it in self.restored.partitions.iter().filter(|it| it.topic != SCHEMAS_TOPIC) {
            let (count, newest) = topics.entry(&it.topic).or_insert((0, -1));
            *count += it.end_offset - it.start_offset - it.missing.iter().map(|(start, end)| end - start).sum::<i64>();
            *newest = it.max_timestamp.max(*newest);
        }
        for (topic, (count, newest)) in topics {
            let until = time(newest).map(|time| format!(", up to {time}")).unwrap_or_default();
            self.monitor.notice(format!("topic {topic}: {count} record(s) by their offsets{until}"))?;
        }
        Ok(())
    }

    /// Fails if retention would delete restored records at once. Changes nothing.
    ///
    /// A topic keeps the source's retention, so the cluster configs that are restored later make no difference.
    async fn check_retention(&mut self) -> anyhow::Result<()> {
        let mut losses = vec![];
        for topic in &self.scope.topics {
            let options = Options { is_dry_run: true, ..self.options.clone() };
            match begin(&mut self.admin, &self.scope, topic, options).await {
                Ok(plan) => {
                    let expired = plan.warnings.iter().filter(|warning| warning.contains(Plan::EXPIRED));
                    losses.extend(expired.map(|warning| format!("topic {topic}: {warning}")));
                }
                Err(failure) if failure.is_retriable => bail!("topic {topic}: {failure}\n{UNFINISHED}"),
                // The restore itself reports it.
                Err(_) => {}
            }
        }
        ensure!(
            losses.is_empty(),
            "{}\nnothing was changed; to restore without those records, add --allow-destructive",
            losses.join("\n")
        );
        Ok(())
    }

    /// Returns the new names of the topics whose restores have begun.
    async fn begin_topics(&mut self) -> anyhow::Result<Vec<String>> {
        let mut begun = vec![];
        for topic in &self.scope.topics {
            let target = self.scope.target_of(topic);
            match begin(&mut self.admin, &self.scope, topic, self.options.clone()).await {
                Ok(plan) => {
                    for warning in plan.warnings {
                        self.monitor.notice(format!("warning: topic {topic}: {warning}"))?;
                    }
                    self.restored.partitions.extend(plan.partitions);
                    begun.push(target.to_owned());
                }
                Err(failure) if failure.is_retriable => bail!("topic {topic}: {failure}\n{UNFINISHED}"),
                // No record may come back without its schema.
                Err(failure) if topic == SCHEMAS_TOPIC => bail!("topic {topic}: {failure}"),
                Err(failure) => self.restored.problems.push(format!("topic {target}: {failure}")),
            }
        }
        Ok(begun)
    }

    async fn groups(&mut self, topics: &[String]) {
        let mut by_point: BTreeMap<Option<i64>, (Point, Vec<String>)> = BTreeMap::new();
        for topic in topics.iter().filter(|topic| *topic != SCHEMAS_TOPIC) {
            let point = self.scope.point_of(topic);
            let time = self.scope.is_in_backup(topic).then_some(point.time);
            let (shared, topics) = by_point.entry(time).or_insert_with(|| (point.clone(), vec![]));
            shared.topics.extend(point.topics.get(topic).map(|id| (topic.clone(), id.clone())));
            topics.push(topic.clone());
        }
        for (time, (point, topics)) in by_point {
            let source = &self.scope.source;
            let is_dry_run = self.options.is_dry_run;
            let report = match time {
                Some(_) => self.admin.groups_of_backup((source, &point), &topics, is_dry_run).await,
                None => self.admin.groups(source, &topics, is_dry_run).await,
            };
            self.on_groups(report);
        }
    }

    fn on_groups(&mut self, report: Result<GroupsReport, Failure>) {
        let Restored { groups, problems, .. } = &mut self.restored;
        match report {
            Ok(report) => {
                problems.extend(report.problems.iter().map(|problem| format!("groups: {problem}")));
                for (group, result) in report.groups {
                    match result {
                        Ok(count) => *groups.entry(group).or_default() += count,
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

async fn begin(admin: &mut RestoreAdmin, scope: &Scope, topic: &str, options: Options) -> Result<Plan, Failure> {
    let Scope { source, point, deleted, .. } = scope;
    let saved = (source, scope.point_of(topic));
    let target = scope.target_of(topic);
    match scope.is_in_backup(topic) {
        _ if topic == SCHEMAS_TOPIC => admin.begin_from_backup((source, point), topic, options).await,
        true if target == topic && deleted.is_empty() => admin.begin_from_backup(saved, topic, options).await,
        true => admin.begin_as(saved, (topic, target), !deleted.is_empty(), options).await,
        false => admin.begin(source, topic, options).await,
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
        let mut copying = vec![];
        let mut left = 0;
        let mut leaderless = None;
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
