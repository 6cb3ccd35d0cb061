//! Gives mirrors access to this broker's group coordinators and its schema registry.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use futures::future::BoxFuture;
use tokio::time::Instant;
use vltava_coordinator::group::Caller;
use vltava_mirror::QueuePosition;
use vltava_protocol::make;
use vltava_protocol::messages::list_groups_response::ListedGroup;
use vltava_protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use vltava_protocol::messages::offset_fetch_response::OffsetFetchResponseGroup;
use vltava_protocol::messages::{
    OffsetCommitRequest, OffsetCommitResponse, OffsetDeleteRequest, OffsetDeleteResponse, StrBytes,
};
use vltava_types::{ErrorCode, Offset, PartitionIndex, TopicPartition};

use crate::Broker;
use crate::topic_creation::CONSUMER_OFFSETS_TOPIC;

const OFFSET_COMMIT_VERSION: i16 = 9;

pub struct MirrorGroups(pub Weak<Broker>);

pub struct MirrorRegistry(pub Weak<Broker>);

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

    fn queue<'a>(
        &'a self,
        group: &'a str,
    ) -> BoxFuture<'a, Result<BTreeMap<TopicPartition, QueuePosition>, ErrorCode>> {
        Box::pin(async move {
            let positions = self.broker()?.groups.share_offsets(group).await?.into_iter().filter_map(|stored| {
                let start_offset = stored.summary?.start_offset;
                let is_consumed = stored.owner != 0;
                Some((stored.partition, QueuePosition { start_offset, is_consumed }))
            });
            Ok(positions.collect())
        })
    }

    fn reset_queue<'a>(
        &'a self,
        group: &'a str,
        offsets: BTreeMap<TopicPartition, Offset>,
    ) -> BoxFuture<'a, Result<(), ErrorCode>> {
        Box::pin(async move {
            self.broker()?.groups.alter_share_offsets(group, offsets).await.map(drop).map_err(|(code, _)| code)
        })
    }
}

impl vltava_mirror::Registry for MirrorRegistry {
    fn texts<'a>(&'a self, ids: &'a [(&'a str, i32)]) -> BoxFuture<'a, Result<Vec<vltava_mirror::Texts>, String>> {
        Box::pin(async move {
            let broker = self.0.upgrade().ok_or("the broker is stopping")?;
            broker.schemas.catalog()?.texts(ids).await
        })
    }
}
