//! Replication throttles, which are configs of topics and brokers.

use std::collections::{BTreeMap, BTreeSet};

use vltava_client::admin::{ConfigChange, ConfigResourceType, Partition};
use vltava_client::{Admin, AdminError};
use vltava_protocol::messages::list_partition_reassignments_response::OngoingPartitionReassignment;
use vltava_types::ErrorCode;

pub const LEADER_RATE: &str = "leader.replication.throttled.rate";
pub const FOLLOWER_RATE: &str = "follower.replication.throttled.rate";
pub const DIRECTORY_RATE: &str = "replica.alter.log.dirs.io.max.bytes.per.second";
pub const LEADER_REPLICAS: &str = "leader.replication.throttled.replicas";
pub const FOLLOWER_REPLICAS: &str = "follower.replication.throttled.replicas";

/// Limits these moves to `rate` bytes per second, in place of the throttled replicas that their topics had.
pub async fn limit(rate: i64, ends: &Ends, admin: &mut Admin) -> Result<(), AdminError> {
    for (topic, (leaders, followers)) in throttled(ends) {
        let changes = [set_to(LEADER_REPLICAS, &leaders), set_to(FOLLOWER_REPLICAS, &followers)];
        unless_deleted(admin.alter_configs(None, ConfigResourceType::Topic, topic, &changes).await)?;
    }
    let brokers: BTreeSet<i32> =
        ends.values().flat_map(|(sources, destinations)| sources.union(destinations).copied()).collect();
    let rate = rate.to_string();
    alter_brokers(brokers, &[set_to(LEADER_RATE, &rate), set_to(FOLLOWER_RATE, &rate)], admin).await
}

pub async fn set_for_directories(rate: i64, brokers: BTreeSet<i32>, admin: &mut Admin) -> Result<(), AdminError> {
    alter_brokers(brokers, &[set_to(DIRECTORY_RATE, &rate.to_string())], admin).await
}

pub async fn clear_brokers(brokers: BTreeSet<i32>, admin: &mut Admin) -> Result<(), AdminError> {
    alter_brokers(brokers, &[unset(LEADER_RATE), unset(FOLLOWER_RATE), unset(DIRECTORY_RATE)], admin).await
}

/// Removes the limits on moves between brokers only.
pub async fn clear_rates(brokers: BTreeSet<i32>, admin: &mut Admin) -> Result<(), AdminError> {
    alter_brokers(brokers, &[unset(LEADER_RATE), unset(FOLLOWER_RATE)], admin).await
}

/// A topic that fails, such as a deleted one, does not keep the others throttled. Returns the first failure.
pub async fn clear_topics(topics: BTreeSet<String>, admin: &mut Admin) -> Result<(), AdminError> {
    let mut outcome = Ok(());
    for topic in topics {
        let changes = [unset(LEADER_REPLICAS), unset(FOLLOWER_REPLICAS)];
        outcome = outcome.and(admin.alter_configs(None, ConfigResourceType::Topic, &topic, &changes).await);
    }
    outcome
}

/// A deleted topic has no throttle, and needs none.
pub fn unless_deleted(outcome: Result<(), AdminError>) -> Result<(), AdminError> {
    match outcome {
        Err(AdminError::Api(error)) if error.code == ErrorCode::UnknownTopicOrPartition => Ok(()),
        outcome => outcome,
    }
}

async fn alter_brokers(brokers: BTreeSet<i32>, changes: &[ConfigChange], admin: &mut Admin) -> Result<(), AdminError> {
    for broker in brokers {
        let name = broker.to_string();
        // Vltava takes the change through any broker, also while this one is down. Kafka does not.
        match admin.alter_configs(None, ConfigResourceType::Broker, &name, changes).await {
            Err(AdminError::Api(error)) if error.code == ErrorCode::InvalidRequest => {
                admin.alter_configs(Some(broker), ConfigResourceType::Broker, &name, changes).await?;
            }
            outcome => outcome?,
        }
    }
    Ok(())
}

fn set_to(name: &str, value: &str) -> ConfigChange {
    ConfigChange { name: name.to_owned(), value: Some(value.to_owned()) }
}

fn unset(name: &str) -> ConfigChange {
    ConfigChange { name: name.to_owned(), value: None }
}

/// The brokers that a partition's records come from, and those that they go to.
pub type Ends = BTreeMap<Partition, (BTreeSet<i32>, BTreeSet<i32>)>;

/// Of the moves in progress, and of those from the `current` replicas to the `targets`.
pub fn ends(
    in_progress: &BTreeMap<Partition, OngoingPartitionReassignment>,
    targets: &BTreeMap<Partition, Vec<i32>>,
    current: &BTreeMap<Partition, Vec<i32>>,
) -> Ends {
    let mut ends = Ends::new();
    for (partition, moving) in in_progress {
        let destinations: BTreeSet<i32> = moving.adding_replicas.iter().copied().collect();
        let sources = moving.replicas.iter().copied().filter(|broker| !destinations.contains(broker)).collect();
        ends.insert(partition.clone(), (sources, destinations));
    }
    for (partition, replicas) in targets {
        let sources = match (ends.get(partition), current.get(partition)) {
            (Some((sources, _)), _) => sources.clone(),
            (None, current) => current.into_iter().flatten().copied().collect(),
        };
        let destinations = replicas.iter().copied().filter(|broker| !sources.contains(broker)).collect();
        ends.insert(partition.clone(), (sources, destinations));
    }
    ends
}

/// By topic, `partition:broker` of the sources and of the destinations.
fn throttled(ends: &Ends) -> BTreeMap<&str, (String, String)> {
    let mut topics: BTreeMap<&str, (BTreeSet<String>, BTreeSet<String>)> = BTreeMap::new();
    for ((topic, index), (sources, destinations)) in ends {
        let (leaders, followers) = topics.entry(topic).or_default();
        leaders.extend(sources.iter().map(|broker| format!("{index}:{broker}")));
        followers.extend(destinations.iter().map(|broker| format!("{index}:{broker}")));
    }
    let joined = |replicas: BTreeSet<String>| replicas.into_iter().collect::<Vec<_>>().join(",");
    topics.into_iter().map(|(topic, (leaders, followers))| (topic, (joined(leaders), joined(followers)))).collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use vltava_protocol::make;
    use vltava_protocol::messages::list_partition_reassignments_response::OngoingPartitionReassignment;

    use super::{ends, throttled};

    #[test]
    fn sources_are_limited_as_leaders_and_destinations_as_followers() {
        let partition = |index| ("t".to_owned(), index);
        let moving = make!(OngoingPartitionReassignment {
            partition_index: 1,
            replicas: vec![1, 2, 3],
            adding_replicas: vec![3],
            removing_replicas: vec![1],
        });
        let in_progress = BTreeMap::from([(partition(1), moving)]);
        let current = BTreeMap::from([(partition(0), vec![1, 2]), (partition(1), vec![1, 2, 3])]);
        let ends = ends(&in_progress, &[(partition(0), vec![2, 3]), (partition(1), vec![2, 4])].into(), &current);
        let expected = ("0:1,0:2,1:1,1:2".to_owned(), "0:3,1:4".to_owned());
        assert_eq!(throttled(&ends), BTreeMap::from([("t", expected)]));
    }
}
