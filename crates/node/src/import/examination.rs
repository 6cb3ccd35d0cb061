//! Reads what a Kafka node has left, and finds what stands in the way of its import. It changes nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail, ensure};
use bytes::Bytes;
use parking_lot::Mutex;
use tracing::warn;
use vltava_broker::config::{BrokerConfig, HostPort};
use vltava_host::fs;
use vltava_kraft::returning::LogRecord;
use vltava_kraft::{Adjustment, Converted, InternalLog, KafkaMetadata, LogEnd, Options, Replay, Unsupported};
use vltava_storage::import::{Contents, Gap, GapKind, KafkaDirectory, KafkaLock, KafkaLog, Stage};
use vltava_storage::{METADATA_TOPIC_DIRECTORY, Survey};
use vltava_types::{BrokerId, Offset, TopicPartition};

use super::answers::{CleanupPolicy, Replica};
use super::{REFUSED, explain_lock};
use crate::preflight;

/// A refusal lists no more causes.
const MAX_CAUSES: usize = 20;

#[non_exhaustive]
pub struct Examination {
    pub config: BrokerConfig,
    pub directories: Vec<KafkaDirectory>,
    /// One for each directory.
    pub contents: Vec<Contents>,
    /// This node's copy, which may be behind.
    pub metadata: KafkaMetadata,
    /// What this node's partitions add to the refusals and adjustments of the metadata.
    pub local: Converted,
    pub(super) replicas: BTreeMap<TopicPartition, Replica>,
    /// The coordinators' logs, each with its records about the progress of share groups.
    pub(super) queue_logs: BTreeMap<TopicPartition, (KafkaLog, Vec<LogRecord>)>,
    /// Held while the converted progress is written.
    pub(super) storing: Mutex<()>,
    pub(super) options: Options,
    pub(super) lost: BTreeSet<BrokerId>,
}

impl Examination {
    /// `directories` are those of [`super::directories`].
    pub fn of(config: BrokerConfig, directories: Vec<KafkaDirectory>) -> anyhow::Result<Self> {
        preflight::check_no_zookeeper_broker(&config)?;
        let contents = directories.iter().map(KafkaDirectory::examine).collect::<Result<Vec<_>, _>>()?;
        let metadata_log = check_layout(&config, &directories, &contents)?;
        let metadata =
            read_metadata(metadata_log).with_context(|| format!("cannot read {}", metadata_log.display()))?;
        let registered = metadata.broker(config.node_id).filter(|_| config.roles.broker).map(|it| &it.log_dirs);
        let is_missing = |id: &&_| contents.iter().all(|found| found.identity.directory_id != **id);
        if let Some(id) = registered.into_iter().flatten().find(is_missing) {
            bail!(
                "Kafka has used a log directory with the id {id}, which is not among log.dirs. Add or mount it. If it \
                 is gone for good, start and stop Kafka once without it"
            );
        }
        let values = config.values();
        let left_behind = values.list("vltava.import.leave.behind").into_iter().map(|name| name.parse());
        let left_behind = left_behind.collect::<Result<_, String>>().map_err(anyhow::Error::msg);
        let lost = values.list("vltava.import.lost.nodes").into_iter().map(|id| id.parse().map(BrokerId));
        let lost = lost.collect::<Result<_, _>>().context("vltava.import.lost.nodes must list node ids")?;
        let options = Options {
            cluster_id: contents[0].identity.cluster_id.clone(),
            left_behind: left_behind.context("vltava.import.leave.behind is invalid")?,
            min_insync_replicas: if config.roles.broker {
                config.lifecycle.min_insync_replicas.unwrap_or(1)
            } else {
                0
            },
        };
        let mut local = Converted::default();
        let mut replicas = BTreeMap::new();
        let mut queue_logs = BTreeMap::new();
        let logs = contents.iter().enumerate().flat_map(|(directory_index, contents)| {
            contents.logs.iter().enumerate().map(move |(log_index, log)| (directory_index, log_index, log))
        });
        for (directory_index, log_index, log) in logs {
            let topic = &log.partition.topic;
            let id = TopicPartition { topic_id: log.topic_id, partition: log.partition.partition };
            if !vltava_kraft::is_left_out(topic) {
                let cleanup_policy = cleanup_policy(&config, &metadata, topic);
                let mut reported_gaps = vec![];
                for gap in log.gaps(metadata.is_tiered(topic))? {
                    reported_gaps.extend(report_gap(&log.directory, gap, cleanup_policy, &options, &mut local));
                }
                replicas.insert(id, Replica { directory_index, log_index, cleanup_policy, reported_gaps });
            }
            let Some(mut internal) = InternalLog::of(topic) else { continue };
            internal.skip_below(log.start_offset());
            for (path, _) in log.segments.values() {
                internal.segment(&read(path)?);
            }
            queue_logs.insert(id, (log.clone(), internal.queue_records()));
            internal.finish(&log.partition.to_string(), &options, &mut local);
        }
        if let Some(directory_ids) = registered {
            let expected = expected_logs(&metadata, config.node_id, !directory_ids.is_empty());
            report_missing_logs(expected, &replicas, &options, &mut local);
        }
        let storing = Mutex::default();
        Ok(Self { config, directories, contents, metadata, local, replicas, queue_logs, storing, options, lost })
    }

