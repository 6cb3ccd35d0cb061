//! Follows the source's topics, their partition counts and their configs.

mod configs;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tokio::time::Instant;
use vltava_admin_messages::inventory::{Kind, SCHEMAS_TOPIC};
use vltava_admin_messages::mirrors::messages::{SourceOffsets, Survey};
use vltava_admin_messages::mirrors::{Failure, TopicPattern};
use vltava_client::admin::ConfigResourceType;
use vltava_metadata::controller::mirrors::{MirrorChange, SourceTopic, check_level_2};
use vltava_metadata::features::REMOTE_STORAGE_VERSION;
use vltava_metadata::mirrors::{Phase, with_local_configs};
use vltava_metadata::{ClusterImage, ConfigResource};
use vltava_protocol::messages::WireId as _;
use vltava_protocol::messages::metadata_response::MetadataResponseTopic;
use vltava_types::{Offset, TopicId};

use crate::link::{Link, Notes};
use crate::node::{Node, leaves_behind};
use crate::source::partitions::{Route, by_leader, routes};
use crate::source::{Source, Topics, check};
use crate::{inventory, schemas};

/// The state of the source's own brokers. Not every version flags these as internal.
pub const BROKER_TOPICS: [&str; 5] =
    ["__consumer_offsets", "__transaction_state", "__share_group_state", "__cluster_metadata", "__remote_log_metadata"];

/// The names that Kafka Streams gives its repartition topics, with those of foreign-key joins.
const REPARTITION_ENDINGS: [&str; 3] =
    ["-repartition", "-subscription-registration-topic", "-subscription-response-topic"];
const UNNAMED_JOIN: &str = "-KTABLE-FK-JOIN-SUBSCRIPTION-";

const TOPICS_PER_REQUEST: usize = 200;

/// The source's topics that a mirror selects.
#[derive(Default)]
pub struct Selection {
    pub topics: Vec<SourceTopic>,
    /// Those that cannot be followed, with the reasons.
    pub skipped: BTreeMap<String, String>,
    /// The topics that lose a config, by the config and the reason.
    pub dropped_configs: BTreeMap<(String, String), Vec<String>>,
    /// The topics whose schema ids would not mean the same here, with the reasons. New ones are also skipped.
    pub unsafe_schemas: BTreeMap<String, String>,
    /// The warnings apart from those about configs.
    remarks: Vec<String>,
    pub metadata: Topics,
}

pub async fn run(link: Arc<Link>, mut source: Source) {
    loop {
        let started = Instant::now();
        let followed = match link.node.follows_metadata() {
            true => follow(&link, &mut source).await,
            false => Ok(Selection::default()),
        };
        let notes = followed.map(|selection| {
            let skipped = selection.skipped.iter();
            let mut problems =
                Vec::from_iter(skipped.map(|(topic, reason)| format!("topic {topic} is not followed: {reason}")));
            if !leaves_behind(&link.node.image(), &link.name).contains(&Kind::Schemas) {
                let copied =
                    selection.unsafe_schemas.iter().filter(|(topic, _)| !selection.skipped.contains_key(*topic));
                problems.extend(copied.map(|(topic, reason)| format!("topic {topic}: {reason}; {}", schemas::ADVICE)));
            }
            Notes { problems, warnings: selection.warnings() }
        });
        link.finish_run("topics", started, notes).await;
    }
}

/// Follows the topics now, and reads the offsets of those that match.
pub async fn survey(
    link: &Link,
    source: &mut Source,
    pattern: &TopicPattern,
    takes_inventory: bool,
) -> Result<Survey, Failure> {
    let selection = follow(link, source).await?;
    let mut survey = Survey { warnings: selection.warnings(), skipped: selection.skipped.clone(), ..Survey::default() };
    survey.skipped.retain(|topic, _| pattern.matches(topic));
    let topics = selection.topics.iter().filter(|topic| pattern.matches(&topic.name));
    let runs = by_leader(topics.flat_map(|topic| routes(&selection.metadata[&topic.name]).into_values()));
    let mut found = BTreeMap::new();
    for run in runs {
        let run: Vec<&Route> = run.iter().collect();
        let stable = source.last_stable_offsets(&run).await?;
        let offsets = source.offsets(&run).await?;
        for ((route, stable), offsets) in run.into_iter().zip(stable).zip(offsets) {
            let named = |failure: Failure| failure.context(format!("{}-{}", route.topic, route.partition));
            let last_stable_offset = stable.map_err(named)?.0;
            let offsets = offsets.map_err(named)?;
            let offsets =
                SourceOffsets { log_start_offset: offsets.start.0, last_stable_offset, high_watermark: offsets.end.0 };
            found.insert((route.topic.to_string(), route.partition), offsets);
        }
    }
    found.into_iter().for_each(|((topic, _), offsets)| survey.topics.entry(topic).or_default().push(offsets));
    if takes_inventory {
        survey.omissions = inventory::take(link, source, &selection, &survey).await;
    }
    Ok(survey)
}

