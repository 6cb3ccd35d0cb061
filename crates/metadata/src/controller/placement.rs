//! Replica placement.
//!
//! Placement follows the balancer's priorities: it spreads each partition's replicas over the racks, avoids full disks, and
//! evens out the topic's leaders and replicas, and then all replicas. Brokers that are down, draining or in maintenance are
//! chosen last, and cordoned ones never. A shuffle breaks ties, so that topics do not all start at the same broker. Its seed
//! is the topic id, which keeps placement deterministic. Leader racks only order the chosen replicas.

use std::collections::BTreeMap;

use vltava_types::{BrokerId, ErrorCode, TopicId};

use super::ControllerError;
use super::draft::{Draft, error};
use crate::balancer::LeaderRacks;
use crate::image::ConfigImage;
use crate::random::Random;

/// Chooses replicas for `count` partitions, in order of preference.
pub(super) fn place(
    draft: &Draft<'_>,
    topic_id: TopicId,
    topic_configs: &ConfigImage,
    count: usize,
    replication_factor: i16,
) -> Result<Vec<Vec<BrokerId>>, ControllerError> {
    let mut brokers = candidates(draft, topic_id);
    let refuse = |reason: String| {
        let message = format!("Unable to replicate the partition {replication_factor} time(s): {reason}");
        Err(error(ErrorCode::InvalidReplicationFactor, message))
    };
    let replicas = usize::try_from(replication_factor).unwrap_or(0);
    let usable = brokers.len();
    let has_cordoned = draft.image.brokers.values().filter(|broker| broker.is_broker).count() > usable;
    if has_cordoned && !brokers.iter().any(|broker| broker.is_active) {
        return refuse("All brokers are currently fenced, or have all their log directories cordoned.".to_owned());
    }
    if replicas > usable {
        let cordoned = if has_cordoned { " or some brokers have all their log directories cordoned" } else { "" };
        return refuse(format!(
            "The target replication factor of {replication_factor} cannot be reached because only {usable} \
             broker(s) are registered{cordoned}."
        ));
    }
    if !brokers.iter().any(|broker| broker.is_active) {
        return refuse("All brokers are currently fenced.".to_owned());
    }
    let bits = u128::from_be_bytes(topic_id.0.0);
    let mut random = Random::new((bits >> 64) as u64 ^ bits as u64);
    let mut placed = vec![];
    for partition in 0..count {
        let round = brokers.len();
        if partition % round == 0 {
            // Shuffle again for each round, so that the second replicas, which lead after a failure, are spread too.
            random.shuffle(&mut brokers);
        }
        placed.push(place_one(&mut brokers, partition % round, replicas));
    }
    LeaderRacks::order(&draft.config.balancer_configs(&draft.image), topic_configs, &mut placed);
    Ok(placed)
}

/// Chooses active brokers to add to `current`, up to `count` replicas in total. Prefers the least used racks, then the
/// lowest load. Returns fewer if there are not enough brokers.
pub(super) fn place_more(
    draft: &Draft<'_>,
    current: &[BrokerId],
    count: usize,
    load: &BTreeMap<BrokerId, usize>,
) -> Vec<BrokerId> {
    let image = &draft.image;
    let is_usable =
        |id: &BrokerId| image.is_active(*id) && !image.balancer.is_withdrawn(*id) && !draft.is_cordoned(*id);
    let rack = |broker_id: BrokerId| image.broker(broker_id).and_then(|broker| broker.rack.as_deref());
    let mut replicas = current.to_vec();
    while replicas.len() < count {
        let candidates = image.live_brokers().map(|broker| broker.broker_id);
        let best = candidates.filter(|id| is_usable(id) && !replicas.contains(id)).min_by_key(|&id| {
            let rack_use = replicas.iter().filter(|replica| rack(**replica) == rack(id)).count();
            (rack_use, load.get(&id).copied().unwrap_or(0), id)
        });
        let Some(best) = best else { break };
        replicas.push(best);
    }
    replicas.split_off(current.len())
}