    /// The image of this node's copy of the metadata. `min_insync_replicas` is the highest of the other brokers.
    #[must_use]
    pub fn convert(&self, min_insync_replicas: i32) -> Converted {
        let min_insync_replicas = min_insync_replicas.max(self.options.min_insync_replicas);
        self.metadata.convert(&Options { min_insync_replicas, ..self.options.clone() })
    }

    /// Those of a dynamic quorum, or else the configured ones.
    #[must_use]
    pub fn voters(&self) -> BTreeMap<BrokerId, HostPort> {
        let recorded = self.metadata.voters(&self.config.node_listeners()[0].name);
        if recorded.is_empty() { self.config.quorum.voters.clone() } else { recorded }
    }

    /// Fails while Kafka runs. Only a dry run needs it, because it takes no lock.
    pub fn check_stopped(&self) -> anyhow::Result<()> {
        self.directories.iter().try_for_each(|directory| KafkaLock::check_free(directory.path()).map_err(explain_lock))
    }

    /// Fails with the refusals, or else logs the adjustments.
    pub(super) fn check(&self, converted: &Converted) -> anyhow::Result<()> {
        let mut causes = Vec::from_iter(converted.refusals.iter().take(MAX_CAUSES).map(ToString::to_string));
        if converted.refusals.len() > MAX_CAUSES {
            causes.push(format!("{} more causes are not listed", converted.refusals.len() - MAX_CAUSES));
        }
        ensure!(causes.is_empty(), "{REFUSED}: {}", causes.join(".\n"));
        converted.adjustments.iter().for_each(|adjustment| warn!("{adjustment}"));
        Ok(())
    }
}

/// The logs that a broker must have: those without another replica. Before `metadata.version` 3.7, it registers no
/// directory ids, and needs all its in-sync logs, because only they show that a directory is missing.
fn expected_logs(metadata: &KafkaMetadata, node_id: BrokerId, has_directory_ids: bool) -> Vec<(&str, TopicPartition)> {
    if !has_directory_ids {
        return metadata.in_sync_on(node_id).collect();
    }
    metadata
        .assignments()
        .filter(|(_, _, replicas)| **replicas == [node_id])
        .map(|(topic, id, _)| (topic, id))
        .collect()
}

fn report_missing_logs(
    expected: Vec<(&str, TopicPartition)>,
    replicas: &BTreeMap<TopicPartition, Replica>,
    options: &Options,
    local: &mut Converted,
) {
    let mut missing =
        expected.into_iter().filter(|(topic, id)| !vltava_kraft::is_left_out(topic) && !replicas.contains_key(id));
    if let Some((topic, id)) = missing.next() {
        let detail = format!(
            "log.dirs lacks {} of this broker's partitions, such as {topic}-{}. Add or mount the directory that has \
             them, or repeat an incomplete copy. If Kafka was killed while it created them, start and stop it once",
            missing.count() + 1,
            id.partition
        );
        local.leave_behind(Unsupported::MissingRecords, detail, options);
    }
}

/// Returns the offsets that the comparison of replicas must skip. It still checks those that compaction may explain.
fn report_gap(
    directory: &Path,
    gap: Gap,
    policy: CleanupPolicy,
    options: &Options,
    local: &mut Converted,
) -> Option<Range<Offset>> {
    const REMEDY: &str =
        "move that directory out of log.dirs, and put a backup or an in-sync replica's copy in its place";
    let lack = format!("{} lacks offsets {} to {}", directory.display(), gap.offsets.start, gap.offsets.end.plus(-1));
    let cause = match gap.kind {
        GapKind::Cleaned => return None,
        GapKind::LostSegment => "A segment is lost",
        GapKind::BetweenSegments if !policy.compacts => {
            "That is harmless if the topic was once compacted. Otherwise a segment is lost"
        }
        GapKind::BetweenSegments | GapKind::LateStart => {
            let detail =
                format!("{lack}. Kafka has probably removed them. If a segment was lost instead, first {REMEDY}");
            local.adjustments.push(Adjustment::Gap(detail));
            return (gap.kind == GapKind::LateStart).then_some(gap.offsets);
        }
    };
    local.leave_behind(Unsupported::MissingRecords, format!("{lack}. {cause}: {REMEDY}"), options);
    Some(gap.offsets)
}