/// Reads the topics of a mirror, which need not exist yet. A topic that it already copies stays selected.
pub async fn select(
    node: &Node,
    name: &str,
    source: &mut Source,
    leaves_behind: &BTreeSet<Kind>,
) -> Result<Selection, Failure> {
    let included = TopicPattern::new(&source.settings.topics)?;
    let excluded = TopicPattern::new(&source.settings.exclude)?;
    let metadata = source.metadata(None).await?;
    let image = node.image();
    let mut selection = Selection::default();
    let mut names = vec![];
    let leaves_schemas = leaves_behind.contains(&Kind::Schemas);
    let is_promoted = |topic: &str| image.mirrors.by_name.get(name).is_some_and(|it| it.promoted.contains_key(topic));
    for (topic_name, topic) in &metadata {
        let local = image.topic_id(topic_name);
        let mirrored = local.and_then(|id| image.mirrors.topics.get(&id)).filter(|topic| topic.mirror == name);
        let is_wanted = !topic.is_internal
            && !BROKER_TOPICS.contains(&topic_name.as_str())
            && included.matches(topic_name)
            && !excluded.matches(topic_name)
            && (topic_name != SCHEMAS_TOPIC || !leaves_schemas)
            && !is_promoted(topic_name);
        match mirrored {
            Some(mirrored) if mirrored.is_copy_of(TopicId::from_wire(topic.topic_id)) => {
                names.push(topic_name.as_str())
            }
            None if is_wanted && local.is_some() => {
                selection.skip(topic_name, "a topic of this name already exists here")
            }
            None if is_wanted => names.push(topic_name.as_str()),
            // The partitions of a recreated topic report it themselves.
            Some(_) | None => {}
        }
    }
    if let Some(registry) = metadata.get(SCHEMAS_TOPIC).filter(|_| !names.contains(&SCHEMAS_TOPIC)) {
        let may_copy = !leaves_schemas && !excluded.matches(SCHEMAS_TOPIC) && !is_promoted(SCHEMAS_TOPIC);
        match schemas::judge(node, source, registry, &names, may_copy).await {
            schemas::Verdict::CopyRegistry => names.insert(0, SCHEMAS_TOPIC),
            schemas::Verdict::Unsafe(topics) => selection.unsafe_schemas = topics,
        }
    } else if !metadata.contains_key(SCHEMAS_TOPIC) && !leaves_schemas {
        let new = Vec::from_iter(names.iter().filter(|it| image.topic_id(it).is_none()).map(|it| &metadata[*it]));
        selection.unsafe_schemas =
            schemas::hidden::users(node, source, &new, &[schemas::hidden::Presence::Present]).await?;
    }
    // At level 1 nobody could agree to leave the schemas behind.
    if !leaves_schemas && check_level_2(&image).is_ok() {
        let new = selection.unsafe_schemas.iter().filter(|(topic, _)| image.topic_id(topic).is_none());
        selection.skipped.extend(new.map(|(topic, why)| (topic.clone(), format!("{why}; {}", schemas::ADVICE))));
        names.retain(|topic| !selection.skipped.contains_key(*topic));
    }
    let tiering = can_tier(node, &image);
    for chunk in names.chunks(TOPICS_PER_REQUEST) {
        for described in source.configs(None, ConfigResourceType::Topic, chunk).await? {
            let Some((topic_name, topic)) = metadata.get_key_value(described.resource_name.as_str()) else { continue };
            let permission = "DescribeConfigs on the topic";
            if let Err(failure) = check(topic.error_code, permission).and(check(described.error_code, permission)) {
                selection.skip(topic_name, failure.message);
                continue;
            }
            let (configs, dropped) = configs::choose(&described.configs, &node.configs(&image), tiering);
            dropped
                .into_iter()
                .for_each(|key| selection.dropped_configs.entry(key).or_default().push(topic_name.clone()));
            selection.topics.push(SourceTopic { configs, ..layout(topic_name, topic) });
        }
    }
    Ok(Selection { metadata, ..selection })
}

/// Fails with the reason why a mirrored topic cannot be tiered.
fn can_tier(node: &Node, image: &ClusterImage) -> Result<(), &'static str> {
    if !node.config.values().boolean("remote.log.storage.system.enable") {
        Err("this cluster has no object store")
    } else if REMOTE_STORAGE_VERSION.level(image) < 1 || check_level_2(image).is_err() {
        Err("this cluster needs `vltava features upgrade`")
    } else {
        Ok(())
    }
}

/// Whether records leave this topic only when a stream application purges those that it has processed.
pub fn is_repartition(node: &Node, topic_id: TopicId) -> bool {
    let image = node.image();
    let name = image.topic_name(topic_id).unwrap_or_default();
    let value = |config| node.configs(&image).topic_value(topic_id, config).and_then(|found| found.value);
    (REPARTITION_ENDINGS.iter().any(|ending| name.ends_with(ending)) || name.contains(UNNAMED_JOIN))
        && [("cleanup.policy", "delete"), ("retention.ms", "-1"), ("retention.bytes", "-1")]
            .into_iter()
            .all(|(config, expected)| value(config).as_deref() == Some(expected))
}

