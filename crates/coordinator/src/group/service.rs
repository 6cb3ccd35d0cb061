//! The group coordinator as a broker runs it.
//!
//! [`GroupEvent`] and [`GroupResponse`] are closed enums that cover the classic APIs. [`GroupService`] drives the same
//! state with open enums, which add the APIs of transactions and of the other types of groups.

use std::collections::BTreeMap;

use vltava_protocol::messages::consumer_group_describe_response::DescribedGroup;
use vltava_protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use vltava_protocol::messages::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, OffsetCommitRequest, StreamsGroupHeartbeatRequest,
    streams_group_describe_response,
};
use vltava_types::event::Event;
use vltava_types::{ErrorCode, ProducerId, TimestampMs, Uuid};

use super::consumer::ConsumerGroups;
use super::offsets::PendingPolicy;
use super::{
    Caller, ClusterSource, ConsumerGroupConfig, Consumption, GroupCompletion, GroupConfig, GroupCoordinator,
    GroupEvent, GroupResponse, GroupTrouble, ShareEvent, ShareResponse, StreamsHeartbeat, TopicFilter,
};
use crate::core::{Coordinator, Decision, LogRecord, Now, Reply, Token, client_error_of_failed_append};
use crate::records::RecordError;

/// A [`GroupCoordinator`] that serves every group API.
pub struct GroupService(pub(super) GroupCoordinator);

impl GroupService {
    /// A coordinator without groups, ready to replay its log.
    #[must_use]
    pub fn new(config: GroupConfig, consumer_config: ConsumerGroupConfig, cluster: ClusterSource) -> Self {
        Self(GroupCoordinator {
            consumers: ConsumerGroups::new(consumer_config, cluster),
            ..GroupCoordinator::new(config)
        })
    }
}

/// A request or a change in the cluster.
#[non_exhaustive]
pub enum ServiceEvent {
    Classic(GroupEvent),
    Share(Token, ShareEvent),
    /// Shaped and answered like [`GroupEvent::OffsetCommit`]. The shell appends the records in the producer's transaction.
    TxnOffsetCommit {
        token: Token,
        version: i16,
        request: OffsetCommitRequest,
    },
    /// [`GroupEvent::OffsetFetch`] with `require_stable`.
    StableOffsetFetch {
        token: Token,
        request: OffsetFetchRequestGroup,
    },
    ConsumerGroupHeartbeat {
        token: Token,
        caller: Caller,
        request: ConsumerGroupHeartbeatRequest,
        /// Random; becomes the member's id if it has none.
        new_member: Uuid,
    },
    ConsumerGroupDescribe {
        token: Token,
        group_ids: Vec<String>,
    },
    /// [`ServiceEvent::ConsumerGroupHeartbeat`] on a cluster with an authorizer.
    FilteredConsumerGroupHeartbeat {
        token: Token,
        caller: Caller,
        request: ConsumerGroupHeartbeatRequest,
        new_member: Uuid,
        /// Limits the topics that the group's patterns match.
        describable: TopicFilter,
    },
    /// The topology's topics have valid names.
    StreamsGroupHeartbeat {
        token: Token,
        caller: Caller,
        request: Box<StreamsGroupHeartbeatRequest>,
    },
    StreamsGroupDescribe {
        token: Token,
        group_ids: Vec<String>,
    },
    CountStreamsGroups {
        token: Token,
    },
    /// Lists what each group consumes.
    Consumption {
        token: Token,
    },
    /// Asks who holds up one group, or any. Members that have been waited for less than `min_wait_ms` do not count.
    Troubles {
        token: Token,
        group_id: Option<String>,
        min_wait_ms: u64,
    },
}

/// The response to a [`ServiceEvent`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ServiceResponse {
    Classic(GroupResponse),
    Share(ShareResponse),
    ConsumerGroupHeartbeat(ConsumerGroupHeartbeatResponse),
    ConsumerGroupDescribe(Vec<DescribedGroup>),
    StreamsGroupHeartbeat(Box<StreamsHeartbeat>),
    StreamsGroupDescribe(Vec<streams_group_describe_response::DescribedGroup>),
    /// By state.
    CountStreamsGroups(BTreeMap<&'static str, usize>),
    Consumption(Vec<Consumption>),
    Troubles(Vec<GroupTrouble>),
}

/// The action to take once a decision's records are durable.
#[derive(Debug)]
#[non_exhaustive]
pub enum ServiceCompletion {
    Classic(GroupCompletion),
    Answer(Token, ServiceResponse),
}

impl Coordinator for GroupService {
    type Event = ServiceEvent;
    type Response = ServiceResponse;
    type Completion = ServiceCompletion;

    fn replay(&mut self, record: &LogRecord) -> Result<(), RecordError> {
        self.0.replay(record)
    }

    fn replay_transactional(&mut self, producer_id: ProducerId, record: &LogRecord) -> Result<(), RecordError> {
        self.0.replay_transactional(producer_id, record)
    }

    fn replay_marker(&mut self, producer_id: ProducerId, committed: bool) {
        self.0.replay_marker(producer_id, committed);
    }

