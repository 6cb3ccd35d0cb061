//! Routes the requests of streams groups to their coordinator shards.

use std::collections::BTreeMap;

use vltava_coordinator::Outcome;
use vltava_coordinator::group::{Caller, ServiceEvent, ServiceResponse, StreamsHeartbeat};
use vltava_protocol::messages::StreamsGroupHeartbeatRequest;
use vltava_protocol::messages::streams_group_describe_response::DescribedGroup;

use super::{GroupCoordinators, expect_response};

impl GroupCoordinators {
    /// Extends a session even without a lease, as the other heartbeats do.
    pub(crate) async fn streams_group_heartbeat(
        &self,
        caller: Caller,
        request: StreamsGroupHeartbeatRequest,
    ) -> Outcome<Box<StreamsHeartbeat>> {
        let shard = self.shards.shard_of(&request.group_id)?;
        let event = |token| ServiceEvent::StreamsGroupHeartbeat { token, caller, request: Box::new(request) };
        expect_response!(shard.ask_even_if_replaced(event).await, ServiceResponse::StreamsGroupHeartbeat(result) => result)
    }

    /// As [`GroupCoordinators::describe_groups`].
    pub(crate) async fn describe_streams_groups(
        &self,
        group_ids: Vec<String>,
    ) -> Vec<(Vec<String>, Outcome<Vec<DescribedGroup>>)> {
        let event = |token, group_ids| ServiceEvent::StreamsGroupDescribe { token, group_ids };
        let outcomes = self.shards.ask_each(group_ids, event).await.into_iter();
        outcomes
            .map(|(ids, outcome)| {
                (ids, expect_response!(outcome, ServiceResponse::StreamsGroupDescribe(groups) => groups))
            })
            .collect()
    }

    /// The number of local streams groups in each state. Skips shards that are loading.
    pub(super) async fn count_streams_groups(&self) -> BTreeMap<&'static str, usize> {
        let mut total = BTreeMap::new();
        for shard in self.shards.handles() {
            let outcome = shard.ask(|token| ServiceEvent::CountStreamsGroups { token }).await;
            let counts = expect_response!(outcome, ServiceResponse::CountStreamsGroups(counts) => counts);
            for (state, count) in counts.unwrap_or_default() {
                *total.entry(state).or_default() += count;
            }
        }
        total
    }
}
