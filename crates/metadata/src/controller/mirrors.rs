//! Decisions on mirrors: their settings, and the steps of a promotion.
//!
//! Every change can be repeated, because a caller that gets no response sends it again.

mod following;
#[cfg(test)]
mod tests;

use vltava_acl::AclBinding;
use vltava_types::{ErrorCode, LeaderEpoch, MetadataOffset, Offset, TopicId, TopicPartition};

use super::draft::{Draft, error};
use super::{Controller, ControllerError, Decision};
use crate::features::MIRROR_VERSION;
use crate::image::{ClusterImage, ConfigImage};
use crate::mirrors::{MirrorRecord, MirrorSettings, MirroredTopic, PartitionFlag, Phase};
use crate::quotas::{QuotaEntity, QuotaValues};
use crate::record::MetadataRecord;

pub use following::is_config_alterable;
pub(super) use following::{check_configs_alterable, check_not_followed, release};

const MAX_MIRRORS: usize = 32;
const MAX_NAME_BYTES: usize = 64;
const MAX_SETTINGS_BYTES: usize = 1 << 20;

/// A request about one mirror.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum MirrorChange {
    Create(Box<MirrorSettings>),
    /// A compare-and-set of the settings.
    Update {
        before: Box<MirrorSettings>,
        after: Box<MirrorSettings>,
    },
    /// Ends a pause and any interrupted promotion, and lets stopped partitions try again.
    Resume,
    Delete,
    /// Creates these topics, or adds partitions and replaces configs.
    FollowTopics(Vec<SourceTopic>),
    /// Each ACL with whether the source has it, and each entity with its quotas there.
    FollowSecurity {
        acls: Vec<(AclBinding, bool)>,
        quotas: Vec<(QuotaEntity, QuotaValues)>,
    },
    /// From the partitions' leader in these epochs. `None` clears any flag but a stop.
    Flag(Vec<(TopicPartition, LeaderEpoch, Option<PartitionFlag>)>),
    SetPhase {
        topics: Vec<String>,
        phase: Phase,
    },
    /// Makes the topics writable, if all are still in this phase.
    Promote {
        /// Each with the end offsets of its copy.
        topics: Vec<(String, Vec<Offset>)>,
        phase: Phase,
        finishes_mirror: bool,
    },
    /// Replaces the kinds of state that the mirror may leave behind.
    LeaveBehind(Vec<String>),
}

/// A topic as the source has it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SourceTopic {
    pub name: String,
    pub source_topic_id: TopicId,
    /// The id that the topic gets if it is new. As for [`super::CreateTopic::topic_id`], the active controller draws it.
    pub topic_id: TopicId,
    pub partition_count: i32,
    pub replication_factor: i16,
    pub configs: ConfigImage,
}

/// The response to an accepted [`MirrorChange`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct MirrorChanged {
    /// An image at this offset shows the change.
    pub decided: MetadataOffset,
    /// The topics that could not be followed, with the reasons.
    pub skipped: Vec<(String, String)>,
}

/// A broker checks this before it sends a request that an older controller could not read.
pub fn check_enabled(image: &ClusterImage) -> Result<(), ControllerError> {
    if MIRROR_VERSION.level(image) >= 1 {
        return Ok(());
    }
    Err(error(ErrorCode::UnsupportedVersion, "mirrors need mirror.version 1; run `vltava features upgrade`"))
}

/// As [`check_enabled`], for tiering a mirrored topic and for [`MirrorChange::LeaveBehind`].
pub fn check_level_2(image: &ClusterImage) -> Result<(), ControllerError> {
    if MIRROR_VERSION.level(image) >= 2 {
        return Ok(());
    }
    Err(error(ErrorCode::InvalidConfig, "this needs mirror.version 2; run `vltava features upgrade`"))
}

/// The settings of a mirror that must exist.
pub fn settings_of<'a>(image: &'a ClusterImage, name: &str) -> Result<&'a MirrorSettings, ControllerError> {
    let unknown = || refusal(format!("there is no mirror named {name:.64}; `vltava mirror list` shows all"));
    image.mirrors.by_name.get(name).map(|mirror| &mirror.settings).ok_or_else(unknown)
}

/// Fails unless a mirror of this name can be created.
pub fn check_new(image: &ClusterImage, name: &str) -> Result<(), ControllerError> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    if name.is_empty() || name.len() > MAX_NAME_BYTES || !name.bytes().all(is_allowed) {
        return Err(refusal(format!("a mirror's name has 1 to {MAX_NAME_BYTES} letters, digits, '.', '_' or '-'")));
    }
    if image.mirrors.by_name.contains_key(name) {
        return Err(refusal(format!("mirror {name} already exists; `vltava mirror update` changes it")));
    }
    if image.mirrors.by_name.len() >= MAX_MIRRORS {
        return Err(refusal(format!("the cluster already has the maximum of {MAX_MIRRORS} mirrors")));
    }
    Ok(())
}

