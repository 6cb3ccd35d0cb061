//! Enforces client quotas (KIP-13, KIP-124, KIP-219, KIP-599).
//!
//! Each request gets a [`Meter`], which its handler charges. The response carries the resulting delay and is sent at
//! once; the connection then reads no request for that long. Quotas are stored in the metadata log, and each broker
//! enforces them on its own.

mod buckets;
pub(crate) mod connection_rate;

use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use tokio::time::Instant;
use vltava_host::work::WorkTime;
use vltava_metadata::quotas::{ClientQuotas, IpQuota, QuotaKey};
use vltava_protocol::versions::ApiKey;
use vltava_security::Principal;

use crate::config::{BrokerConfig, Values};
use crate::metrics::clients::Tally;
use buckets::{Account, Buckets};

/// A connection whose fetches were throttled for this many seconds in a row may fetch one second over its quotas.
const STARVATION_PER_TOLERANCE: u32 = 4;

/// The usage of all clients of one broker.
pub struct Quotas {
    /// Seconds of delay imposed, by quota type.
    pub throttled: Family<QuotaLabel, Counter<f64, AtomicU64>>,
    window: Duration,
    burst: Duration,
    /// Buckets are identified by a keyed hash, so that their size does not depend on names that clients choose.
    hasher: RandomState,
    buckets: Mutex<Buckets>,
    /// `controller_mutation_rate` has a burst of its own.
    mutation_buckets: Mutex<Buckets>,
}

/// The quota type as a label.
#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
pub struct QuotaLabel {
    pub quota: &'static str,
}

/// The quotas that apply to one request, and the delay that it has incurred.
#[derive(Default)]
pub(crate) struct Meter<'a> {
    produce: Option<Charged<'a>>,
    fetch: Option<Charged<'a>>,
    request: Option<Charged<'a>>,
    mutation: Option<Charged<'a>>,
    delay_ms: AtomicU32,
    /// What `fetch` has been charged for this request.
    fetched_bytes: AtomicUsize,
    /// The sum of the delays of the connection's throttled fetches since its last served one.
    starved_ms: AtomicU32,
    /// Where the request counts for `vltava clients`.
    tally: Option<&'a Arc<Tally>>,
    /// Whether the response must be shorter than 64 KiB, because the start of its length is sent already.
    pub is_answered_early: bool,
}

/// What one connection carries from request to request.
///
/// `request_percentage` counts the time that a connection's work occupies any thread: reading frames, handlers, their
/// blocking jobs and coordinator decisions, and writing responses. Time spent waiting is free. Some of that work ends
/// after its request, and is charged with the next one or when the connection closes.
pub(crate) struct ConnectionMeter<'a> {
    quotas: &'a Quotas,
    /// Enabled only while there is a `request_account`.
    work: WorkTime,
    /// The `request_percentage` quota of the latest request.
    request_account: Option<Account>,
    starved_ms: u32,
}

#[derive(Clone, Copy)]
struct Charged<'a> {
    quotas: &'a Quotas,
    key: QuotaKey,
    account: Account,
}

impl Quotas {
    pub(crate) fn new(config: &BrokerConfig) -> Self {
        let values = Values::new(&config.properties);
        let window = Duration::from_secs(values.unsigned("quota.window.size.seconds"));
        // As in Kafka, the last window is the one in progress.
        let burst = window.saturating_mul(u32::try_from(values.int("quota.window.num") - 1).unwrap_or(0).max(1));
        let throttled = Family::default();
        for quota in QuotaKey::ALL.map(QuotaKey::name).into_iter().chain([IpQuota::KEY]) {
            drop(throttled.get_or_create(&QuotaLabel { quota }));
        }
        let buckets = Mutex::new(Buckets::new(burst, Instant::now()));
        let mutation_burst = Duration::from_secs(
            values.unsigned("controller.quota.window.size.seconds") * values.unsigned("controller.quota.window.num"),
        );
        let mutation_buckets = Mutex::new(Buckets::new(mutation_burst, Instant::now()));
        Self { throttled, window, burst, hasher: RandomState::new(), buckets, mutation_buckets }
    }

