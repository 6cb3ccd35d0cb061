//! The topics that a source's records reach: where they end, and the form in which they take a marker.

use std::collections::BTreeMap;

use anyhow::Context as _;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use vltava_client::{Admin, ProducerRecord, admin};
use vltava_connect_api::marker::{Cut, Destinations, Marker};
use vltava_protocol::messages::WireId as _;
use vltava_protocol::messages::metadata_response::MetadataResponseTopic;
use vltava_types::{ErrorCode, TopicId};

use super::clients::{Clients, Compaction};
use crate::transform::routing::Routes;

/// Uses the producer's credentials.
pub(super) struct SourceTopics {
    pub(super) clients: Clients,
    pub(super) routes: Routes,
}

impl Destinations for SourceTopics {
    fn route(&self, topic: &str) -> Option<String> {
        self.routes.clone().destination(topic)
    }

    fn ids(&self, topics: Vec<String>) -> BoxFuture<'_, anyhow::Result<BTreeMap<String, String>>> {
        async move {
            let described = describe(&mut self.clients.producers_admin(), &topics).await?;
            Ok(described.into_iter().map(|(name, topic)| (name, id_of(&topic))).collect())
        }
        .boxed()
    }

    fn ends(&self, topics: Vec<String>) -> BoxFuture<'_, anyhow::Result<BTreeMap<String, Cut>>> {
        ends(&self.clients, topics).boxed()
    }
}

/// Completes a marker, once the broker has all earlier records. Returns false if its cut belongs to another topic.
pub(super) async fn stamp(
    clients: &Clients,
    record: &mut ProducerRecord,
    mut marker: Marker,
    is_truncation_event: bool,
) -> anyhow::Result<bool> {
    let end = ends(clients, vec![record.topic.clone()]).await?.remove(&record.topic).unwrap_or_default();
    if marker.start.as_ref().is_some_and(|start| !start.offsets.is_empty() && start.topic_id != end.topic_id) {
        return Ok(false);
    }
    marker.ends = end.offsets;
    marker.write(&mut record.headers);
    // Debezium's truncation has no key, so it gets one only if the topic may need that.
    if is_truncation_event && let Ok(None) = Compaction::of(clients.producers_admin(), &record.topic).await {
        record.key = None;
    }
    Ok(true)
}

/// Leaves out the topics that do not exist.
pub(super) async fn ends(clients: &Clients, topics: Vec<String>) -> anyhow::Result<BTreeMap<String, Cut>> {
    let mut admin = clients.producers_admin();
    let mut cuts = BTreeMap::new();
    let mut wanted = BTreeMap::new();
    for (name, topic) in describe(&mut admin, &topics).await? {
        wanted.extend(topic.partitions.iter().map(|it| ((name.clone(), it.partition_index), admin::LATEST)));
        cuts.insert(name, Cut { topic_id: id_of(&topic), offsets: Vec::new() });
    }
    if wanted.is_empty() {
        return Ok(cuts);
    }
    for ((topic, partition), end) in admin.list_offsets(&wanted).await? {
        let end = end.with_context(|| format!("cannot find the end of {topic}-{partition}"))?;
        cuts.entry(topic).or_default().offsets.push(end);
    }
    Ok(cuts)
}

/// Leaves out the topics that do not exist.
async fn describe(admin: &mut Admin, topics: &[String]) -> anyhow::Result<BTreeMap<String, MetadataResponseTopic>> {
    if topics.is_empty() {
        return Ok(BTreeMap::new());
    }
    admin.reach(|_| ()).await?;
    let mut described = admin.topics(Some(topics)).await?;
    // The source cannot have written to a topic that it may not describe.
    let absent = [ErrorCode::UnknownTopicOrPartition, ErrorCode::TopicAuthorizationFailed];
    described.retain(|topic| absent.iter().all(|code| code.code() != topic.error_code));
    Ok(described.into_iter().filter_map(|topic| Some((topic.name.as_ref()?.to_string(), topic))).collect())
}

fn id_of(topic: &MetadataResponseTopic) -> String {
    TopicId::from_wire(topic.topic_id).to_string()
}
