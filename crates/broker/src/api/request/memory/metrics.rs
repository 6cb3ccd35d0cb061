//! The metrics of request memory, read at each scrape.

use std::sync::atomic::Ordering;

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use super::budget::Cause;
use super::pool::Pool;
use crate::Broker;

type Labeled<M> = Family<[(&'static str, &'static str); 1], M>;

impl Broker {
    /// Adds the current state of the request memory pools, and the counts of refused requests, to one scrape's registry.
    pub fn register_request_metrics(&self, registry: &mut Registry) {
        self.register_network_metrics(registry);
        let memory = &self.request_memory;
        let pools = || memory.pools().chain(self.frames.pools());
        let mut gauge = |name: &str, help: &str, read: fn(&Pool) -> usize| {
            let family = Labeled::<Gauge>::default();
            for pool in pools() {
                family.get_or_create(&[("pool", pool.name)]).set(i64::try_from(read(pool)).unwrap_or(i64::MAX));
            }
            registry.register(name, help, family);
        };
        gauge("vltava_request_pool_capacity_bytes", "The size of a request memory pool", |pool| pool.capacity);
        gauge("vltava_request_pool_used_bytes", "Reserved by requests and unread responses", Pool::used);
        gauge("vltava_request_pool_waiting_requests", "Requests that wait for a pool", Pool::waiting);

        let disconnects = Labeled::<Counter>::default();
        for pool in pools() {
            disconnects.get_or_create(&[("pool", pool.name)]).inc_by(pool.disconnects.load(Ordering::Relaxed));
        }
        registry.register("vltava_request_pool_disconnects", "Slow clients that were disconnected", disconnects);

        let refusals = Labeled::<Counter>::default();
        for (cause, name) in [(Cause::Entries, "entries"), (Cause::Memory, "memory"), (Cause::Busy, "busy")] {
            refusals.get_or_create(&[("cause", name)]).inc_by(memory.refusals(cause).load(Ordering::Relaxed));
        }
        registry.register("vltava_refused_requests", "Requests that were refused for a limit", refusals);
    }
}
