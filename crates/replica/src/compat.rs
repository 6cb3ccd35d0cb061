//! Deprecated aliases of renamed public items, so that released programs keep compiling.
//!
//! An enum is re-exported, although that gives no warning, because variants cannot be imported through a type alias.

use vltava_types::ErrorCode;

use crate::partition::{FetchResult, ReadMode, ReadRequest, ReadResult};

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
    ) -> Result<vltava_peer::positions::LagInfo, ErrorCode> {
        self.lag_info(offset, with_timestamp)
    }

    #[deprecated(since = "0.1.6", note = "use `read_records` with `ReadMode::ColdCopy`")]
    pub fn read(&self, request: &ReadRequest) -> Result<ReadResult, ErrorCode> {
        Ok(self.read_records(request, ReadMode::ColdCopy)?.read)
    }

    #[deprecated(since = "0.1.6", note = "use `read_records` with `ReadMode::ColdCopy`")]
    pub fn fetch(&self, request: &ReadRequest) -> Result<FetchResult, ErrorCode> {
        self.read_records(request, ReadMode::ColdCopy)
    }

    #[deprecated(since = "0.1.6", note = "use `read_records` with `ReadMode::Cold`")]
    pub fn fetch_cold(&self, request: &ReadRequest) -> Result<FetchResult, ErrorCode> {
        self.read_records(request, ReadMode::Cold)
    }

    #[deprecated(since = "0.1.6", note = "use `read_records` with `ReadMode::Warm`")]
    pub fn fetch_warm(&self, request: &ReadRequest) -> Result<Option<FetchResult>, ErrorCode> {
        Ok(Some(self.read_records(request, ReadMode::Warm)?).filter(|fetched| !fetched.is_cold))
    }

    #[deprecated(since = "0.1.6", note = "use `read_records` with `ReadMode::Warm`, and `on_fetched`")]
    #[allow(deprecated)]
    pub fn read_warm(&self, request: &ReadRequest) -> Result<Option<ReadResult>, ErrorCode> {
        Ok(self.fetch_warm(request)?.map(|fetched| fetched.read).inspect(|read| self.on_fetched(read.record_bytes())))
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
