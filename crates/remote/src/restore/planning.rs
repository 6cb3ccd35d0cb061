//! Finds out what the source holds of a topic, and has the controller create it.

use std::collections::BTreeMap;

use futures::{StreamExt, TryStreamExt, stream};
use vltava_admin_messages::tiering::Failure;
use vltava_admin_messages::tiering::restore::{Options, PartitionReport, Plan, State};
use vltava_host::clock;
use vltava_metadata::ClusterImage;
use vltava_metadata::configs::{CopyClass, copy_class};
use vltava_metadata::controller::CreateTopic;
use vltava_metadata::controller::remote::{RemoteChange, RestoreTopic};
use vltava_metadata::remote::{BackupSource, Generation, RestoreSource, gaps};
use vltava_types::{ErrorCode, LeaderEpoch, Offset, ProducerId, TopicId};

use super::{CONCURRENT_REQUESTS, Restorer, numbers, reports, selection};
use crate::catalog::topics::{TopicDocument, defaults};
use crate::layout::{self, SegmentKeys};
use crate::manifest::Manifest;
use crate::ownership::Marker;
use crate::store::StoreError;
use crate::sweeper::notice;
use crate::{catalog, document};

/// Covers the producer ids that the source assigned after it wrote the topic's document.
const PRODUCER_ID_MARGIN: i64 = 1 << 32;

/// What the source holds of a partition.
pub(super) struct PartitionSurvey {
    pub report: PartitionReport,
    pub leader_epoch: i32,
    /// The largest timestamp of the first segment, or -1.
    pub first_timestamp: i64,
}