impl Controller {
    pub(super) fn change_mirror(
        &mut self,
        image: &ClusterImage,
        name: &str,
        change: &MirrorChange,
    ) -> Decision<Result<MirrorChanged, ControllerError>> {
        let mut draft = Draft::new(image, &self.config, &self.sessions);
        let mut skipped = vec![];
        let outcome = check_enabled(image).and_then(|()| match change {
            MirrorChange::Create(settings) => create(&mut draft, name, settings),
            MirrorChange::Update { before, after } => update(&mut draft, name, before, after),
            MirrorChange::Resume => resume(&mut draft, name),
            MirrorChange::Delete => delete(&mut draft, name),
            MirrorChange::FollowTopics(topics) => {
                skipped = following::topics(&mut draft, &mut self.name_collisions, name, topics)?;
                Ok(())
            }
            MirrorChange::FollowSecurity { acls, quotas } => following::security(&mut draft, name, acls, quotas),
            MirrorChange::Flag(flags) => {
                flags.iter().for_each(|(partition, epoch, flag)| set_flag(&mut draft, *partition, *epoch, flag));
                Ok(())
            }
            MirrorChange::SetPhase { topics, phase } => set_phases(&mut draft, name, topics, *phase),
            MirrorChange::Promote { topics, phase, finishes_mirror } => {
                promote(&mut draft, name, topics, *phase, *finishes_mirror)
            }
            MirrorChange::LeaveBehind(kinds) => leave_behind(&mut draft, name, kinds),
        });
        let decided = draft.decided();
        match outcome {
            Ok(()) => draft.decide(Ok(MirrorChanged { decided, skipped })),
            Err(error) => Decision { records: vec![], response: Err(error) },
        }
    }
}

fn create(draft: &mut Draft<'_>, name: &str, settings: &MirrorSettings) -> Result<(), ControllerError> {
    if settings_of(&draft.image, name).is_ok_and(|existing| existing.id == settings.id) {
        return Ok(());
    }
    check_new(&draft.image, name)?;
    store(draft, name, settings.clone())
}

fn update(
    draft: &mut Draft<'_>,
    name: &str,
    before: &MirrorSettings,
    after: &MirrorSettings,
) -> Result<(), ControllerError> {
    if ![before, after].contains(&unfinished(&draft.image, name)?) {
        return Err(refusal(format!("mirror {name} was changed at the same time; try again")));
    }
    store(draft, name, after.clone())
}

fn store(draft: &mut Draft<'_>, name: &str, settings: MirrorSettings) -> Result<(), ControllerError> {
    let config = settings.source_config.values.iter().flat_map(|(name, value)| [name, value]);
    let texts = config.chain([&settings.source, &settings.topics, &settings.exclude]);
    if texts.map(String::len).sum::<usize>() > MAX_SETTINGS_BYTES {
        return Err(refusal(format!("a mirror's settings may take at most {MAX_SETTINGS_BYTES} bytes")));
    }
    if settings_of(&draft.image, name).ok() != Some(&settings) {
        push(draft, MirrorRecord::Settings { mirror: name.to_owned(), settings: Some(settings.into()) });
    }
    Ok(())
}

fn leave_behind(draft: &mut Draft<'_>, name: &str, kinds: &[String]) -> Result<(), ControllerError> {
    check_level_2(&draft.image)?;
    unfinished(&draft.image, name)?;
    if draft.image.mirrors.by_name[name].leaves_behind != kinds {
        push(draft, MirrorRecord::LeaveBehind { mirror: name.to_owned(), kinds: kinds.to_vec() });
    }
    Ok(())
}

fn resume(draft: &mut Draft<'_>, name: &str) -> Result<(), ControllerError> {
    let settings = MirrorSettings { is_paused: false, ..unfinished(&draft.image, name)?.clone() };
    let mirrors = draft.image.mirrors.clone();
    for (topic_id, topic) in mirrors.topics_of(name).filter(|(_, topic)| topic.phase != Phase::Aborting) {
        set_phase(draft, topic_id, topic, Phase::Mirroring);
        for (&partition, _) in
            mirrors.flags_of(topic_id).filter(|(_, flag)| matches!(flag, PartitionFlag::Stopped { .. }))
        {
            // The cause may be gone. Only a comparison of the logs shows that it has left no trace.
            push(draft, MirrorRecord::Flag { partition, flag: Some(PartitionFlag::Suspect) });
        }
    }
    store(draft, name, settings)
}

