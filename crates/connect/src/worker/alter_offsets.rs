//! Reads and alters a connector's offsets (KIP-875).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, anyhow};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};
use vltava_client::{Admin, AdminError};
use vltava_connect_api::Offsets;
use vltava_types::ErrorCode;

use super::clients::Clients;
use super::definition::Definition;
use super::error::WorkerError;
use super::pipeline::{End, Pipeline};
use super::shared::Shared;
use super::source_output::{Output, committed_offsets};
use super::status::Status;
use super::target_state::TargetState;

/// If a task stops during a rebalance, its group takes no offsets from outside until that rebalance ends.
const EMPTY_GROUP_TIMEOUT: Duration = Duration::from_secs(15);
const RETRY_BACKOFF: Duration = Duration::from_millis(100);

pub(super) async fn read(worker: &Shared, definition: &Definition) -> Result<Offsets, WorkerError> {
    let Pipeline { end, clients, .. } = definition.build(worker)?;
    Ok(match end {
        End::Source(source, options) => {
            let offsets =
                committed_offsets(worker, definition.name(), &clients, options.offset_topic.as_deref()).await?.0;
            // As in Kafka, a connector has no offsets after a reset.
            if source.kept_at_reset(&offsets) == offsets { Offsets::default() } else { offsets }
        }
        End::Sink(..) => group_offsets(&clients).await?,
    })
}

pub(super) async fn alter(
    worker: &Shared,
    definition: &Definition,
    target: TargetState,
    status: &Arc<Status>,
    changes: Option<Offsets>,
) -> Result<(), WorkerError> {
    let name = definition.name();
    if target != TargetState::Stopped {
        return Err(WorkerError::Invalid(format!(
            "Connector {name} must be stopped before its offsets can be modified"
        )));
    }
    let is_valid =
        |(partition, offset): (&Value, &Value)| partition.is_object() && (offset.is_object() || offset.is_null());
    if changes.as_ref().is_some_and(|changes| changes.is_empty() || !changes.iter().all(is_valid)) {
        return Err(WorkerError::Invalid(
            "offsets must list partitions as objects, each with an object or null".to_owned(),
        ));
    }
    let Pipeline { end, clients, .. } = definition.build(worker)?;
    let End::Source(mut source, options) = end else { return alter_group_offsets(&clients, changes).await };
    let (mut output, mut offsets) = Output::open(worker, name, &clients, status, &options).await?;
    let kept = source.kept_at_reset(&offsets);
    let mut changes = changes.unwrap_or_else(|| offsets.clone().deletions());
    offsets.apply(changes.clone());
    if source.kept_at_reset(&offsets) != kept {
        changes.extend(kept);
    }
    source.resume(&offsets).map_err(|error| WorkerError::Invalid(format!("{error:#}")))?;
    output.commit(changes).await?;
    Ok(output.close().await?)
}

fn group(clients: &Clients) -> anyhow::Result<&str> {
    clients.consumer.group_id.as_deref().context("the consumer has no group.id")
}

async fn group_offsets(clients: &Clients) -> anyhow::Result<Offsets> {
    let mut offsets = Offsets::default();
    for ((topic, partition), committed) in clients.admin().await?.committed_offsets(group(clients)?).await? {
        offsets.insert(
            json!({"kafka_topic": topic, "kafka_partition": partition}),
            json!({"kafka_offset": committed.offset}),
        );
    }
    Ok(offsets)
}

async fn alter_group_offsets(clients: &Clients, changes: Option<Offsets>) -> Result<(), WorkerError> {
    let changes = match changes {
        Some(changes) => changes,
        None => group_offsets(clients).await?.deletions(),
    };
    let invalid = || {
        WorkerError::Invalid(
            "a sink's offsets need kafka_topic, kafka_partition and a kafka_offset of 0 or more".to_owned(),
        )
    };
    let mut commits = BTreeMap::new();
    let mut deletions = Vec::new();
    for (partition, offset) in changes.iter() {
        let index = integer(&partition["kafka_partition"]).and_then(|index| i32::try_from(index).ok());
        let partition = partition["kafka_topic"].as_str().map(str::to_owned).zip(index).ok_or_else(invalid)?;
        match integer(&offset["kafka_offset"]) {
            Some(offset) if offset >= 0 => _ = commits.insert(partition, offset),
            None if offset.is_null() => deletions.push(partition),
            _ => return Err(invalid()),
        }
    }
    let mut admin = clients.admin().await?;
    let group = group(clients)?;
    let deadline = Instant::now() + EMPTY_GROUP_TIMEOUT;
    loop {
        match write_offsets(&mut admin, group, &commits, &deletions).await {
            Err(AdminError::Api(error)) if is_group_in_use(error.code) && Instant::now() < deadline => {
                sleep(RETRY_BACKOFF).await;
            }
            Err(AdminError::Api(error)) if is_group_in_use(error.code) => {
                return Err(
                    anyhow!("cannot alter offsets: group {group} still has members. Stop them and try again").into()
                );
            }
            outcome => return Ok(outcome.context("cannot alter offsets")?),
        }
    }
}

/// Kafka also takes a number as text.
fn integer(value: &Value) -> Option<i64> {
    value.as_i64().or_else(|| value.as_str()?.parse().ok())
}

async fn write_offsets(
    admin: &mut Admin,
    group: &str,
    commits: &BTreeMap<(String, i32), i64>,
    deletions: &[(String, i32)],
) -> Result<(), AdminError> {
    if !commits.is_empty() {
        admin.commit_offsets(group, commits).await?;
    }
    if !deletions.is_empty() {
        admin.delete_offsets(group, deletions).await?.into_values().collect::<Result<(), _>>()?;
    }
    Ok(())
}

const fn is_group_in_use(code: ErrorCode) -> bool {
    use ErrorCode::{GroupSubscribedToTopic, NonEmptyGroup, RebalanceInProgress, UnknownMemberId};
    matches!(code, UnknownMemberId | RebalanceInProgress | GroupSubscribedToTopic | NonEmptyGroup)
}