fn cleanup_policy(config: &BrokerConfig, metadata: &KafkaMetadata, topic: &str) -> CleanupPolicy {
    let dynamic = metadata.topic_config(topic, "cleanup.policy", config.node_id, "log.cleanup.policy");
    let policy = dynamic.or(config.properties.get("log.cleanup.policy").map(String::as_str)).unwrap_or("delete");
    CleanupPolicy { compacts: policy.contains("compact"), deletes: policy.contains("delete") }
}

/// Returns the directory of Kafka's metadata log.
fn check_layout<'a>(
    config: &BrokerConfig,
    directories: &[KafkaDirectory],
    contents: &'a [Contents],
) -> anyhow::Result<&'a Path> {
    let metadata_dir = config.metadata_log_dir.display();
    for path in config.log_dirs.iter().chain([&config.metadata_log_dir]) {
        let stage = directories.iter().find(|directory| directory.path() == path).map(KafkaDirectory::stage);
        let has_run = match stage {
            Some(stage) => {
                *path == config.metadata_log_dir && matches!(stage, Some(Stage::Imported | Stage::Finalizing))
            }
            None => Survey::of(path).map(|survey| survey.has_metadata_log || survey.has_partitions)?,
        };
        ensure!(
            !has_run,
            "Vltava has already used {}, and imports only all directories of a node together. Remove Kafka's \
             directories from the settings, or revert the import on all nodes",
            path.display()
        );
    }
    for (directory, Contents { identity, .. }) in directories.iter().zip(contents) {
        let path = directory.path().display();
        let cluster_id = &identity.cluster_id;
        ensure!(
            identity.node_id == config.node_id,
            "{path} holds the data of node {}, and this is node {}; check node.id",
            identity.node_id,
            config.node_id
        );
        let expected = config.cluster_id.as_ref().unwrap_or(&contents[0].identity.cluster_id);
        ensure!(
            cluster_id == expected,
            "{path} holds the data of cluster {cluster_id}, not {expected}; check log.dirs and CLUSTER_ID"
        );
    }
    let own = directories.iter().zip(contents).find(|(directory, _)| directory.path() == config.metadata_log_dir);
    own.and_then(|(_, contents)| contents.metadata_log.as_deref()).with_context(|| {
        format!(
            "{metadata_dir} has no {METADATA_TOPIC_DIRECTORY} of Kafka. Set metadata.log.dir as it was for Kafka. If Kafka \
             has never run on this node, use empty directories"
        )
    })
}

/// The newest snapshot and the segments after it. It holds one file in memory at a time.
fn read_metadata(directory: &Path) -> anyhow::Result<KafkaMetadata> {
    let mut snapshots = BTreeMap::new();
    let mut segments = BTreeMap::<i64, PathBuf>::new();
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        let Some((stem, suffix)) = path.file_name().and_then(|name| name.to_str()?.split_once('.')) else { continue };
        match (suffix, stem.split_once('-')) {
            ("log", None) => segments.extend(stem.parse().ok().map(|base_offset| (base_offset, path.clone()))),
            ("checkpoint", Some((offset, epoch))) => {
                snapshots.extend(offset.parse::<i64>().ok().zip(epoch.parse().ok()).map(|end| (end, path.clone())));
            }
            _ => {}
        }
    }
    let mut replay = Replay::default();
    let mut start = 0;
    if let Some(((offset, epoch), path)) = snapshots.pop_last() {
        (replay, start) = (Replay::from_snapshot(LogEnd { epoch, offset }, &read(&path)?)?, offset);
    }
    let first = segments.range(..=start).next_back().map_or(start, |(base_offset, _)| *base_offset);
    let mut needed = segments.range(first..).peekable();
    while let Some((base_offset, path)) = needed.next() {
        replay.segment(*base_offset, &read(path)?, needed.peek().is_none())?;
    }
    Ok(replay.finish())
}

fn read(path: &Path) -> anyhow::Result<Bytes> {
    fs::read(path).map(Bytes::from).with_context(|| format!("cannot read {}", path.display()))
}
