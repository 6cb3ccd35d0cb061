//! What happens to unacknowledged records when the last producer handle is dropped, or the runtime shuts down.

use std::sync::Arc;

use vltava_host::task;

use super::Sender;
use crate::{ClientError, ProduceError};

impl Sender {
    /// Gives every record an outcome, which `delivery.timeout.ms` bounds.
    pub(super) async fn finish(mut self) {
        let shared = Arc::clone(&self.shared);
        if self.begin_shutdown() {
            self.run_until(shared.flush()).await;
        } else {
            let completed = shared.pending.lock().accumulator.abort(&ProduceError::Closed);
            shared.report(completed);
        }
    }

    /// Rejects further records. Returns whether some must still be delivered.
    fn begin_shutdown(&self) -> bool {
        let mut pending = self.shared.pending.lock();
        pending.is_closed = true;
        pending.losses.get_or_insert_default();
        !pending.discards_on_drop && !pending.generations.unfinished.is_empty()
    }

    /// Blocks until a sender on a new runtime has finished. The connections belong to the old runtime, so the requests
    /// in flight are repeated, as after any disconnection.
    fn finish_on_new_runtime(&mut self) {
        self.in_flight.clear();
        while let Some((_, request)) = self.produce_requests.pop_first() {
            self.on_produced(request, Err(ClientError::Closed));
        }
        self.shared.network.disconnect_all();
        let shared = Arc::clone(&self.shared);
        let (report, finished) = std::sync::mpsc::sync_channel(1);
        let finish = async move {
            Self::new(shared).finish().await;
            let _ = report.send(());
        };
        if let Ok(_runtime) = task::spawn_isolated("producer-drop", 1, finish) {
            let _ = finished.recv();
        }
    }

    /// The records of a transaction are not lost: they were never committed.
    fn warn_of_losses(&self) {
        let mut pending = self.shared.pending.lock();
        let losses = pending.losses.take().unwrap_or_default();
        let count = losses.count + pending.generations.unfinished.values().sum::<usize>();
        drop(pending);
        if count > 0 && self.shared.transactional.is_none() {
            let cause = losses.first_cause.unwrap_or(ProduceError::Closed);
            crate::warning::warn(format_args!(
                "a producer was dropped without flush() or close(); unacknowledged records that may be lost: {count} \
                 ({cause})"
            ));
        }
    }
}

/// A runtime that shuts down, as at the end of `main`, drops the sender before it has finished.
impl Drop for Sender {
    fn drop(&mut self) {
        // A panic may have come from a callback, whose record never ends. In the simulator, this drop is a crash.
        if self.begin_shutdown() && !std::thread::panicking() && !cfg!(vltava_sim) {
            self.finish_on_new_runtime();
        }
        self.warn_of_losses();
    }
}
