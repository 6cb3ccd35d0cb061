//! Computes when each message arrives over a link with a round trip and a bandwidth.

use std::collections::VecDeque;
use std::time::Duration;

use turmoil::{Protocol, Segment};

use crate::network::LinkSpeed;

/// The Ethernet, IP and TCP headers of a segment.
const HEADER_BYTES: usize = 66;

/// One direction of a link. All connections share its queue.
///
/// Turmoil holds the messages and gives them no identity. In each step, the caller therefore passes all of them to
/// [`Transmission::has_arrived`] in the order of sending, and then calls [`Transmission::end_step`].
#[derive(Default)]
pub(super) struct Transmission {
    busy_until: Duration,
    /// The arrival time of each message in flight.
    arrivals: VecDeque<Duration>,
    next: usize,
}

impl Transmission {
    pub fn has_arrived(&mut self, message: &Protocol, speed: LinkSpeed, now: Duration) -> bool {
        if self.next == self.arrivals.len() {
            let (bytes, delay) = match message {
                Protocol::Tcp(Segment::Data(_, data)) => (data.len(), speed.round_trip / 2),
                // Turmoil answers a SYN without a message.
                Protocol::Tcp(Segment::Syn(_)) => (0, speed.round_trip),
                _ => (0, speed.round_trip / 2),
            };
            let bits = 8 * (HEADER_BYTES + bytes) as u64;
            self.busy_until = self.busy_until.max(now) + Duration::from_micros(bits / speed.mbit_per_second);
            self.arrivals.push_back(self.busy_until + delay);
        }
        let has_arrived = self.arrivals[self.next] <= now;
        if has_arrived {
            self.arrivals.remove(self.next);
        } else {
            self.next += 1;
        }
        has_arrived
    }

    /// Forgets the messages that a fault has dropped or delivered.
    pub fn end_step(&mut self) {
        self.arrivals.truncate(std::mem::take(&mut self.next));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_queue_for_the_bandwidth_and_then_take_half_a_round_trip() {
        let speed = LinkSpeed { round_trip: Duration::from_millis(300), mbit_per_second: 2 };
        let message = Protocol::Tcp(Segment::Data(0, vec![0; 25_000 - HEADER_BYTES].into()));
        let mut link = Transmission::default();
        let mut arrivals_ms = vec![];
        for now_ms in 0..1_000 {
            for _ in arrivals_ms.len()..3 {
                if link.has_arrived(&message, speed, Duration::from_millis(now_ms)) {
                    arrivals_ms.push(now_ms);
                }
            }
            link.end_step();
        }
        assert_eq!(arrivals_ms, [250, 350, 450]);
    }
}
