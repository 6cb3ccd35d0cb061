//! Reads the balancer's answers.

use std::collections::BTreeSet;
use std::fmt;

use vltava_metadata::balancer::Condition;

use super::messages::{Broker, Obstacle, Status};
use crate::moves::check_known;

pub const PAUSED: &str = "the balancer is paused, and starts no move; run `vltava balancer resume`";

pub(super) const DRAINING: &str = Condition::Draining.name();
pub(super) const MAINTENANCE: &str = Condition::Maintenance.name();

impl Status {
    #[must_use]
    pub fn broker(&self, id: i32) -> Option<&Broker> {
        self.brokers.iter().find(|broker| broker.id == id)
    }

    /// Fails unless each broker is registered or has a replica. The controller would name only the first that is not.
    pub(super) fn check_known(&self, ids: &BTreeSet<i32>) -> anyhow::Result<()> {
        check_known(ids, |id| self.broker(id).is_some())
    }
}

impl Obstacle {
    /// The first partitions, and the number of the others.
    pub(super) fn names(&self) -> String {
        match self.partition_count.saturating_sub(self.partitions.len() as u64) {
            0 => self.partitions.join(", "),
            more => format!("{} and {more} more", self.partitions.join(", ")),
        }
    }
}

impl fmt::Display for Obstacle {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.partition_count > 0 {
            write!(formatter, "cannot move {}: ", self.names())?;
        }
        formatter.write_str(&self.text)
    }
}
