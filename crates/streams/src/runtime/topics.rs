//! Checks the input topics, and creates and maintains the internal ones.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use vltava_client::admin::{ConfigResourceType, Partition};
use vltava_client::{Admin, AdminError, ApiError, ClientError};
use vltava_protocol::make;
use vltava_protocol::messages::WireId as _;
use vltava_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use vltava_types::{ErrorCode, TopicId};

use crate::config::Config;
use crate::limits::Limits;
use crate::plan::Plan;
use crate::{Error, Result};

const CHANGELOG_CONFIGS: &[(&str, &str)] = &[("cleanup.policy", "compact"), ("delete.retention.ms", "86400000")];
/// Records carry old event times, so they are deleted when they are processed and never by age.
const REPARTITION_CONFIGS: &[(&str, &str)] = &[
    ("cleanup.policy", "delete"),
    ("message.timestamp.type", "CreateTime"),
    ("retention.ms", "-1"),
    ("segment.bytes", "52428800"),
];

/// Nobody has processed these records, so they stay until an operator deletes them.
const LATE_CONFIGS: &[(&str, &str)] = &[("cleanup.policy", "delete"), ("retention.ms", "-1")];
/// The bit of Write in a topic's authorized operations.
const WRITE: i32 = 1 << 4;

/// A broker learns of a new topic a moment after its creation.
const METADATA_BACKOFF: Duration = Duration::from_millis(100);
const INPUT_ATTEMPTS: usize = 20;
const ATTEMPTS: usize = 300;

/// The topics as they are now.
pub(super) struct Layout {
    /// By sub-topology.
    pub(super) task_counts: Vec<i32>,
    /// Of the input and internal topics.
    pub(super) partition_counts: BTreeMap<String, i32>,
    pub(super) ids: BTreeMap<String, TopicId>,
}

pub(super) async fn connect(config: &Config) -> Result<Admin> {
    let mut admin = config.admin();
    let reached = admin.reach(|error| tracing::warn!(%error, "waiting for a broker")).await;
    reached.map_err(cannot(format!("reach a broker at {}", config.producer.bootstrap_servers)))?;
    Ok(admin)
}

pub(super) async fn prepare(admin: &mut Admin, config: &Config, plan: &Plan) -> Result<Layout> {
    let sources = (0..plan.sources.len()).map(|source| plan.source_topic(source).to_owned());
    let names: Vec<String> = sources.chain(plan.changelogs.iter().cloned()).collect();
    for attempt in 1..=ATTEMPTS {
        let mut counts = BTreeMap::new();
        let mut ids = BTreeMap::new();
        for topic in admin.topics(Some(&names)).await.map_err(cannot("describe the topics"))? {
            let name = topic.name.as_ref().map(ToString::to_string).unwrap_or_default();
            match ApiError::check(topic.error_code, None) {
                Ok(()) => {
                    counts.insert(name.clone(), topic.partitions.len() as i32);
                    ids.insert(name, TopicId::from_wire(topic.topic_id));
                }
                Err(ApiError { code: ErrorCode::UnknownTopicOrPartition | ErrorCode::LeaderNotAvailable, .. }) => {}
                Err(cause) => return Err(cannot(format!("describe {name}"))(cause)),
            }
        }
        let is_input_missing =
            (0..plan.sources.len()).any(|id| !plan.is_repartition(id) && !counts.contains_key(plan.source_topic(id)));
        if !is_input_missing || INPUT_ATTEMPTS <= attempt {
            let task_counts = plan.task_counts(&counts)?;
            let mut missing = plan.internal_topics(&task_counts);
            missing.retain(|(name, ..)| !counts.contains_key(*name));
            if missing.is_empty() {
                return Ok(Layout { task_counts, partition_counts: counts, ids });
            }
            for (name, partitions, is_changelog) in missing {
                let configs = if is_changelog { CHANGELOG_CONFIGS } else { REPARTITION_CONFIGS };
                create(admin, name, partitions, config.replication_factor, configs).await?;
            }
        }
        tokio::time::sleep(METADATA_BACKOFF).await;
    }
    Err(cannot("create the internal topics")(ClientError::TimedOut))
}

