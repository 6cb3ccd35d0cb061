//! Reads another node's wall clock. The call is rare, so it opens its own control connection.

use std::time::Duration;

use tonic::{Request, Response, Status};
use vltava_metadata::Endpoint;
use vltava_types::TimestampMs;

use crate::client::{connect, unary};
use crate::features::if_implemented;
use crate::server::Routes;
use crate::{CallError, Plane};

use messages::clock_client::ClockClient;
use messages::clock_server::{Clock, ClockServer};
use messages::{ReadRequest, ReadResponse};

/// Adds the service to the control plane.
pub fn add_routes(routes: Routes) -> Routes {
    routes.with(ClockServer::new(Service))
}

/// The node's wall clock. `None` if its release does not report it.
pub async fn read(endpoint: &Endpoint, deadline: Duration) -> Result<Option<TimestampMs>, CallError> {
    let mut client = ClockClient::new(connect(endpoint, Plane::Control));
    let call = |request| async move { if_implemented(client.read(request).await) };
    Ok(unary(deadline, ReadRequest {}, call).await?.map(|response| TimestampMs(response.timestamp_ms)))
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
