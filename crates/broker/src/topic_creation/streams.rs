//! Creates the internal topics of streams groups in the background. A heartbeat does not wait for the controller, because
//! its connection also carries the member's commits. Later heartbeats report the failures.
//!
//! The topics are created with the member's permissions.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::time::{Duration, Instant};
use vltava_coordinator::records::streams_group::InternalTopic;
use vltava_host::task;
use vltava_metadata::controller::{ControllerRequest, ControllerResponse, CreateTopic, CreateTopics};
use vltava_types::ErrorCode;

use super::{CLUSTER_METADATA_TOPIC, default_topic};
use crate::Broker;
use crate::schemas::protection;

/// The time limit of an attempt, and the least time between two attempts for one topic.
const RETRY_INTERVAL: Duration = Duration::from_secs(4);

/// How long a failure is reported after its attempt.
const FAILURE_LIFETIME: Duration = Duration::from_secs(60);

/// Further topics wait until attempts succeed or expire.
const MAX_ATTEMPTS: usize = 10_000;

/// The controller's limit for one request. The next heartbeat continues with the other topics.
const MAX_PARTITIONS: i32 = 10_000;

/// The creations that are in flight or have failed, by topic.
#[derive(Default)]
pub(crate) struct Attempts(Mutex<BTreeMap<String, Attempt>>);

struct Attempt {
    started: Instant,
    /// Of this attempt, or of the last one while this is in flight.
    failure: Option<String>,
}

/// Starts to create those topics that are due. `admit` decides about each first attempt.
/// Returns the known failures, each as a name and its cause.
pub(crate) fn start(
    broker: &Arc<Broker>,
    topics: &[InternalTopic],
    admit: impl Fn(&InternalTopic) -> bool,
) -> Vec<String> {
    let now = Instant::now();
    let mut attempts = broker.topic_creation.streams.0.lock();
    attempts.retain(|_, attempt| now < attempt.started + FAILURE_LIFETIME);
    let mut due = Vec::new();
    let mut failures = Vec::new();
    let mut partitions = 0;
    for topic in topics {
        let last = attempts.get(&topic.name);
        let failure = last.and_then(|last| last.failure.clone());
        failures.extend(failure.iter().map(|failure| format!("{} ({failure})", topic.name)));
        let is_due = last.map_or(attempts.len() < MAX_ATTEMPTS, |last| last.started + RETRY_INTERVAL <= now);
        if is_due
            && (due.is_empty() || partitions + topic.partitions <= MAX_PARTITIONS)
            && (last.is_some() || admit(topic))
        {
            partitions += topic.partitions;
            attempts.insert(topic.name.clone(), Attempt { started: now, failure });
            due.push(topic.clone());
        }
    }
    if !due.is_empty() {
        task::spawn(create(Arc::clone(broker), due, now + RETRY_INTERVAL));
    }
    failures
}

async fn create(broker: Arc<Broker>, topics: Vec<InternalTopic>, deadline: Instant) {
    let attempts = &broker.topic_creation.streams;
    let mut wanted = Vec::new();
    for topic in topics {
        let name = topic.name.clone();
        match to_create(&broker, topic) {
            Ok(topic) => wanted.push(topic),
            Err(failure) => attempts.fail(&name, &failure),
        }
    }
    if wanted.is_empty() {
        return;
    }
    let names: Vec<String> = wanted.iter().map(|topic| topic.name.clone()).collect();
    let request = ControllerRequest::CreateTopics(CreateTopics { topics: wanted, validate_only: false });
    let Ok(ControllerResponse::CreateTopics(created)) = broker.controller.call(request, deadline).await else {
        return names.iter().for_each(|name| attempts.fail(name, "the controller does not answer"));
    };
    for topic in created {
        match topic.result {
            Err(error) if error.code != ErrorCode::TopicAlreadyExists => attempts.fail(&topic.name, &error.message),
            _ => _ = attempts.0.lock().remove(&topic.name),
        }
    }
}

fn to_create(broker: &Broker, topic: InternalTopic) -> Result<CreateTopic, String> {
    if topic.name == CLUSTER_METADATA_TOPIC {
        return Err("the name is reserved".to_owned());
    }
    let defaults = default_topic(&broker.config, &topic.name);
    let replication_factor = match topic.replication_factor {
        -1 | 0 => defaults.replication_factor,
        factor => factor,
    };
    let topic =
        CreateTopic { partition_count: topic.partitions, replication_factor, configs: topic.configs, ..defaults };
    protection::for_creation(broker, topic).map_err(|error| error.message)
}

impl Attempts {
    fn fail(&self, topic: &str, cause: &str) {
        // A cause may quote a long config value.
        let failure = Some(format!("{cause:.500}"));
        if let Some(attempt) = self.0.lock().get_mut(topic).filter(|attempt| attempt.failure != failure) {
            tracing::warn!(topic, "cannot create an internal topic of a streams group: {cause:.500}");
            attempt.failure = failure;
        }
    }
}
