//! Decides what a restore takes, and names what it leaves behind.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{bail, ensure};

use super::{Request, time};
use crate::Monitor;
use crate::failures::some_of;
use crate::inventory::{Carrier, Kind, LeftBehind, REDRIVE_SUFFIX, SCHEMAS_TOPIC};
use crate::mirrors::TopicPattern;
use crate::tiering::restore::{DeletedTopic, Point, RestoreAdmin, Schemas, Source};

/// Of the earlier deleted topics of one name, so many are named.
const MAX_PREDECESSORS: usize = 5;

pub struct Scope {
    pub source: Source,
    /// Whether the source is this cluster's own directory.
    pub is_own: bool,
    pub point: Point,
    /// The points of deleted topics. Each lists its topic, unless it has only that topic's schemas.
    pub deleted: BTreeMap<String, Point>,
    /// By deleted topic, a later point that may have schemas for its tiered segments.
    pub schemas_until: BTreeMap<String, i64>,
    /// Another name for the one topic.
    pub target: Option<String>,
    /// Otherwise only `_schemas` comes from the point.
    pub is_from_backup: bool,
    pub has_settings: bool,
    /// `_schemas` is first.
    pub topics: Vec<String>,
    /// In a dry run, why the real one would refuse.
    pub refusal: Option<String>,
}

impl Scope {
    /// The name under which a topic is restored.
    pub fn target_of<'a>(&'a self, topic: &'a str) -> &'a str {
        match &self.target {
            Some(target) if topic != SCHEMAS_TOPIC => target,
            _ => topic,
        }
    }

    pub async fn choose(
        admin: &mut RestoreAdmin,
        request: &Request,
        target: Option<String>,
        monitor: &mut dyn Monitor,
    ) -> anyhow::Result<Self> {
        let pattern = TopicPattern::new(request.topics.as_deref().unwrap_or(TopicPattern::ALL))?;
        let Found { source, is_own, point, deleted } = match request.deleted {
            Some(deleted) => find_deleted(admin, request, deleted.generation, &pattern).await?,
            None => find(admin, request, target.is_some(), monitor).await?,
        };
        let is_from_backup = point.is_whole && !request.is_tiered_only && request.deleted.is_none();
        if let Some(at) = point.last_whole.filter(|_| !point.is_whole && !request.is_tiered_only).and_then(time) {
            monitor.notice(format!(
                "warning: the source's backups were disabled; to restore the last one, add --at {at}"
            ))?;
        }
        let saved = BTreeSet::from_iter(if is_from_backup {
            Vec::from_iter(point.topics.keys())
        } else {
            source.topics.keys().chain(deleted.keys()).collect()
        });
        if request.topics.is_some() || !is_from_backup {
            if let Some(unmatched) = pattern.unmatched(saved.iter().copied()) {
                bail!("no topic in {} matches {unmatched}; `vltava restore --dry-run` shows all", source.directory);
            }
            ensure!(saved.iter().any(|topic| pattern.matches(topic)), "--topics names no topic");
        }
        // Without its positions, a redrive would send the dead letters again.
        let is_chosen = |topic: &str| {
            let dead_letters = topic.strip_suffix(REDRIVE_SUFFIX).filter(|_| target.is_none());
            pattern.matches(topic) || dead_letters.is_some_and(|it| pattern.matches(it))
        };
        let schemas = (point.schemas == Schemas::Restorable).then(|| SCHEMAS_TOPIC.to_owned());
        let chosen = Vec::from_iter(saved.into_iter().filter(|topic| is_chosen(topic)).cloned());
        let mut points = BTreeMap::new();
        for (name, topic) in chosen.iter().filter_map(|name| deleted.get_key_value(name)) {
            if topic.id.is_some() {
                let time = cut_time(admin, &source, topic.at).await;
                monitor.notice(format!("topic {name}: the backup has what was written until {time}"))?;
            }
            for at in topic.predecessors.iter().take(MAX_PREDECESSORS) {
                let time = cut_time(admin, &source, *at).await;
                monitor.notice(format!(
                    "warning: topic {name}: an earlier topic of this name is left behind; restore it with `--topics {name} --at \
                     {time} --as NAME`"
                ))?;
            }
            if topic.predecessors.len() > MAX_PREDECESSORS {
                let more = topic.predecessors.len() - MAX_PREDECESSORS;
                monitor.notice(format!("warning: topic {name}: {more} more topics of this name are left behind"))?;
            }
            let topics = BTreeMap::from_iter(topic.id.clone().map(|id| (name.clone(), id)));
            points.insert(name.clone(), Point { time: topic.time, topics, ..Point::default() });
        }
        let topics = schemas.into_iter().chain(chosen.clone()).collect();
        let has_settings = is_from_backup && request.topics.is_none();
        let mut scope = Self {
            source,
            is_own,
            point,
            deleted: points,
            schemas_until: deleted.into_iter().map(|(name, topic)| (name, topic.schemas_until)).collect(),
            target,
            is_from_backup,
            has_settings,
            topics,
            refusal: None,
        };
        if scope.target.is_some() {
            ensure!(chosen.len() == 1, "--as needs exactly one topic, but --topics matches {}", chosen.len());
            ensure!(scope.is_in_backup(&chosen[0]), "--as needs a backup point that has the topic");
        }
        scope.announce(monitor)?;
        if let Err(refusal) = scope.check(request, monitor)? {
            ensure!(request.options.is_dry_run, refusal);
            scope.refusal = Some(refusal);
        }
        Ok(scope)
    }

