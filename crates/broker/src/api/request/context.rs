//! What a handler knows about a request's connection and sender.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use vltava_metadata::ClusterImage;
use vltava_security::Principal;

use crate::Broker;
use crate::api::request::grants::Grants;
use crate::api::request::memory::Budget;
use crate::quotas::Meter;
use crate::shares::sessions::ShareConnection;
use crate::workarounds::ClientSoftware;

/// What every handler is given besides its request.
pub struct RequestContext<'a> {
    pub broker: &'a Arc<Broker>,
    /// Taken once, when the request begins; all decisions of one request use the same image.
    pub image: Arc<ClusterImage>,
    pub version: i16,
    pub client_id: Option<&'a str>,
    pub connection: &'a ConnectionInfo,
    /// Bounds how long this connection's requests wait for the broker to apply newer metadata.
    pub patience: &'a CatchUpTimeout,
}

/// The client's address and the listener that it connected to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConnectionInfo {
    pub peer: SocketAddr,
    /// Responses contain the endpoints that brokers advertise for this listener name.
    pub listener: String,
}

/// The sender of a request, and the limits that apply to it.
pub(crate) struct Caller<'a> {
    pub principal: &'a Principal,
    pub grants: &'a Grants,
    pub meter: &'a Meter<'a>,
    pub budget: &'a Budget<'a>,
    pub share_connection: &'a ShareConnection,
    pub software: &'a ClientSoftware,
}

/// A few times the usual lag of a quorum follower. It is short, because the wait blocks the connection's later
/// requests.
const CATCH_UP_TIMEOUT: Duration = Duration::from_millis(300);

/// A connection's timeout for waiting until the broker has caught up with the metadata.
///
/// After one request has timed out, the requests queued behind it do not wait, so that they fail too. Otherwise a later
/// batch could succeed, because a partition accepts any sequence number from an unknown idempotent producer. librdkafka
/// would then assume that the rejected batch was written as well.
#[derive(Default)]
pub struct CatchUpTimeout {
    timed_out_at: Mutex<Option<Instant>>,
}

impl CatchUpTimeout {
    pub(crate) fn on_timeout(&self) {
        *self.timed_out_at.lock() = Some(Instant::now());
    }

    pub(crate) fn remaining(&self) -> Duration {
        if self.timed_out_at.lock().is_some_and(|at| at.elapsed() < CATCH_UP_TIMEOUT) {
            Duration::ZERO
        } else {
            CATCH_UP_TIMEOUT
        }
    }
}
