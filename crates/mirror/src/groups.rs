//! Copies the committed offsets of the groups that this broker coordinates.

mod commit;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use tokio::time::Instant;
use vltava_metadata::ClusterImage;
use vltava_metadata::controller::CONSUMER_OFFSETS_TOPIC;
use vltava_metadata::mirrors::{PartitionFlag, Phase};
use vltava_mirror_admin::Failure;
use vltava_mirror_admin::messages::CopiedOffsets;
use vltava_peer::positions::{self, MAX_POSITIONS, Position, PositionsHandler as _, PositionsRequest};
use vltava_peer::{Plane, client};
use vltava_protocol::messages::list_groups_response::ListedGroup;
use vltava_protocol::messages::offset_fetch_response::OffsetFetchResponseGroup;
use vltava_protocol::messages::{OffsetCommitRequest, OffsetCommitResponse, StrBytes, WireId as _};
use vltava_types::{BrokerId, ErrorCode, Offset, PartitionIndex, TopicId, TopicPartition};

use crate::link::{Link, Notes};
use crate::node::Node;
use crate::source::groups::Committed;
use crate::source::partitions::routes;
use crate::source::{Source, Topics, check};
pub use commit::COPIED_OFFSET_EPOCH;

const GROUPS_PER_REQUEST: usize = 50;
const LEADER_TIMEOUT: Duration = Duration::from_secs(3);

/// The broker's group coordinators.
pub trait Groups: Send + Sync + 'static {
    fn create_offsets_topic(&self) -> BoxFuture<'_, ()>;

    /// The partition of `__consumer_offsets` that holds a group.
    fn partition_of(&self, group: &str) -> Option<PartitionIndex>;

    /// All of a group's offsets, with the leader epochs as they were committed.
    fn fetch(&self, group: StrBytes) -> BoxFuture<'_, Result<OffsetFetchResponseGroup, ErrorCode>>;

    fn commit(&self, request: OffsetCommitRequest) -> BoxFuture<'_, Result<OffsetCommitResponse, ErrorCode>>;
}

/// One pass over the source's groups.
struct Pass<'a> {
    node: &'a Node,
    image: &'a ClusterImage,
    /// The topics whose offsets are copied.
    topics: BTreeMap<&'a str, TopicId>,
    /// The last pass before a promotion. It fails instead of leaving anything to the next one.
    is_final: bool,
    copied: CopiedOffsets,
}

pub async fn run(link: Arc<Link>, mut source: Source) {
    loop {
        let started = Instant::now();
        let copied = copy(&link, &mut source, None).await;
        link.finish_run("group offsets", started, copied.map(|_| Notes::default())).await;
    }
}

/// Copies the offsets in the mirror's topics, or a last time those in the topics that are `promoted`.
pub async fn copy(
    link: &Link,
    source: &mut Source,
    promoted: Option<&BTreeSet<String>>,
) -> Result<CopiedOffsets, Failure> {
    let (node, _turn) = (&*link.node, link.offsets_turn.lock().await);
    if node.image().topic_id(CONSUMER_OFFSETS_TOPIC).is_none() {
        node.groups.create_offsets_topic().await;
    }
    let image = node.image();
    let mut pass = Pass::new(link, &image, promoted)?;
    let names = pass.topics.keys().copied().chain([CONSUMER_OFFSETS_TOPIC]).collect();
    let metadata = source.metadata(Some(names)).await?;
    pass.topics.retain(|name, id| {
        let source_id = metadata.get(*name).map_or(TopicId::ZERO, |topic| TopicId::from_wire(topic.topic_id));
        image.mirrors.topics.get(id).is_some_and(|topic| topic.is_copy_of(source_id))
    });
    let mut outcome = Ok(());
    for broker in source.broker_ids() {
        outcome = outcome.and(pass.copy_from(source, broker).await);
    }
    outcome?;
    if pass.is_final {
        // No broker lists the groups of a coordinator that is absent or moving.
        source.ask_another();
        let after = coordinators(&source.metadata(Some(vec![CONSUMER_OFFSETS_TOPIC])).await?);
        if after != coordinators(&metadata) || after.iter().any(|(leader, _)| !source.brokers.contains_key(leader)) {
            return Err(Failure::retriable("some groups have no stable coordinator on the source"));
        }
    }
    Ok(pass.copied)
}

fn coordinators(topics: &Topics) -> Vec<(i32, i32)> {
    let routes = topics.get(CONSUMER_OFFSETS_TOPIC).map(routes).unwrap_or_default();
    routes.values().map(|route| (route.leader, route.leader_epoch)).collect()
}