    pub(crate) fn meter(
        &self,
        stored: &ClientQuotas,
        principal: &Principal,
        client_id: Option<&str>,
        api: ApiKey,
    ) -> Meter<'_> {
        let may_mutate = matches!(
            api,
            ApiKey::CreateTopics
                | ApiKey::CreatePartitions
                | ApiKey::DeleteTopics
                | ApiKey::Metadata
                | ApiKey::StreamsGroupHeartbeat
        );
        let user = principal.name();
        let client_id = client_id.unwrap_or_default();
        let charged = |key| {
            let quota = stored.resolve(key, user, client_id)?;
            let owner = (quota.by_user.then_some(user), quota.by_client_id.then_some(client_id));
            let id = self.hasher.hash_one((key, owner));
            let overflow_id = self.hasher.hash_one(key);
            Some(Charged { quotas: self, key, account: Account { id, overflow_id, rate: quota.limit } })
        };
        Meter {
            produce: charged(QuotaKey::ProducerByteRate),
            fetch: charged(QuotaKey::ConsumerByteRate),
            request: charged(QuotaKey::RequestPercentage),
            mutation: may_mutate.then(|| charged(QuotaKey::ControllerMutationRate)).flatten(),
            ..Meter::default()
        }
    }
}

impl<'a> ConnectionMeter<'a> {
    pub(crate) fn new(quotas: &'a Quotas) -> Self {
        Self { quotas, work: WorkTime::default(), request_account: None, starved_ms: 0 }
    }

    pub(crate) const fn work(&self) -> &WorkTime {
        &self.work
    }

    /// Call it before the request's handler runs.
    pub(crate) fn begin(&mut self, meter: &Meter<'_>) {
        self.charge_work();
        self.request_account = meter.request.map(|request| request.account);
        self.work.set_enabled(meter.request.is_some());
        meter.starved_ms.store(self.starved_ms, Ordering::Relaxed);
        if let Some(request) = meter.request {
            // The response is encoded before this request's time is known, so it reports the delay for earlier ones.
            // As in Kafka, one request is delayed by one window at most.
            meter.throttle(request, request.charge(0.0).min(self.quotas.window));
        }
    }

    pub(crate) fn end(&mut self, meter: &Meter<'_>) {
        self.charge_work();
        self.starved_ms = meter.starved_ms.load(Ordering::Relaxed);
    }

    /// With delays of one window at most, enough connections can stay over the quota for any length of time. As in
    /// Kafka, their throttling ends at most `quota.window.num` windows after their excess.
    fn charge_work(&self) {
        let Some(account) = self.request_account else { return };
        let percent_seconds = self.work.take().as_secs_f64() * 100.0;
        let max_delay = self.quotas.burst.saturating_add(self.quotas.window);
        self.quotas.buckets.lock().charge_up_to(account, percent_seconds, max_delay, Instant::now());
    }
}

impl Drop for ConnectionMeter<'_> {
    fn drop(&mut self) {
        self.charge_work();
    }
}

impl<'a> Meter<'a> {
    pub(crate) fn counting_in(self, tally: &'a Arc<Tally>) -> Self {
        Self { tally: Some(tally), ..self }
    }

