//! Applies what a broker has read from a mirror's source: topics, ACLs and quotas.

use std::collections::BTreeMap;

use vltava_acl::AclBinding;
use vltava_types::{ErrorCode, PartitionIndex, TopicPartition};

use super::{SourceTopic, check_level_2, mirrored, push, refusal, unfinished};
use crate::configs::{TieringConfig, copy_class};
use crate::controller::configs::alter_resource;
use crate::controller::draft::{Draft, error};
use crate::controller::name_collisions::NameCollisions;
use crate::controller::security::{self, QuotaAlteration};
use crate::controller::topics::{add_partitions, create_topic};
use crate::controller::{ConfigOperation, Controller, ControllerError, CreatePartitionsTopic, CreateTopic};
use crate::image::ClusterImage;
use crate::mirrors::{MirrorRecord, MirroredTopic, Owned, PartitionFlag, Phase, is_local_config, with_local_configs};
use crate::quotas::{QuotaEntity, QuotaKey, QuotaValues};
use crate::record::{ConfigResource, MetadataRecord};
use crate::replica_defaults::FULL_REPLICATION_FACTOR;

const CLEANUP_POLICY: &str = "cleanup.policy";

/// Whether a config of a mirrored topic can be changed in this cluster.
#[must_use]
pub fn is_config_alterable(name: &str, is_paused: bool) -> bool {
    is_local_config(name) || (is_paused && !copy_class(name).is_fixed_while_paused())
}

/// Refuses a change that the mirror would undo. A paused mirror allows it, so that an operator can handle an outage.
pub(in crate::controller) fn check_configs_alterable(
    image: &ClusterImage,
    resource: &ConfigResource,
    operations: &[ConfigOperation],
    replace_all: bool,
) -> Result<(), ControllerError> {
    use ConfigOperation::{Append, Delete, Set, Subtract};
    let ConfigResource::Topic(topic_id) = resource else { return Ok(()) };
    let Some(topic) = image.mirrors.topics.get(topic_id) else { return Ok(()) };
    let is_paused = image.mirrors.by_name[&topic.mirror].settings.is_paused;
    let is_allowed = |operation: &ConfigOperation| {
        let (Set { name, .. } | Delete { name } | Append { name, .. } | Subtract { name, .. }) = operation;
        is_config_alterable(name, is_paused)
    };
    if !replace_all && operations.iter().all(is_allowed) {
        let is_tiering = operations.iter().any(|it| matches!(it, Set { name, .. } if name == TieringConfig::ENABLE));
        return if is_tiering { check_level_2(image) } else { Ok(()) };
    }
    let message = format!(
        "The topic's configs follow the source of mirror {}. Change them there, or pause the mirror to change any but \
         those that delete records until it resumes.",
        topic.mirror
    );
    Err(error(ErrorCode::PolicyViolation, message))
}

/// Refuses to delete an ACL or change a quota that a mirror would restore.
pub(in crate::controller) fn check_not_followed(image: &ClusterImage, item: &Owned) -> Result<(), ControllerError> {
    for (name, mirror) in image.mirrors.by_name.iter().filter(|(_, mirror)| mirror.owned.contains_key(item)) {
        let (is_followed, subject, flag) = match item {
            Owned::Acl(acl) => (mirror.settings.copies_acls, format!("The ACL {acl}"), "--acls"),
            Owned::Quota(_) => (mirror.settings.copies_quotas, "This quota entity".to_owned(), "--quotas"),
        };
        if is_followed && !mirror.settings.is_finished {
            let message = format!(
                "{subject} follows the source of mirror {name}. Change it there, or run `vltava mirror update {name} \
                 {flag}=false`."
            );
            return Err(error(ErrorCode::PolicyViolation, message));
        }
    }
    Ok(())
}

/// What an administrator sets here belongs to this cluster from then on.
pub(in crate::controller) fn release(image: &ClusterImage, item: Owned) -> Option<MetadataRecord> {
    let (mirror, _) = image.mirrors.by_name.iter().find(|(_, mirror)| mirror.owned.contains_key(&item))?;
    Some(MetadataRecord::Mirror(MirrorRecord::Owned { mirror: mirror.clone(), item, is_owned: false }))
}

/// Returns the topics that were skipped, with the reasons.
pub(super) fn topics(
    draft: &mut Draft<'_>,
    names: &mut NameCollisions,
    name: &str,
    topics: &[SourceTopic],
) -> Result<Vec<(String, String)>, ControllerError> {
    check_running(&draft.image, name)?;
    let mut budget = draft.config.max_partitions_per_request;
    let mut skipped = vec![];
    for topic in topics {
        let outcome = if draft.image.mirrors.by_name[name].promoted.contains_key(&topic.name) {
            Ok(())
        } else if draft.image.topic_id(&topic.name).is_some() {
            update_topic(draft, name, topic, &mut budget)
        } else {
            create_topic(draft, &creation(draft, topic), names, &mut budget).map(|created| {
                let mirror = name.to_owned();
                let source_topic_id = topic.source_topic_id;
                let topic = MirroredTopic { mirror, source_topic_id, phase: Phase::Mirroring };
                push(draft, MirrorRecord::Topic { topic_id: created.topic_id, topic: Some(topic) });
            })
        };
        skipped.extend(outcome.err().map(|error| (topic.name.clone(), error.message)));
    }
    Ok(skipped)
}

