//! Deprecated aliases of renamed public items, so that released programs keep compiling.
//!
//! An enum is re-exported, although that gives no warning, because variants cannot be imported through a type alias.

#[deprecated(since = "0.1.2", note = "renamed to `PartitionContext`")]
pub type Surroundings = crate::partition::PartitionContext;

#[deprecated(since = "0.1.2", note = "renamed to `LeaderUpdateError`")]
pub use crate::partition::LeaderUpdateError as LeaderNewsError;

#[deprecated(since = "0.1.2", note = "renamed to `CorruptionResponse`")]
pub use crate::partition::CorruptionResponse as Damage;

#[deprecated(since = "0.1.2", note = "renamed to `FreeSpace`")]
pub type Room = crate::disk::FreeSpace;

#[deprecated(since = "0.1.2", note = "renamed to `corruption_response`")]
#[must_use]
pub fn on_damage(
    me: vltava_types::BrokerId,
    counted_on: impl IntoIterator<Item = vltava_types::BrokerId>,
) -> crate::partition::CorruptionResponse {
    crate::partition::corruption_response(me, counted_on)
}

impl crate::partition::PartitionContext {
    #[deprecated(since = "0.1.2", note = "renamed to `isolated`")]
    #[must_use]
    pub fn cut_off(&self) -> Option<std::sync::Arc<vltava_replication::IsolatedBroker>> {
        self.isolated()
    }
}

impl crate::partition::Partition {
    #[deprecated(since = "0.1.2", note = "renamed to `lag_info`")]
    pub fn standing(
        &self,
        offset: vltava_types::Offset,
        with_timestamp: bool,
    ) -> Result<vltava_peer::positions::LagInfo, vltava_types::ErrorCode> {
        self.lag_info(offset, with_timestamp)
    }
}

impl crate::disk::Disk {
    #[deprecated(since = "0.1.2", note = "renamed to `refresh_free_space`")]
    pub fn look(&self) {
        self.refresh_free_space();
    }
}

impl crate::replica_manager::ReplicaManager {
    #[deprecated(since = "0.1.2", note = "renamed to `isolated_for`")]
    #[must_use]
    pub fn cut_off_for(&self) -> Option<std::time::Duration> {
        self.isolated_for()
    }
}
