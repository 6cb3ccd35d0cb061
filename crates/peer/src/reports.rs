//! Reads what a node reports about its own health, and its events. The calls are rare, so each opens its own data
//! connection.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tonic::{Request, Response, Status};
use vltava_host::task;

use crate::client::{Destination, NodeChannel, unary};
use crate::features::if_implemented;
use crate::server::Routes;
use crate::{CallError, MAX_MESSAGE_BYTES, Plane};

use messages::reports_client::ReportsClient;
use messages::reports_server::{Reports, ReportsServer};
use messages::{ReadEventsRequest, ReadRequest, ReadResponse};

pub trait ReportsHandler: Send + Sync + 'static {
    /// This node's encoded report. Does not block.
    fn report(&self) -> Bytes;

    /// Answers an encoded request for this node's events, unless it records none. It may compute for milliseconds.
    fn events(&self, _request: &[u8]) -> Option<Bytes> {
        None
    }
}

/// Adds the service to the data plane.
pub fn add_routes(routes: Routes, handler: Arc<dyn ReportsHandler>) -> Routes {
    routes.with(ReportsServer::new(Service(handler)))
}

/// `None` for a release without the service.
pub async fn read(to: &impl Destination, deadline: Duration) -> Result<Option<Bytes>, CallError> {
    let mut client = client(to);
    let response =
        unary(deadline, ReadRequest {}, |request| async move { if_implemented(client.read(request).await) }).await?;
    Ok(response.map(|response| response.json))
}

/// `None` for a release without events.
pub async fn read_events(to: &impl Destination, json: Bytes, deadline: Duration) -> Result<Option<Bytes>, CallError> {
    let mut client = client(to);
    let call = |request| async move { if_implemented(client.read_events(request).await) };
    let response = unary(deadline, ReadEventsRequest { json }, call).await?;
    Ok(response.map(|response| response.json))
}

fn client(to: &impl Destination) -> ReportsClient<NodeChannel> {
    ReportsClient::new(NodeChannel::new(to, Plane::Data)).max_decoding_message_size(MAX_MESSAGE_BYTES)
}

struct Service(Arc<dyn ReportsHandler>);

#[tonic::async_trait]
impl Reports for Service {
    async fn read(&self, _: Request<ReadRequest>) -> Result<Response<ReadResponse>, Status> {
        Ok(Response::new(ReadResponse { json: self.0.report() }))
    }

    async fn read_events(&self, request: Request<ReadEventsRequest>) -> Result<Response<ReadResponse>, Status> {
        let handler = Arc::clone(&self.0);
        let json = task::blocking(move || handler.events(&request.into_inner().json)).await;
        json.map(|json| Response::new(ReadResponse { json })).ok_or_else(|| Status::unimplemented("no events"))
    }
}

mod messages {
    #![allow(clippy::all, missing_docs)]
    tonic::include_proto!("vltava.reports");
}
