//! A stopped node whose metadata log is replaced, to recover the quorum or to join a recovered one (ADR 21).

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail, ensure};
use vltava_broker::config::BrokerConfig;
use vltava_broker::security::Security;
use vltava_host::{clock, fs, random};
use vltava_metadata::balancer::BalancerRecord;
use vltava_metadata::features::BALANCER_VERSION;
use vltava_metadata::features::CONTROLLER_VERSION;
use vltava_metadata::recovery::{CLEANUP_PAUSED_UNTIL, Recovery};
use vltava_metadata::{ClusterImage, ConfigResource, MetadataRecord};
use vltava_quorum::QuorumConfig;
use vltava_quorum::recovery::{self, SurvivingLog};
use vltava_storage::{METADATA_TOPIC_DIRECTORY, MetaProperties, StoppedDirectory, StoppedLog, StorageError, Survey};
use vltava_types::{BrokerId, IncarnationId, TopicPartition};

use super::{preflight, quorum_config};

/// A node that cannot start while this value lives.
pub struct StoppedNode {
    config: BrokerConfig,
    directories: Vec<StoppedDirectory>,
}

/// What a recovery has found, and what it would write.
#[non_exhaustive]
pub struct RecoveryPlan {
    pub surviving: SurvivingLog,
    pub recovered: ClusterImage,
    /// The nodes that vote once they have joined.
    pub voters: BTreeSet<BrokerId>,
    /// This node's partition logs.
    pub logs: Vec<StoppedLog>,
}

impl RecoveryPlan {
    /// How long retention and compaction pause, so that the operator can correct their settings.
    pub const CLEANUP_PAUSE_HOURS: i64 = 24;
}

impl StoppedNode {
    /// Locks the node's directories. Writes nothing.
    pub fn lock(config: BrokerConfig) -> anyhow::Result<Self> {
        let mut paths = BTreeSet::from_iter(config.log_dirs.iter().chain([&config.metadata_log_dir]));
        paths.retain(|path| !fs::metadata(path).is_err_and(|error| error.kind() == std::io::ErrorKind::NotFound));
        let directories = paths.iter().map(|path| lock(path, config.node_id)).collect::<anyhow::Result<_>>()?;
        paths.retain(|path| has_metadata_log(path) || recovery::is_interrupted(path));
        let found = Vec::from_iter(paths.into_iter().map(PathBuf::as_path));
        let metadata_log_dir = preflight::choose_metadata_log(&config, &found)?.to_owned();
        Ok(Self { config: BrokerConfig { metadata_log_dir, ..config }, directories })
    }

    #[must_use]
    pub const fn config(&self) -> &BrokerConfig {
        &self.config
    }

    /// Cleans up after an interrupted [`Self::recover`] or [`Self::rejoin`].
    pub fn complete_interrupted(&self) -> anyhow::Result<()> {
        recovery::complete_interrupted(&self.config.metadata_log_dir).context("cannot complete the interrupted command")
    }

    /// Plans a recovery from the metadata log in `source`, or else from the node's own. Writes nothing.
    pub fn plan(&self, source: Option<&Path>, lost_brokers: &[BrokerId]) -> anyhow::Result<RecoveryPlan> {
        let surviving = self.read_metadata(source)?;
        let mut voters = self.intended_voters(&surviving);
        for id in lost_brokers {
            ensure!(
                *id != self.config.node_id,
                "--lost-brokers names this node; list only brokers that will not return"
            );
            ensure!(
                voters.contains(id)
                    || surviving.image.broker(*id).is_some()
                    || surviving.image.partitions_hosted_by(*id).next().is_some(),
                "--lost-brokers names {id}, which is not a broker or voter in this metadata log"
            );
        }
        let logs = self.directories.iter().map(StoppedDirectory::logs).collect::<Result<Vec<_>, _>>()?.concat();
        voters.retain(|id| !lost_brokers.contains(id));
        if voters.is_empty() {
            voters.insert(self.config.node_id);
        }
        let mut recovery = Recovery::default();
        // Recorded voters let the node serve before the others have joined. A node that runs alone needs none.
        if !self.config.is_alone() || !surviving.image.voters.is_empty() {
            recovery.voters.clone_from(&voters);
        }
        recovery.lost_brokers.extend(lost_brokers);
        recovery.local_epochs.extend(logs.iter().filter_map(|log| {
            Some((TopicPartition { topic_id: log.topic_id?, partition: log.partition.partition }, log.last_epoch?))
        }));
        recovery.nonce = random::u64();
        let mut recovered = recovery.image(&surviving.image)?;
        pause_automation(&mut recovered);
        Ok(RecoveryPlan { recovered, surviving, voters, logs })
    }

    /// Makes this node the only voter of a recovered quorum. Returns where its old metadata log is kept.
    pub async fn recover(&self, plan: &RecoveryPlan) -> anyhow::Result<Option<PathBuf>> {
        ensure!(
            self.config.is_voter() || CONTROLLER_VERSION.level(&plan.recovered) >= 1,
            "at controller.version 0 only a node of controller.quorum.voters can lead; copy {METADATA_TOPIC_DIRECTORY} \
             to one, and recover there with --from"
        );
        let security = Security::load(&self.config)?;
        security.install();
        recovery::check_quorum_is_down(&self.member(), &plan.surviving).await?;
        self.prepare_directories()?;
        recovery::install_image(&self.member(), &plan.recovered).context(NOT_REPLACED)
    }

