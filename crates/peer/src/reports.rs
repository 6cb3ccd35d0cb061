//! Reads what a node reports about its own health, its events and its history. The calls are rare, so each opens its
//! own data connection.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tonic::{Request, Response, Status};
use vltava_host::task;

use crate::client::{Destination, NodeChannel, unary};
use crate::connector::Connector;
use crate::features::if_implemented;
use crate::server::Routes;
use crate::{CallError, MAX_MESSAGE_BYTES, Plane};

use messages::reports_client::ReportsClient;
pub(crate) use messages::reports_server::SERVICE_NAME;
use messages::reports_server::{Reports, ReportsServer};
use messages::{ReadEventsRequest, ReadRequest, ReadResponse};

pub trait ReportsHandler: Send + Sync + 'static {
    /// This node's encoded report. Does not block.
    fn report(&self) -> Bytes;

    /// As [`Self::report`], with the findings about the topics and groups that a user may describe.
    fn report_for(&self, _may_describe: &dyn Fn(Name<'_>) -> bool) -> Bytes {
        self.report()
    }

    /// Answers an encoded request for this node's events, unless it records none. It may compute for milliseconds.
    fn events(&self, _request: &[u8]) -> Option<Bytes> {
        None
    }

    /// As [`Self::events`], for its history.
    fn history(&self, _request: &[u8]) -> Option<Bytes> {
        None
    }
}

/// What a finding may name.
#[derive(Clone, Copy, Debug)]
pub enum Name<'a> {
    Topic(&'a str),
    Group(&'a str),
}

/// What a node remembers.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub enum Memory {
    Events,
    History,
}

impl Memory {
    /// Asks this node.
    pub fn ask(self, handler: &dyn ReportsHandler, request: &[u8]) -> Option<Bytes> {
        match self {
            Self::Events => handler.events(request),
            Self::History => handler.history(request),
        }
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
    recall(to, Memory::Events, json, deadline).await
}

/// Asks another node. `None` for a release without that memory.
pub async fn recall(
    to: &impl Destination,
    memory: Memory,
    json: Bytes,
    deadline: Duration,
) -> Result<Option<Bytes>, CallError> {
    let mut client = client(to);
    let call = |request| async move {
        if_implemented(match memory {
            Memory::Events => client.read_events(request).await,
            Memory::History => client.read_history(request).await,
        })
    };
    let response = unary(deadline, ReadEventsRequest { json }, call).await?;
    Ok(response.map(|response| response.json))
}

/// Reports hold no records, and are needed from nodes that are not registered. They therefore stay on the peer listener.
fn client(to: &impl Destination) -> ReportsClient<NodeChannel> {
    let channel = NodeChannel::with_connector(Connector::new(to.endpoint(), Plane::Data), to.node_id());
    ReportsClient::new(channel).max_decoding_message_size(MAX_MESSAGE_BYTES)
}

struct Service(Arc<dyn ReportsHandler>);

#[tonic::async_trait]
impl Reports for Service {
    async fn read(&self, _: Request<ReadRequest>) -> Result<Response<ReadResponse>, Status> {
        Ok(Response::new(ReadResponse { json: self.0.report() }))
    }

    async fn read_events(&self, request: Request<ReadEventsRequest>) -> Result<Response<ReadResponse>, Status> {
        self.recall(Memory::Events, request.into_inner().json).await
    }

    async fn read_history(&self, request: Request<ReadEventsRequest>) -> Result<Response<ReadResponse>, Status> {
        self.recall(Memory::History, request.into_inner().json).await
    }
}

impl Service {
    async fn recall(&self, memory: Memory, request: Bytes) -> Result<Response<ReadResponse>, Status> {
        let handler = Arc::clone(&self.0);
        let json = task::blocking(move || memory.ask(&*handler, &request)).await;
        json.map(|json| Response::new(ReadResponse { json })).ok_or_else(|| Status::unimplemented("not recorded"))
    }
}

mod messages {
    #![allow(clippy::all, missing_docs)]
    tonic::include_proto!("vltava.reports");
}