/// Checks replicas that a client has chosen in place of `current`.
pub(super) fn check_manual_assignment(
    draft: &Draft<'_>,
    replicas: &[BrokerId],
    current: &[BrokerId],
    expected_count: Option<usize>,
) -> Result<(), ControllerError> {
    let refuse = |message: String| Err(error(ErrorCode::InvalidReplicaAssignment, message));
    if replicas.is_empty() {
        return refuse("The manual partition assignment includes an empty replica list.".to_owned());
    }
    for (index, replica) in replicas.iter().enumerate() {
        if replicas[..index].contains(replica) {
            return refuse(format!("The manual partition assignment includes the broker {replica} more than once."));
        }
        if draft.image.broker(*replica).is_none_or(|broker| !broker.is_broker) {
            return refuse(format!(
                "The manual partition assignment includes broker {replica}, but no such broker is registered."
            ));
        }
        if !current.contains(replica) && draft.is_cordoned(*replica) {
            return refuse(format!(
                "The manual partition assignment includes broker {replica}, but all its log directories are cordoned."
            ));
        }
    }
    match expected_count {
        Some(expected) if expected != replicas.len() => refuse(format!(
            "The manual partition assignment includes a partition with {} replica(s), but this is not consistent with \
             previous partitions, which have {expected} replica(s).",
            replicas.len()
        )),
        _ => Ok(()),
    }
}

struct Candidate {
    broker_id: BrokerId,
    rack: Option<String>,
    is_active: bool,
    /// It is draining or in maintenance.
    is_withdrawn: bool,
    lacks_space: bool,
    /// Of this topic.
    leaders: usize,
    replicas: usize,
    /// Of all topics.
    hosted: usize,
}

fn candidates(draft: &Draft<'_>, topic_id: TopicId) -> Vec<Candidate> {
    let image = &draft.image;
    let settings = draft.config.balancer_settings(&draft.image);
    let mut of_topic: BTreeMap<BrokerId, (usize, usize)> = BTreeMap::new();
    for partition in image.topic(topic_id).iter().flat_map(|topic| &topic.partitions) {
        for (position, replica) in partition.target_replicas().enumerate() {
            let (leaders, replicas) = of_topic.entry(replica).or_default();
            *leaders += usize::from(position == 0);
            *replicas += 1;
        }
    }
    let brokers = image.brokers.values().filter(|broker| broker.is_broker && !draft.is_cordoned(broker.broker_id));
    let candidates = brokers.map(|broker| {
        let broker_id = broker.broker_id;
        let rack = broker.rack.clone();
        let (leaders, replicas) = of_topic.get(&broker_id).copied().unwrap_or_default();
        Candidate {
            broker_id,
            rack,
            is_active: image.is_active(broker_id),
            is_withdrawn: image.balancer.is_withdrawn(broker_id),
            lacks_space: draft.lacks_space(broker_id, &settings),
            leaders,
            replicas,
            hosted: image.replica_count(broker_id),
        }
    });
    candidates.collect()
}

/// Chooses the replicas of one partition, the leader first. A tie goes to the first broker from position `start` on.
fn place_one(brokers: &mut [Candidate], start: usize, count: usize) -> Vec<BrokerId> {
    let round = brokers.len();
    let mut chosen: Vec<usize> = vec![];
    let mut rack_use: BTreeMap<Option<String>, usize> = BTreeMap::new();
    while chosen.len() < count {
        let is_leader = chosen.is_empty();
        let best = (0..round)
            .map(|step| (start + step) % round)
            .filter(|index| !chosen.contains(index))
            .min_by_key(|&index| {
                let broker = &brokers[index];
                let rack_use = rack_use.get(&broker.rack).copied().unwrap_or(0);
                // Followers are counted apart, because a broker that has not led yet still gets that replica.
                let in_role = if is_leader { broker.leaders } else { broker.replicas - broker.leaders };
                // The leader ignores the other topics, or one broker would lead all topics that have one partition.
                let hosted = if is_leader && count > 1 { 0 } else { broker.hosted };
                (!broker.is_active, broker.is_withdrawn, rack_use, broker.lacks_space, in_role, broker.replicas, hosted)
            })
            .expect("there are at least as many brokers as replicas");
        *rack_use.entry(brokers[best].rack.clone()).or_default() += 1;
        brokers[best].leaders += usize::from(is_leader);
        brokers[best].replicas += 1;
        brokers[best].hosted += 1;
        chosen.push(best);
    }
    chosen.into_iter().map(|index| brokers[index].broker_id).collect()
}