    /// Lets this node join a recovered quorum with its partitions. Returns where its old metadata log is kept.
    pub fn rejoin(&self) -> anyhow::Result<Option<PathBuf>> {
        ensure!(
            !self.directories.is_empty(),
            "{} does not exist; pass the same file and variables as to `vltava serve`",
            self.config.metadata_log_dir.display()
        );
        let member = self.member();
        ensure!(
            !self.config.is_alone() || member.bootstrap_servers.iter().any(|server| *server != member.peer),
            "the settings name no other node to join; add the recovered node to controller.quorum.bootstrap.servers"
        );
        self.prepare_directories()?;
        recovery::install_empty_log(&member).context(NOT_REPLACED)
    }

    fn read_metadata(&self, source: Option<&Path>) -> anyhow::Result<SurvivingLog> {
        preflight::check_no_interrupted_recovery(&self.config.metadata_log_dir)?;
        let path = match source {
            Some(source) if !has_metadata_log(source) => source.to_owned(),
            _ => source.unwrap_or(&self.config.metadata_log_dir).join(METADATA_TOPIC_DIRECTORY),
        };
        let surviving = SurvivingLog::read(&path).map_err(|error| {
            anyhow::anyhow!("cannot read a metadata log in {}: {error}. {}", path.display(), self.other_sources())
        })?;
        let found = &surviving.image.cluster_id;
        let stored =
            self.directories.iter().filter_map(|directory| Some(directory.meta_properties().ok()??.cluster_id));
        if let Some(own) = stored.chain(self.config.cluster_id.clone()).find(|own| own != found) {
            bail!(
                "the metadata log belongs to cluster {found}, and this node to cluster {own}; use another log or node"
            );
        }
        Ok(surviving)
    }

    /// Advice for a node without a readable log. Names the most recent log that was set aside, as by [`Self::rejoin`].
    fn other_sources(&self) -> String {
        let prefix = format!("{METADATA_TOPIC_DIRECTORY}.");
        let paths = fs::read_dir(&self.config.metadata_log_dir).into_iter().flatten().flatten().map(|it| it.path());
        let copies = paths.filter(|path| path.file_name().is_some_and(|it| it.to_string_lossy().starts_with(&prefix)));
        let ends = copies.filter_map(|path| {
            let image = SurvivingLog::read(&path).ok()?.image;
            Some((image.term, image.offset, path))
        });
        match ends.max() {
            Some((.., path)) => format!("An earlier log was set aside; to use it, pass --from {}", path.display()),
            None => "Check that the settings are those of `vltava serve`, or use another node's log".to_owned(),
        }
    }

    fn intended_voters(&self, surviving: &SurvivingLog) -> BTreeSet<BrokerId> {
        let recorded = &surviving.image.voters;
        let configured = &self.config.quorum.voters;
        match (recorded.is_empty(), configured.is_empty()) {
            (false, _) => BTreeSet::clone(recorded),
            (true, false) => configured.keys().copied().collect(),
            (true, true) => surviving.voters.clone(),
        }
    }

    /// Precedes the replacement of the log, and is harmless without it.
    fn prepare_directories(&self) -> anyhow::Result<()> {
        for directory in &self.directories {
            let path = directory.path();
            let config = &self.config;
            if config.roles.broker && config.log_dirs.iter().any(|log_dir| log_dir == path) {
                directory.mark_other_history()?;
            }
        }
        Ok(())
    }

    fn member(&self) -> QuorumConfig {
        quorum_config(&self.config, IncarnationId::ZERO)
    }
}

/// For an image that may lack later changes: of retention, of assignments, or a pause of the balancer.
pub(super) fn pause_automation(image: &mut ClusterImage) {
    image.replay(&MetadataRecord::Config {
        resource: ConfigResource::ClusterDefault,
        name: CLEANUP_PAUSED_UNTIL.to_owned(),
        value: Some((clock::now().value() + RecoveryPlan::CLEANUP_PAUSE_HOURS * 3_600_000).to_string()),
    });
    if BALANCER_VERSION.level(image) >= 1 {
        image.replay(&MetadataRecord::Balancer(BalancerRecord::Paused(true)));
    }
}

const NOT_REPLACED: &str = "cannot replace the metadata log; remove the cause and run the command again";

fn lock(path: &Path, node_id: BrokerId) -> anyhow::Result<StoppedDirectory> {
    let unusable = || format!("cannot use {}; repair it, or remove it from the settings", path.display());
    let directory = match StoppedDirectory::lock(path) {
        Err(StorageError::Locked { .. }) => bail!("a running node is using {}; stop it first", path.display()),
        locked => locked.with_context(unusable)?,
    };
    preflight::check_format(path, &Survey::of(path).with_context(unusable)?)?;
    // The next start deals with a damaged file.
    if let Ok(Some(MetaProperties { node_id: found, .. })) = directory.meta_properties() {
        ensure!(
            found == node_id,
            "{} holds the data of node {found}, and node.id is {node_id}; pass the same settings as to `vltava serve`",
            path.display()
        );
    }
    Ok(directory)
}

fn has_metadata_log(directory: &Path) -> bool {
    fs::metadata(directory.join(METADATA_TOPIC_DIRECTORY)).is_ok()
}
