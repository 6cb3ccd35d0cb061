//! The group coordinators of this broker: one shard for each partition of `__consumer_offsets` that it leads.
//!
//! [`GroupCoordinators`] routes each request to the shard that owns its group, and reports deleted topics to all
//! shards.

pub mod lag;
mod losses;
#[doc(hidden)]
pub mod readers;
pub(crate) mod settings;
mod shares;
mod streams;
mod troubles;
mod visits;
mod watcher;

use std::sync::{Arc, Weak};

use futures::future::join_all;
use tokio::sync::watch;
use vltava_coordinator::Outcome;
use vltava_coordinator::group::ServiceEvent::{self, Classic};
use vltava_coordinator::group::{
    Caller, ClusterSource, CommittedOffsets, Consumption, GroupEvent, GroupResponse, GroupService, ServiceResponse,
    TopicExists, TopicFilter,
};
use vltava_host::{random, task};
use vltava_metadata::ClusterImage;
use vltava_protocol::messages::delete_groups_response::DeletableGroupResult;
use vltava_protocol::messages::describe_groups_response::DescribedGroup;
use vltava_protocol::messages::list_groups_response::ListedGroup;
use vltava_protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use vltava_protocol::messages::offset_fetch_response::OffsetFetchResponseGroup;
use vltava_protocol::messages::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, HeartbeatRequest, HeartbeatResponse,
    JoinGroupRequest, JoinGroupResponse, LeaveGroupRequest, LeaveGroupResponse, OffsetCommitRequest,
    OffsetCommitResponse, OffsetDeleteRequest, OffsetDeleteResponse, SyncGroupRequest, SyncGroupResponse,
    consumer_group_describe_response,
};
use vltava_types::{ErrorCode, LeaderEpoch, Offset, PartitionIndex, ProducerId, Uuid};

use crate::config::BrokerConfig;
use crate::replica_manager::ReplicaManager;
use crate::shards::log::{Marker, Transaction};
use crate::shards::set::ShardSet;
use crate::shards::shard::{ShardHandle, ShardOptions};
use crate::topic_creation::CONSUMER_OFFSETS_TOPIC;

/// All groups whose coordinator is this broker.
pub struct GroupCoordinators {
    shards: Arc<ShardSet<GroupService>>,
    cluster: ClusterSource,
}

/// Extracts the expected variant from a shard's response. Any other variant is a bug.
macro_rules! expect_response {
    ($outcome:expr, $kind:ident) => {
        expect_response!($outcome, ServiceResponse::Classic(GroupResponse::$kind(response)) => response)
    };
    ($outcome:expr, $pattern:pat => $response:ident) => {
        $outcome.map(|response| match response {
            $pattern => $response,
            other => unreachable!("the group coordinator returned the wrong kind of response: {other:?}"),
        })
    };
}
use expect_response;

impl GroupCoordinators {
    /// Starts and stops shards as the replica manager's images change, until the replica manager is dropped.
    #[must_use]
    pub fn start(
        config: &BrokerConfig,
        replicas: &Arc<ReplicaManager>,
        images: watch::Receiver<Arc<ClusterImage>>,
    ) -> Arc<Self> {
        let options = ShardOptions {
            commit_timeout: config.groups.offsets_commit_timeout,
            load_buffer_bytes: config.groups.offsets_load_buffer_bytes,
        };
        let classic = settings::group_config(&config.groups);
        let consumer = settings::consumer_group_config(config);
        let cluster = settings::cluster_source(config, images.clone());
        let new_service = {
            let cluster = Arc::clone(&cluster);
            move |_, _| GroupService::new(classic.clone(), consumer.clone(), Arc::clone(&cluster))
        };
        let started = {
            let images = images.clone();
            // Topics may have been deleted while the partition had no coordinator.
            move |_, _, shard| report_deleted_topics(shard, &images)
        };
        let shards = ShardSet::start(CONSUMER_OFFSETS_TOPIC, config.node_id, options, replicas, new_service, started);
        shards.schedule_expiry(replicas, "offset-expiry", config.groups.offsets_retention_check_interval);
        task::spawn(task::critical("topic deletions", watch_topic_deletions(Arc::downgrade(&shards), images)));
        Arc::new(Self { shards, cluster })
    }

