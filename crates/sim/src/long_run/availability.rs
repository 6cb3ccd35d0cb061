//! The availability check: what must keep working during the fault of an [`Availability`] plan.

use std::collections::BTreeMap;
use std::time::Duration;

use vltava_metadata::ClusterImage;
use vltava_types::BrokerId;

use super::plan::{Availability, Plan};
use super::retention::RetentionChecker;

/// An operation that a client repeats to measure availability. The numbers are partitions of the first topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Probe {
    Produce(i32),
    Fetch(i32),
    OffsetCommit,
    Transaction,
}

/// Measures the pauses between the successes of each probe.
pub struct AvailabilityChecker {
    required: Availability,
    probes: Vec<Probe>,
    fault_began: Duration,
    topic: String,
    /// The leader of partition 0 that must be replaced, until it is.
    slow_leader: Option<BrokerId>,
    pub longest_pause: Duration,
    pub retention: RetentionChecker,
}

impl AvailabilityChecker {
    /// Call this when the fault begins. Returns `None` if the plan requires no availability.
    pub fn start(plan: &Plan, image: &ClusterImage, now: Duration) -> Option<Self> {
        let required = plan.availability?;
        let topic = plan.topics[0].name.clone();
        let slow_leader = first_leader(image, &topic).filter(|_| required.moves_leader);
        Some(Self {
            required,
            probes: probes(plan),
            fault_began: now,
            topic,
            slow_leader,
            longest_pause: Duration::ZERO,
            retention: RetentionChecker::default(),
        })
    }

    /// Describes each requirement that is violated now.
    pub fn check(
        &mut self,
        succeeded_at: &BTreeMap<Probe, Duration>,
        image: &ClusterImage,
        now: Duration,
    ) -> Vec<String> {
        let limit = self.required.limit;
        let mut violated = vec![];
        for probe in &self.probes {
            let since = succeeded_at.get(probe).copied().unwrap_or_default().max(self.fault_began);
            let pause = now.saturating_sub(since);
            self.longest_pause = self.longest_pause.max(pause);
            if limit < pause {
                violated.push(format!("no {probe:?} has succeeded for {limit:?}"));
            }
        }
        self.slow_leader.take_if(|slow| first_leader(image, &self.topic) != Some(*slow));
        if let Some(slow) = self.slow_leader.filter(|_| self.fault_began + limit < now) {
            violated.push(format!("broker {slow} still leads {}-0 after {limit:?}", self.topic));
        }
        violated
    }
}

/// The probes that a plan requires to succeed.
pub fn probes(plan: &Plan) -> Vec<Probe> {
    let Some(required) = plan.availability else { return vec![] };
    let partitions = 0..plan.topics[0].partitions;
    let mut probes: Vec<Probe> = partitions.clone().map(Probe::Produce).collect();
    if required.includes_new_clients {
        probes.extend(partitions.map(Probe::Fetch));
        probes.push(Probe::OffsetCommit);
        probes.extend(plan.transactions.is_some().then_some(Probe::Transaction));
    }
    probes
}

fn first_leader(image: &ClusterImage, topic: &str) -> Option<BrokerId> {
    image.topic_by_name(topic)?.indexed_partitions().next()?.1.leader
}
