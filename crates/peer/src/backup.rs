//! Carries the steps of a backup point. They have their own data connection, so no replica stream delays them.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use tonic::{Request, Response, Status};

use crate::client::{Destination, NodeChannel, unary};
use crate::server::Routes;
use crate::{CallError, MAX_MESSAGE_BYTES, Plane};

use messages::backup_server::{Backup, BackupServer};
use messages::{StepRequest, StepResponse};

/// Takes a cluster id and an encoded step. The future is dropped if the caller gives up.
pub type Handler = Box<dyn Fn(String, Bytes) -> BoxFuture<'static, Result<Bytes, CallError>> + Send + Sync>;

/// Adds the service to the data plane.
pub fn add_routes(routes: Routes, handler: Handler) -> Routes {
    routes.with(BackupServer::from_arc(Arc::new(Service(handler))).max_decoding_message_size(MAX_MESSAGE_BYTES))
}

#[derive(Clone)]
pub struct BackupClient(messages::backup_client::BackupClient<NodeChannel>);

impl BackupClient {
    #[must_use]
    pub fn new(to: &impl Destination) -> Self {
        let client = messages::backup_client::BackupClient::new(NodeChannel::new(to, Plane::Data));
        Self(client.max_decoding_message_size(MAX_MESSAGE_BYTES))
    }

    pub async fn step(mut self, cluster_id: String, json: Bytes, deadline: Duration) -> Result<Bytes, CallError> {
        let call = |request| async move { self.0.step(request).await };
        unary(deadline, StepRequest { cluster_id, json }, call).await.map(|response| response.json)
    }
}

struct Service(Handler);

#[tonic::async_trait]
impl Backup for Service {
    async fn step(&self, request: Request<StepRequest>) -> Result<Response<StepResponse>, Status> {
        let StepRequest { cluster_id, json } = request.into_inner();
        let json = (self.0)(cluster_id, json).await.map_err(|error| Status::failed_precondition(error.to_string()))?;
        Ok(Response::new(StepResponse { json }))
    }
}

mod messages {
    #![allow(clippy::all, missing_docs)]
    tonic::include_proto!("vltava.backup");
}
