//! Makes clients discover leaders and coordinators through other brokers while this broker is isolated from the quorum.
//!
//! kafkajs, kafka-go and librdkafka before 2.10 keep querying one broker as long as it responds, whatever the response
//! says. Every client does abandon a broker that is down. An isolated broker therefore closes a connection that sends
//! Metadata or FindCoordinator, and at first rejects all new connections. Later a new connection gets one response of
//! each kind, because its client may not know any other broker yet.
//!
//! A broker that still reaches some others treats the two requests alike, but rejects no connection, because it may
//! have confirmed partitions.
//!
//! A broker that reaches the controller but cannot be reached by it learns from heartbeats that it is fenced, and receives
//! no more metadata. It closes a connection that repeats either request, so that the client asks another broker.

use std::mem;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use vltava_protocol::versions::ApiKey;
use vltava_types::MetadataOffset;

use crate::Broker;
use crate::api::request::routing::presumed_fenced;

/// How long after its session expires an isolated broker rejects new connections.
const REFUSAL_PERIOD: Duration = Duration::from_secs(10);

/// A dying process closes its sockets one at a time, so a client may notice first. A Metadata request that follows a
/// [`QUIET_PERIOD`] waits this long for the broker to notice too.
const HEAD_START: Duration = Duration::from_millis(4);
const QUIET_PERIOD: Duration = Duration::from_secs(1);

/// A heartbeat response may report this broker's fencing this long before its image does.
const MAX_IMAGE_DELAY: Duration = Duration::from_millis(750);

/// The discovery requests that one connection may still send to an isolated broker.
pub(super) struct Discovery {
    is_refused: bool,
    may_ask_metadata: bool,
    may_ask_coordinator: bool,
    /// When the connection was opened, or last asked for metadata.
    asked_at: Instant,
    /// An image that lacks this broker's fencing, and when the connection first got an answer from it.
    outdated: Option<(MetadataOffset, Instant)>,
}

impl Discovery {
    pub(super) fn new(broker: &Broker) -> Self {
        let isolated_for = isolated_for(broker);
        let stale_for = isolated_for.or_else(|| broker.replicas.split_for());
        let may_ask = stale_for.is_some_and(|elapsed| REFUSAL_PERIOD <= elapsed);
        Self {
            is_refused: isolated_for.is_some_and(|elapsed| elapsed < REFUSAL_PERIOD),
            may_ask_metadata: may_ask,
            may_ask_coordinator: may_ask,
            asked_at: Instant::now(),
            outdated: None,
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
        let is_sudden =
            api == ApiKey::Metadata && mem::replace(&mut self.asked_at, Instant::now()).elapsed() >= QUIET_PERIOD;
        if is_sudden && broker.image().brokers.len() > 1 {
            sleep(HEAD_START).await;
        }
        // After a stale response a client backs off; franz-go does so for five seconds.
        broker.replicas.wait_for_first_probes().await;
        let is_cut_off = || isolated_for(broker).or_else(|| broker.replicas.split_for()).is_some();
        mem::take(may_ask) || !(is_cut_off() || self.repeats_outdated_answer(broker))
    }

    fn repeats_outdated_answer(&mut self, broker: &Broker) -> bool {
        let image = broker.image();
        let is_outdated = broker.replicas.is_known_fenced() && presumed_fenced(broker, &image).is_some();
        self.outdated.take_if(|(offset, _)| !is_outdated || *offset != image.offset);
        is_outdated && MAX_IMAGE_DELAY <= self.outdated.get_or_insert((image.offset, Instant::now())).1.elapsed()
    }
}

fn isolated_for(broker: &Broker) -> Option<Duration> {
    broker.replicas.isolated_for().filter(|_| presumed_fenced(broker, &broker.image()).is_some())
}