    pub async fn join_group(&self, caller: Caller, request: JoinGroupRequest) -> Outcome<JoinGroupResponse> {
        let new_member = Uuid::from_random(random::bytes());
        let shard = self.shards.shard_of(&request.group_id)?;
        let event = move |token| Classic(GroupEvent::JoinGroup { token, caller, request, new_member });
        expect_response!(shard.ask(event).await, JoinGroup)
    }

    pub async fn sync_group(&self, request: SyncGroupRequest) -> Outcome<SyncGroupResponse> {
        let shard = self.shards.shard_of(&request.group_id)?;
        expect_response!(shard.ask(move |token| Classic(GroupEvent::SyncGroup { token, request })).await, SyncGroup)
    }

    pub async fn heartbeat(&self, request: HeartbeatRequest) -> Outcome<HeartbeatResponse> {
        let shard = self.shards.shard_of(&request.group_id)?;
        // Served even without a lease. A broker that is isolated briefly and remains the coordinator must not expire
        // its members in the meantime.
        let event = move |token| Classic(GroupEvent::Heartbeat { token, request });
        expect_response!(shard.ask_even_if_replaced(event).await, Heartbeat)
    }

    pub async fn leave_group(&self, request: LeaveGroupRequest) -> Outcome<LeaveGroupResponse> {
        let shard = self.shards.shard_of(&request.group_id)?;
        expect_response!(shard.ask(move |token| Classic(GroupEvent::LeaveGroup { token, request })).await, LeaveGroup)
    }

    pub async fn consumer_group_heartbeat(
        &self,
        caller: Caller,
        request: ConsumerGroupHeartbeatRequest,
    ) -> Outcome<ConsumerGroupHeartbeatResponse> {
        self.filtered_consumer_group_heartbeat(caller, request, None).await
    }

    /// With an authorizer, `describable` limits the topics that the group's patterns match.
    pub(crate) async fn filtered_consumer_group_heartbeat(
        &self,
        caller: Caller,
        request: ConsumerGroupHeartbeatRequest,
        describable: Option<TopicFilter>,
    ) -> Outcome<ConsumerGroupHeartbeatResponse> {
        let new_member = Uuid::from_random(random::bytes());
        let shard = self.shards.shard_of(&request.group_id)?;
        let event = move |token| match describable {
            Some(describable) => {
                ServiceEvent::FilteredConsumerGroupHeartbeat { token, caller, request, new_member, describable }
            }
            None => ServiceEvent::ConsumerGroupHeartbeat { token, caller, request, new_member },
        };
        // Extends sessions like a classic heartbeat. Any change needs a committed record, which a replaced leader cannot write.
        let outcome = shard.ask_even_if_replaced(event).await;
        expect_response!(outcome, ServiceResponse::ConsumerGroupHeartbeat(response) => response)
    }

    /// As [`GroupCoordinators::describe_groups`].
    pub async fn describe_consumer_groups(
        &self,
        group_ids: Vec<String>,
    ) -> Vec<(Vec<String>, Outcome<Vec<consumer_group_describe_response::DescribedGroup>>)> {
        let event = |token, group_ids| ServiceEvent::ConsumerGroupDescribe { token, group_ids };
        let outcomes = self.shards.ask_each(group_ids, event).await.into_iter();
        outcomes
            .map(|(ids, outcome)| {
                (ids, expect_response!(outcome, ServiceResponse::ConsumerGroupDescribe(groups) => groups))
            })
            .collect()
    }

