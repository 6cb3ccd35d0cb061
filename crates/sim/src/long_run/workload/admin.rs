//! The admin client: creates the topics and performs the plan's admin operations.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use vltava_admin::balancer::messages::{BALANCER, Status};
use vltava_admin::rpc::Channel;
use vltava_client::admin::{AdminError, ConfigChange, ConfigResourceType, ElectionType};
use vltava_client::{Admin, ClientError};
use vltava_host::task;
use vltava_protocol::make;
use vltava_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use vltava_types::ErrorCode;

use super::{Context, now};
use crate::cluster::log_dir;
use crate::long_run::history::{PartitionKey, Stage};
use crate::long_run::plan::{AdminOp, TopicPlan, TransactionPlan};

pub type Requests = Arc<Mutex<VecDeque<AdminOp>>>;

/// How long an operation is retried.
const OPERATION_TIMEOUT: Duration = Duration::from_secs(15);

/// Creates the plan's topics, retrying until enough brokers have registered.
pub async fn create_topics(context: &Context) -> turmoil::Result {
    let mut client = context.client("founder");
    let transactional: Vec<_> = context.plan.transactions.iter().flat_map(TransactionPlan::topics).collect();
    for topic in context.plan.topics.iter().chain(&transactional) {
        let TopicPlan { name, partitions, replication_factor, configs, .. } = topic;
        let configs: Vec<(&str, &str)> = configs.iter().map(|(name, value)| (*name, value.as_str())).collect();
        loop {
            match client.create_topic(name, *partitions, *replication_factor, &configs).await {
                Ok(()) | Err(ClientError::Refused(ErrorCode::TopicAlreadyExists)) => break,
                // Not all brokers have registered yet.
                Err(ClientError::Refused(ErrorCode::InvalidReplicationFactor)) => {}
                Err(error) if error.is_retriable() => {}
                Err(error) => return Err(error.into()),
            }
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    }
    context.history().partitions.extend(context.plan.topics.iter().map(|topic| (topic.name.clone(), topic.partitions)));
    Ok(())
}

/// Starts each queued operation in its own task.
pub async fn serve(context: Context) {
    while context.stage() < Stage::Auditing {
        tokio::time::sleep(Duration::from_millis(20)).await;
        let next = context.requests.lock().expect("the lock is not poisoned").pop_front();
        if let Some(op) = next {
            let context = context.clone();
            task::spawn(async move {
                let began = now();
                let outcome = perform(&context, &op).await;
                let mut history = context.history();
                history.operation(op.kind(), began, outcome.is_ok());
                match outcome {
                    Ok(()) => history.note(now(), format!("{op:?} succeeded")),
                    Err(error) => history.note(now(), format!("{op:?}: {error}")),
                }
            });
        }
    }
}

async fn perform(context: &Context, op: &AdminOp) -> Result<(), AdminError> {
    let mut admin = Admin::new(&context.bootstrap, context.options("admin"), OPERATION_TIMEOUT);
    admin.reach(|_| ()).await?;
    match op {
        AdminOp::CreatePartitions { topic, total } => {
            let name = context.topic_name(*topic);
            let grown = make!(CreatePartitionsTopic { name: name.as_str().into(), count: *total, assignments: None });
            match admin.create_partitions(vec![grown]).await {
                // An earlier or concurrent request has already added the partitions.
                Ok(()) | Err(AdminError::Api(vltava_client::ApiError { code: ErrorCode::InvalidPartitions, .. })) => {}
                Err(error) => return Err(error),
            }
            let found = admin.topics(Some(std::slice::from_ref(&name))).await?;
            let count = found.first().map_or(0, |topic| topic.partitions.len() as i32);
            let mut history = context.history();
            let known = history.partitions.entry(name).or_default();
            *known = (*known).max(count);
            Ok(())
        }
        AdminOp::Reassign { topic, partition, replicas } => {
            reassign(&mut admin, [((context.topic_name(*topic), *partition), Some(replicas.clone()))].into()).await
        }
        AdminOp::CancelReassignment { topic, partition } => {
            reassign(&mut admin, [((context.topic_name(*topic), *partition), None)].into()).await
        }
        AdminOp::Balancer(request) => match Channel::new(admin, BALANCER).call::<Status>(request).await {
            Ok(_) => Ok(()),
            Err(failure) => {
                context.history().note(now(), format!("the balancer has not taken a request: {failure}"));
                Err(ClientError::Incomplete.into())
            }
        },
        AdminOp::Unregister { broker } => admin.unregister_broker(*broker).await,
        AdminOp::DescribeQuorum => {
            let response = admin.describe_quorum().await?;
            let plan = &context.plan;
            let voters = usize::from(plan.voters + plan.controllers);
            let nodes = usize::from(plan.nodes());
            let mut quorums = response.topics.iter().flat_map(|topic| &topic.partitions);
            match quorums
                .any(|quorum| (quorum.current_voters.len(), quorum.observers.len()) == (voters, nodes - voters))
            {
                true => Ok(()),
                false => Err(ClientError::Incomplete.into()),
            }
        }
        AdminOp::ElectPreferred => {
            let outcomes = admin.elect_leaders(ElectionType::Preferred, None).await?;
            // An election may fail for a single partition. Only the response as a whole matters.
            drop(outcomes);
            Ok(())
        }
        AdminOp::TransferLeadership { topic, partition } => {
            let name = context.topic_name(*topic);
            let found = admin.topics(Some(std::slice::from_ref(&name))).await?;
            let partitions = found.iter().flat_map(|topic| &topic.partitions);
            let Some(found) = partitions.into_iter().find(|found| found.partition_index == *partition) else {
                return Ok(());
            };
            let mut replicas = found.replica_nodes.clone();
            replicas.sort_by_key(|replica| *replica == found.leader_id);
            let key = (name, *partition);
            reassign(&mut admin, [(key.clone(), Some(replicas))].into()).await?;
            drop(admin.elect_leaders(ElectionType::Preferred, Some(&[key])).await?);
            Ok(())
        }
        AdminOp::MoveReplica { topic, partition, broker, disk } => {
            let moves = BTreeMap::from([((context.topic_name(*topic), *partition), log_dir(*broker, *disk))]);
            let outcomes = admin.alter_replica_log_dirs(*broker, &moves).await?;
            outcomes.into_values().try_for_each(|outcome| Ok(outcome?))
        }
        AdminOp::DeleteRecords { topic } => delete_records(context, &mut admin, *topic).await,
        AdminOp::AlterConfig { topic, name, value } => {
            let change = ConfigChange { name: (*name).to_owned(), value: Some(value.clone()) };
            admin.alter_configs(None, ConfigResourceType::Topic, &context.topic_name(*topic), &[change]).await
        }
    }
}

async fn reassign(admin: &mut Admin, moves: BTreeMap<PartitionKey, Option<Vec<i32>>>) -> Result<(), AdminError> {
    admin.alter_reassignments(&moves, true).await?.into_values().try_for_each(|outcome| Ok(outcome?))
}

/// Deletes the older half of the observed records of each partition.
async fn delete_records(context: &Context, admin: &mut Admin, topic: usize) -> Result<(), AdminError> {
    let name = context.topic_name(topic);
    let wanted: BTreeMap<PartitionKey, i64> = {
        let mut history = context.history();
        let ends: Vec<(PartitionKey, i64)> = history
            .observed
            .iter()
            .filter(|((topic, _), _)| *topic == name)
            .filter_map(|(key, observed)| {
                let (last, _) = observed.last_key_value()?;
                let start = history.earliest.get(key).copied().unwrap_or(0);
                Some((key.clone(), start.midpoint(*last).max(start)))
            })
            .collect();
        for (key, offset) in &ends {
            let deleted_to = history.deleted_to.entry(key.clone()).or_default();
            *deleted_to = (*deleted_to).max(*offset);
        }
        ends.into_iter().collect()
    };
    if wanted.is_empty() {
        return Ok(());
    }
    let outcomes = admin.delete_records(&wanted).await?;
    for (key, outcome) in outcomes {
        let low_watermark = outcome?;
        let mut history = context.history();
        let earliest = history.earliest.entry(key.clone()).or_default();
        // From now on, ListOffsets must not return a lower log start offset.
        *earliest = (*earliest).max(wanted[&key].min(low_watermark.max(0)));
    }
    Ok(())
}
