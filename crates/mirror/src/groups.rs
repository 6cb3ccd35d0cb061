//! Copies the offsets and configs of the consumer groups and share groups that this broker coordinates.

mod commit;
mod configs;
mod queues;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use tokio::time::{Instant, sleep, sleep_until};
use vltava_admin_messages::inventory::Kind;
use vltava_admin_messages::mirrors::Failure;
use vltava_admin_messages::mirrors::messages::CopiedOffsets;
use vltava_admin_messages::mirrors::omissions::{self, Omission};
use vltava_metadata::ClusterImage;
use vltava_metadata::controller::CONSUMER_OFFSETS_TOPIC;
use vltava_metadata::mirrors::{PartitionFlag, Phase};
use vltava_peer::positions::Position;
use vltava_protocol::messages::list_groups_response::ListedGroup;
use vltava_protocol::messages::offset_fetch_response::OffsetFetchResponseGroup;
use vltava_protocol::messages::{
    OffsetCommitRequest, OffsetCommitResponse, OffsetDeleteRequest, OffsetDeleteResponse, StrBytes, WireId as _,
};
use vltava_types::{ErrorCode, Offset, PartitionIndex, TopicId, TopicPartition};

use crate::link::{Link, Notes};
use crate::node::Node;
use crate::source::groups::Committed;
use crate::source::partitions::routes;
use crate::source::{Source, Topics, check};
pub use commit::COPIED_OFFSET_EPOCH;
use commit::Outcome;
pub use queues::QueuePosition;

const GROUPS_PER_REQUEST: usize = 50;

/// The time between reading offsets and committing them, in which a leader flags a partition whose source has diverged.
const DIVERGENCE_DELAY: Duration = Duration::from_secs(2);

/// Unchanged offsets are committed again this often within `offsets.retention.minutes`, so that they do not expire.
const RENEWALS_PER_RETENTION: u32 = 20;

/// The broker's group coordinators.
pub trait Groups: Send + Sync + 'static {
    fn create_offsets_topic(&self) -> BoxFuture<'_, ()>;

    /// The partition of `__consumer_offsets` that holds a group.
    fn partition_of(&self, group: &str) -> Option<PartitionIndex>;

    /// All of a group's offsets, with the leader epochs as they were committed.
    fn fetch(&self, group: StrBytes) -> BoxFuture<'_, Result<OffsetFetchResponseGroup, ErrorCode>>;

    fn commit(&self, request: OffsetCommitRequest) -> BoxFuture<'_, Result<OffsetCommitResponse, ErrorCode>>;

    fn list(&self) -> BoxFuture<'_, Result<Vec<ListedGroup>, ErrorCode>>;

    fn delete(&self, request: OffsetDeleteRequest) -> BoxFuture<'_, Result<OffsetDeleteResponse, ErrorCode>>;

    /// A share group's positions. Any other group has none.
    fn queue<'a>(&'a self, group: &'a str)
    -> BoxFuture<'a, Result<BTreeMap<TopicPartition, QueuePosition>, ErrorCode>>;

    /// As AlterShareGroupOffsets.
    fn reset_queue<'a>(
        &'a self,
        group: &'a str,
        offsets: BTreeMap<TopicPartition, Offset>,
    ) -> BoxFuture<'a, Result<(), ErrorCode>>;
}

/// Why offsets are copied.
#[derive(Clone, Copy)]
pub enum Occasion<'a> {
    Change,
    /// Unchanged offsets are committed too.
    Renewal,
    /// As [`Occasion::Change`], for these topics only.
    Comparison(&'a BTreeSet<String>),
    /// The last pass for these topics. It also renews, and fails instead of leaving anything to the next one.
    Promotion {
        topics: &'a BTreeSet<String>,
        follows_deletions: bool,
    },
}

/// Some of the source's groups with their offsets, and a failure if others are missing.
struct Reading {
    groups: Vec<(ListedGroup, Vec<Committed>)>,
    /// The share groups that no later attempt will read either, with the reasons.
    unreadable_queues: Vec<String>,
    outcome: Result<(), Failure>,
}

/// One pass over the source's groups.
struct Pass<'a> {
    node: &'a Node,
    image: &'a ClusterImage,
    /// The topics whose offsets are copied.
    topics: BTreeMap<&'a str, TopicId>,
    is_final: bool,
    renews: bool,
    copied: CopiedOffsets,
}