    /// Topics must exist and carry both name and id.
    pub async fn offset_commit(&self, caller: Caller, request: OffsetCommitRequest) -> Outcome<OffsetCommitResponse> {
        let shard = self.shards.shard_of(&request.group_id)?;
        let event = move |token| Classic(GroupEvent::OffsetCommit { token, caller, request });
        expect_response!(shard.ask(event).await, OffsetCommit)
    }

    /// Topics must carry their names.
    pub async fn offset_fetch(&self, request: OffsetFetchRequestGroup) -> Outcome<OffsetFetchResponseGroup> {
        let shard = self.shards.shard_of(&request.group_id)?;
        expect_response!(shard.ask(move |token| Classic(GroupEvent::OffsetFetch { token, request })).await, OffsetFetch)
    }

    /// As [`GroupCoordinators::offset_fetch`], but an offset in an open transaction is UNSTABLE_OFFSET_COMMIT.
    pub async fn stable_offset_fetch(&self, request: OffsetFetchRequestGroup) -> Outcome<OffsetFetchResponseGroup> {
        let shard = self.shards.shard_of(&request.group_id)?;
        expect_response!(shard.ask(move |token| ServiceEvent::StableOffsetFetch { token, request }).await, OffsetFetch)
    }

    /// As [`GroupCoordinators::offset_commit`], but the offsets take effect when the transaction commits.
    pub(crate) async fn txn_offset_commit(
        &self,
        transaction: Transaction,
        version: i16,
        request: OffsetCommitRequest,
    ) -> Outcome<OffsetCommitResponse> {
        let shard = self.shards.shard_of(&request.group_id)?;
        let event = move |token| ServiceEvent::TxnOffsetCommit { token, version, request };
        expect_response!(shard.ask_in_transaction(transaction, event).await, OffsetCommit)
    }

    /// The partition of `__consumer_offsets` that holds a group; `None` until the topic exists.
    pub(crate) fn partition_of(&self, group_id: &str) -> Option<PartitionIndex> {
        self.shards.partition_of(group_id)
    }

    /// Ends a transaction in a partition of `__consumer_offsets`. The shard calls `append`, which writes the marker under
    /// the given leader epoch and returns its offset. Returns once the marker is committed and OffsetFetch shows its effect.
    pub(crate) async fn write_marker(
        &self,
        partition: PartitionIndex,
        producer_id: ProducerId,
        committed: bool,
        append: impl FnOnce(LeaderEpoch) -> Result<Offset, ErrorCode> + Send + 'static,
    ) -> Result<(), ErrorCode> {
        let shard = self.shards.shard(partition).map_err(|_| ErrorCode::NotLeaderOrFollower)?;
        shard.write_marker(Marker { producer_id, committed, append: Box::new(append) }).await
    }

    pub async fn offset_delete(&self, request: OffsetDeleteRequest) -> Outcome<OffsetDeleteResponse> {
        let shard = self.shards.shard_of(&request.group_id)?;
        expect_response!(
            shard.ask(move |token| Classic(GroupEvent::OffsetDelete { token, request })).await,
            OffsetDelete
        )
    }

    /// Splits the groups by their partition of `__consumer_offsets`, and returns one outcome for each part.
    pub async fn describe_groups(
        &self,
        version: i16,
        group_ids: Vec<String>,
    ) -> Vec<(Vec<String>, Outcome<Vec<DescribedGroup>>)> {
        let event = move |token, group_ids| Classic(GroupEvent::DescribeGroups { token, version, group_ids });
        let outcomes = self.shards.ask_each(group_ids, event).await;
        outcomes.into_iter().map(|(ids, outcome)| (ids, expect_response!(outcome, DescribeGroups))).collect()
    }

    /// As [`GroupCoordinators::describe_groups`].
    pub async fn delete_groups(
        &self,
        group_ids: Vec<String>,
    ) -> Vec<(Vec<String>, Outcome<Vec<DeletableGroupResult>>)> {
        let event = |token, group_ids| Classic(GroupEvent::DeleteGroups { token, group_ids });
        let outcomes = self.shards.ask_each(group_ids, event).await;
        outcomes.into_iter().map(|(ids, outcome)| (ids, expect_response!(outcome, DeleteGroups))).collect()
    }