    /// The point that has the topic, or else its schemas.
    pub fn point_of(&self, topic: &str) -> &Point {
        self.deleted.get(topic).unwrap_or(&self.point)
    }

    pub fn is_in_backup(&self, topic: &str) -> bool {
        self.deleted.get(topic).map_or(self.is_from_backup, |point| !point.topics.is_empty())
    }

    fn announce(&self, monitor: &mut dyn Monitor) -> anyhow::Result<()> {
        let count = if self.is_from_backup {
            self.point.topics.len()
        } else {
            self.source.topics.len().max(self.deleted.len())
        };
        monitor.notice(format!("source: {}", describe(&self.source, Some(count))))?;
        if self.is_from_backup {
            let note = if self.point.has_newer { ", as in an earlier run; --at chooses a newer one" } else { "" };
            monitor.notice(format!(
                "backup point: {}{note}",
                time(self.point.cut_at.max(self.point.time)).unwrap_or_default()
            ))?;
            if self.point.cut_at == 0 {
                monitor
                    .notice("warning: the brokers run a release whose points may also have later records".to_owned())?;
            }
            if !self.source.topics.is_empty() {
                let newer = Vec::from_iter(self.source.topics.keys().filter(|it| !self.point.topics.contains_key(*it)));
                let topics = if newer.is_empty() {
                    String::new()
                } else {
                    format!(", and all of {}", some_of(newer.into_iter().cloned()))
                };
                monitor.notice(format!("left behind: what tiered topics uploaded after this point{topics}; --tiered-only restores that instead"))?;
            }
        } else if self.point.time == 0 && self.deleted.values().all(|point| point.topics.is_empty()) {
            monitor.notice(
                "warning: the source has saved only tiered topics and their groups. Its schemas, other topics, ACLs, quotas and \
                 users are left behind. Import the schemas under their old ids before applications start"
                    .to_owned(),
            )?;
        }
        Ok(())
    }

    /// Names what is left behind. With `--topics`, the operator has chosen to leave all but the schemas.
    fn check(&self, request: &Request, monitor: &mut dyn Monitor) -> anyhow::Result<Result<(), String>> {
        let is_whole = self.has_settings;
        let carrier = if is_whole { Carrier::Backup } else { Carrier::TieredTopics };
        let mut left: LeftBehind =
            if is_whole { self.point.left_behind.clone() } else { self.point.left_without_backup.clone() };
        if request.topics.is_some() {
            left.retain(|kind| match kind {
                Kind::Topics | Kind::BrokerConfigs => false,
                Kind::RedrivePositions => !self.is_from_backup,
                _ => true,
            });
            if !left.kinds().is_empty() {
                monitor.notice(format!(
                    "left behind, because --topics restores only topics and their groups: {}",
                    left.kinds()
                ))?;
            }
            left = LeftBehind::default();
        }
        for line in left.describe(carrier) {
            monitor.notice(format!("left behind: {line}"))?;
        }
        if self.point.schemas == Schemas::Conflicting {
            left.add(Kind::Schemas, None);
            monitor.notice(
                "left behind: schemas, because this cluster's registry is not empty. It may decode the restored records with the \
                 wrong schemas"
                    .to_owned(),
            )?;
        }
        let has_later_records = self.topics.iter().any(|it| self.source.topics.contains_key(it));
        if self.point.is_whole && !self.is_from_backup && self.point.schemas == Schemas::Restorable && has_later_records
        {
            left.add(Kind::Schemas, None);
            let saved_at = time(self.point.time).unwrap_or_default();
            monitor.notice(format!("left behind: any schemas from after {saved_at}, which later records may need"))?;
        }
        Ok(left.check(carrier, &request.leave_behind))
    }
}

/// The earliest `--at` that takes the same point as `at`. If that point is damaged, its restore says so.
async fn cut_time(admin: &mut RestoreAdmin, source: &Source, at: i64) -> String {
    time(admin.point(source, Some(at)).await.map_or(at, |point| point.cut_at)).unwrap_or_default()
}

/// Where a restore reads from.
#[derive(Default)]
struct Found {
    source: Source,
    is_own: bool,
    point: Point,
    deleted: BTreeMap<String, DeletedTopic>,
}

/// The directory that `from` names, or else the only one with a backup.
pub async fn source_of_points(admin: &mut RestoreAdmin, from: Option<&str>) -> anyhow::Result<Source> {
    let backups = admin.backups().await?.unwrap_or_default();
    ensure!(!backups.sources.is_empty(), "the object store holds no backup; vltava.backup.enable=true starts one");
    choose_source(backups.sources, from)
}

