//! Tells a follower that is cut off from one that is only slow.
//!
//! A late acknowledgement proves nothing: the link may be narrow, or every disk busy. A leader therefore probes the
//! follower, and any frame of any of its streams outweighs a failed probe.

/// How long a probe may take. It covers a connection with TLS and SASL at 300 ms a round trip.
pub const FOLLOWER_PROBE_TIMEOUT_MS: i64 = 2_500;

const PROBE_INTERVAL_MS: i64 = 1_000;

/// A probe that ends this long after its timeout shows that the leader itself did not run.
const MAX_OVERRUN_MS: i64 = 500;

/// How long a follower has to open a new stream.
const RECONNECT_MS: i64 = 2_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Reachability {
    Reachable,
    /// The follower opens no replica stream, as behind a firewall that blocks one direction.
    Disconnected,
    Unreachable,
}

/// What a broker has learned about a follower since writes began to wait for it. Times are monotonic milliseconds.
#[derive(Clone, Copy, Debug)]
pub struct SuspectFollower {
    /// The last frame or answer to a probe.
    heard_ms: i64,
    had_stream_ms: i64,
    probed_ms: i64,
    is_probing: bool,
    has_failed_probe: bool,
}

impl SuspectFollower {
    #[must_use]
    pub const fn new(now_ms: i64) -> Self {
        let probed_ms = now_ms - PROBE_INTERVAL_MS;
        Self { heard_ms: now_ms, had_stream_ms: now_ms, probed_ms, is_probing: false, has_failed_probe: false }
    }

    /// Returns whether to start a probe.
    pub const fn on_tick(&mut self, has_stream: bool, now_ms: i64) -> bool {
        if has_stream {
            self.had_stream_ms = now_ms;
        }
        let is_due = !self.is_probing && now_ms - self.probed_ms >= PROBE_INTERVAL_MS;
        if is_due {
            (self.is_probing, self.probed_ms) = (true, now_ms);
        }
        is_due
    }

    pub const fn on_heard(&mut self, now_ms: i64) {
        (self.heard_ms, self.has_failed_probe) = (now_ms, false);
    }

    pub const fn on_probed(&mut self, has_answered: bool, now_ms: i64) {
        self.is_probing = false;
        if has_answered {
            self.on_heard(now_ms);
        } else if now_ms - self.probed_ms <= FOLLOWER_PROBE_TIMEOUT_MS + MAX_OVERRUN_MS {
            self.has_failed_probe = true;
        }
    }

    #[must_use]
    pub const fn reachability(&self, now_ms: i64) -> Reachability {
        if self.has_failed_probe && now_ms - self.heard_ms >= FOLLOWER_PROBE_TIMEOUT_MS {
            Reachability::Unreachable
        } else if now_ms - self.had_stream_ms >= RECONNECT_MS {
            Reachability::Disconnected
        } else {
            Reachability::Reachable
        }
    }
}
