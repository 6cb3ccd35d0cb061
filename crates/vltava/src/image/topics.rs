//! Creates the topics of Debezium's `CREATE_TOPICS`, a list of `name:partitions:replicas[:cleanup.policy]`.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;
use vltava_host::random;
use vltava_metadata::controller::{ControllerRequest, ControllerResponse, CreateTopic, CreateTopics};
use vltava_quorum::Handle;
use vltava_types::{ErrorCode, TopicId};

use crate::settings;

const VARIABLE: &str = "CREATE_TOPICS";
const CALL_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_BACKOFF: Duration = Duration::from_secs(1);

/// A malformed entry is logged and left out, because it is no reason to keep a broker from starting.
pub fn requested() -> Vec<CreateTopic> {
    let list = std::env::var(VARIABLE).ok().filter(|_| settings::is_image()).unwrap_or_default();
    let parse_or_warn = |entry: &str| {
        let topic = parse(entry);
        if topic.is_none() {
            tracing::warn!("{VARIABLE} has {entry:?}; write name:partitions:replicas[:cleanup.policy]");
        }
        topic
    };
    list.split(',').map(str::trim).filter(|entry| !entry.is_empty()).filter_map(parse_or_warn).collect()
}

/// Leaves existing topics alone. A topic waits until there are enough brokers for its replicas.
pub async fn create(mut topics: Vec<CreateTopic>, opened: impl Future<Output = ()>, quorum: Handle) {
    opened.await;
    let mut is_reported = false;
    while !topics.is_empty() {
        let request = ControllerRequest::CreateTopics(CreateTopics { topics: topics.clone(), validate_only: false });
        if let Ok(ControllerResponse::CreateTopics(outcomes)) =
            quorum.call(request, Instant::now() + CALL_TIMEOUT).await
        {
            for outcome in outcomes {
                let name = outcome.name;
                match outcome.result {
                    Ok(_) => tracing::info!("created the topic {name} of {VARIABLE}"),
                    Err(error) if error.code == ErrorCode::TopicAlreadyExists => {}
                    Err(error) if error.code == ErrorCode::InvalidReplicationFactor => {
                        if !is_reported {
                            tracing::warn!("the topic {name} of {VARIABLE} waits for more brokers: {}", error.message);
                        }
                        continue;
                    }
                    Err(error) => tracing::warn!("cannot create the topic {name} of {VARIABLE}: {}", error.message),
                }
                topics.retain(|topic| topic.name != name);
            }
            is_reported = true;
        }
        tokio::time::sleep(RETRY_BACKOFF).await;
    }
}

fn parse(entry: &str) -> Option<CreateTopic> {
    let (name, partitions, replicas, policy) = match entry.split(':').collect::<Vec<_>>()[..] {
        [name, partitions, replicas] => (name, partitions, replicas, None),
        [name, partitions, replicas, policy] => (name, partitions, replicas, Some(policy)),
        _ => return None,
    };
    Some(CreateTopic {
        name: name.to_owned(),
        topic_id: TopicId::from_random(random::bytes()),
        partition_count: partitions.parse().ok().filter(|count| *count > 0)?,
        replication_factor: replicas.parse().ok().filter(|count| *count > 0)?,
        assignments: BTreeMap::new(),
        configs: policy.map(|policy| ("cleanup.policy".to_owned(), policy.to_owned())).into_iter().collect(),
        clamp_replication_factor: false,
    })
}
