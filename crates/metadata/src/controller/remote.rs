//! Tiered storage: enables it for topics, and records uploads and deletions from the partitions' current leaders.

mod restore;

use vltava_types::{BrokerId, ErrorCode, LeaderEpoch, MetadataOffset, Offset, TopicId, TopicPartition, mutation};

use super::draft::{Draft, error};
use super::name_collisions::NameCollisions;
use super::sessions::Sessions;
use super::topics::{CONSUMER_OFFSETS_TOPIC, TRANSACTION_STATE_TOPIC};
use super::{Controller, ControllerError, Decision};
use crate::configs::{Configs, InvalidConfig, TieringConfig};
use crate::features::REMOTE_STORAGE_VERSION;
use crate::image::{ClusterImage, ConfigImage};
use crate::record::{ConfigResource, MetadataRecord};
use crate::remote::{
    BackupPoint, BackupSource, Claim, Epochs, Generation, Holder, RemoteRecord, RemoteSegment, RestoreState, StoreId,
};
pub use restore::RestoreTopic;

/// Keeps the segments within half of the largest metadata snapshot.
pub const MAX_REMOTE_SEGMENTS: usize = 8_000_000;

/// Every change may be repeated.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum RemoteChange {
    /// Records the next claim. A cluster with segments can claim another directory only if it `moves_segments` there.
    ClaimStore { store_id: StoreId, claim: Claim, holder: Holder, moves_segments: bool },
    /// Records a claim that outranks another cluster's, and skips that cluster's generations.
    AdoptStore { store_id: StoreId, claim: Claim, holder: Holder, next_generation: Generation },
    /// Replaces adjacent segments with a verified one that has their records.
    Merge { leader: RemoteLeader, store_id: StoreId, segment: RemoteSegment },
    /// Records a verified copy of the partition's last unmoved segment.
    Move { leader: RemoteLeader, store_id: StoreId, segment: RemoteSegment },
    /// Forgets the former directories, because every segment is in this one.
    EndMove { store_id: StoreId },
    /// Records a verified upload, with the epochs of its records.
    Append { leader: RemoteLeader, store_id: StoreId, segment: RemoteSegment, epochs: Epochs },
    /// Deletes the records below an offset, in both tiers.
    Trim { leader: RemoteLeader, start_offset: Offset },
    /// Changes nothing. Fails with OFFSET_NOT_AVAILABLE until the partition's unfenced replicas have applied `offset`.
    CheckApplied { partition: TopicPartition, offset: MetadataOffset },
    /// Creates a topic whose leaders copy its records from another cluster's directory.
    BeginRestore(Box<RestoreTopic>),
    /// Lets the topic's stopped partitions try again.
    ResumeRestore { topic_id: TopicId, skips_damaged: bool },
    /// Opens the partition to clients, or stops its restore because of `damage`.
    EndRestore { leader: RemoteLeader, damage: Option<String> },
    /// Records a backup point, unless another has followed `previous`. This change and the next two need
    /// `remote.storage.version` 2.
    RecordBackup { previous: Option<BackupPoint>, point: BackupPoint },
    /// As `BeginRestore`, from a backup point.
    BeginBackupRestore { request: Box<RestoreTopic>, source: BackupSource },
    /// As `EndRestore`, for a partition that is not tiered. Only its leader knows what it holds.
    EndRefill { partition: TopicPartition, leader_epoch: LeaderEpoch, state: RestoreState },
}

/// What a change of a remote log is fenced by.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RemoteLeader {
    pub partition: TopicPartition,
    pub generation: Generation,
    pub leader_epoch: LeaderEpoch,
}

