//! Routes the requests of share groups to their coordinator shards.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tokio::time::{Duration, Instant};
use vltava_coordinator::Outcome;
use vltava_coordinator::group::ServiceResponse::{self, Share};
use vltava_coordinator::group::{Caller, ServiceEvent, ShareEvent, ShareOffset, ShareResponse};
use vltava_coordinator::share::ShareConfig;
use vltava_peer::shares::Results;
use vltava_protocol::messages::share_group_describe_response::DescribedGroup;
use vltava_protocol::messages::{ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse};
use vltava_types::share::StateWrite;
use vltava_types::{ErrorCode, Offset, TopicId, TopicPartition};

use super::{GroupCoordinators, expect_response};

const START_TIMEOUT: Duration = Duration::from_secs(8);
const START_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The topics whose offsets were changed, or an error with its message, which may be empty.
type Changed = Result<BTreeSet<TopicId>, (ErrorCode, String)>;

impl GroupCoordinators {
    /// The configs of any share group, as of the newest image.
    pub(crate) fn share_config(&self, group_id: &str) -> Arc<ShareConfig> {
        Arc::clone((self.cluster)().share_config(group_id))
    }

    /// Extends a session even without a lease, as the other heartbeats do.
    pub(crate) async fn share_group_heartbeat(
        &self,
        caller: Caller,
        request: ShareGroupHeartbeatRequest,
    ) -> Outcome<ShareGroupHeartbeatResponse> {
        let shard = self.shards.shard_of(&request.group_id)?;
        let event = |token| ServiceEvent::Share(token, ShareEvent::Heartbeat { caller, request });
        expect_response!(shard.ask_even_if_replaced(event).await, Share(ShareResponse::Heartbeat(response)) => response)
    }

    /// As [`GroupCoordinators::describe_groups`].
    pub(crate) async fn describe_share_groups(
        &self,
        group_ids: Vec<String>,
    ) -> Vec<(Vec<String>, Outcome<Vec<DescribedGroup>>)> {
        let event = |token, group_ids| ServiceEvent::Share(token, ShareEvent::Describe { group_ids });
        let described = |outcome: Outcome<_>| expect_response!(outcome, Share(ShareResponse::Described(all)) => all);
        self.shards
            .ask_each(group_ids, event)
            .await
            .into_iter()
            .map(|(ids, outcome)| (ids, described(outcome)))
            .collect()
    }

    pub(crate) async fn write_share_states(
        &self,
        group_id: &str,
        writes: Vec<StateWrite>,
    ) -> Outcome<Results<Vec<u8>>> {
        let outcome = self.ask_share(group_id, ShareEvent::WriteStates { group_id: group_id.to_owned(), writes }).await;
        expect_response!(outcome, Share(ShareResponse::Written(results)) => results)
    }

    /// In the order of topic id and partition. A group that does not exist has none.
    pub(crate) async fn share_offsets(&self, group_id: &str) -> Outcome<Vec<ShareOffset>> {
        let outcome = self.ask_share(group_id, ShareEvent::Offsets { group_id: group_id.to_owned() }).await;
        expect_response!(outcome, Share(ShareResponse::Offsets { offsets, .. }) => offsets)
    }

    /// The offsets of the local share groups. Skips shards that are loading.
    pub(crate) async fn all_share_offsets(&self) -> Vec<ShareOffset> {
        let mut all = Vec::new();
        for shard in self.shards.handles() {
            let event = |token| ServiceEvent::Share(token, ShareEvent::AllOffsets { limit: usize::MAX });
            if let Ok(Share(ShareResponse::Offsets { offsets, .. })) = shard.ask(event).await {
                all.extend(offsets);
            }
        }
        all
    }

    pub(crate) async fn alter_share_offsets(
        &self,
        group_id: &str,
        offsets: BTreeMap<TopicPartition, Offset>,
    ) -> Changed {
        self.change_offsets(group_id, ShareEvent::AlterOffsets { group_id: group_id.to_owned(), offsets }).await
    }

    pub(crate) async fn delete_share_offsets(&self, group_id: &str, topics: BTreeSet<TopicId>) -> Changed {
        self.change_offsets(group_id, ShareEvent::DeleteOffsets { group_id: group_id.to_owned(), topics }).await
    }

    /// Waits for a shard that is starting. This is often a new cluster's first group request, and franz-go does not repeat it.
    async fn change_offsets(&self, group_id: &str, event: ShareEvent) -> Changed {
        let deadline = Instant::now() + START_TIMEOUT;
        while self.shards.is_starting(group_id) && Instant::now() < deadline {
            tokio::time::sleep(START_POLL_INTERVAL).await;
        }
        expect_response!(self.ask_share(group_id, event).await, Share(ShareResponse::Changed(result)) => result)
            .map_err(|error| (error, String::new()))?
    }

    async fn ask_share(&self, group_id: &str, event: ShareEvent) -> Outcome<ServiceResponse> {
        self.shards.shard_of(group_id)?.ask(|token| ServiceEvent::Share(token, event)).await
    }
}