impl Restorer<'_> {
    /// Resumes the restore if it has already begun.
    pub async fn begin(&self, from: &str, topic: &str, generation: u64, options: Options) -> Result<Plan, Failure> {
        let image = self.node.image();
        let source = RestoreSource { store_id: self.source(from)?, generation: Generation(generation) };
        let plan = match image.topic_id(topic) {
            None => self.create(source, topic, options).await?,
            Some(topic_id) => {
                let is_same = image.remote.restores_of(topic_id).any(|(_, restore)| restore.source == source);
                self.resume(&image, topic_id, is_same, &options).await?
            }
        };
        Ok(Plan { metadata_offset: self.node.image().offset.0, ..plan })
    }

    /// `is_same` says whether an earlier run of this restore created the topic.
    pub(super) async fn resume(
        &self,
        image: &ClusterImage,
        topic_id: TopicId,
        is_same: bool,
        options: &Options,
    ) -> Result<Plan, Failure> {
        if !is_same {
            return Err(Failure::new(
                "a topic of this name already exists; restore a backup beside it with --as, leave it out with --topics, or delete it",
            ));
        }
        if !options.is_dry_run {
            self.change(RemoteChange::ResumeRestore { topic_id, skips_damaged: options.skips_damaged }).await?;
        }
        let has_overrides = options.replication_factor.is_some() || !options.configs.is_empty();
        let warning =
            has_overrides.then(|| "an earlier run created it, so its configs and replicas stay as they are".to_owned());
        Ok(Plan { partitions: reports(image, topic_id), warnings: Vec::from_iter(warning), ..Plan::default() })
    }

    async fn create(&self, source: RestoreSource, topic: &str, options: Options) -> Result<Plan, Failure> {
        if topic.contains('/') {
            return Err(Failure::new("the topic's name is invalid"));
        }
        let (document, surveys) = self.survey_tiered(source, topic).await?.ok_or_else(|| {
            let directory = layout::topic_directory(source.store_id, topic, source.generation);
            Failure::new(format!("{directory} has no topic-*.json; the topic may have been deleted"))
        })?;
        self.create_surveyed(source, None, &document, surveys, options).await
    }

    /// `None` if the topic's directory has no document.
    pub(super) async fn survey_tiered(
        &self,
        source: RestoreSource,
        topic: &str,
    ) -> Result<Option<(TopicDocument, Vec<PartitionSurvey>)>, StoreError> {
        let directory = layout::topic_directory(source.store_id, topic, source.generation);
        let document = catalog::read::<TopicDocument>(self.store, &directory).await?.filter(|it| it.name == topic);
        let Some(document) = document else { return Ok(None) };
        let surveys =
            stream::iter(0..document.start_offsets.len()).map(|index| self.survey(&directory, &document, index));
        let surveys = surveys.buffered(CONCURRENT_REQUESTS).try_collect().await?;
        Ok(Some((document, surveys)))
    }

    pub(super) async fn create_surveyed(
        &self,
        source: RestoreSource,
        backup: Option<BackupSource>,
        document: &TopicDocument,
        surveys: Vec<PartitionSurvey>,
        options: Options,
    ) -> Result<Plan, Failure> {
        let defaults = defaults(self.node, &self.node.image());
        let saved = configs(document, &defaults, BTreeMap::new());
        let configs = configs(document, &defaults, options.configs);
        // The source may have been a single broker, on which nobody chose one replica.
        let takes_default =
            document.replication_factor == 1 && self.node.config.topics.default_replication_factor.is_none();
        let saved_factor = if takes_default { -1 } else { document.replication_factor };
        let request = RestoreTopic {
            topic: CreateTopic {
                name: document.name.clone(),
                // The active controller draws it.
                topic_id: TopicId::ZERO,
                partition_count: i32::try_from(surveys.len()).unwrap_or(i32::MAX),
                replication_factor: options.replication_factor.unwrap_or(saved_factor),
                assignments: BTreeMap::new(),
                configs: configs.clone(),
                clamp_replication_factor: false,
            },
            source,
            offsets: surveys.iter().map(|it| (Offset(it.report.start_offset), Offset(it.report.end_offset))).collect(),
            leader_epoch: LeaderEpoch(
                surveys.iter().map(|it| it.leader_epoch).fold(document.leader_epoch, i32::max).saturating_add(1),
            ),
            next_producer_id: ProducerId(document.next_producer_id.saturating_add(PRODUCER_ID_MARGIN)),
            skips_damaged: options.skips_damaged,
            validate_only: options.is_dry_run,
        };
        let request = Box::new(request);
        let change = match backup {
            Some(source) => RemoteChange::BeginBackupRestore { request, source },
            None => RemoteChange::BeginRestore(request),
        };
        self.change(change).await?;
        let mut warnings = Vec::from_iter(self.retention_warning(&configs, &surveys));
        warnings.extend(self.size_warning(&saved, &configs));
        if surveys.iter().any(|it| !it.report.missing.is_empty())
            && let Ok(Marker { moved_from: Some(former), .. }) =
                document::read(self.store, &layout::marker(source.store_id)).await
        {
            warnings.push(format!(
                "its cluster was started from a backup or clone; the missing offsets may only be available with --from {former}"
            ));
        }
        Ok(Plan { partitions: surveys.into_iter().map(|it| it.report).collect(), warnings, ..Plan::default() })
    }

    async fn survey(
        &self,
        topic_directory: &str,
        document: &TopicDocument,
        index: usize,
    ) -> Result<PartitionSurvey, StoreError> {
        let directory = format!("{topic_directory}/{index}");
        let stored = selection::complete(&notice::list_own(self.store, &directory).await?);
        let leader_epoch = stored.iter().map(|id| id.leader_epoch.0).max().unwrap_or(0);
        let start = document.start_offsets[index].map(Offset);
        let end = selection::end_offset(&stored, Offset(document.end_offsets.get(index).copied().unwrap_or(0)));
        let chosen = selection::choose(stored, start.unwrap_or(Offset(0)), end);
        let start = start.or(chosen.first().map(|id| id.base_offset)).unwrap_or(end);
        let mut first_timestamp = -1;
        let mut max_timestamp = -1;
        if let Some((first, last)) = chosen.first().zip(chosen.last()) {
            let [first, last] = [first, last].map(|id| SegmentKeys::new(&directory, *id));
            (first_timestamp, max_timestamp) = futures::try_join!(self.timestamp(&first), self.timestamp(&last))?;
        }
        let report = PartitionReport {
            topic: document.name.clone(),
            partition: i32::try_from(index).unwrap_or(i32::MAX),
            start_offset: start.0,
            end_offset: end.0,
            max_timestamp,
            missing: numbers(&gaps(start..end, chosen.into_iter())),
            state: State::Planned,
        };
        Ok(PartitionSurvey { report, leader_epoch, first_timestamp })
    }

    /// -1 for a damaged manifest, which the copy reports.
    pub(super) async fn timestamp(&self, keys: &SegmentKeys) -> Result<i64, StoreError> {
        match document::read::<Manifest>(self.store, &keys.manifest).await {
            Err(error @ StoreError::Failed(_)) => Err(error),
            read => Ok(read.map_or(-1, |manifest| manifest.segment(LeaderEpoch::NONE, 0).max_timestamp.0)),
        }
    }

    fn retention_warning(&self, configs: &BTreeMap<String, String>, surveys: &[PartitionSurvey]) -> Option<String> {
        let config = self.node.config.with_image(&self.node.image()).topic_with(configs);
        let retention_ms = Some(config.retention_ms).filter(|ms| config.is_deleted && *ms >= 0)?;
        surveys.iter().any(|it| (0..clock::now().0 - retention_ms).contains(&it.first_timestamp)).then(|| {
            format!(
                "retention.ms={retention_ms} {}; to keep them, restore it with --config retention.ms=-1",
                Plan::EXPIRED
            )
        })
    }

    /// A survey does not know sizes, but the source's own limit has kept what it holds.
    fn size_warning(&self, saved: &BTreeMap<String, String>, configs: &BTreeMap<String, String>) -> Option<String> {
        let limit = |configs: &BTreeMap<String, String>| {
            let config = self.node.config.with_image(&self.node.image()).topic_with(configs);
            Some(config.retention_bytes).filter(|bytes| config.is_deleted && *bytes >= 0)
        };
        let bytes = limit(configs)?;
        limit(saved).is_none_or(|saved| bytes < saved).then(|| {
            format!(
                "retention.bytes={bytes} is lower than at the source, so a larger partition {}; to keep them, lower it \
                 only after the restore",
                Plan::EXPIRED
            )
        })
    }

    async fn change(&self, change: RemoteChange) -> Result<(), Failure> {
        self.node.change(change).await.map_err(|error| match error.code {
            ErrorCode::RequestTimedOut => Failure::retriable(error.message),
            ErrorCode::InvalidReplicationFactor => {
                Failure::new(format!("{} Start more brokers, or use --replication-factor.", error.message))
            }
            _ => Failure::new(error.message),
        })
    }
}