impl Controller {
    pub(super) fn change_remote(
        &mut self,
        image: &ClusterImage,
        change: &RemoteChange,
    ) -> Decision<Result<MetadataOffset, ControllerError>> {
        let mut draft = Draft::new(image, &self.config, &self.sessions);
        let response = check_feature(image)
            .and_then(|()| decide(&mut draft, &mut self.name_collisions, &self.sessions, change))
            .map(|()| draft.decided());
        if response.is_err()
            || matches!(change, RemoteChange::BeginRestore(request) | RemoteChange::BeginBackupRestore { request, .. }
                if request.validate_only)
        {
            return Decision { records: vec![], response: response.map(|_| image.offset) };
        }
        draft.decide(response)
    }
}

fn decide(
    draft: &mut Draft<'_>,
    names: &mut NameCollisions,
    sessions: &Sessions,
    change: &RemoteChange,
) -> Result<(), ControllerError> {
    let remote = &draft.image.remote;
    let conflict = |message: &str| Err(error(ErrorCode::InvalidUpdateVersion, message));
    let record = match *change {
        RemoteChange::ClaimStore { claim, .. } if claim == remote.claim => return Ok(()),
        RemoteChange::ClaimStore { claim, .. } if claim.sequence != remote.claim.sequence + 1 => {
            return conflict("The cluster has a newer claim to the object store.");
        }
        RemoteChange::ClaimStore { store_id, claim, holder, moves_segments } => {
            let is_new = remote.store_id != Some(store_id);
            let left = remote.store_id.filter(|_| is_new && remote.segment_count > 0);
            if left.is_some() && !moves_segments {
                return conflict("The cluster already has a directory in the object store.");
            }
            let former_stores = left.iter().chain(&remote.former_stores).copied().collect();
            if is_new {
                change_directory(draft, store_id);
            }
            RemoteRecord::Claim { claim, holder: Some(holder), former_stores }
        }
        RemoteChange::AdoptStore { .. } | RemoteChange::Merge { .. }
            if REMOTE_STORAGE_VERSION.level(&draft.image) < 2 =>
        {
            return Err(error(
                ErrorCode::InvalidConfig,
                "This needs remote.storage.version 2. Run `vltava features upgrade`.",
            ));
        }
        RemoteChange::Move { store_id, .. }
        | RemoteChange::EndMove { store_id }
        | RemoteChange::AdoptStore { store_id, .. }
        | RemoteChange::Merge { store_id, .. }
            if remote.store_id != Some(store_id) =>
        {
            return conflict("The cluster has another directory in the object store.");
        }
        RemoteChange::AdoptStore { claim, .. } if claim == remote.claim => return Ok(()),
        RemoteChange::AdoptStore { claim, .. } if claim.sequence <= remote.claim.sequence => {
            return conflict("The cluster has a newer claim to the object store.");
        }
        RemoteChange::AdoptStore { claim, holder, next_generation, .. } => {
            let next = next_generation.max(remote.next_generation);
            let former_stores = remote.former_stores.clone();
            draft.push(MetadataRecord::Remote(RemoteRecord::Generations { next }));
            RemoteRecord::Claim { claim, holder: Some(holder), former_stores }
        }
        RemoteChange::Merge { leader, segment, .. } => {
            check_leader(&draft.image, leader)?;
            let log = remote.logs.get(&leader.partition).cloned().unwrap_or_default();
            if log.contains(segment.id) {
                return Ok(());
            }
            if log.last_unmoved().is_some() || !log.can_merge(segment.id) {
                return conflict("The remote log does not have the merged segments.");
            }
            RemoteRecord::Merge { partition: leader.partition, segment }
        }
        RemoteChange::Move { leader, segment, .. } => {
            check_leader(&draft.image, leader)?;
            let log = remote.logs.get(&leader.partition).cloned().unwrap_or_default();
            let id = segment.id;
            // The copy may lack the records below the log start offset.
            let is_next = log.last_unmoved().map(|last| last.id).is_some_and(|last| {
                let bases = last.base_offset..=last.base_offset.max(log.start_offset());
                last.end_offset == id.end_offset && bases.contains(&id.base_offset)
            });
            match (is_next, log.contains(id)) {
                (true, _) => RemoteRecord::Move { partition: leader.partition, segment },
                (false, true) => return Ok(()),
                (false, false) => return conflict("The segment is not the next one to move."),
            }
        }
        RemoteChange::EndMove { .. } if remote.has_unmoved() => return conflict("Some segments have not moved yet."),
        RemoteChange::EndMove { .. } => {
            RemoteRecord::Claim { claim: remote.claim, holder: remote.holder, former_stores: vec![] }
        }
        RemoteChange::Append { leader, store_id, segment, ref epochs } => {
            check_leader(&draft.image, leader)?;
            let log = remote.logs.get(&leader.partition);
            let id = segment.id;
            if log.is_some_and(|log| log.contains(id)) {
                return Ok(());
            }
            if remote.store_id != Some(store_id) {
                return conflict("The cluster has another directory in the object store.");
            }
            if id.end_offset <= id.base_offset || log.is_some_and(|log| id.base_offset < log.end_offset()) {
                return conflict("The segment does not continue the remote log.");
            }
            if remote.segment_count >= MAX_REMOTE_SEGMENTS {
                let message = format!("The cluster has reached its limit of {MAX_REMOTE_SEGMENTS} remote segments.");
                return Err(error(ErrorCode::PolicyViolation, message));
            }
            RemoteRecord::Append { partition: leader.partition, segments: vec![segment], epochs: epochs.clone() }
        }
        RemoteChange::Trim { leader, start_offset } => {
            check_leader(&draft.image, leader)?;
            if remote.logs.get(&leader.partition).is_some_and(|log| start_offset <= log.start_offset()) {
                return Ok(());
            }
            RemoteRecord::Trim { partition: leader.partition, start_offset }
        }
        RemoteChange::CheckApplied { partition, offset } => {
            return check_applied(&draft.image, sessions, partition, offset);
        }
        RemoteChange::BeginRestore(ref request) => return restore::begin(draft, names, request, None),
        RemoteChange::RecordBackup { .. } | RemoteChange::BeginBackupRestore { .. }
            if REMOTE_STORAGE_VERSION.level(&draft.image) < 2 =>
        {
            let message = "Backups need remote.storage.version 2. Run `vltava features upgrade`.";
            return Err(error(ErrorCode::UnsupportedVersion, message));
        }
        RemoteChange::RecordBackup { point, .. } if remote.backup == Some(point) => return Ok(()),
        RemoteChange::RecordBackup { previous, point } => {
            if remote.backup != previous || remote.store_id != Some(point.store_id) {
                return conflict("Another broker has recorded a backup point, or the directory has changed.");
            }
            RemoteRecord::Backup { point }
        }
        RemoteChange::BeginBackupRestore { ref request, source } => {
            return restore::begin(draft, names, request, Some(source));
        }
        RemoteChange::EndRefill { partition, leader_epoch, ref state } => {
            return restore::end_refill(draft, partition, leader_epoch, state);
        }
        RemoteChange::ResumeRestore { topic_id, skips_damaged } => {
            restore::resume(draft, topic_id, skips_damaged);
            return Ok(());
        }
        RemoteChange::EndRestore { leader, ref damage } => return restore::end(draft, leader, damage.as_deref()),
    };
    draft.push(MetadataRecord::Remote(record));
    Ok(())
}

