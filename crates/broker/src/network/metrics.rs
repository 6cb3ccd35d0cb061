//! The metrics of the memory budget and of new connections, read at each scrape.

use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Registry;

use crate::Broker;

impl Broker {
    pub(crate) fn register_network_metrics(&self, registry: &mut Registry) {
        let buffers = &self.connection_buffers;
        let handshakes = self.handshake_pacer.get().map_or(0, |pacer| pacer.waiting());
        for (name, help, value) in [
            ("vltava_memory_budget_bytes", "The memory that the pools share", self.memory.total_bytes()),
            ("vltava_connection_buffer_bytes", "The memory that waits in client connections", buffers.used_bytes()),
            ("vltava_waiting_handshakes", "TLS handshakes that wait for their turn", handshakes),
            ("vltava_waiting_logins", "SASL logins that wait for their turn", self.login_pacer.waiting()),
        ] {
            registry.register(name, help, ConstGauge::new(i64::try_from(value).unwrap_or(i64::MAX)));
        }
        let evictions = ConstCounter::new(buffers.evictions());
        registry.register("vltava_connection_evictions", "Connections closed to free their buffers", evictions);
    }
}
