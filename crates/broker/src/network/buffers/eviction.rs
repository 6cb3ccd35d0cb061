//! Chooses the connections to close when their buffers exceed the limit. Pure.

use std::cmp::Reverse;
use std::time::Duration;

use crate::api::request::memory::READ_TIMEOUT;

/// Closing a connection with less would gain nothing. It may only have a request queued behind a long poll.
const MIN_BYTES: usize = 16 << 10;

/// In a crowd, socket buffers absorb less than this, so the client has really been sending or reading.
const ACTIVE_BYTES: usize = 1 << 20;

/// One connection's buffers.
#[derive(Clone, Copy, Default)]
pub(super) struct Holder {
    pub bytes: usize,
    /// The part of `bytes` that is unwritten responses.
    pub responses: usize,
    /// Bytes read and written so far.
    pub transferred: usize,
    /// The time since it last transferred a byte.
    pub stalled_for: Duration,
}

impl Holder {
    /// The highest is closed first. An active connection may stall for longer than others: in a burst nobody has stalled
    /// for long yet, and it has the largest buffers.
    fn rank(&self) -> (Duration, usize) {
        let penalty = if self.transferred < ACTIVE_BYTES { READ_TIMEOUT } else { Duration::ZERO };
        (self.stalled_for + penalty, self.bytes)
    }
}

/// The indexes of the holders to close: the longest stalled, until the rest is within `limit`. While the memory for fetched
/// records is exhausted, also all that have stopped reading a response.
pub(super) fn choose(holders: &[Holder], limit: usize, are_records_exhausted: bool) -> Vec<usize> {
    let mut total: usize = holders.iter().map(|holder| holder.bytes).sum();
    let mut victims: Vec<usize> = (0..holders.len()).filter(|index| holders[*index].bytes > MIN_BYTES).collect();
    victims.sort_by_key(|index| Reverse(holders[*index].rank()));
    victims.retain(|index| {
        let Holder { bytes, responses, stalled_for, .. } = holders[*index];
        let is_victim =
            total > limit || (are_records_exhausted && responses > MIN_BYTES && stalled_for >= READ_TIMEOUT);
        total -= if is_victim { bytes } else { 0 };
        is_victim
    });
    victims
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_stalled_holders_go_first_and_only_when_memory_is_short() {
        let holders =
            [(500, 400, 0), (100, 50, 6), (1, 0, 99), (100, 0, 9)].map(|(bytes, responses, seconds)| Holder {
                bytes: bytes << 10,
                responses: responses << 10,
                transferred: 0,
                stalled_for: Duration::from_secs(seconds),
            });
        assert!(choose(&holders, 701 << 10, false).is_empty());
        assert_eq!(choose(&holders, 700 << 10, false), [3]);
        assert_eq!(choose(&holders, 600 << 10, false), [3, 1]);
        assert_eq!(choose(&holders, 701 << 10, true), [1]);
    }

    #[test]
    fn an_active_connection_outlasts_a_burst_of_new_ones_unless_it_stalls() {
        let new = Holder { bytes: 100 << 10, ..Holder::default() };
        let active = Holder { bytes: 900 << 10, transferred: ACTIVE_BYTES, stalled_for: READ_TIMEOUT / 2, ..new };
        assert_eq!(choose(&[active, new, new], 900 << 10, false), [1, 2]);
        assert_eq!(choose(&[active, new], 800 << 10, false), [1, 0]);
        let stalled = Holder { stalled_for: READ_TIMEOUT, ..active };
        assert_eq!(choose(&[stalled, new], 900 << 10, false), [0]);
        assert_eq!(choose(&[stalled, Holder { stalled_for: READ_TIMEOUT / 2, ..new }], 900 << 10, false), [1]);
    }
}