    /// Lists the groups of all local shards. Fails while a shard is loading.
    pub async fn list_groups(
        &self,
        states_filter: Vec<String>,
        types_filter: Vec<String>,
    ) -> Outcome<Vec<ListedGroup>> {
        let asked = self.shards.handles().into_iter().map(|handle| {
            let states_filter = states_filter.clone();
            let types_filter = types_filter.clone();
            handle.ask_even_if_replaced(move |token| {
                Classic(GroupEvent::ListGroups { token, states_filter, types_filter })
            })
        });
        let mut groups = Vec::new();
        for outcome in join_all(asked).await {
            match expect_response!(outcome, ListGroups) {
                Ok(listed) => groups.extend(listed),
                // The shard has moved to another broker, which the client also queries.
                Err(ErrorCode::NotCoordinator) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(groups)
    }

    pub(crate) async fn groups_of(&self, partition: PartitionIndex) -> Outcome<Vec<ListedGroup>> {
        let event = |token| Classic(GroupEvent::ListGroups { token, states_filter: vec![], types_filter: vec![] });
        expect_response!(self.shards.shard(partition)?.ask(event).await, ListGroups)
    }

    /// Returns up to `limit` committed offsets of the local groups. Skips shards that are loading.
    pub async fn committed_offsets(&self, limit: usize) -> CommittedOffsets {
        let mut committed = CommittedOffsets::default();
        for handle in self.shards.handles() {
            let limit = limit - committed.offsets.len();
            let outcome = handle.ask(move |token| Classic(GroupEvent::CommittedOffsets { token, limit })).await;
            if let Ok(offsets) = expect_response!(outcome, CommittedOffsets) {
                committed.offsets.extend(offsets.offsets);
                committed.untold += offsets.untold;
            }
        }
        committed
    }

    /// What each local group consumes. Skips shards that are loading.
    async fn consumption(&self) -> Vec<Consumption> {
        let mut all = Vec::new();
        for shard in self.shards.handles() {
            let outcome = shard.ask(|token| ServiceEvent::Consumption { token }).await;
            all.extend(expect_response!(outcome, ServiceResponse::Consumption(groups) => groups).unwrap_or_default());
        }
        all
    }
}

async fn watch_topic_deletions(shards: Weak<ShardSet<GroupService>>, mut images: watch::Receiver<Arc<ClusterImage>>) {
    let mut previous = Arc::clone(&images.borrow_and_update());
    while images.changed().await.is_ok() {
        let image = Arc::clone(&images.borrow_and_update());
        let Some(shards) = shards.upgrade() else { return };
        if has_lost_topics(&previous, &image) {
            shards.handles().into_iter().for_each(|shard| report_deleted_topics(shard, &images));
        }
        previous = image;
    }
}

/// Makes a shard delete the offsets of deleted topics. Does not wait, because a loading shard takes no events.
fn report_deleted_topics(shard: ShardHandle<GroupService>, images: &watch::Receiver<Arc<ClusterImage>>) {
    let exists = topic_exists(images.clone());
    task::spawn(shard.tell(Classic(GroupEvent::TopicsDeleted { exists })));
}

fn has_lost_topics(previous: &ClusterImage, image: &ClusterImage) -> bool {
    // A name with another id is a topic that was deleted and created again.
    image.topic_ids.changes_since(&previous.topic_ids).any(|change| change.before.is_some())
}

/// Looks a topic up by id if there is one; offsets that Kafka stored before 4.1 have only a name. Each call reads the
/// current image, because an older one may lack a new topic that already has committed offsets.
fn topic_exists(images: watch::Receiver<Arc<ClusterImage>>) -> TopicExists {
    Arc::new(move |name, topic_id| {
        let image = images.borrow();
        if topic_id.is_zero() { image.topic_id(name).is_some() } else { image.topic(topic_id).is_some() }
    })
}