    pub(crate) fn tally(&self) -> Option<&'a Tally> {
        self.tally.map(Arc::as_ref)
    }

    /// For a response that outlives its request.
    pub(crate) fn shared_tally(&self) -> Option<Arc<Tally>> {
        self.tally.cloned()
    }

    pub(crate) fn on_produce(&self, request_bytes: usize) {
        if let Some(produce) = self.produce {
            self.throttle(produce, produce.charge(request_bytes as f64));
        }
    }

    /// How many bytes of records a fetch may read, or `None` if it is throttled and must carry none. One window's quota
    /// bounds the overdraft, and lets several consumers share a burst.
    pub(crate) fn fetch_allowance(&self) -> Option<usize> {
        let Some(limited) = self.fetch.or(self.request) else { return Some(usize::MAX) };
        if !self.try_fetch(0) || self.delay() > self.tolerance(limited) {
            self.on_starved();
            return None;
        }
        let one_window = |fetch: Charged<'_>| (fetch.account.rate * fetch.quotas.window.as_secs_f64()) as usize;
        Some(self.fetch.map_or(usize::MAX, one_window))
    }

    /// Charges records that were read, unless other fetches have used up the quota since [`Self::fetch_allowance`].
    /// The client is then delayed, and must not get the records.
    pub(crate) fn admit_records(&self, bytes: impl FnOnce() -> usize) -> bool {
        if self.fetch.is_some() && !self.try_fetch(bytes()) {
            self.on_starved();
            return false;
        }
        self.starved_ms.store(0, Ordering::Relaxed);
        true
    }

    /// Corrects the request's charge to `response_bytes`. Any excess throttles the client's next fetch.
    pub(crate) fn on_fetched(&self, response_bytes: usize) {
        if let Some(fetch) = self.fetch {
            let charged = self.fetched_bytes.swap(response_bytes, Ordering::Relaxed);
            fetch.charge(response_bytes as f64 - charged as f64);
        }
    }

    /// The check and the charge are one step, so concurrent fetches cannot all spend the same credit.
    fn try_fetch(&self, bytes: usize) -> bool {
        let Some(fetch) = self.fetch else { return true };
        if let Err(delay) = fetch.try_charge(bytes as f64, self.tolerance(fetch)) {
            self.throttle(fetch, delay);
            return false;
        }
        self.fetched_bytes.fetch_add(bytes, Ordering::Relaxed);
        true
    }

    /// How far over a quota a fetch still gets records. It grows while the connection gets none. Otherwise the consumer
    /// that returns first from each delay would take all of a shared quota, and the cost of a throttled fetch could
    /// throttle the next one for ever.
    fn tolerance(&self, charged: Charged<'_>) -> Duration {
        let starved = Duration::from_millis(self.starved_ms.load(Ordering::Relaxed).into());
        (starved / STARVATION_PER_TOLERANCE).min(charged.quotas.burst)
    }

    fn on_starved(&self) {
        let starved_ms = self.starved_ms.load(Ordering::Relaxed).saturating_add(self.delay_ms.load(Ordering::Relaxed));
        self.starved_ms.store(starved_ms, Ordering::Relaxed);
    }

    pub(crate) const fn limits_mutations(&self) -> bool {
        self.mutation.is_some()
    }

    /// Charges partitions that are created or deleted, and delays the client by its excess.
    pub(crate) fn on_mutation(&self, partitions: usize) {
        if let Some(mutation) = self.mutation {
            self.extend_delay(mutation, mutation.charge(partitions as f64));
        }
    }

    /// Charges partitions if the client is within its quota. Otherwise delays the client, and returns `false`.
    pub(crate) fn admit_mutation(&self, partitions: usize) -> bool {
        let Some(mutation) = self.mutation else { return true };
        let Err(delay) = mutation.try_charge(partitions as f64, Duration::ZERO) else { return true };
        self.extend_delay(mutation, delay);
        false
    }

    /// As [`Self::admit_mutation`], but without a delay, which would hold up the records of the connection.
    pub(crate) fn admit_automatic_creation(&self, partitions: usize) -> bool {
        self.mutation.is_none_or(|mutation| mutation.try_charge(partitions as f64, Duration::ZERO).is_ok())
    }

    /// How long the connection must read no request.
    pub(crate) fn delay(&self) -> Duration {
        Duration::from_millis(self.delay_ms.load(Ordering::Relaxed).into())
    }

    /// The delay, for the response.
    pub(crate) fn throttle_time_ms(&self) -> i32 {
        self.delay_ms.load(Ordering::Relaxed).cast_signed()
    }

    fn throttle(&self, charged: Charged<'_>, delay: Duration) {
        if delay.as_millis() > 0 {
            self.raise_delay(charged, delay);
            charged.count(delay);
        }
    }

    /// As [`Self::throttle`], for the entries of one request, whose delays do not add up.
    fn extend_delay(&self, charged: Charged<'_>, delay: Duration) {
        let before = self.delay();
        self.raise_delay(charged, delay);
        charged.count(self.delay().saturating_sub(before));
    }

    fn raise_delay(&self, charged: Charged<'_>, delay: Duration) {
        if let Some(tally) = self.tally().filter(|_| delay > self.delay()) {
            tally.on_exceeded(charged.key.name());
        }
        let delay_ms = u32::try_from(delay.as_millis()).expect("a delay is at most MAX_DELAY");
        self.delay_ms.fetch_max(delay_ms, Ordering::Relaxed);
    }
}

impl<'a> Charged<'a> {
    fn charge(self, amount: f64) -> Duration {
        self.buckets().lock().charge(self.account, amount, Instant::now())
    }

    fn try_charge(self, amount: f64, tolerance: Duration) -> Result<(), Duration> {
        self.buckets().lock().try_charge(self.account, amount, tolerance, Instant::now())
    }

    fn count(self, delay: Duration) {
        self.quotas.throttled.get_or_create(&QuotaLabel { quota: self.key.name() }).inc_by(delay.as_secs_f64());
    }

    fn buckets(self) -> &'a Mutex<Buckets> {
        if self.key == QuotaKey::ControllerMutationRate { &self.quotas.mutation_buckets } else { &self.quotas.buckets }
    }
}