fn change_directory(draft: &mut Draft<'_>, store_id: StoreId) {
    draft.push(MetadataRecord::Remote(RemoteRecord::Store { store_id }));
    for (&partition, log) in &draft.image.remote.logs.clone() {
        draft.push(MetadataRecord::Remote(RemoteRecord::Unmoved { partition, end_offset: log.end_offset() }));
    }
}

/// A new leader compares its log with the remote log once, and the sweeper deletes what former leaders did not record.
/// Both rely on this check.
fn check_leader(image: &ClusterImage, leader: RemoteLeader) -> Result<(), ControllerError> {
    let TopicPartition { topic_id, partition } = leader.partition;
    let is_current = image
        .partition(topic_id, partition)
        .is_some_and(|partition| partition.leader_epoch == leader.leader_epoch || mutation::is_off("remote-fencing"));
    if is_current && image.remote.topics.get(&topic_id) == Some(&leader.generation) {
        return Ok(());
    }
    Err(error(ErrorCode::NotLeaderOrFollower, "The partition has another leader, or is no longer tiered."))
}

fn check_applied(
    image: &ClusterImage,
    sessions: &Sessions,
    id: TopicPartition,
    offset: MetadataOffset,
) -> Result<(), ControllerError> {
    let replicas = image.partition(id.topic_id, id.partition).into_iter().flat_map(|state| &state.replicas);
    let mut unfenced = replicas.filter_map(|replica| image.broker(*replica)).filter(|broker| !broker.fenced);
    if unfenced.all(|it| sessions.get(it.broker_id, it.broker_epoch).is_some_and(|session| offset <= session.applied)) {
        return Ok(());
    }
    Err(error(ErrorCode::OffsetNotAvailable, "A replica has not applied the metadata yet."))
}

