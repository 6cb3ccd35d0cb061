//! Decommissions a broker as `docs/operate/operations.md` describes, and lets a new one join under its id. Other faults
//! continue meanwhile.

use std::time::Duration;

use vltava_host::disk::SimDisk;
use vltava_types::BrokerId;

use super::World;
use crate::long_run::plan::AdminOp;

/// Draining is repeated, because requests may be lost and other reassignments may move replicas back.
const RETRY_INTERVAL: Duration = Duration::from_secs(3);

/// A decommission in progress.
pub(super) struct Decommission {
    broker: i32,
    next_drain: Duration,
    is_stopped: bool,
}

impl Decommission {
    pub fn new(broker: i32) -> Self {
        Self { broker, next_drain: Duration::ZERO, is_stopped: false }
    }

    /// Drains the broker until it hosts no replica. Then stops and unregisters it, as soon as `may_stop` is true.
    pub fn tick(&mut self, world: &mut World<'_>, may_stop: bool) {
        let broker = self.broker;
        if self.is_stopped {
            return;
        }
        if world.invariants.newest().partitions_hosted_by(BrokerId(broker)).next().is_some() {
            if self.next_drain <= world.now {
                self.next_drain = world.now + RETRY_INTERVAL;
                (world.request)(AdminOp::Drain { broker });
            }
        } else if may_stop && world.cluster.is_up(broker) {
            self.is_stopped = true;
            // A voter with a wiped disk counts only after the other voters readmit it, so all of them must be up.
            let is_replaced = world.is_fully_replicated();
            world.kill(broker);
            if is_replaced {
                world.cluster.disks(broker).iter().for_each(SimDisk::wipe);
            }
            let disks = if is_replaced { "new" } else { "the same" };
            world
                .history
                .note(world.now, format!("broker {broker} was decommissioned and will join with {disks} disks"));
            (world.request)(AdminOp::Unregister { broker });
        }
    }

    pub fn end(self, world: &mut World<'_>) {
        if self.is_stopped && !world.cluster.is_up(self.broker) {
            world.cluster.restart(self.broker);
        }
    }
}
