//! The state that all partitions of a broker share, including the broker's lease.
//!
//! The lease is the broker's own view of its session with the controller. After it ends, the controller may fence the
//! broker and elect other leaders, so its leaders need the promises of their followers (`authority`).

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use parking_lot::{Mutex, RwLock};
use tokio::sync::Notify;
use tokio::time::Instant;
use vltava_metadata::events::Coalescer;
use vltava_replication::{HeldPromises, IsolatedBroker};
use vltava_types::{BrokerId, Offset, TopicPartition, mutation};

use super::authority::GivenPromises;
use super::reports::Reports;
use super::{Partition, RemoteReader};
use crate::cluster_clock::ClusterClock;
use crate::follower_links::FollowerLinks;
use crate::isr::IsrProposals;
use crate::validator::Validator;

/// This long after its session has ended, a broker's clients have found any new leaders.
const REDIRECTION_MS: i64 = 10_000;

/// The state that all partitions of a broker share.
pub struct PartitionContext {
    pub node_id: BrokerId,
    /// The ISR changes that wait to be sent to the controller.
    pub isr_proposals: IsrProposals,
    pub(crate) clock: Arc<ClusterClock>,
    pub(super) validator: Validator,
    pub(crate) remote_reader: OnceLock<Weak<dyn RemoteReader>>,
    /// While it is not set, this may be a backup, whose image lists objects that have been deleted since.
    pub(crate) is_store_claimed: AtomicBool,
    /// The ordered offsets that the image lists as uploaded, but that the object store may lack. `None` stands for all.
    pub(crate) unconfirmed_uploads: Mutex<Option<BTreeMap<TopicPartition, Vec<Range<Offset>>>>>,
    /// Notified when a log start offset has changed and must be checkpointed.
    pub log_starts_moved: Notify,
    /// The followers that this broker's leaders have removed from their ISRs, until that is reported.
    pub(crate) removed_followers: Mutex<Coalescer>,
    /// The partitions that need the next timer tick ([`Partition::on_tick`]), each at most once.
    pub(super) scheduled: Mutex<Vec<Weak<Partition>>>,
    /// The controller has fenced this broker: other brokers lead its partitions, or are about to.
    pub is_fenced: AtomicBool,
    /// This broker is about to shut down, so its leaders acknowledge only committed records.
    pub(crate) is_stopping: AtomicBool,
    /// When the session with the controller expires, in milliseconds of [`PartitionContext::now_ms`]. Each request
    /// reads it, because a process that resumes after a pause handles requests before any timer task runs.
    pub lease_end_ms: AtomicI64,
    /// The results of the latest liveness probes, which run while this broker is isolated. See
    /// [`PartitionContext::isolated`].
    pub cut_off: Mutex<Option<Arc<IsolatedBroker>>>,
    pub(crate) held_promises: RwLock<HeldPromises>,
    pub(crate) given_promises: GivenPromises,
    /// The origin of [`PartitionContext::now_ms`].
    pub started: Instant,
    /// Notified when a replica or a disk goes offline or comes back, so that a heartbeat reports it soon.
    pub offline_changed: Arc<Notify>,
    pub(crate) reports: Reports,
    /// What the heartbeats of a controlled shutdown report.
    pub(crate) successors: Mutex<Vec<(TopicPartition, BrokerId)>>,
    /// This broker's ISR changes that the controller accepted.
    pub isr_shrinks: AtomicU64,
    pub isr_expansions: AtomicU64,
    pub(crate) follower_links: FollowerLinks,
}

impl PartitionContext {
    #[must_use]
    pub fn new(node_id: BrokerId) -> Arc<Self> {
        Arc::new(Self {
            node_id,
            isr_proposals: IsrProposals::default(),
            clock: Arc::new(ClusterClock::new()),
            validator: Validator::default(),
            remote_reader: OnceLock::new(),
            is_store_claimed: AtomicBool::new(false),
            unconfirmed_uploads: Mutex::default(),
            log_starts_moved: Notify::new(),
            removed_followers: Mutex::default(),
            scheduled: Mutex::default(),
            is_fenced: AtomicBool::new(false),
            is_stopping: AtomicBool::new(false),
            lease_end_ms: AtomicI64::new(i64::MAX),
            cut_off: Mutex::default(),
            held_promises: RwLock::default(),
            given_promises: GivenPromises::default(),
            started: Instant::now(),
            offline_changed: Arc::default(),
            reports: Reports::default(),
            successors: Mutex::default(),
            isr_shrinks: AtomicU64::new(0),
            isr_expansions: AtomicU64::new(0),
            follower_links: FollowerLinks::default(),
        })
    }

