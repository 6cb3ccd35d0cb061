//! The reports that precede an import from Apache Kafka, over the control plane.

use std::sync::Arc;
use std::time::Duration;

use tonic::{Request, Response, Status};
use vltava_metadata::Endpoint;

use crate::client::{NodeChannel, unary};
use crate::server::Routes;
use crate::{CallError, Plane};

use messages::AnnounceResponse;
pub use messages::Announcement;
use messages::import_client::ImportClient;
use messages::import_server::{Import, ImportServer};

const MAX_MESSAGE_BYTES: usize = 64 * 1024;

pub type Handler = Arc<dyn Fn(Announcement) + Send + Sync>;

/// Adds the service to the control plane.
pub fn add_routes(routes: Routes, handler: Handler) -> Routes {
    routes.with(ImportServer::new(Service(handler)).max_decoding_message_size(MAX_MESSAGE_BYTES))
}

/// Sends it to whichever node has the endpoint, over a new connection.
pub async fn announce(to: &Endpoint, announcement: Announcement, deadline: Duration) -> Result<(), CallError> {
    let mut client = ImportClient::new(NodeChannel::new(to, Plane::Control));
    unary(deadline, announcement, |request| async move { client.announce(request).await }).await.map(drop)
}

struct Service(Handler);

#[tonic::async_trait]
impl Import for Service {
    async fn announce(&self, request: Request<Announcement>) -> Result<Response<AnnounceResponse>, Status> {
        (self.0)(request.into_inner());
        Ok(Response::new(AnnounceResponse {}))
    }
}

mod messages {
    #![allow(clippy::all, missing_docs)]
    tonic::include_proto!("vltava.import");
}
