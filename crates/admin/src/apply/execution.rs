//! Has the cluster validate a plan, and takes its steps.

use std::collections::BTreeSet;

use anyhow::{Context as _, bail, ensure};
use vltava_acl::{AclFilter, PatternFilter};
use vltava_client::admin::ScramChange;
use vltava_client::{Admin, AdminError, ApiError};
use vltava_metadata::configs::{nearest_topic_config, topic_config};
use vltava_schema_client::{Client, Definition, Error};

use super::desired::Resource;
use super::plan::Plan;
use super::requests::{self, BATCH, Outcomes};
use super::step::{Change, Stage, Step};
use crate::failures::cannot;
use crate::moves::replication::Replication;
use crate::schemas;

/// Why the cluster refuses a step.
pub(super) struct Refusal {
    pub message: String,
    /// The caller lacks a right, so the step itself may be valid.
    pub is_denial: bool,
}

impl From<String> for Refusal {
    fn from(message: String) -> Self {
        Self { message, is_denial: false }
    }
}

/// Why the cluster would refuse the plan, with a line for each step. Changes nothing.
pub async fn validate(admin: &mut Admin, registry: Option<&Client>, plan: &Plan) -> anyhow::Result<Vec<String>> {
    let mut problems = vec![];
    for steps in plan.stages() {
        problems.extend(validate_stage(admin, registry, steps).await?.into_iter().map(|refusal| refusal.message));
    }
    Ok(problems)
}

pub(super) async fn validate_stage(
    admin: &mut Admin,
    registry: Option<&Client>,
    steps: &[Step],
) -> anyhow::Result<Vec<Refusal>> {
    let mut problems = vec![];
    admin.restart_time_limit();
    match steps[0].stage {
        Stage::Schemas => problems.extend(validate_schemas(required(registry)?, steps).await),
        Stage::MoreReplicas | Stage::FewerReplicas => {
            let mut replication = Replication::read(admin).await?;
            for step in steps {
                if let Change::Replicas { topic, to, .. } = &step.change {
                    problems.extend(replication.plan(topic, *to).err().map(|cause| Refusal::from(step.problem(cause))));
                }
            }
        }
        Stage::Users | Stage::NewAcls | Stage::OldAcls | Stage::OwnPassword => {
            if !requests::may_alter_cluster(admin).await.map_err(cannot("describe the cluster"))? {
                problems
                    .push(Refusal { message: steps[0].problem("that needs ALTER on the cluster"), is_denial: true });
            }
        }
        Stage::Deletions => {}
        Stage::Defaults | Stage::NewTopics | Stage::TopicConfigs | Stage::Partitions | Stage::Quotas => {
            for batch in batches(steps) {
                problems.extend(send(admin, registry, batch, true).await?);
            }
        }
    }
    Ok(problems)
}

/// Takes the steps of one stage, and stops at the first request that fails. The caller moves replicas itself.
pub async fn execute(admin: &mut Admin, registry: Option<&Client>, steps: &[Step]) -> anyhow::Result<()> {
    for batch in batches(steps) {
        let refusals = send(admin, registry, batch, false).await?;
        let problems = Vec::from_iter(refusals.into_iter().map(|refusal| refusal.message));
        ensure!(problems.is_empty(), problems.join("\n"));
    }
    Ok(())
}

/// The steps that share a request.
fn batches(steps: &[Step]) -> impl Iterator<Item = &[Step]> {
    let is_shared = |step: &Step| {
        matches!(step.change, Change::DeleteTopic(_))
            || matches!(
                step.stage,
                Stage::NewTopics | Stage::TopicConfigs | Stage::Partitions | Stage::NewAcls | Stage::OldAcls
            )
    };
    steps.chunk_by(move |one, other| is_shared(one) && is_shared(other)).flat_map(|alike| alike.chunks(BATCH))
}

fn required(registry: Option<&Client>) -> anyhow::Result<&Client> {
    registry.context("there is no schema registry")
}

