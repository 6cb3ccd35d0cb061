//! Read-only checks of a node's directories. A node that fails them has changed nothing on disk.
//!
//! Invariant: a node whose journal volume is missing, unreadable or outdated exits until the operator confirms the
//! loss.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail, ensure};
use tracing::{info, warn};
use vltava_broker::config::BrokerConfig;
use vltava_host::fs;
use vltava_metadata::features::SupportedFeatures;
use vltava_storage::import::{ImportError, Stage};
use vltava_storage::returning::ReturnStage;
use vltava_storage::{AccessDenied, LastJournalDir, METADATA_TOPIC_DIRECTORY, Survey};

/// What the directories hold.
pub struct Layout {
    /// Where the metadata log is, or is to be created.
    pub metadata_log_dir: PathBuf,
    pub has_partitions: bool,
    /// The directories that keep Kafka's files.
    pub imported: Vec<PathBuf>,
}

/// Refuses directories of Apache Kafka or of a newer release, and finds the metadata log.
pub fn check(config: &BrokerConfig) -> anyhow::Result<Layout> {
    if config.roles.broker {
        check_journal_dir(config)?;
    }
    let paths: BTreeSet<&PathBuf> = config.log_dirs.iter().chain([&config.metadata_log_dir]).collect();
    check_access(&paths)?;
    let mut with_metadata = vec![];
    let mut with_partitions = None;
    let mut unreadable = None;
    // The node's other directories may be Kafka's meanwhile, which calls for different advice.
    paths.iter().try_for_each(|path| check_no_interrupted_import(path, Stage::of(path).ok().flatten()))?;
    check_no_zookeeper_broker(config)?;
    let mut imported = vec![];
    for path in paths {
        check_no_interrupted_recovery(path)?;
        match Survey::of(path) {
            Ok(survey) => {
                check_format(path, &survey)?;
                imported.extend(survey.import_stage.map(|_| path.clone()));
                with_metadata.extend(survey.has_metadata_log.then_some(path.as_path()));
                with_partitions = with_partitions.or(survey.has_partitions.then_some(path));
            }
            Err(error) => unreadable = Some(error),
        }
    }
    if with_metadata.is_empty() {
        if let Some(error) = unreadable.filter(|_| is_only_voter(config)) {
            bail!("a directory that may hold the metadata log cannot be used: {error}");
        }
        if let Some(path) = with_partitions {
            let problem = format!(
                "{} holds partitions, but no directory holds the metadata log ({METADATA_TOPIC_DIRECTORY})",
                path.display()
            );
            ensure!(
                !is_only_voter(config),
                "{problem}; set metadata.log.dir to the directory that does. If it is lost and other nodes still \
                 have a quorum, name them in the settings, or start the ZooKeeper that lists them. Otherwise run \
                 `vltava quorum recover --from` with another node's copy or a backup (docs/operate/data-directories.md)"
            );
            warn!("{problem}; this node waits to copy it from the quorum and will not form a new cluster");
        }
    }
    let metadata_log_dir = choose_metadata_log(config, &with_metadata)?.to_owned();
    Ok(Layout { metadata_log_dir, has_partitions: with_partitions.is_some(), imported })
}

/// A node may run without some of its directories, so this fails only if all of them are closed to its user.
fn check_access(paths: &BTreeSet<&PathBuf>) -> anyhow::Result<()> {
    let denials = Vec::from_iter(paths.iter().filter_map(|path| Some(AccessDenied::check(path).err()?.to_string())));
    ensure!(denials.len() < paths.len(), "{}", denials.join(".\n"));
    denials.iter().for_each(|denial| warn!("{denial}"));
    Ok(())
}

/// Whether the file system takes names that differ only by case for one, as macOS's does. The directory must be locked.
pub fn ignores_case(directory: &Path) -> bool {
    fs::metadata(directory.join(".LOCK")).is_ok()
}

/// `vltava.journal.dir`.
pub fn journal_dir(config: &BrokerConfig) -> Option<PathBuf> {
    config.values().text("vltava.journal.dir").map(PathBuf::from)
}

/// Only the operator knows whether a journal is lost for good. With the wrong volumes on every node, the rules for damage
/// would continue from logs that all lack their last records.
fn check_journal_dir(config: &BrokerConfig) -> anyhow::Result<()> {
    let journal_dir = journal_dir(config).and_then(|path| std::path::absolute(path).ok());
    for log_dir in &config.log_dirs {
        let Some(last) = LastJournalDir::of(log_dir, journal_dir.as_deref()) else { continue };
        let path = last.path.display();
        let before = last.mount_point.display();
        let record = last.record.display();
        let now = last.current_mount_point.as_ref().unwrap_or(&last.mount_point);
        let remedy = if *now == last.mount_point {
            "Repair or put back the volume of the last run".to_owned()
        } else if now.starts_with(&last.mount_point) {
            format!("A volume is now mounted over it, at {}; unmount that for one start", now.display())
        } else {
            format!("Its volume is not mounted at {before}; mount it")
        };
        ensure!(
            !last.lacks_journal,
            "the journal in {path} is missing, unreadable or outdated, and may hold acknowledged records; nothing was changed. \
             {remedy}. If it is lost, remove {record} to start without it, and other replicas repair the logs"
        );
        let has_no_volume = *now != last.mount_point && last.mount_point.starts_with(now);
        ensure!(
            !(has_no_volume && journal_dir.as_ref() == Some(&last.path)),
            "vltava.journal.dir cannot be used; nothing was changed. {remedy}, or change the setting"
        );
    }
    if let Some(path) = journal_dir.filter(|path| fs::is_transient(path)) {
        ensure!(
            config.log_dirs.iter().all(|log_dir| fs::is_transient(log_dir)),
            "vltava.journal.dir is in memory or in a container's own file system, where a crash would lose acknowledged \
             records; nothing was changed. Mount a volume at {}, or remove the setting",
            path.display()
        );
    }
    Ok(())
}

