//! Changes the replication factor of topics.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::ensure;
use vltava_client::Admin;
use vltava_client::admin::Partition;

use super::{Assignment, Move, Operation};
use crate::Notices;
use crate::failures::cannot;
use crate::lookup::topic_name;

/// Plans topic after topic, so that each plan counts the replicas of the earlier ones.
pub struct Replication {
    pub assignment: Assignment,
    in_sync: BTreeMap<Partition, Vec<i32>>,
    /// The number of each broker's replicas.
    load: BTreeMap<i32, usize>,
}

/// The [`Operation`] for the moves of a [`Replication`].
pub struct Resize;

impl Replication {
    pub async fn read(admin: &mut Admin) -> anyhow::Result<Self> {
        let assignment = Assignment::read(admin).await?;
        let mut in_sync = BTreeMap::new();
        for topic in admin.topics(None).await.map_err(cannot("list topics"))? {
            for partition in &topic.partitions {
                in_sync.insert((topic_name(&topic).to_owned(), partition.partition_index), partition.isr_nodes.clone());
            }
        }
        Ok(Self::new(assignment, in_sync))
    }

    fn new(assignment: Assignment, in_sync: BTreeMap<Partition, Vec<i32>>) -> Self {
        let mut load = BTreeMap::<i32, usize>::new();
        for id in assignment.hosted.values().flat_map(|hosted| hosted.destination()) {
            *load.entry(id).or_default() += 1;
        }
        Self { assignment, in_sync, load }
    }

    /// The moves that give each partition of the topic `factor` replicas. No replica changes its broker.
    pub fn plan(&mut self, topic: &str, factor: usize) -> anyhow::Result<Vec<Move>> {
        let partitions = self.assignment.hosted.range((topic.to_owned(), 0)..=(topic.to_owned(), i32::MAX));
        let partitions = Vec::from_iter(partitions.map(|(key, hosted)| (key.clone(), hosted.destination())));
        ensure!(!partitions.is_empty(), "the topic does not exist");
        let mut moves = vec![];
        for (partition, from) in partitions.into_iter().filter(|(_, replicas)| replicas.len() != factor) {
            let index = partition.1;
            ensure!(
                !self.assignment.adding.contains_key(&partition),
                "partition {index} is being moved; try again later"
            );
            ensure!(!self.assignment.leaderless.contains(&partition), "partition {index} has no leader");
            let mut to = from.clone();
            while to.len() < factor {
                let Some(id) = self.best_addition(&to) else {
                    anyhow::bail!("{factor} replicas need {factor} live brokers");
                };
                *self.load.entry(id).or_default() += 1;
                to.push(id);
            }
            while to.len() > factor {
                let id = to.remove(self.best_removal(&partition, &to));
                *self.load.entry(id).or_default() -= 1;
            }
            moves.push(Move { partition, from, to });
        }
        Ok(moves)
    }

    /// Assigns a partition to the replicas that it has. That ends the growth of a topic without a chosen factor.
    pub async fn keep(&self, topic: &str, admin: &mut Admin) -> anyhow::Result<()> {
        let partition = (topic.to_owned(), 0);
        let Some(hosted) = self.assignment.hosted.get(&partition) else { return Ok(()) };
        let moves = BTreeMap::from([(partition, Some(hosted.destination()))]);
        let outcomes = admin.alter_reassignments(&moves, true).await.map_err(cannot("assign the replicas"))?;
        for (_, outcome) in outcomes {
            outcome.map_err(|error| anyhow::anyhow!("cannot assign the replicas: {error}"))?;
        }
        Ok(())
    }

    fn best_addition(&self, replicas: &[i32]) -> Option<i32> {
        let live = self.assignment.brokers.iter().filter(|broker| !broker.is_fenced).map(|broker| broker.broker_id);
        live.filter(|id| !replicas.contains(id)).min_by_key(|id| (self.in_rack_of(*id, replicas), self.load.get(id)))
    }

    /// The index of the replica that is missed least. The preferred leader stays if it is in sync.
    fn best_removal(&self, partition: &Partition, replicas: &[i32]) -> usize {
        let is_behind = |id: &i32| !self.in_sync.get(partition).is_some_and(|in_sync| in_sync.contains(id));
        let rank = |index: &usize| {
            let id = &replicas[*index];
            (is_behind(id), *index != 0, self.in_rack_of(*id, replicas), self.load.get(id))
        };
        (0..replicas.len()).max_by_key(rank).expect("the partition has more replicas than it needs")
    }

    fn in_rack_of(&self, id: i32, replicas: &[i32]) -> usize {
        let brokers = &self.assignment.brokers;
        let rack =
            |id: i32| brokers.iter().find(|broker| broker.broker_id == id).and_then(|broker| broker.rack.as_deref());
        replicas.iter().filter(|other| rack(**other) == rack(id)).count()
    }
}

impl Operation for Resize {
    const CHANGES_REPLICATION_FACTOR: bool = true;

    fn replan(&self, _: &Assignment) -> Option<Vec<Move>> {
        None
    }

    fn awaited(&self, _: &Assignment) -> BTreeSet<Partition> {
        BTreeSet::new()
    }

    async fn prepare(&mut self, _: &mut Admin, _: &Assignment, _: &[Move]) -> anyhow::Result<()> {
        Ok(())
    }

    async fn clean_up(&mut self, _: &mut Admin, _: &[Partition], _: &mut dyn Notices) -> anyhow::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use vltava_protocol::make;
    use vltava_protocol::messages::describe_cluster_response::DescribeClusterBroker;

    use super::super::{Assignment, Hosted};
    use super::Replication;

    /// Brokers 1 and 2 are in one rack, and 3 and 4 in another.
    fn plan(partitions: &[&[i32]], behind: i32, factor: usize) -> anyhow::Result<Vec<Vec<i32>>> {
        let broker =
            |(broker_id, rack): (i32, &str)| make!(DescribeClusterBroker { broker_id, rack: Some(rack.into()) });
        let brokers = (1..).zip(["a", "a", "b", "b"]).map(broker).collect();
        let mut assignment = Assignment { brokers, ..Assignment::default() };
        let mut in_sync = vec![];
        for (index, replicas) in (0..).zip(partitions) {
            assignment.hosted.insert(("t".to_owned(), index), Hosted { replicas: replicas.to_vec(), removing: vec![] });
            in_sync
                .push((("t".to_owned(), index), Vec::from_iter(replicas.iter().copied().filter(|id| *id != behind))));
        }
        let moves = Replication::new(assignment, in_sync.into_iter().collect()).plan("t", factor)?;
        Ok(moves.into_iter().map(|planned| planned.to).collect())
    }

    #[test]
    fn new_replicas_go_to_other_racks_and_light_brokers() {
        assert_eq!(plan(&[&[1], &[1], &[2, 1]], 0, 2).unwrap(), [[1, 3], [1, 4]]);
        assert!(plan(&[&[1]], 0, 5).is_err());
    }

    #[test]
    fn lagging_replicas_go_first_and_the_preferred_leader_last() {
        assert_eq!(plan(&[&[1, 2, 3]], 0, 2).unwrap(), [[1, 3]]);
        assert_eq!(plan(&[&[1, 2, 3]], 0, 1).unwrap(), [[1]]);
        assert_eq!(plan(&[&[1, 2, 3]], 1, 2).unwrap(), [[2, 3]]);
    }
}
