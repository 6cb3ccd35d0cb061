//! Makes clients look for leaders and coordinators elsewhere while this broker is cut off from the quorum.
//!
//! kafkajs, kafka-go and librdkafka before 2.10 keep asking one broker for as long as it answers, whatever it says. But
//! every client leaves a broker that is down. So a cut-off broker closes a connection that asks for metadata or for a
//! coordinator, and for a while it serves no new connection. After that a new connection gets one response of each
//! kind, because its client may know no other broker yet.

use std::mem;
use std::time::Duration;

use vltava_protocol::versions::ApiKey;

use crate::Broker;
use crate::api::routing::presumed_fenced;

/// How long after the end of its session a cut-off broker serves no new connection.
const REFUSAL_PERIOD: Duration = Duration::from_secs(10);

/// What one connection may still ask of a cut-off broker.
pub(super) struct Discovery {
    is_refused: bool,
    may_ask_metadata: bool,
    may_ask_coordinator: bool,
}

impl Discovery {
    pub(super) fn new(broker: &Broker) -> Self {
        let cut_off_for = cut_off_for(broker);
        Self {
            is_refused: cut_off_for.is_some_and(|elapsed| elapsed < REFUSAL_PERIOD),
            may_ask_metadata: cut_off_for.is_some(),
            may_ask_coordinator: cut_off_for.is_some(),
        }
    }

    /// Whether to answer the request. If not, the connection must be closed.
    pub(super) async fn admit(&mut self, broker: &Broker, api: ApiKey) -> bool {
        let may_ask = match api {
            _ if self.is_refused => return false,
            ApiKey::Metadata => &mut self.may_ask_metadata,
            ApiKey::FindCoordinator => &mut self.may_ask_coordinator,
            _ => return true,
        };
        // After a stale response a client backs off; franz-go does so for five seconds.
        broker.replicas.wait_for_first_probes().await;
        mem::take(may_ask) || cut_off_for(broker).is_none()
    }
}

fn cut_off_for(broker: &Broker) -> Option<Duration> {
    broker.replicas.cut_off_for().filter(|_| presumed_fenced(broker, &broker.image()).is_some())
}