async fn follow(link: &Link, source: &mut Source) -> Result<Selection, Failure> {
    let accepted = leaves_behind(&link.node.image(), &link.name);
    let mut selection = select(&link.node, &link.name, source, &accepted).await?;
    let image = link.node.image();
    let changed: Vec<_> = selection.topics.iter().filter(|topic| differs(&image, topic)).cloned().collect();
    let promoted = image.mirrors.by_name.get(&link.name).map(|mirror| mirror.promoted.clone()).unwrap_or_default();
    if let Some(unmatched) =
        TopicPattern::new(&source.settings.topics)?.unmatched(selection.metadata.keys().chain(promoted.keys()))
    {
        selection.remarks.push(format!("{unmatched} matches no topic that the mirror's user may describe"));
    }
    let ends = promoted.iter().filter_map(|(name, ends)| Some((selection.metadata.get(name)?, ends))).collect();
    selection.remarks.extend(late_writes(source, ends).await);
    if source.settings.is_paused {
        selection.remarks.extend(changed.iter().map(|topic| deferral(&image, topic)));
        return Ok(selection);
    }
    for chunk in changed.chunks(TOPICS_PER_REQUEST) {
        selection
            .skipped
            .extend(link.node.change(&link.name, MirrorChange::FollowTopics(chunk.to_vec())).await?.skipped);
    }
    Ok(selection)
}

/// Warns of promoted partitions that the source has continued. One that it cannot serve is no longer the mirror's problem.
async fn late_writes(source: &mut Source, promoted: Vec<(&MetadataResponseTopic, &Vec<Offset>)>) -> Vec<String> {
    let mut by_leader: BTreeMap<i32, Vec<(Route, Offset)>> = BTreeMap::new();
    for (topic, ends) in promoted {
        for (index, route) in routes(topic).into_values().enumerate() {
            by_leader.entry(route.leader).or_default().push((route, ends.get(index).copied().unwrap_or_default()));
        }
    }
    let mut warnings = vec![];
    for run in by_leader.into_values() {
        let asked: Vec<_> = run.iter().map(|(route, _)| route).collect();
        let found = source.offsets(&asked).await.unwrap_or_default();
        for ((Route { topic, partition, .. }, end), offsets) in run.iter().zip(found) {
            if let Some(now) = offsets.ok().map(|offsets| offsets.end).filter(|now| end < now) {
                warnings
                    .push(format!("{topic}-{partition} was promoted at offset {end}, but ends at {now} on the source"));
            }
        }
    }
    warnings
}

fn layout(name: &str, topic: &MetadataResponseTopic) -> SourceTopic {
    // A reassignment gives some partitions more replicas for a while.
    let replicas = topic.partitions.iter().map(|partition| partition.replica_nodes.len()).min().unwrap_or(1);
    SourceTopic {
        name: name.to_owned(),
        source_topic_id: TopicId::from_wire(topic.topic_id),
        topic_id: TopicId::ZERO,
        partition_count: i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX),
        replication_factor: i16::try_from(replicas).unwrap_or(i16::MAX),
        configs: BTreeMap::new(),
    }
}

/// Whether the controller would change anything for this topic.
fn differs(image: &ClusterImage, source: &SourceTopic) -> bool {
    let Some(topic) = image.topic_by_name(&source.name) else { return true };
    let current = image.configs.get(&ConfigResource::Topic(topic.topic_id)).map(AsRef::as_ref);
    let has_configs = with_local_configs(&source.configs, current).iter().eq(current.into_iter().flatten());
    image.mirrors.topics.get(&topic.topic_id).is_some_and(|mirrored| mirrored.phase == Phase::Mirroring)
        && (!has_configs || topic.partitions.len() < source.partition_count as usize)
}

fn deferral(image: &ClusterImage, source: &SourceTopic) -> String {
    let change = match image.topic_by_name(&source.name).map(|topic| topic.partitions.len()) {
        None => "is created".to_owned(),
        Some(count) if count < source.partition_count as usize => format!("gets {} partitions", source.partition_count),
        Some(_) => "gets the source's configs".to_owned(),
    };
    format!("topic {} {change} when the mirror resumes", source.name)
}

impl Selection {
    fn skip(&mut self, topic: &str, reason: impl Into<String>) {
        self.skipped.insert(topic.to_owned(), reason.into());
    }

    fn warnings(&self) -> Vec<String> {
        let dropped = self.dropped_configs.iter();
        dropped
            .map(|((config, reason), topics)| format!("{config} of {} is not copied: {reason}", some(topics)))
            .chain(self.remarks.iter().cloned())
            .collect()
    }
}

/// "a, b, c and 4 more".
pub fn some(names: &[String]) -> String {
    match names.split_at_checked(3) {
        Some((shown, more)) if !more.is_empty() => format!("{} and {} more", shown.join(", "), more.len()),
        _ => names.join(", "),
    }
}
