//! Accounts for every job, from the workers' reports and the dead letters.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};

/// Jobs are numbered from 0.
pub type Job = u32;

/// The job that no worker can do.
pub const POISON: Job = 13;

/// A line of a worker's output.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub enum Event {
    Done(Job),
    Failed(Job),
    /// The broker has confirmed the acknowledgement.
    Accepted(Job),
    /// The worker waits to be killed.
    Halted(Job),
}

/// How often each job was done and accepted.
#[derive(Default)]
pub struct Ledger {
    done: BTreeMap<Job, usize>,
    accepted: BTreeMap<Job, usize>,
    failed_attempts: usize,
}

pub struct Audit {
    facts: [(&'static str, usize); 5],
    /// Each must be 0.
    faults: [(&'static str, usize); 4],
}

impl Ledger {
    pub fn add(&mut self, event: Event) {
        match event {
            Event::Done(job) => *self.done.entry(job).or_default() += 1,
            Event::Accepted(job) => *self.accepted.entry(job).or_default() += 1,
            Event::Failed(_) | Event::Halted(_) => self.failed_attempts += 1,
        }
    }

    pub fn accepted_count(&self) -> usize {
        self.accepted.len()
    }

    /// A job may be done twice, if its acknowledgement was not confirmed.
    pub fn audit(&self, submitted: Job, dead: &BTreeSet<Job>) -> Audit {
        let repeated = |counts: &BTreeMap<Job, usize>| counts.values().filter(|count| **count > 1).count();
        let lost = (0..submitted).filter(|job| !self.done.contains_key(job) && !dead.contains(job));
        Audit {
            facts: [
                ("submitted", submitted as usize),
                ("done", self.done.len()),
                ("dead letters", dead.len()),
                ("failed attempts", self.failed_attempts),
                ("done again", repeated(&self.done)),
            ],
            faults: [
                ("lost", lost.count()),
                ("accepted twice", repeated(&self.accepted)),
                ("accepted and dead", dead.iter().filter(|job| self.accepted.contains_key(job)).count()),
                ("never submitted", self.done.range(submitted..).count() + dead.range(submitted..).count()),
            ],
        }
    }
}

impl Audit {
    pub fn is_complete(&self) -> bool {
        self.faults.iter().all(|(_, count)| *count == 0)
    }
}

impl fmt::Display for Audit {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.facts
            .iter()
            .chain(&self.faults)
            .try_for_each(|(name, count)| writeln!(formatter, "  {name:<20}{count:>8}"))
    }
}

#[cfg(test)]
mod tests {
    use super::Event::{Accepted, Done};
    use super::*;

    /// Audits two jobs.
    fn check(events: &[Event], dead: &[Job], expected: &str) {
        let mut ledger = Ledger::default();
        events.iter().for_each(|event| ledger.add(*event));
        let audit = ledger.audit(2, &dead.iter().copied().collect());
        let faults: String = audit.faults.iter().filter(|(_, count)| *count > 0).map(|(name, _)| *name).collect();
        assert_eq!((faults.as_str(), audit.is_complete()), (expected, expected.is_empty()));
    }

    #[test]
    fn each_fault_fails_the_audit() {
        check(&[Done(0), Done(0), Accepted(0)], &[1], "");
        check(&[Accepted(0)], &[1], "lost");
        check(&[Done(0), Accepted(0), Accepted(0)], &[1], "accepted twice");
        check(&[Done(0), Accepted(0)], &[0, 1], "accepted and dead");
        check(&[Done(0), Done(2)], &[1], "never submitted");
    }
}
