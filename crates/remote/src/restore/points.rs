//! Chooses a backup point, and begins the restores of its topics.

use std::sync::Arc;

use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use vltava_admin_messages::inventory::{Kind, SCHEMAS_TOPIC};
use vltava_admin_messages::tiering::Failure;
use vltava_admin_messages::tiering::restore::{
    Backups, Options, PartitionReport, Plan, Point, PointList, PointSummary, Schemas, State,
};
use vltava_metadata::ClusterImage;
use vltava_metadata::features::REMOTE_STORAGE_VERSION;
use vltava_metadata::remote::{BackupPoint, BackupSource, Generation, RestoreSource, StoreId};
use vltava_storage::PartitionName;
use vltava_types::{LeaderEpoch, Offset, PartitionIndex, TimestampMs, TopicId};

use super::contents::{self, UNTIERED};
use super::planning::PartitionSurvey;
use super::{CONCURRENT_REQUESTS, Restorer};
use crate::backup::point::{self, Entry, Saved, UNSAVED};
use crate::store::StoreError;
use crate::{layout, ownership};

/// The registry needs its other configs as they were.
const SCHEMAS_OVERRIDE: &str = "min.insync.replicas";

const MAX_LISTED_POINTS: usize = 100;

/// Each holds the entries of all partitions.
pub(super) const CONCURRENT_POINTS: usize = 8;