async fn find_deleted(
    admin: &mut RestoreAdmin,
    request: &Request,
    generation: Option<u64>,
    pattern: &TopicPattern,
) -> anyhow::Result<Found> {
    let mut sources = admin.deleted_sources(generation).await?;
    let backups = admin.backups().await?.unwrap_or_default();
    let with_backup = Vec::from_iter(backups.sources.iter().map(|source| source.directory.clone()));
    add_sources(&mut sources, backups.sources);
    let mut deleted = BTreeMap::new();
    for source in &sources {
        let topics = admin.deleted_topics(source, generation).await?;
        let advice = "the brokers run a release that ignores the backup for --deleted; use --topics with --at";
        ensure!(topics.is_some() || !with_backup.contains(&source.directory), advice);
        deleted.insert(source.directory.clone(), topics.unwrap_or_default());
    }
    let names =
        |source: &Source| Vec::from_iter(source.topics.keys().chain(deleted[&source.directory].keys()).cloned());
    sources.retain(|source| !names(source).is_empty());
    ensure!(!sources.is_empty(), "the object store holds no such deleted topic");
    let has_match = |source: &Source| names(source).iter().any(|name| pattern.matches(name));
    if request.from.is_none() && sources.iter().any(has_match) {
        sources.retain(has_match);
    }
    let source = choose_source(sources, request.from.as_deref())?;
    // Only the schemas matter, because the rest of the cluster was not asked for.
    let Point { time, is_whole, schemas, registry_time, .. } = admin.point(&source, None).await?;
    Ok(Found {
        is_own: source.directory == backups.own_directory,
        point: Point { time, is_whole, schemas, registry_time, ..Point::default() },
        deleted: deleted.remove(&source.directory).unwrap_or_default(),
        source,
    })
}

fn add_sources(sources: &mut Vec<Source>, more: Vec<Source>) {
    for source in more {
        if sources.iter().all(|it| it.directory != source.directory) {
            sources.push(source);
        }
    }
}

async fn find(
    admin: &mut RestoreAdmin,
    request: &Request,
    is_renamed: bool,
    monitor: &mut dyn Monitor,
) -> anyhow::Result<Found> {
    let from = request.from.as_deref();
    let mut sources = admin.sources().await?;
    let Some(backups) = admin.backups().await? else {
        ensure!(request.at.is_none(), "the brokers run a release without backups");
        return Ok(Found { source: choose_source(sources, from)?, ..Found::default() });
    };
    let (own, others): (Vec<_>, _) = backups.sources.into_iter().partition(|it| it.directory == backups.own_directory);
    add_sources(&mut sources, others);
    // A younger directory may be a rehearsal's, which must not stand in for the cluster's own backup.
    let is_candidate = |own: &Source| {
        request.at.is_some()
            || is_renamed
            || from == Some(own.directory.as_str())
            || sources.iter().any(|it| own.created_at < it.created_at)
    };
    if let Some(own) = own.iter().find(|it| from.is_none() && request.topics.is_some() && !is_candidate(it)) {
        let advice = "add --deleted for a topic that was deleted here, or --at TIME for an earlier state";
        ensure!(!sources.is_empty(), "the object store holds only this cluster's own backup; {advice}");
        monitor.notice(format!("warning: this cluster's own backup, {}, is not used; {advice}", own.directory))?;
    }
    let own = own.into_iter().find(is_candidate);
    sources.extend(own);
    let source = choose_source(sources, from)?;
    let is_own = source.directory == backups.own_directory;
    ensure!(!is_own || request.topics.is_some(), "a restore from this cluster's own backup needs --topics");
    let point = admin.point(&source, request.at).await?;
    Ok(Found { source, is_own, point, deleted: BTreeMap::new() })
}

fn choose_source(mut sources: Vec<Source>, from: Option<&str>) -> anyhow::Result<Source> {
    ensure!(
        !sources.is_empty(),
        "the object store holds no topic of another cluster; vltava.remote.storage.url must be the old cluster's"
    );
    sources.sort_by_key(|source| source.created_at);
    let all = Vec::from_iter(sources.iter().map(|it| describe(it, Some(it.topics.len()).filter(|count| *count > 0))))
        .join("\n  ");
    sources.retain(|source| from.is_none_or(|name| source.directory == name || source.cluster_id.as_deref() == from));
    ensure!(sources.len() == 1, "--from must name one of these directories:\n  {all}");
    Ok(sources.remove(0))
}

fn describe(source: &Source, topics: Option<usize>) -> String {
    let created = source.created_at.and_then(time);
    let [id, created] = [&source.cluster_id, &created].map(|text| text.as_deref().unwrap_or("unknown"));
    let topics = topics.map_or_else(|| "a backup".to_owned(), |count| format!("{count} topic(s)"));
    format!("{} (cluster id {id}, created {created}, {topics})", source.directory)
}