pub fn check_no_interrupted_recovery(path: &Path) -> anyhow::Result<()> {
    ensure!(
        !vltava_quorum::recovery::is_interrupted(path),
        "`vltava quorum recover` or `vltava quorum rejoin` was interrupted in {}; run the same command again",
        path.display()
    );
    Ok(())
}

fn check_no_interrupted_import(path: &Path, stage: Option<Stage>) -> anyhow::Result<()> {
    let path = path.display();
    match stage {
        Some(Stage::Moving | Stage::Linking) => bail!(
            "the import of {path} from Apache Kafka was interrupted; start with vltava.import.kafka=true to complete \
             it, or run `vltava import-kafka --revert`"
        ),
        Some(Stage::Reverting | Stage::Returning) => {
            bail!("`vltava import-kafka --revert` was interrupted in {path}; run it again")
        }
        _ => Ok(()),
    }
}

pub fn check_no_interrupted_return(path: &Path, survey: &Survey) -> anyhow::Result<()> {
    ensure!(
        matches!(survey.return_stage, None | Some(ReturnStage::Returned)),
        "`vltava return-to-kafka` was interrupted in {}; run it again on all nodes, or run it with --undo",
        path.display()
    );
    Ok(())
}

/// Refuses the directories of a Kafka broker that still uses ZooKeeper. One that has migrated has a metadata log, and
/// settings for KRaft.
pub fn check_no_zookeeper_broker(config: &BrokerConfig) -> Result<(), ImportError> {
    let paths = config.log_dirs.iter().chain([&config.metadata_log_dir]);
    let surveys = Vec::from_iter(paths.filter_map(|path| Some((path, Survey::of(path).ok()?))));
    let is_importing = surveys.iter().any(|(_, survey)| survey.import_stage.is_some());
    let has_migrated = !is_set_for_zookeeper(config) && surveys.iter().any(|(_, survey)| survey.has_metadata_log);
    match surveys.iter().find(|(_, survey)| survey.has_zookeeper_identity) {
        Some((path, _)) if !is_importing && !has_migrated => Err(ImportError::ZooKeeper(PathBuf::clone(path))),
        _ => Ok(()),
    }
}

/// Whether Kafka would use ZooKeeper with these settings.
pub fn is_set_for_zookeeper(config: &BrokerConfig) -> bool {
    let is_set = |name: &str| config.properties.get(name).is_some_and(|value| !value.trim().is_empty());
    is_set("zookeeper.connect") && !is_set("process.roles")
}

pub fn check_format(path: &Path, survey: &Survey) -> anyhow::Result<()> {
    check_no_interrupted_import(path, survey.import_stage)?;
    check_no_interrupted_return(path, survey)?;
    let path = path.display();
    ensure!(
        survey.return_stage.is_none(),
        "{path} belongs to Apache Kafka since `vltava return-to-kafka`; nothing was changed. If Kafka has not started, \
         run that command with --undo on all nodes. Otherwise start all nodes with vltava.import.kafka=true \
         (KAFKA_VLTAVA_IMPORT_KAFKA=true); see docs/start/import.md"
    );
    ensure!(
        !survey.is_apache_kafka,
        "{path} belongs to Apache Kafka; nothing was changed. To take over the stopped cluster, start all its nodes with \
         vltava.import.kafka=true (KAFKA_VLTAVA_IMPORT_KAFKA=true); see docs/start/import.md. For a new cluster, use \
         an empty directory, which needs no formatting"
    );
    SupportedFeatures::current().check_all(&survey.required_features).with_context(|| {
        format!("{path} needs a newer release of Vltava according to its meta.properties; nothing was changed")
    })
}

/// `found` are the directories that hold a metadata log.
pub fn choose_metadata_log<'a>(config: &'a BrokerConfig, found: &[&'a Path]) -> anyhow::Result<&'a Path> {
    let configured = config.metadata_log_dir.as_path();
    let is_explicit = config.properties.get("metadata.log.dir").is_some_and(|path| !path.is_empty());
    match *found {
        [] => Ok(configured),
        [only] if only == configured => Ok(configured),
        [only] if is_explicit => bail!(
            "metadata.log.dir is {}, but the metadata log is in {}; change the setting, or move \
             {METADATA_TOPIC_DIRECTORY} while the node is stopped",
            configured.display(),
            only.display()
        ),
        [only] => {
            info!(log_dir = %only.display(), "found the metadata log outside the first of log.dirs");
            Ok(only)
        }
        // A quorum brings a stale log up to date. A single voter would serve it as it is.
        _ if found.contains(&configured) && (is_explicit || !is_only_voter(config)) => {
            warn!(?found, "several directories hold a metadata log; using {}", configured.display());
            Ok(configured)
        }
        _ => bail!("several directories hold a metadata log: {found:?}; set metadata.log.dir to the one to use"),
    }
}

pub fn is_only_voter(config: &BrokerConfig) -> bool {
    config.quorum.voters.keys().eq([&config.node_id])
}