impl<'a> Pass<'a> {
    fn new(link: &'a Link, image: &'a ClusterImage, promoted: Option<&BTreeSet<String>>) -> Result<Self, Failure> {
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
            promoted.map_or(topic.phase == Phase::Mirroring, |promoted| promoted.contains(name)).then_some((name, id))
        });
        let topics: BTreeMap<_, _> = topics.collect();
        if promoted.is_some_and(|promoted| promoted.len() != topics.len()) {
            return Err(Failure::retriable("the mirror's topics have changed"));
        }
        Ok(Self { node, image, topics, is_final: promoted.is_some(), copied })
    }

    /// A group that fails does not keep the others from being copied.
    async fn copy_from(&mut self, source: &mut Source, broker: i32) -> Result<(), Failure> {
        let mut groups = source.groups(broker).await?;
        groups.retain(|group| {
            let partition = self.node.groups.partition_of(&group.group_id);
            group.protocol_type.as_str() != "share"
                && partition.is_some_and(|partition| self.copied.partitions.contains(&partition.value()))
        });
        let mut outcome = Ok(());
        for groups in groups.chunks(GROUPS_PER_REQUEST) {
            let committed = source.committed(broker, groups, self.is_final).await?;
            let partitions = committed.iter().flatten().flatten().filter_map(|offset| self.partition(offset)).collect();
            let ends = self.high_watermarks(partitions).await;
            let copies: Vec<_> =
                groups.iter().zip(committed).map(|(group, offsets)| self.copy_group(group, offsets, &ends)).collect();
            for (group, copied) in groups.iter().zip(join_all(copies).await) {
                match copied {
                    Ok(None) => {}
                    Ok(Some(warnings)) => {
                        self.copied.groups.insert(group.group_id.to_string());
                        let named = warnings.into_iter().map(|warning| format!("group {} {warning}", group.group_id));
                        self.copied.warnings.extend(named);
                    }
                    Err(failure) => outcome = Err(failure.context(format!("group {}", group.group_id))),
                }
            }
        }
        outcome
    }

    /// Returns warnings about the group, or `None` if it has no offset in these topics.
    async fn copy_group(
        &self,
        group: &ListedGroup,
        offsets: Result<Vec<Committed>, Failure>,
        ends: &BTreeMap<TopicPartition, Offset>,
    ) -> Result<Option<Vec<&'static str>>, Failure> {
        let mut capped = vec![];
        for committed in offsets? {
            let Some(id) = self.partition(&committed) else { continue };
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
        let mut warnings = Vec::from_iter(commit::commit(self.node, &group.group_id, capped, self.is_final).await?);
        if !matches!(group.group_state.as_str(), "" | "Empty" | "Dead") {
            warnings.push("still has members on the source; here it will repeat what they consume from now on");
        }
        Ok(Some(warnings))
    }

    /// The partition here, unless it is stopped: the source's offsets may then mean other records.
    fn partition(&self, committed: &Committed) -> Option<TopicPartition> {
        let topic_id = *self.topics.get(committed.topic.as_str())?;
        let id = TopicPartition { topic_id, partition: PartitionIndex(committed.partition) };
        let is_stopped = matches!(self.image.mirrors.flags.get(&id), Some(PartitionFlag::Stopped { .. }));
        (!is_stopped && self.image.partition(topic_id, id.partition).is_some()).then_some(id)
    }

    /// Omits the partitions whose leader does not answer.
    async fn high_watermarks(&self, partitions: BTreeSet<TopicPartition>) -> BTreeMap<TopicPartition, Offset> {
        let mut by_leader: BTreeMap<BrokerId, Vec<Position>> = BTreeMap::new();
        for partition in partitions {
            if let Some(leader) = self.image.partition(partition.topic_id, partition.partition).and_then(|it| it.leader)
            {
                let position = Position { partition, offset: Offset(i64::MAX), with_timestamp: false };
                by_leader.entry(leader).or_default().push(position);
            }
        }
        let mut ends = BTreeMap::new();
        for (leader, all) in by_leader {
            for asked in all.chunks(MAX_POSITIONS) {
                let request =
                    PositionsRequest { cluster_id: self.image.cluster_id.clone(), leader, positions: asked.to_vec() };
                let found = match self.image.broker(leader).filter(|_| leader != self.node.config.node_id) {
                    Some(other) => {
                        positions::find(client::connect(&other.peer, Plane::Data), request, LEADER_TIMEOUT).await
                    }
                    None => self.node.replicas.find(request).await,
                };
                let found = asked.iter().zip(found.unwrap_or_default());
                ends.extend(found.filter_map(|(asked, info)| Some((asked.partition, info.ok()?.high_watermark))));
            }
        }
        ends
    }
}
