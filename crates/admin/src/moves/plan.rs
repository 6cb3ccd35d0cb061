//! Runs the balancer's planner in this process, for a cluster that has no balancer.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::join_all;
use tokio::time::timeout;
use vltava_client::Admin;
use vltava_client::admin::Partition;
use vltava_metadata::balancer::Reason;
use vltava_metadata::balancer::planner::{self, Cluster, Disk, Goals, Mobility, Replica, Role, Shortage};
use vltava_protocol::messages::describe_log_dirs_response::DescribeLogDirsResult;

use super::{Assignment, Move, names};

/// A broker that hangs must not hold up the plan.
const MAX_WAIT: Duration = Duration::from_secs(5);

/// The limits are the balancer's defaults.
const DRAIN: Goals = Goals {
    relieves_disks: false,
    spreads_racks: false,
    evens_replicas: false,
    evens_leaders: false,
    is_thorough: true,
    is_interruptible: false,
    max_disk_percent: 80,
    min_imbalance_bytes: 64 << 20,
};
const REBALANCE: Goals =
    Goals { relieves_disks: true, spreads_racks: true, evens_replicas: true, evens_leaders: true, ..DRAIN };

/// What DescribeLogDirs says. A broker that does not answer it counts as unlimited, and its replicas as empty.
#[derive(Default)]
pub struct Sizes {
    /// A broker chooses the directory of a new replica itself, so only its fullest one counts.
    disks: BTreeMap<i32, Disk>,
    /// Each copy's bytes by broker, and whether it is on that broker's disk in `disks`.
    copies: BTreeMap<Partition, BTreeMap<i32, (u64, bool)>>,
}

pub struct Plan {
    /// Ordered by partition.
    pub moves: Vec<Move>,
    /// The goals that cannot be reached, in words.
    pub obstacles: Vec<String>,
}

impl Sizes {
    pub async fn read(admin: &mut Admin, assignment: &Assignment) -> Self {
        let live = assignment.brokers.iter().filter(|broker| !broker.is_fenced).map(|broker| {
            let id = broker.broker_id;
            let mut admin = admin.fork();
            async move { Some((id, timeout(MAX_WAIT, admin.describe_log_dirs(id)).await.ok()?.ok()?)) }
        });
        let mut sizes = Self::default();
        for (id, directories) in join_all(live.collect::<Vec<_>>()).await.into_iter().flatten() {
            sizes.add(id, &directories);
        }
        admin.restart_time_limit();
        sizes
    }

    fn add(&mut self, id: i32, directories: &[DescribeLogDirsResult]) {
        let online = directories.iter().filter(|directory| directory.error_code == 0);
        let fullest = online.clone().min_by_key(|directory| directory.usable_bytes);
        let Some(fullest) = fullest else { return };
        let mut disk = Disk::UNLIMITED;
        // They are -1 if unknown.
        if let (Ok(total @ 1..), Ok(usable)) = (u64::try_from(fullest.total_bytes), u64::try_from(fullest.usable_bytes))
        {
            (disk.total_bytes, disk.available_bytes) = (total, usable);
        }
        self.disks.insert(id, disk);
        for directory in online {
            for topic in &directory.topics {
                for replica in topic.partitions.iter().filter(|replica| !replica.is_future_key) {
                    let copy = (replica.partition_size.max(0).unsigned_abs(), directory.log_dir == fullest.log_dir);
                    self.copies.entry((topic.name.to_string(), replica.partition_index)).or_default().insert(id, copy);
                }
            }
        }
    }
}

/// Moves all replicas off `leaving`. A partition that cannot move yet is planned too, and waits.
pub fn drain(assignment: &Assignment, sizes: &Sizes, leaving: &BTreeSet<i32>) -> Plan {
    let role = |id| leaving.contains(&id).then_some(Role::Leaving(Reason::Drain));
    plan(assignment, sizes, &DRAIN, role, |_, _| Mobility::RepairOnly)
}

/// A partition stays as it is if it has no leader, or if a reassignment would wait for one of its brokers.
pub fn rebalance(assignment: &Assignment, sizes: &Sizes, excluded: &BTreeSet<i32>) -> Plan {
    let mobility = |partition: &Partition, replicas: &[i32]| {
        let is_up = !assignment.leaderless.contains(partition) && replicas.iter().all(|id| assignment.is_live(*id));
        if is_up { Mobility::Free } else { Mobility::Fixed }
    };
    plan(assignment, sizes, &REBALANCE, |id| excluded.contains(&id).then_some(Role::Held), mobility)
}

