//! The state machine that decides whether a replica may serve clients and count as online.
//!
//! Heartbeats read it for every partition, so it lives outside the partition lock, which is held over disk I/O.

use vltava_types::{LeaderEpoch, MetadataOffset, Offset};

/// The status of one replica. [`Status::after`] holds every transition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Status {
    pub integrity: Integrity,
    pub service: Service,
    /// False once the log is closed: its directory failed, or the partition was deleted.
    pub has_log: bool,
    /// The log was reset or recreated, and the leader may still count its former records. The replica stays offline
    /// until the leader accepts a new subscription.
    pub awaits_leader: bool,
    /// The compacted log may have missed tombstones, and is reset once a leader can refill it.
    pub is_stale: bool,
    /// On a follower: every replica has flushed the records below, according to the leader of this epoch.
    pub replicated_offset: Offset,
    /// Whether the partition is queued for the next timer tick.
    pub is_tick_scheduled: bool,
}

/// Whether the log can be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Integrity {
    Intact,
    /// Nothing is served. Metadata from `reported_at` on comes from a controller that knows of the corruption.
    Corrupt {
        reported_at: Option<MetadataOffset>,
    },
    /// The log is corrupt and no other replica has its records, so the readable batches are served.
    LastCopy {
        since_ms: i64,
    },
}

/// Whether the replica still acts in the leader epoch of its role. One that may have been replaced serves no client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Service {
    Active(LeaderEpoch),
    /// A newer leader epoch exists, or the log is closed.
    Deposed(LeaderEpoch),
    /// The disk hangs. The replica reports itself offline so that the controller elects another leader.
    SteppedDown,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Event {
    RoleChanged(LeaderEpoch),
    /// The controller rejected an ISR change because of a newer leader epoch.
    Deposed,
    /// The disk hung while the replica led in this epoch.
    DiskHung(LeaderEpoch),
    LogClosed,
    /// The log is corrupt, and another replica may have its records.
    Corrupted,
    /// The log of the only in-sync replica is corrupt.
    LastCopyCorrupted {
        now_ms: i64,
    },
    /// The controller learned of the corruption at this metadata offset.
    CorruptionReported(MetadataOffset),
    /// No other replica can replace the corrupt log.
    NoOtherCopy {
        now_ms: i64,
    },
    /// An empty log replaced a corrupt or missing one.
    Emptied,
    LeaderResponded,
    Stale(bool),
    Replicated(Offset),
    TickScheduled,
    Ticked,
}

impl Status {
    /// A replica whose log was just opened and that has no role yet.
    pub const OPENED: Self = Self {
        integrity: Integrity::Intact,
        service: Service::Active(LeaderEpoch::NONE),
        has_log: true,
        awaits_leader: false,
        is_stale: false,
        replicated_offset: Offset(0),
        is_tick_scheduled: false,
    };

    #[must_use]
    pub fn after(self, event: Event) -> Self {
        let next = Self { integrity: self.integrity.after(event), service: self.service.after(event), ..self };
        match event {
            // The new epoch may have replicas that the previous leader did not count.
            Event::RoleChanged(_) => Self { replicated_offset: Offset(0), ..next },
            Event::Replicated(replicated_offset) => Self { replicated_offset, ..next },
            Event::LogClosed => Self { has_log: false, ..next },
            Event::Emptied => Self { awaits_leader: true, ..next },
            Event::LeaderResponded => Self { awaits_leader: false, ..next },
            Event::Stale(is_stale) => Self { is_stale, ..next },
            Event::TickScheduled => Self { is_tick_scheduled: true, ..next },
            Event::Ticked => Self { is_tick_scheduled: false, ..next },
            _ => next,
        }
    }

    pub const fn is_corrupt(self) -> bool {
        matches!(self.integrity, Integrity::Corrupt { .. })
    }

    /// Whether the controller may elect the replica or count it as in sync.
    pub fn is_online(self) -> bool {
        self.has_log && !self.awaits_leader && !self.is_corrupt() && self.service != Service::SteppedDown
    }

    pub const fn is_serving(self) -> bool {
        matches!(self.service, Service::Active(_)) && !self.is_corrupt()
    }

    /// Whether a repair is due or in progress.
    pub fn needs_repair(self) -> bool {
        self.integrity != Integrity::Intact || self.awaits_leader
    }
}

impl Integrity {
    fn after(self, event: Event) -> Self {
        match (self, event) {
            (Self::Intact | Self::LastCopy { .. }, Event::Corrupted) => Self::Corrupt { reported_at: None },
            (Self::Intact, Event::LastCopyCorrupted { now_ms })
            | (Self::Corrupt { .. }, Event::NoOtherCopy { now_ms }) => Self::LastCopy { since_ms: now_ms },
            (Self::Corrupt { reported_at }, Event::CorruptionReported(offset)) => {
                Self::Corrupt { reported_at: Some(reported_at.map_or(offset, |earlier| earlier.min(offset))) }
            }
            (_, Event::Emptied) => Self::Intact,
            _ => self,
        }
    }
}

impl Service {
    fn after(self, event: Event) -> Self {
        match (self, event) {
            (_, Event::RoleChanged(epoch)) => Self::Active(epoch),
            (Self::Active(epoch), Event::Deposed | Event::LogClosed) => Self::Deposed(epoch),
            (Self::Active(epoch) | Self::Deposed(epoch), Event::DiskHung(hung)) if epoch == hung => Self::SteppedDown,
            _ => self,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Event::*;
    use super::*;

    fn after(events: &[Event]) -> Status {
        events.iter().copied().fold(Status::OPENED.after(RoleChanged(LeaderEpoch(3))), Status::after)
    }

    #[test]
    fn events_decide_whether_a_replica_is_online_and_serves() {
        let cases: &[(&[Event], bool, bool)] = &[
            (&[], true, true),
            (&[Deposed], true, false),
            (&[Deposed, RoleChanged(LeaderEpoch(4))], true, true),
            (&[DiskHung(LeaderEpoch(2))], true, true),
            (&[DiskHung(LeaderEpoch(3)), Deposed], false, false),
            (&[LogClosed], false, false),
            (&[Corrupted, RoleChanged(LeaderEpoch(4))], false, false),
            (&[Corrupted, LastCopyCorrupted { now_ms: 1 }], false, false),
            (&[Corrupted, NoOtherCopy { now_ms: 1 }], true, true),
            (&[LastCopyCorrupted { now_ms: 1 }, Corrupted], false, false),
            (&[Corrupted, Emptied], false, true),
            (&[Corrupted, Emptied, LeaderResponded], true, true),
        ];
        for &(events, is_online, is_serving) in cases {
            let status = after(events);
            assert_eq!((status.is_online(), status.is_serving()), (is_online, is_serving), "{events:?}");
        }
    }

    #[test]
    fn a_report_counts_only_for_the_corruption_that_preceded_it() {
        let reported = |offset| CorruptionReported(MetadataOffset(offset));
        let first = after(&[reported(1), Corrupted, reported(5), Corrupted, reported(9)]);
        assert_eq!(first.integrity, Integrity::Corrupt { reported_at: Some(MetadataOffset(5)) });
        assert_eq!(first.after(Emptied).after(Corrupted).integrity, Integrity::Corrupt { reported_at: None });
    }
}