/// A default of the source becomes the topic's own config only if this cluster's differs.
fn configs(
    document: &TopicDocument,
    defaults: &BTreeMap<String, String>,
    overrides: BTreeMap<String, String>,
) -> BTreeMap<String, String> {
    let inherited = document.defaults.iter().filter(|(name, value)| defaults.get(*name) != Some(value));
    let own = document.configs.iter().filter(|(name, _)| copy_class(name) != CopyClass::Placement);
    inherited.chain(own).map(|(name, value)| (name.clone(), value.clone())).chain(overrides).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn map(pairs: &str) -> BTreeMap<String, String> {
        pairs
            .split(' ')
            .filter_map(|pair| pair.split_once('='))
            .map(|(name, value)| (name.into(), value.into()))
            .collect()
    }

    #[test]
    fn overrides_precede_own_configs_which_precede_differing_defaults() {
        let document = TopicDocument {
            configs: map("retention.bytes=5 segment.ms=1 leader.replication.throttled.replicas=0:1"),
            defaults: map("retention.bytes=9 retention.ms=-1 cleanup.policy=delete"),
            ..TopicDocument::default()
        };
        let found =
            configs(&document, &map("retention.bytes=-1 retention.ms=7 cleanup.policy=delete"), map("segment.ms=2"));
        assert_eq!(found, map("retention.bytes=5 retention.ms=-1 segment.ms=2"));
    }
}
