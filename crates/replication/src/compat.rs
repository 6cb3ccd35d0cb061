//! Deprecated aliases of renamed public items, so that released programs keep compiling.
//!
//! An enum is re-exported, although that gives no warning, because variants cannot be imported through a type alias.

use vltava_types::{BrokerId, LeaderEpoch, Offset};

use crate::{
    DiscardPolicy, EpochCache, FollowerAction, FollowerState, IsolatedBroker, LeaderState, LivenessProbe, LogOffsets,
    MAX_PROBE_AGE_MS, SequenceGapTracker,
};

#[deprecated(since = "0.1.2", note = "renamed to `IsolatedBroker`")]
pub type CutOff = IsolatedBroker;

#[deprecated(since = "0.1.2", note = "renamed to `Liveness`")]
pub use crate::Liveness as Sign;

#[deprecated(since = "0.1.2", note = "renamed to `LivenessProbe`")]
pub type Sighting = LivenessProbe;

#[deprecated(since = "0.1.2", note = "renamed to `MAX_PROBE_AGE_MS`")]
pub const MAX_SIGHTING_AGE_MS: i64 = MAX_PROBE_AGE_MS;

#[deprecated(since = "0.1.2", note = "renamed to `SequenceGapTracker`")]
pub type Resumption = SequenceGapTracker;

impl DiscardPolicy {
    #[deprecated(since = "0.1.5", note = "renamed to `deletion_to_repeat`")]
    #[must_use]
    pub fn forgotten_deletion(&self, offsets: LogOffsets, epochs: &EpochCache) -> Option<Offset> {
        self.deletion_to_repeat(offsets, epochs)
    }
}

impl LeaderState {
    #[deprecated(since = "0.1.2", note = "renamed to `is_idle`")]
    #[must_use]
    pub fn is_at_rest(&self) -> bool {
        self.is_idle()
    }

    #[deprecated(since = "0.1.2", note = "renamed to `on_unsubscribed`")]
    pub fn on_left(&mut self, follower: BrokerId) {
        self.on_unsubscribed(follower);
    }
}

impl FollowerState {
    #[deprecated(since = "0.1.2", note = "renamed to `truncation_for_older_epoch`")]
    #[must_use]
    pub fn cut_before(&self, epoch: LeaderEpoch, epochs: &EpochCache) -> Option<FollowerAction> {
        self.truncation_for_older_epoch(epoch, epochs)
    }

    #[deprecated(since = "0.1.2", note = "renamed to `on_reset`")]
    pub fn on_restarted(&mut self, log_start_offset: Offset) {
        self.on_reset(log_start_offset);
    }
}
