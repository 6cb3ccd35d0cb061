//! Gives mirrors access to this broker's group coordinators.

use std::sync::{Arc, Weak};

use futures::future::BoxFuture;
use tokio::time::Instant;
use vltava_coordinator::group::Caller;
use vltava_protocol::make;
use vltava_protocol::messages::list_groups_response::ListedGroup;
use vltava_protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use vltava_protocol::messages::offset_fetch_response::OffsetFetchResponseGroup;
use vltava_protocol::messages::{
    OffsetCommitRequest, OffsetCommitResponse, OffsetDeleteRequest, OffsetDeleteResponse, StrBytes,
};
use vltava_types::{ErrorCode, PartitionIndex};

use crate::Broker;
use crate::topic_creation::CONSUMER_OFFSETS_TOPIC;

const OFFSET_COMMIT_VERSION: i16 = 9;

pub struct MirrorGroups(pub Weak<Broker>);

impl MirrorGroups {
    fn broker(&self) -> Result<Arc<Broker>, ErrorCode> {
        self.0.upgrade().ok_or(ErrorCode::CoordinatorNotAvailable)
    }
}

impl vltava_mirror::Groups for MirrorGroups {
    fn create_offsets_topic(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {
            if let Ok(broker) = self.broker() {
                let deadline = Instant::now() + broker.config.network.request_timeout;
                broker.topic_creation.create(&broker, &[CONSUMER_OFFSETS_TOPIC.to_owned()].into(), deadline).await;
            }
        })
    }

    fn partition_of(&self, group: &str) -> Option<PartitionIndex> {
        self.broker().ok()?.groups.partition_of(group)
    }

    fn fetch(&self, group_id: StrBytes) -> BoxFuture<'_, Result<OffsetFetchResponseGroup, ErrorCode>> {
        let request = make!(OffsetFetchRequestGroup { group_id, topics: None });
        Box::pin(async { self.broker()?.groups.offset_fetch(request).await })
    }

    fn commit(&self, request: OffsetCommitRequest) -> BoxFuture<'_, Result<OffsetCommitResponse, ErrorCode>> {
        let caller = Caller { version: OFFSET_COMMIT_VERSION, client_id: String::new(), client_host: String::new() };
        Box::pin(async { self.broker()?.groups.offset_commit(caller, request).await })
    }

    fn list(&self) -> BoxFuture<'_, Result<Vec<ListedGroup>, ErrorCode>> {
        Box::pin(async { self.broker()?.groups.list_groups(vec![], vec![]).await })
    }

    fn delete(&self, request: OffsetDeleteRequest) -> BoxFuture<'_, Result<OffsetDeleteResponse, ErrorCode>> {
        Box::pin(async { self.broker()?.groups.offset_delete(request).await })
    }
}