    /// Milliseconds on a monotonic clock.
    #[must_use]
    pub fn now_ms(&self) -> i64 {
        i64::try_from(self.started.elapsed().as_millis()).unwrap_or(i64::MAX)
    }

    /// Takes the partitions that need a timer tick. One that still needs ticks afterwards schedules itself again.
    pub(crate) fn take_scheduled(&self) -> Vec<Arc<Partition>> {
        let scheduled = std::mem::take(&mut *self.scheduled.lock());
        scheduled.iter().filter_map(Weak::upgrade).collect()
    }

    /// Whether this broker is unfenced and its lease is valid, so that no other broker can have been elected in its
    /// place.
    #[must_use]
    pub fn is_serving(&self) -> bool {
        mutation::is_off("leader-lease")
            || !self.is_fenced.load(Ordering::Acquire) && self.lease_remaining() > Duration::ZERO
    }

    /// How long the session with the controller lasts if it is not extended.
    #[must_use]
    pub fn lease_remaining(&self) -> Duration {
        let remaining_ms = self.lease_end_ms.load(Ordering::Acquire).saturating_sub(self.now_ms());
        Duration::from_millis(u64::try_from(remaining_ms).unwrap_or(0))
    }

    /// What this broker knows about the other nodes, if it is isolated: its session has expired, and the controller has
    /// not told it that it is fenced.
    #[must_use]
    pub fn isolated(&self) -> Option<Arc<IsolatedBroker>> {
        if self.is_fenced.load(Ordering::Acquire) || self.lease_remaining() > Duration::ZERO {
            return None;
        }
        self.cut_off.lock().clone()
    }

    /// Whether the controller, or another broker since the session expired, has said that this broker is fenced.
    pub(crate) fn is_known_fenced(&self) -> bool {
        self.is_fenced.load(Ordering::Acquire)
            || self.lease_remaining().is_zero() && self.held_promises.read().is_fenced()
    }

    /// Whether the session has expired and the other nodes may have a quorum, which could elect another leader.
    pub(crate) fn may_miss_elections(&self) -> bool {
        self.isolated().is_some_and(|probed| !probed.precludes_other_quorum(self.now_ms()))
    }

    /// Whether the session has expired and too many voters are dead for a quorum without this broker.
    pub(crate) fn is_quorum_down(&self) -> bool {
        self.isolated().is_some_and(|probed| probed.precludes_other_quorum(self.now_ms()))
    }

    /// Whether this broker is neither known to be fenced nor cut off from all others.
    pub(crate) fn serves_without_session(&self) -> bool {
        let has_contact = self.held_promises.read().has_contact(self.now_ms());
        !self.is_known_fenced() && (has_contact || self.is_quorum_down())
    }

    /// Whether clients should ask other brokers, because this one is fenced or cut off.
    pub(crate) fn may_be_replaced(&self) -> bool {
        self.is_known_fenced() || self.may_miss_elections() && !self.serves_without_session()
    }

    /// Whether this broker has been without a session for so long that it may be the only one left. Unless it knows that
    /// it is fenced, new consumers may then read its committed records.
    pub(crate) fn may_be_last_survivor(&self) -> bool {
        let expired_for_ms = self.now_ms().saturating_sub(self.lease_end_ms.load(Ordering::Acquire));
        expired_for_ms >= REDIRECTION_MS && !self.is_known_fenced()
    }

    /// Extends the lease until `end`.
    pub fn extend_lease(&self, end: Instant) {
        let end_ms = end.saturating_duration_since(self.started).as_millis();
        self.lease_end_ms.store(i64::try_from(end_ms).unwrap_or(i64::MAX), Ordering::Release);
    }
}