pub async fn run(link: Arc<Link>, mut source: Source) {
    let interval = link.node.config.groups.offsets_retention / RENEWALS_PER_RETENTION;
    let mut renew_at = Instant::now();
    loop {
        let started = Instant::now();
        let occasion = if started < renew_at { Occasion::Change } else { Occasion::Renewal };
        if renew_at <= started {
            renew_at = started + interval;
        }
        let notes = copy(&link, &mut source, occasion).await.map(|copied| {
            *link.offsets_read_at.lock() = Some(started);
            let left = omissions::describe(&copied.omissions);
            Notes {
                problems: vec![],
                warnings: copied.refusals.into_iter().chain(left).chain(copied.warnings).collect(),
            }
        });
        // The delay within a pass counts as rest.
        let rest = link.publish("group offsets", started + DIVERGENCE_DELAY, notes);
        sleep_until(started + rest).await;
    }
}

pub async fn copy(link: &Link, source: &mut Source, occasion: Occasion<'_>) -> Result<CopiedOffsets, Failure> {
    let node = &*link.node;
    let _turn = link.offsets_turn.lock().await;
    if node.image().topic_id(CONSUMER_OFFSETS_TOPIC).is_none() {
        node.groups.create_offsets_topic().await;
    }
    let image = node.image();
    let mut pass = Pass::new(link, &image, occasion)?;
    let names = pass.topics.keys().copied().chain([CONSUMER_OFFSETS_TOPIC]).collect();
    let metadata = source.metadata(Some(names)).await?;
    pass.topics.retain(|name, id| {
        let source_id = metadata.get(*name).map_or(TopicId::ZERO, |topic| TopicId::from_wire(topic.topic_id));
        image.mirrors.topics.get(id).is_some_and(|topic| topic.is_copy_of(source_id))
    });
    let reading = read(source, pass.is_final, |group| pass.coordinates(group)).await;
    let gap = check_complete(source, &metadata, pass.is_final).await;
    // An incomplete reading cannot tell which groups belong to other topics.
    let is_complete = reading.outcome.is_ok() && gap.is_ok();
    let configured = if is_complete { pass.copy_configs(source, &reading).await } else { Ok(()) };
    let Reading { groups, unreadable_queues, outcome } = reading;
    pass.copied.omissions.extend(unreadable_queues.into_iter().map(|item| Omission::noticed(Kind::Queues, item)));
    if !pass.is_final && !groups.is_empty() {
        sleep(DIVERGENCE_DELAY).await;
    }
    pass.commit_all(&groups).await.and(outcome).and(configured)?;
    match gap? {
        Some(warning) => _ = pass.copied.warnings.insert(warning),
        None if matches!(occasion, Occasion::Promotion { follows_deletions: true, .. }) => {
            pass.topics.retain(|name, _| metadata.get(*name).is_some_and(|topic| topic.error_code == 0));
            pass.follow_deletions(&groups).await?;
        }
        None => {}
    }
    Ok(pass.copied)
}

/// A checksum for each group that has offsets in these topics on the source.
pub async fn checksums(source: &mut Source, topics: &BTreeSet<&str>) -> Result<BTreeMap<String, u32>, Failure> {
    source.metadata(Some(vec![])).await?;
    let Reading { groups, outcome, .. } = read(source, false, |_| true).await;
    let checksums = groups.iter().filter_map(|(group, offsets)| {
        let offsets = offsets.iter().filter(|committed| topics.contains(committed.topic.as_str()));
        let each = offsets.map(|it| crc32c::crc32c(format!("{} {} {}", it.topic, it.partition, it.offset).as_bytes()));
        Some((group.group_id.to_string(), each.reduce(u32::wrapping_add)?))
    });
    outcome.map(|()| checksums.collect())
}

/// The source's groups that have offsets in a topic that `is_wanted`.
pub async fn readers(source: &mut Source, is_wanted: impl Fn(&str) -> bool) -> Result<BTreeSet<String>, Failure> {
    let metadata = source.metadata(Some(vec![CONSUMER_OFFSETS_TOPIC])).await?;
    let Reading { mut groups, outcome, .. } = read(source, false, |_| true).await;
    outcome.and(check_complete(source, &metadata, false).await)?;
    groups.retain(|(_, offsets)| offsets.iter().any(|offset| is_wanted(&offset.topic)));
    Ok(groups.into_iter().map(|(group, _)| group.group_id.to_string()).collect())
}

fn is_queue(group: &ListedGroup) -> bool {
    group.protocol_type.as_str() == "share"
}

fn has_members(group: &ListedGroup) -> bool {
    !matches!(group.group_state.as_str(), "" | "Empty" | "Dead")
}

