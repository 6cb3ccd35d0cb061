//! Words why a plan leaves a goal unmet. Partitions with the same cause share an [`Obstacle`].

use std::collections::{BTreeMap, BTreeSet};

use vltava_types::{BrokerId, TopicPartition};

use super::Survey;
use crate::balancer::planner::{Outcome, Shortage};
use crate::balancer::{Condition, Obstacle, Reason};
use crate::image::PartitionImage;

const MAX_NAMED_PARTITIONS: usize = 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Blocker {
    NoLeader,
    /// By an operator.
    Reassigning,
    /// A replica that would stay.
    Down(BrokerId),
    LastCopy,
    Unreported,
    /// In another order than that of its leader racks.
    Pinned,
    OutsideLeaderRacks,
    /// With the partition's number of replicas.
    Shortage(Shortage, usize),
}

pub(super) struct Obstacles<'a> {
    survey: &'a Survey,
    ids: &'a [BrokerId],
    /// The first partitions, and the number of all.
    blocked: BTreeMap<(Reason, Blocker), (Vec<String>, u64)>,
    /// The brokers whose drain lifts a blocker. One command must name them, because a move replaces all of a partition's
    /// absent replicas or none.
    drains: BTreeMap<Blocker, BTreeSet<BrokerId>>,
}

impl<'a> Obstacles<'a> {
    pub(super) const fn new(survey: &'a Survey, ids: &'a [BrokerId]) -> Self {
        Self { survey, ids, blocked: BTreeMap::new(), drains: BTreeMap::new() }
    }

    pub(super) fn add(&mut self, id: TopicPartition, reason: Reason, blocker: Blocker) {
        let (names, count) = self.blocked.entry((reason, blocker)).or_default();
        *count += 1;
        if names.len() < MAX_NAMED_PARTITIONS {
            names.push(name(self.survey, id));
        }
    }

    /// Notes the brokers whose drain would let a blocked partition move. `leaving` are the replicas to replace.
    pub(super) fn advise_drain(
        &mut self,
        id: TopicPartition,
        partition: &PartitionImage,
        blocker: Blocker,
        leaving: impl Iterator<Item = BrokerId>,
    ) {
        let survey = self.survey;
        let drained = self.drains.entry(blocker).or_default();
        match blocker {
            Blocker::Down(_) => {
                drained.extend(
                    partition.target_replicas().filter(|it| survey.is_draining(*it) || survey.is_down(*it, id)),
                );
            }
            Blocker::LastCopy => {
                drained.extend(leaving.filter(|it| survey.is_draining(*it) || survey.must_keep(*it, id, partition)));
            }
            _ => {}
        }
    }

    pub(super) fn finish(mut self, outcome: &Outcome) -> Vec<Obstacle> {
        let survey = self.survey;
        let ids = self.ids;
        let mut obstacles = Vec::from_iter(survey.basis.purpose.restraint.clone());
        for ((reason, blocker), (partitions, partition_count)) in std::mem::take(&mut self.blocked) {
            let is_lasting = matches!(blocker, Blocker::Shortage(..) | Blocker::LastCopy);
            obstacles.push(Obstacle { reason, text: self.describe(blocker), partitions, partition_count, is_lasting });
        }
        if survey.basis.purpose.rebalance.is_some() {
            for (id, _) in survey.basis.conditions.iter().filter(|(_, it)| **it == Condition::Unreported) {
                let text = format!("the rebalance waits for a report from broker {id}; see `vltava doctor`");
                obstacles.push(Obstacle::general(Reason::Replicas, text, false));
            }
        }
        if outcome.is_partial {
            return obstacles;
        }
        let pinned = match survey.image.balancer.pinned.len() {
            count if count == 0 || survey.basis.purpose.rebalance.is_some() => String::new(),
            count => format!(", or run `vltava balancer unpin`: an operator has placed {count} partitions"),
        };
        for &(broker, disk) in &outcome.full_disks {
            let Some(report) = survey.reports.get(&ids[broker]) else { continue };
            let id = ids[broker];
            let path = &report.directories[disk].path;
            let limit = survey.basis.settings.max_disk_percent;
            let text = if report.directories[disk].replicas.iter().all(|replica| replica.size_bytes == 0) {
                format!("{path} on broker {id} is above {limit} %, and other files than its replicas fill it")
            } else {
                format!(
                    "{path} on broker {id} stays above {limit} %, because no other log directory can take its replicas; \
                 add disks or brokers, or lower retention{pinned}"
                )
            };
            obstacles.push(Obstacle::general(Reason::FullDisk, text, true));
        }
        if let Some((light, heavy)) = outcome.uneven {
            let text = format!(
                "broker {} keeps more bytes than broker {}, because of racks, disk space or the size of partitions; \
                 add partitions or disks{pinned}",
                ids[heavy], ids[light]
            );
            obstacles.push(Obstacle::general(Reason::Bytes, text, true));
        }
        obstacles
    }

