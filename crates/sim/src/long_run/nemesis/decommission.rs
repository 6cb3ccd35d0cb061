//! A broker leaves the cluster as `docs/operations.md` says, and another one joins under its id, while other faults go on.

use std::time::Duration;

use vltava_host::disk::SimDisk;
use vltava_types::BrokerId;

use super::World;
use crate::long_run::plan::AdminOp;

/// Replicas may be moved back meanwhile, and requests be lost.
const ASK_AGAIN: Duration = Duration::from_secs(3);

/// A broker on its way out.
pub(super) struct Decommission {
    broker: i32,
    next_drain: Duration,
    is_gone: bool,
}

impl Decommission {
    pub fn new(broker: i32) -> Self {
        Self { broker, next_drain: Duration::ZERO, is_gone: false }
    }

    /// Drains the broker until it holds nothing. Then it goes, as soon as it `may_go`.
    pub fn tick(&mut self, world: &mut World<'_>, may_go: bool) {
        let broker = self.broker;
        if self.is_gone {
            return;
        }
        if world.inspector.newest().partitions_hosted_by(BrokerId(broker)).next().is_some() {
            if self.next_drain <= world.now {
                self.next_drain = world.now + ASK_AGAIN;
                (world.request)(AdminOp::Drain { broker });
            }
        } else if may_go && world.cluster.is_up(broker) {
            self.is_gone = true;
            // A voter without its disk counts only after the others have taken it in: they have to be there for that.
            let is_replaced = world.is_whole();
            world.kill(broker);
            if is_replaced {
                world.cluster.disks(broker).iter().for_each(SimDisk::wipe);
            }
            let disks = if is_replaced { "new" } else { "the same" };
            world
                .ledger
                .note(world.now, format!("broker {broker} is drained and gone, and will join with {disks} disks"));
            (world.request)(AdminOp::Unregister { broker });
        }
    }

    pub fn end(self, world: &mut World<'_>) {
        if self.is_gone && !world.cluster.is_up(self.broker) {
            world.cluster.restart(self.broker);
        }
    }
}