/// A broker or a group that fails does not keep the others from being read.
async fn read(source: &mut Source, require_stable: bool, is_wanted: impl Fn(&str) -> bool + Sync) -> Reading {
    let mut reading = Reading { groups: vec![], unreadable_queues: vec![], outcome: Ok(()) };
    for broker in source.broker_ids() {
        let from_broker = async {
            let mut groups = source.groups(broker).await?;
            groups.retain(|group| is_wanted(&group.group_id));
            let (queues, consumers): (Vec<_>, Vec<_>) = groups.into_iter().partition(is_queue);
            for groups in consumers.chunks(GROUPS_PER_REQUEST).chain(queues.chunks(GROUPS_PER_REQUEST)) {
                let results = match is_queue(&groups[0]) {
                    true => source.start_offsets(broker, groups).await?,
                    false => source.committed(broker, groups, require_stable).await?,
                };
                for (group, offsets) in groups.iter().zip(results) {
                    match offsets {
                        Ok(offsets) => reading.groups.push((group.clone(), offsets)),
                        Err(failure) if is_queue(group) && !failure.is_retriable => {
                            reading.unreadable_queues.push(format!("{}: {failure}", group.group_id));
                        }
                        Err(failure) => reading.outcome = Err(failure.context(format!("group {}", group.group_id))),
                    }
                }
            }
            Ok(())
        };
        let outcome = from_broker.await;
        reading.outcome = reading.outcome.and(outcome);
    }
    reading
}

/// No broker lists the groups of a coordinator that is absent or moving. Returns a warning if permissions hide that, or
/// hide groups.
async fn check_complete(source: &mut Source, before: &Topics, is_final: bool) -> Result<Option<String>, Failure> {
    let mut is_stable = coordinators(before).iter().all(|(leader, _)| source.brokers.contains_key(leader));
    if is_final {
        source.ask_another();
        is_stable &= coordinators(&source.metadata(Some(vec![CONSUMER_OFFSETS_TOPIC])).await?) == coordinators(before);
    }
    if !is_stable {
        return Err(Failure::retriable("some groups have no stable coordinator on the source"));
    }
    let refused =
        before.get(CONSUMER_OFFSETS_TOPIC).filter(|it| it.error_code == ErrorCode::TopicAuthorizationFailed.code());
    let warning =
        "without Describe on __consumer_offsets, the mirror cannot tell if a coordinator on the source is down";
    Ok(source.hidden_groups().await?.or(refused.map(|_| warning.to_owned())))
}

fn coordinators(topics: &Topics) -> Vec<(i32, i32)> {
    let routes = topics.get(CONSUMER_OFFSETS_TOPIC).map(routes).unwrap_or_default();
    routes.values().map(|route| (route.leader, route.leader_epoch)).collect()
}

impl<'a> Pass<'a> {
    fn new(link: &'a Link, image: &'a ClusterImage, occasion: Occasion<'_>) -> Result<Self, Failure> {
        let chosen = match occasion {
            Occasion::Promotion { topics, .. } | Occasion::Comparison(topics) => Some(topics),
            Occasion::Change | Occasion::Renewal => None,
        };
        let node = &*link.node;
        let offsets_topic =
            image.topic_by_name(CONSUMER_OFFSETS_TOPIC).filter(|_| node.groups.partition_of("").is_some());
        let offsets_topic =
            offsets_topic.ok_or_else(|| Failure::retriable("the group coordinators here are starting"))?;
        let led = offsets_topic.indexed_partitions().filter(|(_, state)| state.leader == Some(node.config.node_id));
        let copied = CopiedOffsets {
            partitions: led.map(|(index, _)| index.value()).collect(),
            partition_count: offsets_topic.partitions.len(),
            ..CopiedOffsets::default()
        };
        let topics = image.mirrors.topics_of(&link.name).filter_map(|(id, topic)| {
            let name = image.topic_name(id)?;
            chosen.map_or(topic.phase == Phase::Mirroring, |chosen| chosen.contains(name)).then_some((name, id))
        });
        let topics: BTreeMap<_, _> = topics.collect();
        if chosen.is_some_and(|chosen| chosen.len() != topics.len()) {
            return Err(Failure::retriable("the mirror's topics have changed"));
        }
        Ok(Self {
            node,
            image,
            topics,
            is_final: matches!(occasion, Occasion::Promotion { .. }),
            renews: !matches!(occasion, Occasion::Change | Occasion::Comparison(_)),
            copied,
        })
    }

    fn coordinates(&self, group: &str) -> bool {
        self.node
            .groups
            .partition_of(group)
            .is_some_and(|partition| self.copied.partitions.contains(&partition.value()))
    }

