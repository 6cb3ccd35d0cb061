//! Injects the faults that a scenario asks for. Those of the brokers and those of the store overlap.

use std::time::Duration;

use vltava_host::disk::Faults;
use vltava_sim::{Cluster, InFlight};

use crate::tiering::{BROKERS, SECOND, World, below, bucket, one_of, up_to};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    Kill,
    /// In the middle of a change to the disk.
    PowerLoss,
    TotalPowerLoss,
    Isolation,
    Pause,
    Wipe,
}

#[derive(Default)]
pub struct Nemesis {
    active: Option<(Fault, i32)>,
    /// A wiped broker is not in sync yet, so another failure could exceed what replication promises.
    is_recovering: bool,
    next_broker_change: Duration,
    next_store_change: Duration,
}

impl Nemesis {
    pub fn tick(&mut self, cluster: &mut Cluster, world: &World) {
        let now = cluster.elapsed();
        world.bucket.lock().land_late_writes(now);
        if let Some(broker) = world.isolated.take() {
            cluster.isolate(broker);
        }
        if let Some(backup) = world.backup.take() {
            backup.restore(cluster, world);
        }
        if world.has_store_faults.get() && self.next_store_change <= now {
            self.next_store_change = now + up_to(5 * SECOND);
            let faulty = BROKERS.into_iter().filter(|_| below(5) < 2);
            world.bucket.lock().faults = faulty.map(|broker| (broker, one_of(&bucket::Fault::ALL))).collect();
            world.count("store faults", world.bucket.lock().faults.len());
        }
        for broker in BROKERS {
            let stays_down = world.down.borrow().contains(&broker);
            if cluster.is_up(broker) && (stays_down || cluster.is_without_power(broker)) {
                cluster.crash(broker);
            } else if !cluster.is_up(broker) && !stays_down && self.active.is_none() {
                cluster.restart(broker);
            }
        }
        if self.next_broker_change <= now {
            self.next_broker_change = now + SECOND / 2 + up_to(6 * SECOND);
            match self.active.take() {
                Some((Fault::Isolation, broker)) => cluster.heal(broker, InFlight::Delivered),
                Some((Fault::Pause, broker)) => cluster.resume(broker),
                Some((Fault::PowerLoss, broker)) => cluster.disk(broker, 0).set_faults(Faults::default()),
                None if world.has_broker_faults.get() => self.begin(cluster, world),
                Some(_) | None => {}
            }
        }
    }

    fn begin(&mut self, cluster: &mut Cluster, world: &World) {
        use Fault::{Isolation, Kill, Pause, PowerLoss, TotalPowerLoss, Wipe};
        let is_ready = |broker| cluster.view(broker).is_some_and(|view| view.readiness().is_ok());
        let is_replicated = BROKERS.into_iter().all(is_ready)
            && world.image().partitions().all(|(_, partition)| partition.isr.len() == partition.replicas.len());
        let fault = match (is_replicated, self.is_recovering) {
            (true, _) => one_of(&[Kill, PowerLoss, TotalPowerLoss, Isolation, Pause, Wipe, Wipe]),
            (false, false) => one_of(&[Kill, PowerLoss, Isolation, Pause]),
            (false, true) => return,
        };
        let broker = one_of(&BROKERS);
        tracing::info!(?fault, broker, at = ?cluster.elapsed(), "injecting a fault");
        world.count(&format!("{fault:?}"), 1);
        (self.active, self.is_recovering) = (Some((fault, broker)), fault == Wipe);
        match fault {
            Kill => cluster.kill(broker),
            PowerLoss => cluster.fail_power_at(broker, 0, 1 + below(60)),
            TotalPowerLoss => BROKERS.into_iter().for_each(|broker| cluster.crash(broker)),
            Isolation => cluster.isolate(broker),
            Pause => cluster.pause(broker),
            Wipe => {
                cluster.crash(broker);
                cluster.disk(broker, 0).wipe();
            }
        }
    }
}