    fn describe(&self, blocker: Blocker) -> String {
        match blocker {
            Blocker::NoLeader => "there is no leader to copy from; see `vltava doctor`".to_owned(),
            Blocker::Reassigning => "another reassignment is in progress; see `vltava reassign list`".to_owned(),
            Blocker::Down(id) => format!(
                "the replica on broker {id} is down; restart the broker, or drain it too with {}",
                drain_command(&self.drains[&blocker])
            ),
            Blocker::LastCopy => format!(
                "the replica that is gone may have records that the leader lacks; restart its broker, or give them up \
                 with {}",
                drain_command(&self.drains[&blocker])
            ),
            Blocker::Unreported => "no in-sync replica has reported its size; see `vltava doctor`".to_owned(),
            Blocker::Pinned => {
                "an operator's assignment outranks the leader racks; release it with `vltava balancer unpin`".to_owned()
            }
            Blocker::OutsideLeaderRacks => {
                "no replica is in a leader rack; name more racks, or add replicas".to_owned()
            }
            Blocker::Shortage(Shortage::Brokers, replicas) => {
                let active = self.survey.basis.conditions.values().filter(|it| **it == Condition::Active).count();
                let emptied = self.survey.basis.conditions.iter().find(|(_, it)| **it == Condition::Emptied);
                let reuse =
                    emptied.map(|(id, _)| format!(", or use an emptied one with `vltava brokers activate {id}`"));
                let reuse = reuse.unwrap_or_default();
                format!("each has {replicas} replicas, and only {active} brokers are active; add a broker{reuse}")
            }
            Blocker::Shortage(Shortage::Space, _) => "no suitable log directory has room; add disks or brokers, lower \
                                                      retention, or raise vltava.balancer.max.disk.percent"
                .to_owned(),
        }
    }
}

/// The warning of a preview. It also covers the partitions that cannot move yet, because the drain will not ask again.
pub(super) fn last_copies_given_up(survey: &Survey) -> Option<Obstacle> {
    let mut affected = survey.image.partitions().filter(|(id, partition)| survey.gives_up_last_copy(*id, partition));
    let named = Vec::from_iter(affected.by_ref().take(MAX_NAMED_PARTITIONS).map(|(id, _)| name(survey, id)));
    let others = match affected.count() {
        0 => String::new(),
        count => format!(" and {count} more"),
    };
    let warning = "the drain gives up any acknowledged records that only the drained replica has";
    let text = format!("{}{others}: {warning}", named.join(", "));
    (!named.is_empty()).then(|| Obstacle::general(Reason::Drain, text, false))
}

fn name(survey: &Survey, id: TopicPartition) -> String {
    format!("{}-{}", survey.image.topics[&id.topic_id].name, id.partition)
}

fn drain_command(brokers: &BTreeSet<BrokerId>) -> String {
    format!("`vltava brokers drain {}`", Vec::from_iter(brokers.iter().map(BrokerId::to_string)).join(" "))
}

impl Obstacle {
    /// One that concerns no particular partition.
    pub(crate) const fn general(reason: Reason, text: String, is_lasting: bool) -> Self {
        Self { reason, text, partitions: vec![], partition_count: 0, is_lasting }
    }
}
