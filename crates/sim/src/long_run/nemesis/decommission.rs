//! Decommissions a broker as `docs/operate/operations.md` describes, and lets a new one join under its id. Other faults
//! continue meanwhile.

use vltava_host::disk::SimDisk;
use vltava_types::BrokerId;

use super::World;
use super::broker_states::DRAINING;
use crate::long_run::plan::AdminOp;

/// A decommission in progress.
pub(super) struct Decommission {
    broker: i32,
    is_stopped: bool,
}

impl Decommission {
    pub fn new(broker: i32) -> Self {
        Self { broker, is_stopped: false }
    }

    /// The broker, while it is to be drained.
    pub fn draining(&self) -> Option<i32> {
        (!self.is_stopped).then_some(self.broker)
    }

    /// Stops and unregisters the broker once it is drained and `may_stop` is true.
    pub fn tick(&mut self, world: &mut World<'_>, may_stop: bool) {
        let broker = self.broker;
        let image = world.invariants.newest();
        let id = BrokerId(broker);
        let is_drained = image.balancer.brokers.get(&id) == Some(&DRAINING) && image.replica_count(id) == 0;
        if !self.is_stopped && is_drained && may_stop && world.cluster.is_up(broker) {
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
