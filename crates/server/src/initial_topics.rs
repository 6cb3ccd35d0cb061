//! Creates the topics of wurstmeister's `KAFKA_CREATE_TOPICS` and Debezium's `CREATE_TOPICS`. Each is a list of
//! `name:partitions:replicas[:cleanup.policy]`.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;
use tracing::{info, warn};
use vltava_host::random;
use vltava_metadata::controller::{ControllerRequest, ControllerResponse, CreateTopic, CreateTopics};
use vltava_quorum::Handle;
use vltava_types::{ErrorCode, TopicId};

use crate::settings;

/// Both names end like this.
const VARIABLE: &str = "CREATE_TOPICS";
const CALL_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_BACKOFF: Duration = Duration::from_secs(1);

/// A malformed entry is logged and left out, because it is no reason to keep a broker from starting.
pub fn requested() -> Vec<CreateTopic> {
    let variable = |name| std::env::var(name).unwrap_or_default();
    // Any other program may have set a variable without the prefix.
    let debeziums = if settings::is_image() { variable("CREATE_TOPICS") } else { String::new() };
    let kafkas = variable("KAFKA_CREATE_TOPICS");
    let separators = variable("KAFKA_CREATE_TOPICS_SEPARATOR");
    let parse_or_warn = |entry: &str| {
        let topic = parse(entry);
        if topic.is_none() {
            warn!("{VARIABLE} has {entry:?}; write name:partitions:replicas[:cleanup.policy]");
        }
        topic
    };
    entries(&debeziums, "").chain(entries(&kafkas, &separators)).filter_map(parse_or_warn).collect()
}

/// The separators are a set of characters, as in a shell's `IFS`. Files write a line break there as `$'\n'`.
fn entries<'a>(list: &'a str, separators: &'a str) -> impl Iterator<Item = &'a str> {
    let separators = if separators.is_empty() { "," } else { separators.trim_start_matches('$') };
    let is_separator = move |character: char| {
        character.is_whitespace() || (!separators.starts_with('\'') && separators.contains(character))
    };
    list.split(is_separator).filter(|entry| !entry.is_empty())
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
                    Ok(_) => info!("created the topic {name} of {VARIABLE}"),
                    Err(error) if error.code == ErrorCode::TopicAlreadyExists => {}
                    Err(error) if error.code == ErrorCode::InvalidReplicationFactor => {
                        if !is_reported {
                            warn!("the topic {name} of {VARIABLE} waits for more brokers: {}", error.message);
                        }
                        continue;
                    }
                    Err(error) => warn!("cannot create the topic {name} of {VARIABLE}: {}", error.message),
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

#[cfg(test)]
mod tests {
    #[test]
    fn lists_are_split_as_compose_files_write_them() {
        for (list, separators) in
            [("an:1:1, b:2:1,", ""), ("an:1:1;b:2:1", ";"), ("an:1:1\nb:2:1\n", r"$'\n'"), ("an:1:1 b:2:1", " ")]
        {
            assert_eq!(Vec::from_iter(super::entries(list, separators)), ["an:1:1", "b:2:1"], "{separators}");
        }
    }
}