    /// A group that fails does not keep the others from being copied.
    async fn commit_all(&mut self, groups: &[(ListedGroup, Vec<Committed>)]) -> Result<(), Failure> {
        let offsets = groups.iter().flat_map(|(_, offsets)| offsets);
        let partitions = offsets.filter_map(|offset| self.partition(&offset.topic, offset.partition)).collect();
        let ends = self.high_watermarks(partitions).await;
        let mut outcome = Ok(());
        for groups in groups.chunks(GROUPS_PER_REQUEST) {
            let copies: Vec<_> = groups.iter().map(|(group, offsets)| self.copy_group(group, offsets, &ends)).collect();
            for ((group, _), copied) in groups.iter().zip(join_all(copies).await) {
                let name = &group.group_id;
                match copied {
                    Ok(None) => continue,
                    Ok(Some(Outcome::Copied)) => _ = self.copied.groups.insert(name.to_string()),
                    Ok(Some(Outcome::Ahead(warning))) => _ = self.copied.warnings.insert(warning),
                    Ok(Some(Outcome::Refused(refusal))) => _ = self.copied.refusals.insert(refusal),
                    Ok(Some(Outcome::QueueDiffers(item))) => {
                        self.copied.omissions.insert(Omission::noticed(Kind::Queues, item));
                    }
                    Err(failure) => outcome = Err(failure.context(format!("group {name}"))),
                }
                if self.is_final && has_members(group) {
                    self.copied.warnings.insert(format!(
                        "group {name} still has members on the source; here it will repeat what they consume from now on"
                    ));
                }
            }
        }
        outcome
    }

    /// Deletes the copied offsets that a complete reading of the source lacks.
    async fn follow_deletions(&mut self, source: &[(ListedGroup, Vec<Committed>)]) -> Result<(), Failure> {
        let mut kept = BTreeSet::new();
        for (group, offsets) in source {
            let valid = offsets.iter().filter(|it| it.offset >= 0);
            kept.extend(valid.map(|it| (group.group_id.clone(), self.partition(&it.topic, it.partition))));
        }
        for ListedGroup { group_id, protocol_type, .. } in self.node.groups.list().await.map_err(commit::failure)? {
            if self.coordinates(&group_id) && protocol_type.as_str() != "share" {
                let is_gone = |topic: &str, index| {
                    self.partition(topic, index).is_some_and(|id| !kept.contains(&(group_id.clone(), Some(id))))
                };
                let warning = commit::delete(self.node, &group_id, is_gone).await?;
                self.copied.warnings.extend(warning);
            }
        }
        Ok(())
    }

    /// `None` if the group has no offset in these topics.
    async fn copy_group(
        &self,
        group: &ListedGroup,
        offsets: &[Committed],
        ends: &BTreeMap<TopicPartition, Offset>,
    ) -> Result<Option<Outcome>, Failure> {
        let mut capped = vec![];
        for committed in offsets.iter().cloned() {
            let Some(id) = self.partition(&committed.topic, committed.partition) else { continue };
            if committed.error_code == ErrorCode::UnstableOffsetCommit.code() {
                return Err(Failure::retriable("its offsets are in an open transaction on the source"));
            }
            check(committed.error_code, "Describe on the topic")?;
            match ends.get(&id) {
                _ if committed.offset < 0 => {}
                Some(end) => capped.push((id, Committed { offset: committed.offset.min(end.value()), ..committed })),
                None if self.is_final => {
                    return Err(Failure::retriable(format!("{} lacks a leader here", committed.topic)));
                }
                None => {}
            }
        }
        if capped.is_empty() {
            return Ok(None);
        }
        if is_queue(group) {
            return queues::copy(self.node, &group.group_id, capped).await.map(Some);
        }
        commit::commit(self.node, &group.group_id, capped, self.renews).await.map(Some)
    }

    /// The partition here, unless the source's offsets may mean other records.
    fn partition(&self, topic: &str, index: i32) -> Option<TopicPartition> {
        let topic_id = *self.topics.get(topic)?;
        let id = TopicPartition { topic_id, partition: PartitionIndex(index) };
        let has_diverged = self.node.image().mirrors.flags.get(&id).is_some_and(PartitionFlag::has_diverged);
        (!has_diverged && self.image.partition(topic_id, id.partition).is_some()).then_some(id)
    }

    /// Omits the partitions whose leader does not answer.
    async fn high_watermarks(&self, partitions: BTreeSet<TopicPartition>) -> BTreeMap<TopicPartition, Offset> {
        let at_end = |partition| Position { partition, offset: Offset(i64::MAX), with_timestamp: false };
        let positions: Vec<_> = partitions.into_iter().map(at_end).collect();
        let found = self.node.replicas.ask_leaders(self.image, &positions).await;
        found.into_iter().map(|(index, info)| (positions[index].partition, info.high_watermark)).collect()
    }
}
