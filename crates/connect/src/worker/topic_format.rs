//! Finds the format of the records that a source's topics already hold.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use tokio::time::Instant;
use vltava_client::consumer::IsolationLevel;
use vltava_client::{ConsumeError, Consumer, ConsumerConfig, GroupProtocol, Start, TopicPartition};
use vltava_connect_api::format::{Format, FormatCheck};
use vltava_types::{ErrorCode, Offset};

use super::clients::Clients;
use super::destinations;
use crate::transform::routing::Routes;

const POLL_TIMEOUT: Duration = Duration::from_millis(100);
const READ_TIMEOUT: Duration = Duration::from_secs(60);

/// Topics that are unknown or may not be read count as compatible, since that format changes nothing for their readers.
pub(super) fn check(clients: &Clients, routes: Routes) -> FormatCheck {
    let clients = clients.clone();
    Arc::new(move |topics| {
        let clients = clients.clone();
        let topics: Option<BTreeSet<_>> = topics.iter().map(|topic| routes.clone().destination(topic)).collect();
        Box::pin(async move {
            let Some(topics) = topics else { return Ok(Some(Format::Compatible)) };
            find(&clients, Vec::from_iter(topics)).await.context("cannot find the format of the connector's topics")
        })
    })
}

/// Reads the first record of each partition.
async fn find(clients: &Clients, topics: Vec<String>) -> anyhow::Result<Option<Format>> {
    let mut unread = filled_partitions(clients, &topics).await?;
    if unread.is_empty() {
        return Ok(None);
    }
    let mut consumer = reader(clients);
    consumer.assign(unread.keys().map(|partition| (partition.clone(), Start::Earliest)).collect::<Vec<_>>());
    let deadline = Instant::now() + READ_TIMEOUT;
    let mut found = None;
    while !unread.is_empty() {
        ensure!(Instant::now() < deadline, "their first records did not arrive in time");
        let records = match consumer.poll(POLL_TIMEOUT).await {
            Err(
                ConsumeError::Partition { code: ErrorCode::TopicAuthorizationFailed, .. }
                | ConsumeError::Topic { code: ErrorCode::TopicAuthorizationFailed, .. },
            ) => return Ok(Some(Format::Compatible)),
            polled => polled?,
        };
        for record in records {
            let partition = TopicPartition::new(&*record.topic, record.partition);
            if unread.remove(&partition).is_none() {
                continue;
            }
            consumer.pause(&partition);
            found = Some(Format::of(&record.headers));
            if found == Some(Format::Compatible) {
                return Ok(found);
            }
        }
        // A partition can hold only transaction markers.
        unread.retain(|partition, end| consumer.position(partition).is_none_or(|position| position < *end));
    }
    Ok(found)
}

/// With their end offsets.
async fn filled_partitions(clients: &Clients, topics: &[String]) -> anyhow::Result<BTreeMap<TopicPartition, Offset>> {
    let mut ends = BTreeMap::new();
    for (topic, cut) in destinations::ends(clients, topics.to_vec()).await? {
        let filled = (0..).zip(cut.offsets).filter(|(_, end)| *end > 0);
        ends.extend(filled.map(|(index, end)| (TopicPartition::new(topic.as_str(), index), Offset(end))));
    }
    Ok(ends)
}

/// With the producer's brokers and credentials, since a worker may give its consumers none.
fn reader(clients: &Clients) -> Consumer {
    let config = ConsumerConfig {
        bootstrap_servers: clients.producer.bootstrap_servers.clone(),
        group_id: None,
        isolation_level: IsolationLevel::ReadUncommitted,
        ..clients.consumer.clone()
    };
    Consumer::with_security(config, GroupProtocol::Classic, clients.producer_security.clone())
}
