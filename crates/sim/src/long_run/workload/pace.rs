//! Paces the clients. They run at the planned rate just after a fault begins or ends and more slowly otherwise, so that
//! most of a run's events happen around faults.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::sync::Notify;
use vltava_host::random::Generator;

use super::now;

/// How long clients keep the planned rate after a fault begins or ends.
const BUSY_PERIOD: Duration = Duration::from_secs(4);

/// Pauses are this many times longer while the cluster is quiet.
const QUIET_FACTOR: u32 = 8;

/// Shared by all clients and the run that injects the faults.
#[derive(Clone, Default)]
pub struct Pace(Arc<Shared>);

#[derive(Default)]
struct Shared {
    quiet_from: Mutex<Duration>,
    wakeup: Notify,
}

impl Pace {
    /// Returns all clients to the planned rate, and wakes those in an extended pause.
    pub fn speed_up(&self, at: Duration) {
        *self.0.quiet_from.lock().expect("the lock is not poisoned") = at + BUSY_PERIOD;
        self.0.wakeup.notify_waiters();
    }

    fn is_quiet(&self) -> bool {
        *self.0.quiet_from.lock().expect("the lock is not poisoned") <= now()
    }

    /// Sleeps for a random time of up to twice `average`, and longer while the cluster is quiet.
    pub async fn pause(&self, random: &mut Generator, average: Duration) {
        let millis = 2 * average.as_millis() as u64;
        let pause = Duration::from_millis(1 + random.below(millis));
        tokio::time::sleep(pause).await;
        if self.is_quiet() {
            let _ = tokio::time::timeout(pause * (QUIET_FACTOR - 1), self.0.wakeup.notified()).await;
        }
    }
}
