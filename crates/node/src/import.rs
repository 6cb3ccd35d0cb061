//! Takes over the directories of a stopped Apache Kafka node before the node starts (ADR 31).
//!
//! 1. The node locks and examines its directories. A refusal up to here changes nothing.
//! 2. It reports to the voters. Once all nodes have, the voter with the most recent metadata log compares the replicas
//!    of compacted topics, and converts the progress of share groups.
//! 3. That voter converts its metadata log, links its logs and starts as the only voter of a recovered quorum.
//! 4. The other nodes see it run. They link their logs, and join with empty metadata logs.
//!
//! The metadata directory is completed last. Until then, each start repeats these steps.
//!
//! `vltava_kraft` makes the decisions, and `vltava_storage::import` links the segments.

mod answers;
mod comparison;
mod empty_node;
mod examination;
mod queues;
mod rendezvous;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context as _, bail, ensure};
use tracing::info;
use vltava_broker::config::BrokerConfig;
use vltava_broker::security::Security;
use vltava_host::{fs, random, task};
use vltava_metadata::ClusterImage;
use vltava_metadata::controller::CONSUMER_OFFSETS_TOPIC;
use vltava_metadata::recovery::Recovery;
use vltava_quorum::{StoredMember, recovery};
use vltava_storage::import::{KafkaDirectory, KafkaLock, LinkPlan, Stage};
use vltava_storage::{MetaProperties, PartitionName, StorageError, Survey};
use vltava_types::{BrokerEpoch, IncarnationId, PartitionIndex};

use super::exchange::questions;
use super::{initial_users, preflight, quorum_config, stopped};
pub use examination::Examination;
use rendezvous::{Founding, Rendezvous};

/// Imports the node's directories if they are Kafka's and `vltava.import.kafka` is set.
pub async fn run_if_requested(config: &BrokerConfig) -> anyhow::Result<()> {
    if !config.values().boolean("vltava.import.kafka") {
        return Ok(());
    }
    let owned = config.clone();
    let (examination, security, _locks) = match task::blocking(move || prepare(owned)).await? {
        Found::Vltava => return Ok(()),
        Found::Nothing => return empty_node::wait_for_cluster(config).await,
        Found::Kafka(prepared) => *prepared,
    };
    let examination = Arc::new(examination);
    let rendezvous = Rendezvous::open(&examination, &security).await?;
    let outcome = match rendezvous.wait(&examination).await {
        Ok(founding) => task::blocking(move || take_over(&examination, founding.as_ref())).await,
        Err(error) => Err(error),
    };
    rendezvous.exchange.close().await;
    outcome
}

/// The directories of the settings that are Kafka's, or keep its files.
pub fn directories(config: &BrokerConfig) -> anyhow::Result<Vec<KafkaDirectory>> {
    let mut found = vec![];
    for path in paths(config) {
        let is_log_dir = config.roles.broker && config.log_dirs.contains(path);
        KafkaDirectory::check_access(path, is_log_dir)?;
        let survey = Survey::of(path)
            .with_context(|| format!("cannot use {}; repair it, or remove it from the settings", path.display()))?;
        preflight::check_no_interrupted_return(path, &survey)?;
        if survey.is_apache_kafka || survey.import_stage.is_some() {
            found.push(KafkaDirectory::new(path, is_log_dir)?);
        }
    }
    found.sort_by_key(|directory| directory.path() == config.metadata_log_dir);
    Ok(found)
}

/// Gives the directories back to Kafka. Returns where Vltava's files are kept.
pub fn revert(config: &BrokerConfig) -> anyhow::Result<Vec<PathBuf>> {
    let mut directories = imported(config)?;
    let _locks = lock(&directories)?;
    if let Some(directory) = directories.iter().find(|directory| directory.stage() == Some(Stage::Finalizing)) {
        bail!("the import of {} is being finalized, so Kafka's files are incomplete", directory.path().display());
    }
    directories.iter_mut().try_for_each(KafkaDirectory::begin_revert)?;
    queues::discard(config)?;
    Ok(directories.iter_mut().filter_map(|directory| directory.revert().transpose()).collect::<Result<_, _>>()?)
}

/// Deletes Kafka's files. Returns where the logs are kept that Kafka had set aside.
pub fn finalize(config: &BrokerConfig) -> anyhow::Result<Vec<PathBuf>> {
    let mut directories = imported(config)?;
    for directory in &directories {
        preflight::check_format(directory.path(), &Survey::of(directory.path())?)?;
    }
    directories.iter_mut().try_for_each(KafkaDirectory::begin_finalization)?;
    Ok(directories.iter_mut().filter_map(|directory| directory.finalize().transpose()).collect::<Result<_, _>>()?)
}

/// Fails for settings that the start would refuse, which must not happen only after the directories have changed.
pub fn check_settings(config: &BrokerConfig) -> anyhow::Result<Security> {
    initial_users::read(config)?;
    vltava_broker::remote::store::open(config).map_err(anyhow::Error::msg)?;
    Ok(Security::load(config)?)
}

fn paths(config: &BrokerConfig) -> BTreeSet<&PathBuf> {
    config.log_dirs.iter().chain([&config.metadata_log_dir]).collect()
}

/// Whether neither Kafka nor Vltava has used the directory.
fn is_unused(path: &Path) -> bool {
    matches!(Stage::of(path), Ok(None)) && fs::metadata(path.join(MetaProperties::FILE_NAME)).is_err()
}

