//! Makes the registries of several brokers take turns. Otherwise the leader's own would win every conditional append.
//!
//! The order is only for fairness. Safety comes from the condition on the log end.

use std::net::SocketAddr;
use std::time::Duration;

use tokio::time::Instant;

/// A writer that has not tried again for this long loses its place.
const RETRY_TIMEOUT: Duration = Duration::from_millis(500);

/// The waiting writers in order of arrival, each with the time of its last attempt.
#[derive(Default)]
pub(crate) struct WriterQueue(Vec<(SocketAddr, Instant)>);

impl WriterQueue {
    /// Records an attempt, and returns whether the writer is first in line.
    pub(crate) fn is_next(&mut self, writer: SocketAddr, now: Instant) -> bool {
        match self.0.iter_mut().find(|(other, _)| *other == writer) {
            Some((_, attempted)) => *attempted = now,
            None => self.0.push((writer, now)),
        }
        self.0.retain(|(_, attempted)| now < *attempted + RETRY_TIMEOUT);
        self.0[0].0 == writer
    }

    pub(crate) fn remove(&mut self, writer: SocketAddr) {
        self.0.retain(|(other, _)| *other != writer);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_waiting_writer_goes_next_unless_it_gives_up() {
        let [first, second] = [1, 2].map(|port| SocketAddr::from(([127, 0, 0, 1], port)));
        let mut queue = WriterQueue::default();
        let now = Instant::now();
        assert!(queue.is_next(first, now));
        assert!(!queue.is_next(second, now));
        queue.remove(first);
        assert!(!queue.is_next(first, now));
        assert!(queue.is_next(first, now + RETRY_TIMEOUT));
    }
}
