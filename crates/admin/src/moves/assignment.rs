//! The cluster's assignment, and the moves that change it.

use std::collections::{BTreeMap, BTreeSet};

use vltava_client::Admin;
use vltava_client::admin::Partition;
use vltava_protocol::messages::WireId as _;
use vltava_protocol::messages::describe_cluster_response::DescribeClusterBroker;
use vltava_types::TopicId;

use crate::failures::{brokers, cannot};
use crate::lookup::topic_name;

/// The registered brokers, and the replicas of every partition.
#[derive(Default)]
pub struct Assignment {
    pub brokers: Vec<DescribeClusterBroker>,
    pub hosted: BTreeMap<Partition, Hosted>,
    /// The partitions that are being reassigned, with the replicas that they gain. All are in `hosted`.
    pub adding: BTreeMap<Partition, Vec<i32>>,
    pub leaderless: BTreeSet<Partition>,
    /// Only for partitions that have any.
    pub(super) offline_replicas: BTreeMap<Partition, Vec<i32>>,
    pub(crate) topic_ids: BTreeMap<String, TopicId>,
}

/// A partition's replicas, including its reassignment in progress.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hosted {
    pub replicas: Vec<i32>,
    /// The replicas that are removed when the reassignment completes.
    pub removing: Vec<i32>,
}

/// A partition's new replicas. The first is the preferred leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Move {
    pub partition: Partition,
    pub from: Vec<i32>,
    pub to: Vec<i32>,
}

impl Assignment {
    /// Also restarts the client's time limit, which bounds one round of a long command and not the whole command.
    pub async fn read(admin: &mut Admin) -> anyhow::Result<Self> {
        admin.restart_time_limit();
        let brokers = admin.describe_cluster(true).await.map_err(cannot("list brokers"))?.brokers;
        let mut assignment = Self { brokers, ..Self::default() };
        // Listed first: a reassignment that completes in between then counts as in progress for one more round.
        let moving = admin.list_reassignments(None).await.map_err(cannot("list moves"))?;
        for topic in admin.topics(None).await.map_err(cannot("list topics"))? {
            let name = topic_name(&topic).to_owned();
            assignment.topic_ids.insert(name.clone(), TopicId::from_wire(topic.topic_id));
            for partition in topic.partitions {
                let key = (name.clone(), partition.partition_index);
                if partition.leader_id < 0 {
                    assignment.leaderless.insert(key.clone());
                }
                if !partition.offline_replicas.is_empty() {
                    assignment.offline_replicas.insert(key.clone(), partition.offline_replicas);
                }
                assignment.hosted.insert(key, Hosted { replicas: partition.replica_nodes, removing: vec![] });
            }
        }
        for topic in moving {
            for partition in topic.partitions {
                let key = (topic.name.to_string(), partition.partition_index);
                assignment.adding.insert(key.clone(), partition.adding_replicas);
                let hosted = Hosted { replicas: partition.replicas, removing: partition.removing_replicas };
                assignment.hosted.insert(key, hosted);
            }
        }
        Ok(assignment)
    }

    /// Fails unless all of `ids` are registered.
    pub fn check_registered(&self, ids: &BTreeSet<i32>) -> anyhow::Result<()> {
        check_known(ids, |id| self.brokers.iter().any(|broker| broker.broker_id == id))
    }

    /// Whether the partition gains a replica that it is to keep. A cancelled move gains none.
    pub fn is_copying(&self, partition: &Partition) -> bool {
        self.adding.get(partition).into_iter().flatten().any(|id| !self.hosted[partition].removing.contains(id))
    }

    pub fn is_live(&self, id: i32) -> bool {
        self.brokers.iter().any(|broker| broker.broker_id == id && !broker.is_fenced)
    }
}

/// Names all of `ids` that are not known.
pub fn check_known(ids: &BTreeSet<i32>, is_known: impl Fn(i32) -> bool) -> anyhow::Result<()> {
    let unknown: Vec<&i32> = ids.iter().filter(|id| !is_known(**id)).collect();
    let verb = if unknown.len() == 1 { "is" } else { "are" };
    anyhow::ensure!(unknown.is_empty(), "there {verb} no {} in this cluster; see `vltava brokers`", brokers(unknown));
    Ok(())
}

impl Hosted {
    /// The replicas after the reassignment in progress.
    pub fn destination(&self) -> Vec<i32> {
        self.replicas.iter().copied().filter(|id| !self.removing.contains(id)).collect()
    }

    /// Whether a reassignment in progress is moving the partition off these brokers.
    pub fn is_leaving(&self, brokers: &BTreeSet<i32>) -> bool {
        self.replicas.iter().any(|id| brokers.contains(id)) && !self.destination().iter().any(|id| brokers.contains(id))
    }
}

impl Move {
    /// The brokers that have to copy the partition.
    pub fn added(&self) -> impl Iterator<Item = i32> {
        self.to.iter().copied().filter(|id| !self.from.contains(id))
    }
}