fn imported(config: &BrokerConfig) -> anyhow::Result<Vec<KafkaDirectory>> {
    let mut directories = directories(config)?;
    directories.retain(|directory| directory.stage().is_some());
    ensure!(
        !directories.is_empty(),
        "no directory of this node keeps Kafka's files: the import has not begun, or was reverted or finalized. Pass the \
         same file and variables as to `vltava serve`"
    );
    let log_dirs = config.log_dirs.iter().filter(|_| config.roles.broker);
    if let Some(path) = log_dirs.chain([&config.metadata_log_dir]).find(|path| is_unused(path)) {
        bail!("{} is empty; nothing was changed. Mount it, or correct the settings", path.display());
    }
    Ok(directories)
}

fn lock(directories: &[KafkaDirectory]) -> anyhow::Result<Vec<KafkaLock>> {
    directories.iter().map(|directory| KafkaLock::take(directory.path()).map_err(explain_lock)).collect()
}

fn explain_lock(error: StorageError) -> anyhow::Error {
    match error {
        StorageError::Locked { path } => {
            anyhow::anyhow!("Kafka or Vltava is running on {}. Stop it first", path.display())
        }
        error => error.into(),
    }
}

/// Whose data a node's directories hold.
enum Found {
    Kafka(Box<(Examination, Security, Vec<KafkaLock>)>),
    /// The start itself refuses an interrupted revert.
    Vltava,
    Nothing,
}

fn prepare(config: BrokerConfig) -> anyhow::Result<Found> {
    preflight::check_no_zookeeper_broker(&config)?;
    // A node that has completed its import starts without a failed directory.
    let surveys = Vec::from_iter(paths(&config).into_iter().filter_map(|path| Survey::of(path).ok()));
    let has_stage =
        |stages: [Stage; 2]| surveys.iter().any(|it| it.import_stage.is_some_and(|it| stages.contains(&it)));
    if has_stage([Stage::Reverting, Stage::Returning]) {
        return Ok(Found::Vltava);
    }
    let is_pending = surveys.iter().any(|survey| survey.is_apache_kafka) || has_stage([Stage::Moving, Stage::Linking]);
    // A node that has only waited for a quorum has an empty metadata log.
    let has_waited = StoredMember::read(&config.metadata_log_dir).is_some_and(|member| !member.has_cluster);
    let is_used = |it: &Survey| it.has_partitions || it.import_stage.is_some() || (it.has_metadata_log && !has_waited);
    if !is_pending && surveys.iter().any(is_used) {
        return Ok(Found::Vltava);
    }
    let directories = directories(&config).context(REFUSED)?;
    if !is_pending {
        return Ok(Found::Nothing);
    }
    let locks = lock(&directories).context(REFUSED)?;
    let security = check_settings(&config)?;
    let examination = Examination::of(config, directories).context(REFUSED)?;
    examination.check(&examination.local)?;
    security.install();
    Ok(Found::Kafka(Box::new((examination, security, locks))))
}

const REFUSED: &str = "cannot import from Apache Kafka; nothing was changed";

/// `founding` is set if this node forms the quorum.
fn take_over(examination: &Examination, founding: Option<&Founding>) -> anyhow::Result<()> {
    let image = founding.map(|founding| first_image(examination, founding)).transpose()?;
    let name = |index| PartitionName::new(CONSUMER_OFFSETS_TOPIC, PartitionIndex(index));
    let appends = queues::stored(examination)?.into_iter().map(|(index, batches)| (name(index), batches)).collect();
    let Examination { config, metadata, .. } = examination;
    let broker_epoch = metadata.broker(config.node_id).map_or(BrokerEpoch::NONE, |broker| broker.broker_epoch);
    let is_tiered = &|topic: &str| metadata.is_tiered(topic);
    let plan = LinkPlan { broker_epoch, is_left_out: &vltava_kraft::is_left_out, is_tiered };
    let mut directories = examination.directories.clone();
    let member = quorum_config(config, IncarnationId::ZERO);
    let mut convert = || {
        directories.iter_mut().try_for_each(KafkaDirectory::move_originals)?;
        directories.iter().try_for_each(|directory| directory.link_and_append(&plan, &appends))?;
        match &image {
            Some(image) => recovery::install_image(&member, image)?,
            None => recovery::install_empty_log(&member)?,
        };
        anyhow::Ok(directories.iter_mut().try_for_each(KafkaDirectory::complete)?)
    };
    convert().context(
        "the import from Apache Kafka is interrupted; remove the cause and start again, or run `vltava import-kafka --revert`",
    )?;
    queues::discard(config)?;
    info!("imported this node's directories from Apache Kafka; `vltava import-kafka --revert` gives them back");
    Ok(())
}

fn first_image(examination: &Examination, founding: &Founding) -> anyhow::Result<ClusterImage> {
    let converted = examination.convert(founding.min_insync_replicas);
    examination.check(&converted)?;
    let voters = BTreeSet::from_iter(examination.voters().into_keys());
    let lost = &examination.lost;
    let mut recovery = Recovery::default();
    (recovery.is_complete, recovery.nonce) = (voters.is_disjoint(lost), random::u64());
    recovery.lost_brokers.clone_from(lost);
    // A node that runs alone needs no recorded voters.
    if voters.len() > 1 || !examination.config.is_alone() {
        recovery.voters = &voters - lost;
    }
    let mut image = recovery.image(&converted.image).context(REFUSED)?;
    for append in &founding.queue_appends {
        image.replay(&append.only_candidate());
    }
    if !recovery.is_complete {
        stopped::pause_automation(&mut image);
    }
    Ok(image)
}