/// A copy has at least as many replicas as the original, as far as there are brokers for them.
fn creation(draft: &Draft<'_>, topic: &SourceTopic) -> CreateTopic {
    let brokers = draft.image.brokers.values().filter(|broker| broker.is_broker).count();
    let brokers = i16::try_from(brokers).unwrap_or(i16::MAX);
    let replication_factor = match draft.config.default_replication_factor {
        None if topic.replication_factor.min(brokers) <= FULL_REPLICATION_FACTOR => -1,
        default => topic.replication_factor.max(default.unwrap_or(1)).min(brokers),
    };
    CreateTopic {
        name: topic.name.clone(),
        topic_id: topic.topic_id,
        partition_count: topic.partition_count,
        replication_factor,
        assignments: BTreeMap::new(),
        configs: topic.configs.clone(),
        clamp_replication_factor: replication_factor != -1,
    }
}

fn update_topic(
    draft: &mut Draft<'_>,
    name: &str,
    source: &SourceTopic,
    budget: &mut usize,
) -> Result<(), ControllerError> {
    let (topic_id, topic) =
        mirrored(&draft.image, name, &source.name).map_err(|_| refusal("a topic of this name already exists here"))?;
    if topic.phase != Phase::Mirroring || !topic.is_copy_of(source.source_topic_id) {
        return Ok(());
    }
    let current = draft.image.topic(topic_id).map_or(0, |topic| topic.partitions.len());
    if usize::try_from(source.partition_count).is_ok_and(|count| current < count) {
        let growth =
            CreatePartitionsTopic { name: source.name.clone(), count: source.partition_count, assignments: None };
        add_partitions(draft, &growth, budget)?;
    }
    let resource = ConfigResource::Topic(topic_id);
    let configs = with_local_configs(&source.configs, draft.image.configs.get(&resource).map(AsRef::as_ref));
    if draft.image.config(&resource, CLEANUP_POLICY) != configs.get(CLEANUP_POLICY).map(String::as_str) {
        // One side may have compacted what the other now keeps.
        for partition in (0..).map(|index| TopicPartition { topic_id, partition: PartitionIndex(index) }).take(current)
        {
            if !draft.image.mirrors.flags.contains_key(&partition) {
                push(draft, MirrorRecord::Flag { partition, flag: Some(PartitionFlag::Unverified) });
            }
        }
    }
    let operations: Vec<_> = configs.into_iter().map(|(name, value)| ConfigOperation::Set { name, value }).collect();
    alter_resource(draft, &resource, &operations, true)
}

/// Leaves alone what existed here before the mirror copied it.
pub(super) fn security(
    draft: &mut Draft<'_>,
    name: &str,
    acls: &[(AclBinding, bool)],
    quotas: &[(QuotaEntity, QuotaValues)],
) -> Result<(), ControllerError> {
    check_running(&draft.image, name)?;
    let owns = |draft: &Draft<'_>, item: &Owned| draft.image.mirrors.by_name[name].owned.contains_key(item);
    for (acl, is_on_source) in acls {
        let item = Owned::Acl(acl.clone());
        if *is_on_source && !draft.image.acls.contains(acl) {
            let created = Controller::create_acls(&draft.image, std::slice::from_ref(acl))?;
            created.response.into_iter().collect::<Result<(), _>>()?;
            created.records.into_iter().for_each(|record| draft.push(record));
        } else if !is_on_source && owns(draft, &item) {
            draft.push(MetadataRecord::RemoveAcl(acl.clone()));
        } else {
            continue;
        }
        push(draft, MirrorRecord::Owned { mirror: name.to_owned(), item, is_owned: *is_on_source });
    }
    for (entity, values) in quotas {
        let item = Owned::Quota(entity.clone());
        if draft.image.client_quotas.get(entity).is_some() && !owns(draft, &item) {
            continue;
        }
        let changes = QuotaKey::ALL.map(|key| (key, values.get(&key).copied())).into();
        let alteration = QuotaAlteration { entity: entity.clone(), changes };
        security::check_enabled(&draft.image)?;
        if let Some(record) = alteration.decide(&draft.image)? {
            draft.push(record);
        }
        push(draft, MirrorRecord::Owned { mirror: name.to_owned(), item, is_owned: !values.is_empty() });
    }
    Ok(())
}

fn check_running(image: &ClusterImage, name: &str) -> Result<(), ControllerError> {
    if unfinished(image, name)?.is_paused { Err(refusal(format!("mirror {name} is paused"))) } else { Ok(()) }
}
