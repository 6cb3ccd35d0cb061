//! Asks a broker what clients fetch and write there. Group coordinators call this over the data plane.

use std::time::Duration;

use futures::future::BoxFuture;

use crate::CallError;
use crate::client::{NodeChannel, unary};
use crate::positions::refuse;
use crate::server::Routes;

use messages::readers_client::ReadersClient;
use messages::readers_server::{Readers, ReadersServer};
pub use messages::{Client, CommittedOffset, Log, Partition, Reader, Reads, Request, Response, StoppedGroup, Writer};

/// Answers a request.
pub type Handler = Box<dyn Fn(Request) -> BoxFuture<'static, Result<Response, CallError>> + Send + Sync>;

/// Adds the service to the data plane.
pub fn add_routes(routes: Routes, handler: Handler) -> Routes {
    routes.with(ReadersServer::new(Service(handler)))
}

/// Asks the broker behind a data-plane channel.
pub async fn describe(channel: NodeChannel, request: Request, deadline: Duration) -> Result<Response, CallError> {
    let mut client = ReadersClient::new(channel);
    unary(deadline, request, |request| async move { client.describe(request).await }).await
}

struct Service(Handler);

#[tonic::async_trait]
impl Readers for Service {
    async fn describe(&self, request: tonic::Request<Request>) -> Result<tonic::Response<Response>, tonic::Status> {
        (self.0)(request.into_inner()).await.map(tonic::Response::new).map_err(refuse)
    }
}

mod messages {
    #![allow(clippy::all, missing_docs)]
    tonic::include_proto!("vltava.readers");
}
