//! The clients that measure availability. Their operations are part of the history, like any others.
//!
//! Writes go to each broker directly, so a pause does not include the time that a client needs to give up on a silent
//! broker. The other probes use a new client each time, which depends on the cluster's routing.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use anyhow::Context as _;
use tokio::task::spawn_local;
use vltava_client::admin::LATEST;
use vltava_client::{Admin, ClientError, Connection};
use vltava_protocol::batch::BatchBuilder;
use vltava_protocol::make;
use vltava_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use vltava_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use vltava_protocol::messages::{ListOffsetsRequest, ProduceRequest, RequestResponsePair};
use vltava_types::{ErrorCode, Offset};

use super::replicas::check;
use super::{Context, now, transactions};
use crate::long_run::availability::{Probe, probes};
use crate::long_run::history::{Outcome, PartitionKey, Stage, Write};

const LIST_INTERVAL: Duration = Duration::from_millis(200);
const PROBE_INTERVAL: Duration = Duration::from_millis(400);
const TIMEOUT: Duration = Duration::from_secs(3);

const LIST_OFFSETS_VERSION: i16 = 7;
const PRODUCE_VERSION: i16 = 9;

pub fn spawn(context: &Context) {
    for probe in probes(&context.plan) {
        match probe {
            Probe::Produce(partition) => {
                context.bootstrap.split(',').for_each(|address| spawn_direct(context, address, partition));
            }
            Probe::Fetch(partition) => repeat(context, probe, async move |context| fetch(context, partition).await),
            Probe::OffsetCommit => repeat(context, probe, commit_offset),
            Probe::Transaction => repeat(context, probe, transactions::commit_as_new_producer),
        }
    }
}

fn repeat(context: &Context, probe: Probe, attempt: impl AsyncFn(&Context) -> anyhow::Result<()> + 'static) {
    let context = context.clone();
    spawn_local(async move {
        while is_probing(&context) {
            record(&context, probe, attempt(&context).await);
            tokio::time::sleep(PROBE_INTERVAL).await;
        }
    });
}

/// Writes to the broker while it answers as the leader. A separate task asks it, so that a deposed leader's offsets are
/// checked while a write waits.
fn spawn_direct(context: &Context, address: &str, partition: i32) {
    let acts_as_leader = Rc::new(Cell::new(false));
    let [mut lister, mut writer] = [(); 2].map(|()| DirectClient {
        context: context.clone(),
        address: address.to_owned(),
        key: (context.topic_name(0), partition),
        connection: None,
    });
    let has_listed = Rc::clone(&acts_as_leader);
    spawn_local(async move {
        while lister.context.stage() < Stage::Draining {
            // A new leader takes writes before it can report the latest offset.
            let listed = lister.list_latest().await;
            has_listed.set(matches!(listed, Ok(()) | Err(ClientError::Refused(ErrorCode::OffsetNotAvailable))));
            tokio::time::sleep(LIST_INTERVAL).await;
        }
    });
    spawn_local(async move {
        while writer.context.stage() < Stage::Draining {
            if acts_as_leader.get() {
                let outcome = writer.write().await.with_context(|| writer.address.clone());
                record(&writer.context, Probe::Produce(partition), outcome);
            }
            tokio::time::sleep(PROBE_INTERVAL).await;
        }
    });
}

fn is_probing(context: &Context) -> bool {
    context.history().healed_at.is_none()
}

fn record(context: &Context, probe: Probe, outcome: anyhow::Result<()>) {
    let mut history = context.history();
    match outcome {
        Ok(()) => _ = history.probe_succeeded_at.insert(probe, now()),
        Err(error) => history.note(now(), format!("probe {probe:?}: {error:#}")),
    }
}

/// Fetches the last record that any client has observed.
async fn fetch(context: &Context, partition: i32) -> anyhow::Result<()> {
    let key = (context.topic_name(0), partition);
    let last = Offset((context.history().latest_floor(&key) - 1).max(0));
    let fetched = context.client("probe").fetch(&key.0, partition, last, Duration::ZERO).await?;
    let record = fetched.records.into_iter().next().context("no record was returned")?;
    context.history().read("a probe", &key, &record.into(), now());
    Ok(())
}

async fn commit_offset(context: &Context) -> anyhow::Result<()> {
    let key = (context.topic_name(0), 0);
    let offset = now().as_millis() as i64;
    let mut admin = Admin::new(&context.bootstrap, context.options("probe"), TIMEOUT);
    admin.reach(|_| ()).await?;
    // A new group each time, to reach every coordinator.
    let group = format!("probe-{offset}");
    admin.commit_offsets(&group, &[(key.clone(), offset)].into()).await?;
    let fetched = admin.committed_offsets(&group).await?.get(&key).map(|committed| committed.offset);
    context.history().fetched_commit(context.plan.groups.len(), &key, fetched, offset, now());
    Ok(())
}

/// A client of one partition on one broker, regardless of the metadata.
struct DirectClient {
    context: Context,
    address: String,
    key: PartitionKey,
    connection: Option<Connection>,
}

impl DirectClient {
    async fn list_latest(&mut self) -> Result<(), ClientError> {
        let floor = self.context.history().latest_floor(&self.key);
        let partitions = vec![make!(ListOffsetsPartition { partition_index: self.key.1, timestamp: LATEST })];
        let topics = vec![make!(ListOffsetsTopic { name: self.key.0.as_str().into(), partitions })];
        let response = self.call(LIST_OFFSETS_VERSION, &make!(ListOffsetsRequest { replica_id: -1, topics })).await?;
        let listed = &response.topics[0].partitions[0];
        check(listed.error_code)?;
        self.context.history().listed_latest(&self.key, listed.offset, floor, now());
        Ok(())
    }

    async fn write(&mut self) -> Result<(), ClientError> {
        let write = Write {
            // The index after the fencer's.
            producer: self.context.plan.producers.len() + 1,
            key: self.key.clone(),
            record_key: "probe".to_owned(),
            is_tombstone: false,
            acks: -1,
            is_idempotent: false,
            began: now(),
            outcome: Outcome::Pending,
        };
        let number = self.context.history().begin_write(write.clone());
        let records = Some(write.batch(number, BatchBuilder::new()));
        let partition_data = vec![make!(PartitionProduceData { index: self.key.1, records })];
        let topic_data = vec![make!(TopicProduceData { name: self.key.0.as_str().into(), partition_data })];
        let request = make!(ProduceRequest { acks: -1, timeout_ms: TIMEOUT.as_millis() as i32, topic_data });
        let offset = self.call(PRODUCE_VERSION, &request).await.and_then(|response| {
            let written = &response.responses[0].partition_responses[0];
            check(written.error_code).map(|()| written.base_offset)
        });
        let outcome = match offset {
            Ok(offset) => Outcome::Acknowledged { offset: Some(offset), at: now() },
            Err(_) => Outcome::Unknown,
        };
        self.context.history().end_write(number, outcome, now());
        offset.map(drop)
    }

    async fn call<R: RequestResponsePair>(&mut self, version: i16, request: &R) -> Result<R::Response, ClientError> {
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => Connection::connect(&self.address, self.context.options("probe")).await?,
        };
        let response = connection.call(version, request).await?;
        self.connection = Some(connection);
        Ok(response)
    }
}