/// Creates the library's topic for late records if it is missing. A missing ACL shows now, not at the first late record.
pub(super) async fn prepare_late_topic(admin: &mut Admin, config: &Config, plan: &Plan) -> Result<()> {
    const FORBIDDEN: ErrorCode = ErrorCode::TopicAuthorizationFailed;
    let Some(name) = plan.own_late_topic() else { return Ok(()) };
    let forbidden = |action| Error::LateTopic { action, topic: name.to_owned() };
    for _ in 0..ATTEMPTS {
        let described =
            admin.describe_topics(&[name.to_owned()], 1).await.map_err(cannot(format!("describe {name}")))?;
        let topic = described.first().ok_or(ClientError::Incomplete).map_err(cannot(format!("describe {name}")))?;
        // An older broker does not report the operations, which are then negative.
        let may_write = topic.topic_authorized_operations < 0 || topic.topic_authorized_operations & WRITE != 0;
        match ApiError::check(topic.error_code, None).map_err(|cause| cause.code) {
            Ok(()) if may_write => return Ok(()),
            Ok(()) | Err(FORBIDDEN) => return Err(forbidden("write to")),
            Err(_) => {}
        }
        match create(admin, name, 1, config.replication_factor, LATE_CONFIGS).await {
            Err(Error::Admin { cause: AdminError::Api(ApiError { code: FORBIDDEN, .. }), .. }) => {
                return Err(forbidden("create"));
            }
            created => created?,
        }
        tokio::time::sleep(METADATA_BACKOFF).await;
    }
    Err(cannot(format!("create {name}"))(ClientError::TimedOut))
}

/// Puts the limits of the written topics into the plan. A topic whose configs cannot be read, because it does not exist
/// yet or an ACL forbids it, has only the producer's limits.
pub(super) async fn update_limits(admin: &mut Admin, config: &Config, plan: &mut Plan) -> Result<()> {
    let sinks = plan.sinks.iter().map(|(_, topic)| *topic);
    let written: BTreeSet<_> = sinks.chain(plan.dead_letter_topic).chain(plan.late_topic).collect();
    let names = written.iter().map(|topic| &plan.topics[*topic]).chain(&plan.changelogs);
    let resources: Vec<_> = names.map(|name| (ConfigResourceType::Topic, name.clone())).collect();
    if resources.is_empty() {
        return Ok(());
    }
    let described = admin.describe_configs(None, &resources).await.map_err(cannot("describe the topics' configs"))?;
    let producer = &config.producer;
    let base = Limits::of_producer(producer.max_request_size.min(producer.buffer_memory), producer.compression_type);
    let limits = |topic: &String| {
        let result = described.iter().find(|result| result.resource_name.as_str() == topic);
        base.with_configs(|name| result?.configs.iter().find(|config| config.name.as_str() == name)?.value.as_deref())
    };
    plan.topic_limits = plan.topics.iter().map(limits).collect();
    plan.changelog_limits = plan.changelogs.iter().map(limits).collect();
    Ok(())
}

/// The offsets of partitions at a position that ListOffsets knows.
pub(super) async fn offsets(admin: &mut Admin, partitions: &[Partition], at: i64) -> Result<BTreeMap<Partition, i64>> {
    let wanted = partitions.iter().map(|partition| (partition.clone(), at)).collect();
    let listed = admin.list_offsets(&wanted).await.map_err(cannot("list offsets"))?;
    let checked = listed.into_iter().map(|((topic, index), offset)| {
        let offset = offset.map_err(cannot(format!("list the offsets of {topic}-{index}")))?;
        Ok(((topic, index), offset))
    });
    checked.collect()
}

/// Deletes the records of repartition topics below their committed offsets.
pub(super) async fn purge(config: &Config, committed: &BTreeMap<Partition, i64>) -> Result<()> {
    let deleted = connect(config).await?.delete_records(committed).await.map_err(cannot("delete records"))?;
    deleted.into_iter().try_for_each(|((topic, index), outcome)| {
        outcome.map(drop).map_err(cannot(format!("delete records of {topic}-{index}")))
    })
}

async fn create(admin: &mut Admin, name: &str, partitions: i32, replicas: i16, configs: &[(&str, &str)]) -> Result<()> {
    let config =
        |&(name, value): &(&str, &str)| make!(CreatableTopicConfig { name: name.into(), value: Some(value.into()) });
    let topic = make!(CreatableTopic {
        name: name.into(),
        num_partitions: partitions,
        replication_factor: replicas,
        configs: configs.iter().map(config).collect(),
    });
    match admin.create_topic(topic).await {
        Err(AdminError::Api(ApiError { code: ErrorCode::TopicAlreadyExists, .. })) => Ok(()),
        outcome => outcome.map_err(cannot(format!("create {name}"))),
    }
}

fn cannot<E: Into<AdminError>>(action: impl Into<String>) -> impl FnOnce(E) -> Error {
    move |cause| Error::Admin { action: action.into(), cause: cause.into() }
}