impl Restorer<'_> {
    pub async fn backups(&self) -> Result<Backups, Failure> {
        let mut backups = Backups { own_directory: layout::cluster_directory(self.own), sources: vec![] };
        for store_id in ownership::clusters(self.store).await? {
            if point::list(self.store, store_id).await?.iter().any(|point| point.is_whole) {
                backups.sources.push(self.describe(store_id).await);
            }
        }
        Ok(backups)
    }

    /// The last whole points up to `at`.
    pub async fn list_points(&self, from: &str, at: Option<i64>) -> Result<PointList, Failure> {
        let store_id = self.source(from)?;
        let at = at.unwrap_or(i64::MAX);
        let mut points = point::list(self.store, store_id).await?;
        let mut list = PointList::default();
        points.retain(|point| point.is_whole && point.time.0 <= at);
        list.earlier = points.len().saturating_sub(MAX_LISTED_POINTS);
        let summary = |time: TimestampMs| async move {
            let mut summary = PointSummary::default();
            match Saved::load(self.store, store_id, time).await {
                Ok(saved) => {
                    summary.cut_at = saved.cut_at;
                    summary.topics = saved.head.topics.keys().filter(|name| *name != SCHEMAS_TOPIC).count();
                    summary.bytes = saved.partitions.values().flat_map(|it| &it.segments).map(|it| it.bytes).sum();
                }
                Err(error @ StoreError::Failed(_)) => return Err(error),
                Err(damage) => (summary.cut_at, summary.damage) = (time.0, Some(damage.to_string())),
            }
            Ok(summary)
        };
        let summaries = Vec::from_iter(points[list.earlier..].iter().map(|point| summary(point.time).boxed()));
        list.points = stream::iter(summaries).buffered(CONCURRENT_POINTS).try_collect().await?;
        list.points.retain(|point| point.cut_at <= at);
        Ok(list)
    }

    /// The last whole point that has nothing from after `at`. Without `at`, the point of an earlier run, or else the newest one.
    pub async fn point(&self, from: &str, at: Option<i64>) -> Result<Point, Failure> {
        let store_id = self.source(from)?;
        let image = self.node.image();
        let points = point::list(self.store, store_id).await?;
        let used = image.remote.backup_sources.values().filter(|it| it.store_id == store_id).map(|it| it.time).max();
        let mut whole = points.iter().filter(|point| point.is_whole);
        let chosen = match at {
            Some(at) => loop {
                let none = || Failure::new(format!("{from} has no backup point from that time or earlier"));
                let point = whole.rfind(|point| point.time.0 <= at).ok_or_else(none)?;
                if self.saved(store_id, point.time.0).await?.cut_at <= at {
                    break Some(point);
                }
            },
            None => whole.find(|point| Some(point.time) == used && store_id != self.own).or(points.last()),
        };
        let chosen = chosen.copied().unwrap_or(BackupPoint { store_id, time: UNSAVED, is_whole: false });
        let mut last_whole = None;
        if let Some(point) = points.iter().rfind(|point| point.is_whole) {
            last_whole = Some(self.saved(store_id, point.time.0).await.map_or(point.time.0, |saved| saved.cut_at));
        }
        let saved = self.saved(store_id, chosen.time.0).await?;
        let topics = saved.head.topics.iter().filter(|(name, _)| *name != SCHEMAS_TOPIC);
        Ok(Point {
            time: chosen.time.0,
            is_whole: chosen.is_whole,
            cut_at: saved.cut_at,
            last_whole,
            registry_time: image
                .topic_id(SCHEMAS_TOPIC)
                .map(|id| image.remote.backup_sources.get(&id).map_or(0, |it| it.time.0)),
            has_newer: at.is_none() && points.last().is_some_and(|last| chosen.time < last.time),
            topics: topics.map(|(name, topic)| (name.clone(), topic.id.clone())).collect(),
            schemas: self.schemas(&image, chosen, &saved),
            left_behind: saved.head.left_behind.clone(),
            left_without_backup: saved.head.left_without_backup.clone(),
        })
    }

    /// Resumes the restore if it has already begun.
    pub async fn begin_from_backup(
        &self,
        from: &str,
        time: i64,
        name: &str,
        options: Options,
    ) -> Result<Plan, Failure> {
        self.begin_as((from, time), (name, name), false, options).await
    }

    /// [`Restorer::begin_from_backup`] under the name `target`. With `is_newest`, a partition whose tiered segments reach
    /// beyond the point comes from those alone.
    pub async fn begin_as(
        &self,
        (from, time): (&str, i64),
        (name, target): (&str, &str),
        is_newest: bool,
        mut options: Options,
    ) -> Result<Plan, Failure> {
        if name != target && [name, target].iter().any(|it| Kind::of_topic(it) != Kind::Topics) {
            return Err(Failure::new(
                "a topic that Vltava itself uses cannot be renamed, nor give its name to another",
            ));
        }
        let store_id = self.source(from)?;
        let image = self.node.image();
        if REMOTE_STORAGE_VERSION.level(&image) < 2 {
            return Err(Failure::new("backups need remote.storage.version 2; run `vltava features upgrade`"));
        }
        let saved = self.saved(store_id, time).await?;
        let topic = saved.head.topics.get(name).ok_or_else(|| Failure::new("the backup point lacks the topic"))?;
        let topic_id =
            topic.id.parse().map(TopicId).map_err(|_| Failure::new("the backup point has an invalid topic id"))?;
        let backup = BackupSource { store_id, time: TimestampMs(time), topic_id };
        options.configs.retain(|config, _| name != SCHEMAS_TOPIC || config == SCHEMAS_OVERRIDE);
        let plan = if let Some(existing) = image.topic_id(target) {
            let is_same = |it: &BackupSource| *it == backup || (name == SCHEMAS_TOPIC && it.store_id == store_id);
            self.resume(&image, existing, image.remote.backup_sources.get(&existing).is_some_and(is_same), &options)
                .await?
        } else {
            let mut generation = topic.generation;
            if is_newest && generation.is_none() {
                generation = self.generation_of(store_id, name, &topic.id).await?;
            }
            let source = RestoreSource { store_id, generation: generation.map_or(UNTIERED, Generation) };
            let mut surveys = vec![];
            for index in (0..).take(topic.document.start_offsets.len()) {
                let entry = saved.partitions.get(&(topic.id.clone(), index));
                let entry = entry.ok_or_else(|| Failure::new(format!("the backup point lacks partition {index}")))?;
                let name = PartitionName { topic: name.to_owned(), partition: PartitionIndex(index) };
                surveys.push(self.survey_entry(source, name, entry).boxed());
            }
            let mut surveys: Vec<PartitionSurvey> =
                stream::iter(surveys).buffered(CONCURRENT_REQUESTS).try_collect().await?;
            let mut document = topic.document.clone();
            if is_newest
                && generation.is_some()
                && let Some((newer, tiered)) = self.survey_tiered(source, name).await?
            {
                let ends = |surveys: &[PartitionSurvey]| Vec::from_iter(surveys.iter().map(|it| it.report.end_offset));
                let saved_ends = ends(&surveys);
                (document, surveys) = (newer, newest(surveys, tiered));
                let is_untiered =
                    options.configs.get("remote.storage.enable").is_some_and(|it| it.eq_ignore_ascii_case("false"));
                if is_untiered && ends(&surveys) != saved_ends {
                    let advice = "restore it as a tiered topic, or take only the backup with --at";
                    return Err(Failure::new(format!("only tiered segments have its newest records; {advice}")));
                }
            }
            target.clone_into(&mut document.name);
            surveys.iter_mut().for_each(|survey| target.clone_into(&mut survey.report.topic));
            self.create_surveyed(source, Some(backup), &document, surveys, options).await?
        };
        Ok(Plan { metadata_offset: self.node.image().offset.0, ..plan })
    }

    pub(super) async fn saved(&self, store_id: StoreId, time: i64) -> Result<Arc<Saved>, Failure> {
        self.points.load(self.store, store_id, TimestampMs(time)).await.map_err(|error| match error {
            StoreError::Failed(_) => error.into(),
            _ => Failure::new(format!("{error}; put it back, or choose an earlier backup point with --at")),
        })
    }

    fn schemas(&self, image: &ClusterImage, point: BackupPoint, saved: &Saved) -> Schemas {
        let existing = image.topic_id(SCHEMAS_TOPIC);
        let restored = existing.and_then(|id| image.remote.backup_sources.get(&id));
        let is_ours =
            restored.is_some_and(|it| it.store_id == point.store_id && (point.time <= it.time || !point.is_whole));
        let can_reserve =
            matches!(self.node.config.schema_registry(), Ok(Some(_))) && REMOTE_STORAGE_VERSION.level(image) >= 2;
        match existing {
            _ if !saved.head.topics.contains_key(SCHEMAS_TOPIC) => Schemas::None,
            _ if point.store_id == self.own && point.time == UNSAVED => Schemas::None,
            Some(_) if is_ours => Schemas::Restorable,
            Some(_) if point.store_id == self.own || point.time == UNSAVED => Schemas::None,
            Some(_) => Schemas::Conflicting,
            None if point.time == UNSAVED && !can_reserve => Schemas::None,
            None => Schemas::Restorable,
        }
    }

    async fn survey_entry(
        &self,
        source: RestoreSource,
        name: PartitionName,
        entry: &Entry,
    ) -> Result<PartitionSurvey, StoreError> {
        let offsets = Offset(entry.start_offset)..Offset(entry.end_offset);
        let partition = contents::SourcePartition { topic: source, name: &name, entry: Some(entry) };
        let pieces = contents::pieces(self.store, partition, offsets, LeaderEpoch(i32::MAX)).await?;
        let mut next = entry.start_offset;
        let mut missing = vec![];
        let ranges = pieces.iter().map(|piece| (piece.offsets.start.0, piece.offsets.end.0));
        for (base, end) in ranges.chain([(entry.tiered_end, entry.tiered_end)]) {
            missing.extend((next < base).then_some((next, base)));
            next = next.max(end);
        }
        let first_timestamp = match pieces.first() {
            Some(first) => self.timestamp(&first.keys).await?,
            None => -1,
        };
        let max_timestamp = match (entry.segments.last(), pieces.last()) {
            (Some(last), _) => last.max_timestamp,
            (None, Some(tiered)) => self.timestamp(&tiered.keys).await?,
            (None, None) => -1,
        };
        // The markers that abort the open transactions, and the registry's record, follow the saved records.
        let end_offset = entry.restored_end() + i64::from(name.topic == SCHEMAS_TOPIC);
        let report = PartitionReport {
            topic: name.topic,
            partition: name.partition.0,
            start_offset: entry.start_offset,
            end_offset,
            max_timestamp,
            missing,
            state: State::Planned,
        };
        Ok(PartitionSurvey { report, leader_epoch: entry.last_epoch, first_timestamp })
    }
}

/// For each partition, the survey that reaches further. Partitions may have been added after the point.
fn newest(saved: Vec<PartitionSurvey>, tiered: Vec<PartitionSurvey>) -> Vec<PartitionSurvey> {
    let mut saved = saved.into_iter();
    let mut tiered = tiered.into_iter();
    let next = || [tiered.next(), saved.next()].into_iter().flatten().max_by_key(|it| it.report.end_offset);
    std::iter::from_fn(next).collect()
}
