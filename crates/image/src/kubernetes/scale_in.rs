//! Decides whether a cluster can do without its highest ordinals.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{bail, ensure};
use vltava_admin::failures::brokers;
use vltava_admin::moves::{Assignment, name};

/// A cluster, compared with the size that its StatefulSet is to have.
pub struct ScaleIn {
    pub assignment: Assignment,
    /// The registered brokers of the StatefulSet that keep their pods.
    pub staying: BTreeSet<i32>,
    /// Those that lose them.
    pub leaving: BTreeSet<i32>,
    pub voters: BTreeSet<i32>,
    /// Empty in a cluster without a balancer.
    pub draining: BTreeSet<i32>,
    pub is_balancer_paused: bool,
}

impl ScaleIn {
    /// `settings` are the broker settings whose value is a number of brokers.
    pub fn check(&self, settings: &BTreeMap<String, usize>) -> anyhow::Result<()> {
        if let Some(id) = self.leaving.intersection(&self.voters).next() {
            bail!(
                "broker {id} votes in the metadata quorum; give its place to a lower ordinal with \
                 `vltava kafka-metadata-quorum` first"
            );
        }
        let left = self.assignment.brokers.len() - self.leaving.len();
        let factors = self.assignment.hosted.iter().map(|(partition, hosted)| (hosted.destination().len(), partition));
        if let Some((factor, partition)) = factors.max().filter(|(factor, _)| *factor > left) {
            bail!(
                "{} has {factor} replicas, and the cluster would have {left} brokers; keep {factor} brokers, or lower \
                 the topic's replication factor",
                name(partition)
            );
        }
        if let Some((setting, needed)) = settings.iter().find(|(_, needed)| **needed > left) {
            bail!("{setting} is {needed}, and the cluster would have {left} brokers; lower that setting first");
        }
        let occupied = self.occupied();
        // A drain gives up the records that only a stopped broker has, which is for an operator to decide.
        let is_down = |id: &&i32| !self.assignment.is_live(**id) && !self.draining.contains(id);
        if let Some(id) = occupied.iter().find(is_down) {
            bail!("broker {id} is down and has replicas; start it, or run `vltava brokers drain {id}` if it is lost");
        }
        ensure!(
            occupied.is_empty() || !self.is_balancer_paused,
            "the balancer is paused, so it cannot drain {}; run `vltava balancer resume`",
            brokers(&occupied)
        );
        Ok(())
    }

    /// The leaving brokers that have replicas.
    pub fn occupied(&self) -> BTreeSet<i32> {
        let hosts = self.assignment.hosted.values().flat_map(|hosted| &hosted.replicas);
        hosts.copied().filter(|id| self.leaving.contains(id)).collect()
    }

    /// The leaving brokers that are not fenced.
    pub fn running(&self) -> BTreeSet<i32> {
        self.leaving.iter().copied().filter(|id| self.assignment.is_live(*id)).collect()
    }

    /// The brokers that an unfinished scale-in to a smaller size has left draining. Those are the highest of the staying
    /// ordinals, so an operator's drain of a broker below them continues.
    pub fn abandoned(&self) -> BTreeSet<i32> {
        let is_abandoned = |id: &i32| self.draining.contains(id) && !self.voters.contains(id);
        self.staying.iter().rev().copied().take_while(is_abandoned).collect()
    }
}