fn check_feature(image: &ClusterImage) -> Result<(), ControllerError> {
    if REMOTE_STORAGE_VERSION.level(image) < 1 {
        let message = "Tiered storage needs remote.storage.version 1. Run `vltava features upgrade`.";
        return Err(error(ErrorCode::InvalidConfig, message));
    }
    Ok(())
}

/// Checks the configs that a new or existing topic would have.
pub(super) fn check_configs(
    draft: &Draft<'_>,
    topic_id: TopicId,
    name: &str,
    configs: &ConfigImage,
) -> Result<(), ControllerError> {
    let refuse = |message: String| error(ErrorCode::InvalidConfig, message);
    if !is_true(configs, TieringConfig::ENABLE) {
        if draft.image.remote.topics.contains_key(&topic_id) && !is_true(configs, "remote.log.delete.on.disable") {
            return Err(refuse(
                "It is invalid to disable remote storage without deleting remote data. If you want to keep the remote \
                 data and turn to read only, please set `remote.storage.enable=true,remote.log.copy.disable=true`. If \
                 you want to disable remote storage and delete all remote data, please set \
                 `remote.storage.enable=false,remote.log.delete.on.disable=true`."
                    .to_owned(),
            ));
        }
        return Ok(());
    }
    if !draft.config.has_remote_storage {
        return Err(refuse(InvalidConfig::NoTieredStorage.to_string()));
    }
    check_feature(&draft.image)?;
    let remote = &draft.image.remote;
    if !remote.topics.contains_key(&topic_id)
        && remote.restores_of(topic_id).any(|(_, restore)| !matches!(restore.state, RestoreState::Finished { .. }))
    {
        return Err(refuse("The topic can be tiered once its restore has finished.".to_owned()));
    }
    // A coordinator must be able to load its state without the object store.
    if matches!(name, CONSUMER_OFFSETS_TOPIC | TRANSACTION_STATE_TOPIC) {
        return Err(refuse(format!("The internal topic {name} cannot be tiered.")));
    }
    let sources = Configs { image: &draft.image, broker_id: BrokerId::NONE, properties: &draft.config.log_properties };
    sources.topic_with(configs).check_tiering().map_err(refuse)
}

/// Begins or ends the topic's generation, in the same entry as the change of its configs.
pub(super) fn on_configs_changed(draft: &mut Draft<'_>, topic_id: TopicId) {
    let configs = draft.image.configs.get(&ConfigResource::Topic(topic_id));
    let is_tiered = configs.is_some_and(|configs| is_true(configs, TieringConfig::ENABLE));
    if is_tiered != draft.image.remote.topics.contains_key(&topic_id) {
        let generation = is_tiered.then_some(draft.image.remote.next_generation);
        draft.push(MetadataRecord::Remote(RemoteRecord::Topic { topic_id, generation }));
    }
}

fn is_true(configs: &ConfigImage, name: &str) -> bool {
    configs.get(name).is_some_and(|value| value.trim().eq_ignore_ascii_case("true"))
}