/// Plans from where the partitions will be once the reassignments in progress complete.
fn plan(
    assignment: &Assignment,
    sizes: &Sizes,
    goals: &Goals,
    role: impl Fn(i32) -> Option<Role>,
    mobility: impl Fn(&Partition, &[i32]) -> Mobility,
) -> Plan {
    let registered = BTreeMap::from_iter(assignment.brokers.iter().map(|broker| (broker.broker_id, broker)));
    let hosts = assignment.hosted.values().flat_map(|hosted| &hosted.replicas);
    let ids = Vec::from_iter(BTreeSet::from_iter(registered.keys().chain(hosts).copied()));
    let broker = |id: &i32| planner::Broker {
        rack: registered.get(id).and_then(|broker| broker.rack.as_ref()).map(ToString::to_string),
        role: role(*id).unwrap_or(if assignment.is_live(*id) { Role::Active } else { Role::Held }),
        disks: vec![sizes.disks.get(id).copied().unwrap_or(Disk::UNLIMITED)],
    };
    let mut cluster = Cluster { brokers: ids.iter().map(broker).collect(), ..Cluster::default() };
    let mut topics = BTreeMap::new();
    let unmeasured = BTreeMap::new();
    for (partition, hosted) in &assignment.hosted {
        let destination = hosted.destination();
        let copies = sizes.copies.get(partition).unwrap_or(&unmeasured);
        let bytes = copies.values().map(|(bytes, _)| *bytes).max().unwrap_or(0);
        let replicas = destination.iter().map(|id| {
            let broker = ids.binary_search(id).expect("every host is listed");
            let (held, is_on_disk) = copies.get(id).copied().unwrap_or((0, true));
            if is_on_disk {
                let disk = &mut cluster.brokers[broker].disks[0];
                disk.available_bytes = disk.available_bytes.saturating_sub(bytes - held);
            }
            Replica::new(broker, is_on_disk.then_some(0))
        });
        let replicas = replicas.collect();
        let mobility = mobility(partition, &destination);
        let next = topics.len();
        let topic = *topics.entry(&partition.0).or_insert(next);
        cluster.partitions.push(planner::Partition {
            topic,
            replicas,
            bytes,
            bytes_per_second: 0,
            mobility,
            assigned: vec![],
        });
    }

    let mut outcome = planner::plan(&cluster, goals);
    outcome.moves.sort_by_key(|planned| planned.partition);
    let partitions = Vec::from_iter(assignment.hosted.keys());
    let brokers_of = |replicas: &[Replica]| replicas.iter().map(|replica| ids[replica.broker]).collect();
    let moves = outcome.moves.iter().map(|planned| Move {
        partition: partitions[planned.partition].clone(),
        from: brokers_of(&cluster.partitions[planned.partition].replicas),
        to: brokers_of(&planned.replicas),
    });
    let moves = moves.filter(|planned| planned.from != planned.to).collect();
    Plan { moves, obstacles: obstacles(&outcome, &partitions, &ids) }
}

fn obstacles(outcome: &planner::Outcome, partitions: &[&Partition], ids: &[i32]) -> Vec<String> {
    let mut unplaced = BTreeMap::<_, BTreeSet<_>>::new();
    for &(index, _, shortage) in &outcome.unplaced {
        unplaced.entry(shortage).or_default().insert(partitions[index]);
    }
    let mut obstacles = Vec::from_iter(unplaced.into_iter().map(|(shortage, partitions)| {
        let cause = match shortage {
            Shortage::Brokers => "too few other brokers are live; add a broker, or lower the replication factor",
            Shortage::Space => "no suitable broker has room; add disks or brokers, or lower retention",
        };
        format!("cannot move {}: {cause}", names(partitions))
    }));
    if outcome.is_partial {
        obstacles.push("the plan has reached its limit of moves; run the command again afterwards".to_owned());
        return obstacles;
    }
    let limit = REBALANCE.max_disk_percent;
    for &(broker, _) in &outcome.full_disks {
        obstacles.push(format!("a disk of broker {} stays above {limit} %; add disks or brokers", ids[broker]));
    }
    if let Some((light, heavy)) = outcome.uneven {
        obstacles.push(format!("broker {} keeps more bytes than broker {}", ids[heavy], ids[light]));
    }
    obstacles
}

#[cfg(test)]
mod tests {
    use expect_test::{Expect, expect};
    use vltava_protocol::make;
    use vltava_protocol::messages::describe_cluster_response::DescribeClusterBroker;
    use vltava_protocol::messages::describe_log_dirs_response::{DescribeLogDirsPartition, DescribeLogDirsTopic};

    use super::{Assignment, DescribeLogDirsResult, Sizes, drain};
    use crate::moves::Hosted;

    /// Drains broker 1, whose one partition has 10 GiB. `free` has the free GiB of 100 on brokers 2, 3 and so on.
    fn check(replicas: &[i32], removing: &[i32], free: &[i64], expected: Expect) {
        let mut assignment = Assignment::default();
        let mut sizes = Sizes::default();
        let hosted = Hosted { replicas: replicas.to_vec(), removing: removing.to_vec() };
        assignment.hosted.insert(("t".to_owned(), 0), hosted);
        let replica = make!(DescribeLogDirsPartition { partition_size: 10 << 30 });
        let mut topics = vec![make!(DescribeLogDirsTopic { name: "t".into(), partitions: vec![replica] })];
        for (broker_id, free) in (1..).zip([50].iter().chain(free)) {
            assignment.brokers.push(make!(DescribeClusterBroker { broker_id }));
            let topics = std::mem::take(&mut topics);
            let usable_bytes = free << 30;
            sizes.add(broker_id, &[make!(DescribeLogDirsResult { total_bytes: 100 << 30, usable_bytes, topics })]);
        }
        let plan = drain(&assignment, &sizes, &[1].into());
        let moves = plan.moves.iter().map(|planned| format!("{:?} -> {:?}", planned.from, planned.to));
        expected.assert_eq(&moves.chain(plan.obstacles).collect::<String>());
    }

    #[test]
    fn a_replica_goes_where_there_is_room() {
        check(&[1], &[], &[15, 60], expect!["[1] -> [3]"]);
        check(&[1], &[], &[15, -1], expect!["[1] -> [3]"]);
        let no_room = expect!["cannot move t-0: no suitable broker has room; add disks or brokers, or lower retention"];
        check(&[1], &[], &[15], no_room);
    }

    #[test]
    fn a_reassignment_in_progress_counts_as_complete() {
        check(&[1, 2], &[1], &[60, 60], expect![""]);
    }

    #[test]
    fn the_replication_factor_is_never_reduced() {
        let expected =
            expect!["cannot move t-0: too few other brokers are live; add a broker, or lower the replication factor"];
        check(&[1, 2], &[], &[60], expected);
    }
}