/// Returns the refusals. Only topics, partitions, configs and quotas can be sent with `validate_only`.
async fn send(
    admin: &mut Admin,
    registry: Option<&Client>,
    batch: &[Step],
    validate_only: bool,
) -> anyhow::Result<Vec<Refusal>> {
    admin.restart_time_limit();
    let first = &batch[0];
    let changes = batch.iter().map(|step| &step.change);
    let alone = |cause: Option<String>| Vec::from_iter(cause.map(|cause| Refusal::from(first.problem(cause))));
    Ok(match &first.change {
        Change::CreateTopic { .. } => {
            let topics = changes.filter_map(|change| match change {
                Change::CreateTopic { name, partitions, replication_factor, configs } => {
                    Some(requests::new_topic(name, *partitions, *replication_factor, configs))
                }
                _ => None,
            });
            let outcomes = requests::create_topics(admin, topics.collect(), validate_only).await;
            refusals(batch, &outcomes.map_err(cannot("create topics"))?)
        }
        Change::Partitions { .. } => {
            let topics = changes.filter_map(|change| match change {
                Change::Partitions { topic, to, .. } => Some(requests::new_partitions(topic, *to)),
                _ => None,
            });
            let outcomes = requests::create_partitions(admin, topics.collect(), validate_only).await;
            refusals(batch, &outcomes.map_err(cannot("add partitions"))?)
        }
        Change::Configs { resource, .. } => {
            let resources = changes.filter_map(|change| match change {
                Change::Configs { resource, alterations } => Some(requests::new_configs(resource, alterations)),
                _ => None,
            });
            let outcomes = requests::alter_configs(admin, resource.broker(), resources.collect(), validate_only).await;
            refusals(batch, &outcomes.map_err(cannot("change configs"))?)
        }
        Change::DeleteTopic(_) => {
            let names = Vec::from_iter(changes.filter_map(name));
            refusals(batch, &admin.delete_each_topic(&names).await.map_err(cannot("delete topics"))?)
        }
        Change::AddAcl(_) => {
            let acls = Vec::from_iter(changes.filter_map(|change| match change {
                Change::AddAcl(acl) => Some(acl.clone()),
                _ => None,
            }));
            refusals_in_order(batch, admin.create_acls(&acls).await.map_err(cannot("create ACLs"))?)
        }
        Change::RemoveAcl(_) => {
            let filters = Vec::from_iter(changes.filter_map(|change| match change {
                Change::RemoveAcl(acl) => Some(AclFilter {
                    resource_type: Some(acl.resource_type),
                    resource_name: Some(acl.resource_name.clone()),
                    pattern_type: PatternFilter::Only(acl.pattern_type),
                    principal: Some(acl.principal.clone()),
                    host: Some(acl.host.clone()),
                    operation: Some(acl.operation),
                    permission: Some(acl.permission),
                }),
                _ => None,
            }));
            refusals_in_order(batch, admin.delete_acls(&filters).await.map_err(cannot("delete ACLs"))?)
        }
        Change::Quota { entity, limits } => {
            let error = admin.alter_client_quotas(entity, limits, validate_only).await.err();
            let is_denial = matches!(&error, Some(AdminError::Api(error)) if requests::is_denial(error));
            Vec::from_iter(error.map(|error| Refusal { message: first.problem(error), is_denial }))
        }
        Change::SetPassword { new, .. } => alone(cause(new.set(admin).await)),
        Change::DeleteCredential { user, mechanism } => {
            alone(cause(admin.alter_scram_credentials(user, &[ScramChange::Delete(*mechanism)]).await))
        }
        Change::SetCompatibility { subject, level } => {
            alone(cause(required(registry)?.set_compatibility(subject, *level).await))
        }
        Change::Register { subject, definition } => {
            alone(cause(required(registry)?.register(subject, definition, false).await))
        }
        Change::DeleteSubject(subject) => alone(cause(required(registry)?.delete(subject, None, false).await)),
        Change::Replicas { topic, .. } => bail!("the replicas of {topic} need a reassignment"),
    })
}

fn cause<T>(outcome: Result<T, impl ToString>) -> Option<String> {
    outcome.err().map(|error| error.to_string())
}

/// The name under which a response has the change's outcome.
fn name(change: &Change) -> Option<String> {
    match change {
        Change::CreateTopic { name, .. } | Change::Partitions { topic: name, .. } | Change::DeleteTopic(name) => {
            Some(name.clone())
        }
        Change::Configs { resource, .. } => Some(resource.on_wire().1),
        _ => None,
    }
}

fn refusals(batch: &[Step], outcomes: &Outcomes) -> Vec<Refusal> {
    let refusal = |step: &Step| match outcomes.get(&name(&step.change)?) {
        Some(outcome) => {
            let error = outcome.as_ref().err()?;
            Some(Refusal { message: explain(step, error), is_denial: requests::is_denial(error) })
        }
        None => Some(step.problem("the broker's response omits it").into()),
    };
    batch.iter().filter_map(refusal).collect()
}

fn refusals_in_order<T>(batch: &[Step], outcomes: Vec<Result<T, ApiError>>) -> Vec<Refusal> {
    batch.iter().zip(outcomes).filter_map(|(step, outcome)| Some(Refusal::from(step.problem(outcome.err()?)))).collect()
}

/// Points to the line of a topic's config that is unknown or invalid, if there is one.
fn explain(step: &Step, error: &ApiError) -> String {
    let configs = match &step.change {
        Change::CreateTopic { configs, .. }
        | Change::Configs { resource: Resource::Topic(_), alterations: configs } => configs,
        _ => return step.problem(error),
    };
    for config in configs {
        let Some(value) = &config.to else { continue };
        let advice = match topic_config(&config.name) {
            Some(definition) if definition.parse(value).is_ok() => continue,
            Some(_) => None,
            None => nearest_topic_config(&config.name).map(|name| format!("; did you mean {name}?")),
        };
        return step.problem_at(Some(&config.place), format!("{error}{}", advice.unwrap_or_default()));
    }
    step.problem(error)
}

/// The registry judges a schema against what it has now. One that depends on an earlier step is only parsed, if it can be.
async fn validate_schemas(registry: &Client, steps: &[Step]) -> Vec<Refusal> {
    let mut problems = vec![];
    let mut changed = BTreeSet::new();
    let mut pending = BTreeSet::<&String>::new();
    for step in steps {
        match &step.change {
            Change::SetCompatibility { subject, .. } => _ = changed.insert(subject),
            Change::Register { subject, definition } => {
                let is_first = changed.insert(subject);
                if !definition.references.iter().any(|reference| pending.contains(&reference.subject)) {
                    match objections(registry, is_first.then_some(subject.as_str()), definition).await {
                        Ok(found) => problems.extend(found.iter().map(|cause| Refusal::from(step.problem(cause)))),
                        Err(error) => {
                            let is_denial = error.status() == Some(403);
                            problems.push(Refusal { message: step.problem(error), is_denial });
                        }
                    }
                }
                pending.insert(subject);
            }
            _ => {}
        }
    }
    problems
}

async fn objections(registry: &Client, subject: Option<&str>, definition: &Definition) -> Result<Vec<String>, Error> {
    match subject {
        Some(subject) => schemas::check(registry, subject, definition, false).await.map(|checked| checked.problems),
        None => registry.parse(definition).await.map(|_| vec![]),
    }
}
