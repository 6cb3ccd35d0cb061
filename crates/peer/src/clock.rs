//! Reads another node's wall clock. The call is rare, so it opens its own control connection.

use std::time::{Duration, UNIX_EPOCH};

use tonic::{Code, Request, Response, Status};
use vltava_metadata::Endpoint;
use vltava_types::TimestampMs;

use crate::client::{connect, unary};
use crate::server::Routes;
use crate::{CallError, Plane};

use messages::clock_client::ClockClient;
use messages::clock_server::{Clock, ClockServer};
use messages::{ReadRequest, ReadResponse};

/// Adds the service to the control plane.
pub fn add_routes(routes: Routes) -> Routes {
    routes.with(ClockServer::new(Service))
}

/// The node's wall clock. For a release without the service, it is rounded down to the second.
pub async fn read(endpoint: &Endpoint, deadline: Duration) -> Result<TimestampMs, CallError> {
    let mut client = ClockClient::new(connect(endpoint, Plane::Control));
    let call = |request| async move {
        match client.read(request).await {
            Err(status) if status.code() == Code::Unimplemented => date_of(&status).map(Response::new).ok_or(status),
            answer => answer.map(|response| response.map(|response| response.timestamp_ms)),
        }
    };
    unary(deadline, ReadRequest {}, call).await.map(TimestampMs)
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
