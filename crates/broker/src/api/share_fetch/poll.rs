//! Waits until a share session's partitions have records, and acquires them within the request's limits.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use tokio::time::Instant;
use vltava_coordinator::share::{Acquisition, Demand, ShareConfig};
use vltava_host::random;
use vltava_protocol::messages::ShareFetchRequest;
use vltava_protocol::share::RECORD_LIMIT;
use vltava_types::{ErrorCode, TopicPartition};

use crate::api::fetch::{end_of_wait, is_unknown_or_denied};
use crate::api::request::access::AccessContext;
use crate::api::request::share_requests::readable_partition;
use crate::shares::delivery::Delivery;
use crate::shares::hosted::HostedPartition;
use crate::shares::sessions::Session;
use crate::shares::waiters::Waiter;

/// The partitions that have records or an error.
pub type Fetched = BTreeMap<TopicPartition, Result<(Bytes, Acquisition), ErrorCode>>;

pub struct Poll<'a> {
    context: &'a AccessContext<'a>,
    session: &'a Session,
    config: &'a ShareConfig,
    partitions: Vec<TopicPartition>,
    demand: Demand,
    min_bytes: usize,
    max_bytes: usize,
    acquired_bytes: usize,
    is_throttled: bool,
    fetched: Fetched,
    /// By the owner of the share partition, which changes when that is loaded again.
    waiters: BTreeMap<u64, Waiter>,
}

impl<'a> Poll<'a> {
    /// `allowance` is the most bytes that the client's quota allows.
    pub fn new(
        context: &'a AccessContext<'a>,
        session: &'a Session,
        request: &ShareFetchRequest,
        config: &'a ShareConfig,
        allowance: usize,
    ) -> Self {
        let mut partitions = session.partitions();
        // A start that follows the session epoch would never reach some partitions, because acknowledgements use epochs too.
        let first = random::u64().checked_rem(partitions.len() as u64).unwrap_or(0);
        partitions.rotate_left(first as usize);
        let fetched =
            partitions.iter().filter_map(|id| Some((*id, Err(readable_partition(context, *id).err()?)))).collect();
        let demand = Demand {
            member: Arc::clone(&session.member.member_id),
            max_records: request.max_records.into(),
            is_exact: request.share_acquire_mode == RECORD_LIMIT,
            has_records: false,
        };
        let limit = context.broker.config.replication.fetch_max_bytes.min(context.broker.unsent_records.share());
        let max_bytes = usize::try_from(request.max_bytes).unwrap_or(0).min(limit).min(allowance);
        let min_bytes = usize::try_from(request.min_bytes).unwrap_or(0).min(max_bytes);
        Self {
            context,
            session,
            config,
            partitions,
            demand,
            min_bytes,
            max_bytes,
            acquired_bytes: 0,
            is_throttled: false,
            fetched,
            waiters: BTreeMap::new(),
        }
    }

    /// Ends at the deadline, or earlier if the client disconnects, leaders change, or another request needs the memory.
    pub async fn run(mut self, deadline: Instant) -> Fetched {
        let mut ended = std::pin::pin!(end_of_wait(self.context, self.partitions.len(), deadline));
        let mut is_last = Instant::now() >= deadline;
        let closed = &self.context.share_connection.closed;
        while self.session.is_open() && !closed.initialized() && !self.have_acls_changed() {
            let mut ready = self.ready_partitions();
            ready.retain(|hosted| is_last || self.waiters.get(&hosted.owner).is_none_or(Waiter::is_first));
            if is_last || self.has_min_bytes(&ready).await {
                self.acquire(&ready).await;
            }
            if is_last || self.is_throttled || self.is_complete() {
                break;
            }
            // A fetch that waits for more bytes, or takes no records, must not hold back the others.
            if self.min_bytes <= 1 && self.demand.max_records > 0 {
                for hosted in ready {
                    let waiters = &hosted.waiters[usize::from(self.config.is_read_committed)];
                    self.waiters.entry(hosted.owner).or_insert_with(|| waiters.push(&self.session.changed));
                }
            }
            tokio::select! {
                biased;
                _ = closed.wait() => {}
                () = &mut ended => is_last = true,
                () = self.session.changed.notified() => {}
            }
        }
        self.fetched
    }

    /// The client chooses how long it waits, so a permission may have been revoked since. Its next request finds out.
    fn have_acls_changed(&self) -> bool {
        let broker = self.context.broker;
        broker.authorizer.is_some() && !Arc::ptr_eq(&broker.image().acls, &self.context.image.acls)
    }

    fn ready_partitions(&mut self) -> Vec<Arc<HostedPartition>> {
        self.partitions.retain(|id| !self.fetched.contains_key(id));
        let broker = self.context.broker;
        let mut ready = Vec::new();
        self.partitions.retain(|id| {
            match self.session.ready_partition(broker, *id) {
                Ok(hosted) => ready.extend(hosted),
                // As in Kafka, only the next request learns that the topic was deleted during this one.
                Err(_) if broker.image().topic(id.topic_id).is_none() => return false,
                Err(error) => _ = self.fetched.insert(*id, Err(error)),
            }
            true
        });
        ready
    }

    async fn has_min_bytes(&self, ready: &[Arc<HostedPartition>]) -> bool {
        let mut missing = self.min_bytes;
        for hosted in ready {
            if missing <= 1 {
                break;
            }
            // The delivery reports an error.
            missing = missing.saturating_sub(hosted.available_bytes(missing, self.config).await.unwrap_or(missing));
        }
        missing <= 1
    }

    async fn acquire(&mut self, ready: &[Arc<HostedPartition>]) {
        for hosted in ready {
            if self.is_throttled || self.demand.max_records <= 0 || (self.demand.has_records && self.max_bytes == 0) {
                return;
            }
            match hosted.deliver(self.session, &self.demand, self.max_bytes, self.config, self.context.meter).await {
                Ok(Delivery::Records(records, acquisition)) => {
                    self.demand.has_records = true;
                    self.demand.max_records -=
                        if acquisition.is_isolated { self.demand.max_records } else { acquisition.record_count };
                    self.max_bytes = self.max_bytes.saturating_sub(records.len());
                    self.acquired_bytes += records.len();
                    self.fetched.insert(hosted.log.id(), Ok((records, acquisition)));
                }
                Ok(Delivery::Skipped) => {
                    self.session.changed.notify_one();
                    tokio::task::yield_now().await;
                }
                Ok(Delivery::Throttled) => self.is_throttled = true,
                Ok(Delivery::Nothing) => {}
                Err(error) => _ = self.fetched.insert(hosted.log.id(), Err(error)),
            }
            self.context.meter.on_fetched(self.acquired_bytes);
        }
    }

    /// Clients keep fetching a deleted or denied topic for a while. That must not end the wait for their other topics.
    fn is_complete(&self) -> bool {
        self.partitions.iter().all(|id| self.fetched.contains_key(id))
            || self.fetched.values().any(|result| !result.as_ref().is_err_and(|error| is_unknown_or_denied(*error)))
    }
}
