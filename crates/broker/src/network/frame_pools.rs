//! The memory for large request frames, which all connections share (`queued.max.request.bytes`).
//!
//! A frame reserves its whole length at once, so partly received frames cannot deadlock. Half of the memory is only for
//! connections that send quickly. Slow ones therefore delay each other, but not those.

use std::sync::Arc;
use std::time::Duration;

use futures::future::select_all;

use crate::api::request::memory::{Pool, Share};

/// A full batch of the Java producer's default size is below this.
const FREE_BYTES: usize = 32 << 10;

/// The messages of an ordinary login are below this.
const FREE_LOGIN_BYTES: usize = 16 << 10;

const FAST_BYTES_PER_SECOND: f64 = 256.0 * 1024.0;

/// A crowd may begin its frames quickly and then stall. It leaves the queue for new connections after this long, so that
/// later connections do not wait for all of it. Stalled holders are closed sooner.
const NEW_POOL_TIMEOUT: Duration = Duration::from_secs(12);

pub(crate) struct FramePools {
    /// A frame up to this length needs no reservation. A longer one reserves once this much of it has arrived.
    pub(super) free_bytes: usize,
    /// A connection may use the pool of its [`Speed`] and those before it.
    by_speed: [Arc<Pool>; 3],
    /// For enlarged buffers between two frames. Nothing waits for it.
    pub(super) spare: Arc<Pool>,
}

/// How a connection sends large frames.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Speed {
    Slow,
    /// Its first large frame has begun quickly.
    New,
    /// Its last large frame arrived quickly.
    Fast,
}

impl Speed {
    pub(super) fn unless_slow(self, bytes: usize, time: Duration) -> Self {
        if bytes as f64 >= FAST_BYTES_PER_SECOND * time.as_secs_f64() { self } else { Self::Slow }
    }
}

impl FramePools {
    pub(crate) fn new(bytes: usize, spare_bytes: usize) -> Arc<Self> {
        Self::with(FREE_BYTES, bytes, spare_bytes)
    }

    /// Separate pools for unauthenticated clients, so that they cannot starve authenticated ones.
    pub(crate) fn for_logins(bytes: usize) -> Arc<Self> {
        Self::with(FREE_LOGIN_BYTES, bytes, 0)
    }

    pub(crate) fn pools(&self) -> impl Iterator<Item = &Pool> {
        self.by_speed.iter().chain([&self.spare]).map(|pool| &**pool)
    }

    /// Waits for the first pool that has space. As in Kafka, one frame may exceed the limit: it takes the whole first pool.
    pub(super) async fn reserve(&self, length: usize, speed: Speed) -> Share {
        let bytes = length.min(self.by_speed[0].capacity);
        let allowed = &self.by_speed[..=if length <= self.by_speed[1].capacity { speed as usize } else { 0 }];
        if let Some(share) = allowed.iter().find_map(|pool| pool.try_take(bytes)) {
            return share;
        }
        let wait = |index: usize| async move {
            let share = allowed[index].wait_for(bytes);
            if index != Speed::New as usize {
                return share.await;
            }
            let share = tokio::time::timeout(NEW_POOL_TIMEOUT, share).await;
            let Ok(share) = share else { return std::future::pending().await };
            share
        };
        let waits = select_all((0..allowed.len()).map(wait).map(Box::pin));
        waits.await.0
    }

    /// Moves a slow frame's share to the pool that is open to all. Returns whether it is there now.
    pub(super) fn try_demote(&self, share: &mut Share) -> bool {
        let pool = &self.by_speed[Speed::Slow as usize];
        Arc::ptr_eq(&share.pool, pool) || pool.try_take(share.bytes()).map(|moved| *share = moved).is_some()
    }

    fn with(free_bytes: usize, bytes: usize, spare_bytes: usize) -> Arc<Self> {
        let parts = [("frames", 2), ("frames_new", 4), ("frames_fast", 4)];
        let by_speed = parts.map(|(name, part)| Pool::new(name, bytes.div_ceil(part)));
        Arc::new(Self { free_bytes, by_speed, spare: Pool::new("spare_buffers", spare_bytes) })
    }
}
