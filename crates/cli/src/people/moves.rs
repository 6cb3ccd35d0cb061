//! What `brokers drain` and `brokers rebalance` share: reading the cluster's assignment, and starting reassignments.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde_json::json;
use vltava_client::Admin;
use vltava_client::admin::Partition;
use vltava_protocol::messages::describe_cluster_response::DescribeClusterBroker;
use vltava_types::ErrorCode;

use super::report::Report;
use super::{Outcome, cannot};

/// The pause between two checks of the reassignments in progress.
pub const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The registered brokers, and the replicas of every partition.
pub struct Assignment {
    pub brokers: Vec<DescribeClusterBroker>,
    pub hosted: BTreeMap<Partition, Hosted>,
    /// The partitions that are being reassigned, with the replicas that they gain.
    pub adding: BTreeMap<Partition, Vec<i32>>,
}

/// Where a partition is, including its reassignment in progress.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hosted {
    pub replicas: Vec<i32>,
    /// The replicas that go when the reassignment completes.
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
        admin.reach(|_| ()).await.map_err(|error| cannot("reach the cluster")(error.into()))?;
        let brokers = admin.describe_cluster(true).await.map_err(cannot("list brokers"))?.brokers;
        // Listed first: a reassignment that completes in between then counts as in progress for one more round.
        let moving = admin.list_reassignments(None).await.map_err(cannot("list moves"))?;
        let mut hosted = BTreeMap::new();
        for topic in admin.topics(None).await.map_err(cannot("list topics"))? {
            let name = topic.name.as_ref().map(ToString::to_string).unwrap_or_default();
            for partition in topic.partitions {
                let replicas = Hosted { replicas: partition.replica_nodes, removing: vec![] };
                hosted.insert((name.clone(), partition.partition_index), replicas);
            }
        }
        let mut adding = BTreeMap::new();
        for topic in moving {
            for partition in topic.partitions {
                let key = (topic.name.to_string(), partition.partition_index);
                adding.insert(key.clone(), partition.adding_replicas);
                hosted.insert(key, Hosted { replicas: partition.replicas, removing: partition.removing_replicas });
            }
        }
        Ok(Self { brokers, hosted, adding })
    }

    /// Fails unless all of `ids` are registered.
    pub fn check_registered(&self, ids: &BTreeSet<i32>) -> Outcome {
        for id in ids {
            let is_known = self.brokers.iter().any(|broker| broker.broker_id == *id);
            anyhow::ensure!(is_known, "there is no broker {id} in this cluster; see `vltava brokers`");
        }
        Ok(())
    }

    pub fn is_live(&self, id: i32) -> bool {
        self.brokers.iter().any(|broker| broker.broker_id == id && !broker.is_fenced)
    }
}

impl Hosted {
    /// The replicas after the reassignment in progress.
    pub fn destination(&self) -> Vec<i32> {
        self.replicas.iter().copied().filter(|id| !self.removing.contains(id)).collect()
    }

    /// Whether it is still on one of these brokers, and on its way from there.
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

/// Starts reassignments. A partition that was deleted meanwhile is skipped.
pub async fn begin(admin: &mut Admin, moves: impl IntoIterator<Item = Move>) -> Outcome {
    let moves: BTreeMap<Partition, Option<Vec<i32>>> = moves.into_iter().map(|m| (m.partition, Some(m.to))).collect();
    if moves.is_empty() {
        return Ok(());
    }
    let outcomes = admin.alter_reassignments(&moves, false).await.map_err(cannot("move partitions"))?;
    for ((topic, index), outcome) in outcomes {
        match outcome {
            Err(error) if error.code == ErrorCode::UnknownTopicOrPartition => {}
            outcome => outcome.map_err(|error| cannot(format!("move {topic}-{index}"))(error.into()))?,
        }
    }
    Ok(())
}

/// What `--dry-run` shows.
pub fn report(moves: &[Move]) -> Report {
    let mut report = Report::new(&["topic", "partition", "from", "to"]);
    for Move { partition: (topic, index), from, to } in moves {
        report.push(vec![json!(topic), json!(index), json!(from), json!(to)]);
    }
    report
}