    fn loaded(&mut self, now: Now) -> Decision<Self> {
        widen(self.0.loaded(now))
    }

    fn handle(&mut self, event: ServiceEvent, now: Now) -> Decision<Self> {
        match event {
            ServiceEvent::Classic(event) => widen(self.0.handle(event, now)),
            ServiceEvent::Share(token, event) => {
                let (decision, response) = self.0.handle_share_event(event, now);
                let completion = ServiceCompletion::Answer(token, ServiceResponse::Share(response));
                Decision { completion: Some(completion), ..widen(decision) }
            }
            ServiceEvent::TxnOffsetCommit { token, version, request } => {
                widen(self.0.txn_offset_commit(token, version, &request, now))
            }
            ServiceEvent::StableOffsetFetch { token, request } => {
                widen(self.0.offset_fetch(token, request, PendingPolicy::Report))
            }
            ServiceEvent::ConsumerGroupHeartbeat { token, caller, request, new_member } => {
                answer_heartbeat(token, self.0.consumer_group_heartbeat(&caller, &request, new_member, None, now))
            }
            ServiceEvent::FilteredConsumerGroupHeartbeat { token, caller, request, new_member, describable } => {
                answer_heartbeat(
                    token,
                    self.0.consumer_group_heartbeat(&caller, &request, new_member, Some(describable), now),
                )
            }
            ServiceEvent::ConsumerGroupDescribe { token, group_ids } => {
                let groups = group_ids.iter().map(|group_id| self.0.describe_consumer_group(group_id));
                reply(token, ServiceResponse::ConsumerGroupDescribe(groups.collect()))
            }
            ServiceEvent::StreamsGroupHeartbeat { token, caller, request } => {
                let (decision, result) = self.0.streams_group_heartbeat(&caller, &request, now);
                let completion =
                    ServiceCompletion::Answer(token, ServiceResponse::StreamsGroupHeartbeat(Box::new(result)));
                Decision { completion: Some(completion), ..widen(decision) }
            }
            ServiceEvent::StreamsGroupDescribe { token, group_ids } => {
                let groups = group_ids.iter().map(|group_id| self.0.describe_streams_group(group_id));
                reply(token, ServiceResponse::StreamsGroupDescribe(groups.collect()))
            }
            ServiceEvent::CountStreamsGroups { token } => {
                reply(token, ServiceResponse::CountStreamsGroups(self.0.count_streams_groups()))
            }
            ServiceEvent::Consumption { token } => reply(token, ServiceResponse::Consumption(self.0.consumption())),
            ServiceEvent::Troubles { token, group_id, min_wait_ms } => {
                reply(token, ServiceResponse::Troubles(self.0.troubles(group_id.as_deref(), min_wait_ms, now)))
            }
        }
    }

    fn complete(&mut self, completion: ServiceCompletion, result: Result<(), ErrorCode>, now: Now) -> Decision<Self> {
        match completion {
            ServiceCompletion::Classic(completion) => widen(self.0.complete(completion, result, now)),
            ServiceCompletion::Answer(token, response) => {
                let outcome = result.map(|()| response).map_err(client_error_of_failed_append);
                Decision { replies: vec![Reply { token, outcome }], ..Decision::nothing() }
            }
        }
    }

    fn next_deadline_ms(&self) -> Option<u64> {
        self.0.next_deadline_ms()
    }

    fn begin_expiry(&mut self, now: Now) {
        self.0.begin_expiry(now);
    }

    fn is_expiring(&self) -> bool {
        self.0.is_expiring()
    }

    fn set_deletion_time(&mut self, time: TimestampMs) {
        self.0.set_deletion_time(time);
    }

    fn expire(&mut self, now: Now) -> Option<Decision<Self>> {
        self.0.expire(now).map(widen)
    }

    fn take_events(&mut self) -> Vec<Event> {
        self.0.take_events()
    }

    fn unload(&mut self) -> Vec<Reply<ServiceResponse>> {
        widen_replies(self.0.unload())
    }
}

fn reply(token: Token, response: ServiceResponse) -> Decision<GroupService> {
    Decision { replies: vec![Reply { token, outcome: Ok(response) }], ..Decision::nothing() }
}

fn answer_heartbeat(
    token: Token,
    (decision, response): (Decision<GroupCoordinator>, ConsumerGroupHeartbeatResponse),
) -> Decision<GroupService> {
    let completion = ServiceCompletion::Answer(token, ServiceResponse::ConsumerGroupHeartbeat(response));
    Decision { completion: Some(completion), ..widen(decision) }
}

fn widen(decision: Decision<GroupCoordinator>) -> Decision<GroupService> {
    let Decision { records, replies, completion, key } = decision;
    Decision { records, replies: widen_replies(replies), completion: completion.map(ServiceCompletion::Classic), key }
}

fn widen_replies(replies: Vec<Reply<GroupResponse>>) -> Vec<Reply<ServiceResponse>> {
    let replies = replies.into_iter();
    replies.map(|Reply { token, outcome }| Reply { token, outcome: outcome.map(ServiceResponse::Classic) }).collect()
}
