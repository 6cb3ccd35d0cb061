//! Reads what a node reports about its own health. The call is rare, so it opens its own data connection.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tonic::{Code, Request, Response, Status};

use crate::client::{Destination, NodeChannel, unary};
use crate::server::Routes;
use crate::{CallError, MAX_MESSAGE_BYTES, Plane};

use messages::reports_client::ReportsClient;
use messages::reports_server::{Reports, ReportsServer};
use messages::{ReadRequest, ReadResponse};

pub trait ReportsHandler: Send + Sync + 'static {
    /// This node's encoded report. Does not block.
    fn report(&self) -> Bytes;
}

/// Adds the service to the data plane.
pub fn add_routes(routes: Routes, handler: Arc<dyn ReportsHandler>) -> Routes {
    routes.with(ReportsServer::new(Service(handler)))
}

/// `None` for a release without the service.
pub async fn read(to: &impl Destination, deadline: Duration) -> Result<Option<Bytes>, CallError> {
    let mut client = ReportsClient::new(NodeChannel::new(to, Plane::Data)).max_decoding_message_size(MAX_MESSAGE_BYTES);
    let call = |request| async move {
        match client.read(request).await {
            Err(status) if status.code() == Code::Unimplemented => Ok(Response::new(None)),
            answer => answer.map(|response| response.map(|response| Some(response.json))),
        }
    };
    unary(deadline, ReadRequest {}, call).await
}

struct Service(Arc<dyn ReportsHandler>);

#[tonic::async_trait]
impl Reports for Service {
    async fn read(&self, _: Request<ReadRequest>) -> Result<Response<ReadResponse>, Status> {
        Ok(Response::new(ReadResponse { json: self.0.report() }))
    }
}

mod messages {
    #![allow(clippy::all, missing_docs)]
    tonic::include_proto!("vltava.reports");
}
