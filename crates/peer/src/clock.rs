//! Reads another node's wall clock. The call is rare, so it opens its own control connection.

use std::time::{Duration, UNIX_EPOCH};

use tonic::{Code, Request, Response, Status};
use vltava_types::TimestampMs;

use crate::client::{Destination, NodeChannel, unary};
use crate::server::Routes;
use crate::{CallError, Plane};

use messages::clock_client::ClockClient;
use messages::clock_server::{Clock, ClockServer};
use messages::{ReadRequest, ReadResponse};

/// Adds the service to the control plane.
pub fn add_routes(routes: Routes) -> Routes {
    routes.with(ClockServer::new(Service))
}

/// A node's wall clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ClockReading {
    pub time: TimestampMs,
    /// The node's release lacks the service, so this is HTTP's `Date` header. It is rounded down to the second, and
    /// stands still after the clock is set back, because the server caches it.
    pub is_cached: bool,
}

pub async fn read(to: &impl Destination, deadline: Duration) -> Result<ClockReading, CallError> {
    let mut client = ClockClient::new(NodeChannel::new(to, Plane::Control));
    let reading = |time, is_cached| ClockReading { time: TimestampMs(time), is_cached };
    let call = |request| async move {
        match client.read(request).await {
            Err(status) if status.code() == Code::Unimplemented => {
                date_of(&status).map(|date| Response::new(reading(date, true))).ok_or(status)
            }
            answer => answer.map(|response| response.map(|response| reading(response.timestamp_ms, false))),
        }
    };
    unary(deadline, ReadRequest {}, call).await
}

/// HTTP's `Date` header, which every release sends.
fn date_of(status: &Status) -> Option<i64> {
    let date = httpdate::parse_http_date(status.metadata().get("date")?.to_str().ok()?).ok()?;
    date.duration_since(UNIX_EPOCH).ok()?.as_millis().try_into().ok()
}

struct Service;

#[tonic::async_trait]
impl Clock for Service {
    async fn read(&self, _: Request<ReadRequest>) -> Result<Response<ReadResponse>, Status> {
        Ok(Response::new(ReadResponse { timestamp_ms: vltava_host::clock::now().value() }))
    }
}

mod messages {
    #![allow(clippy::all, missing_docs)]
    tonic::include_proto!("vltava.clock");
}