fn delete(draft: &mut Draft<'_>, name: &str) -> Result<(), ControllerError> {
    let count = draft.image.mirrors.topics_of(name).count();
    if count > 0 {
        return Err(refusal(format!(
            "mirror {name} still has {count} read-only topic(s); promote them, or pause the mirror and delete them"
        )));
    }
    if draft.image.mirrors.by_name.contains_key(name) {
        push(draft, MirrorRecord::Settings { mirror: name.to_owned(), settings: None });
    }
    Ok(())
}

/// Ignores a former leader. Only [`MirrorChange::Resume`] clears a stop.
fn set_flag(draft: &mut Draft<'_>, partition: TopicPartition, epoch: LeaderEpoch, flag: &Option<PartitionFlag>) {
    let image = &draft.image;
    let topic_id = partition.topic_id;
    let current = image.mirrors.flags.get(&partition);
    if image.mirrors.topics.contains_key(&topic_id)
        && image.partition(topic_id, partition.partition).is_some_and(|state| state.leader_epoch == epoch)
        && !matches!(current, Some(PartitionFlag::Stopped { .. }))
        && current != flag.as_ref()
    {
        push(draft, MirrorRecord::Flag { partition, flag: flag.clone() });
    }
}

fn set_phases(draft: &mut Draft<'_>, name: &str, topics: &[String], phase: Phase) -> Result<(), ControllerError> {
    for topic_name in topics {
        let (topic_id, topic) = mirrored(&draft.image, name, topic_name)?;
        if topic.phase == Phase::Aborting && phase != Phase::Aborting {
            return Err(refusal(format!("a forced promotion of {topic_name} has begun; complete it with --force")));
        }
        set_phase(draft, topic_id, &topic, phase);
    }
    Ok(())
}

fn set_phase(draft: &mut Draft<'_>, topic_id: TopicId, topic: &MirroredTopic, phase: Phase) {
    if topic.phase != phase {
        push(draft, MirrorRecord::Topic { topic_id, topic: Some(MirroredTopic { phase, ..topic.clone() }) });
    }
}

fn promote(
    draft: &mut Draft<'_>,
    name: &str,
    topics: &[(String, Vec<Offset>)],
    phase: Phase,
    finishes_mirror: bool,
) -> Result<(), ControllerError> {
    let settings = settings_of(&draft.image, name)?.clone();
    for (topic_name, end_offsets) in topics {
        if draft.image.mirrors.by_name[name].promoted.contains_key(topic_name) {
            continue;
        }
        let (topic_id, topic) = mirrored(&draft.image, name, topic_name)?;
        if topic.phase != phase || phase == Phase::Mirroring {
            return Err(refusal(format!("another command has resumed or is promoting {topic_name}; try again")));
        }
        push(draft, MirrorRecord::Topic { topic_id, topic: None });
        push(
            draft,
            MirrorRecord::Promoted {
                mirror: name.to_owned(),
                topic: topic_name.clone(),
                end_offsets: end_offsets.clone(),
            },
        );
    }
    if !finishes_mirror {
        return Ok(());
    }
    if draft.image.mirrors.topics_of(name).next().is_some() {
        return Err(refusal("the mirror has found a new topic meanwhile; try again"));
    }
    store(draft, name, MirrorSettings { is_finished: true, source_config: Default::default(), ..settings })
}

fn unfinished<'a>(image: &'a ClusterImage, name: &str) -> Result<&'a MirrorSettings, ControllerError> {
    match settings_of(image, name)? {
        settings if settings.is_finished => Err(refusal(format!("mirror {name} is already promoted"))),
        settings => Ok(settings),
    }
}

fn mirrored(image: &ClusterImage, name: &str, topic_name: &str) -> Result<(TopicId, MirroredTopic), ControllerError> {
    let found = image.topic_id(topic_name).and_then(|id| Some((id, image.mirrors.topics.get(&id)?)));
    match found {
        Some((topic_id, topic)) if topic.mirror == name => Ok((topic_id, MirroredTopic::clone(topic))),
        _ => Err(refusal(format!("mirror {name:.64} does not copy topic {topic_name:.249}"))),
    }
}

fn push(draft: &mut Draft<'_>, record: MirrorRecord) {
    draft.push(MetadataRecord::Mirror(record));
}

fn refusal(message: impl Into<String>) -> ControllerError {
    error(ErrorCode::InvalidRequest, message)
}
