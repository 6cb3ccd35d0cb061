//! Calls to the active controller, and each node's long-lived session with it.
//!
//! Requests and responses are the encoded [`vltava_metadata::controller`] types.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::{Stream, StreamExt, stream};
use tokio::sync::{Semaphore, mpsc};
use tonic::{Request, Response, Status, Streaming};
use vltava_host::task;

use crate::client::{NodeChannel, unary};
use crate::positions::refuse;
use crate::server::Routes;
use crate::{CallError, MAX_MESSAGE_BYTES};

use messages::call_response::{NotController, Outcome};

/// The most concurrent calls in one session.
const MAX_CALLS_PER_SESSION: usize = 16;

/// A request to the active controller.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ControllerCall {
    pub cluster_id: String,
    /// Identifies the caller's history. Empty if it has no formation id.
    pub formation_id: Bytes,
    pub node_id: u64,
    pub request: Bytes,
}

/// The response of the called node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ControllerReply {
    Response(Bytes),
    /// The node is not the active controller, lost that role during the request, or is overloaded. The outcome is
    /// unknown.
    NotController {
        leader_id: Option<u64>,
    },
}

/// A node that may be the active controller.
pub trait ControllerHandler: Send + Sync + 'static {
    fn call(&self, call: ControllerCall) -> impl Future<Output = Result<ControllerReply, CallError>> + Send;

    /// Reports that a node's session ended without an orderly close. Its process may have died.
    fn session_reset(&self, node_id: u64);
}

/// Adds the controller service to a plane.
pub fn add_routes<H: ControllerHandler>(routes: Routes, handler: Arc<H>) -> Routes {
    routes.with(
        messages::controller_server::ControllerServer::new(Service { handler })
            .max_decoding_message_size(MAX_MESSAGE_BYTES)
            .max_encoding_message_size(MAX_MESSAGE_BYTES),
    )
}

/// Another node that may be the active controller. Cheap to clone.
#[derive(Clone)]
pub struct ControllerClient {
    client: messages::controller_client::ControllerClient<NodeChannel>,
}

impl ControllerClient {
    pub(crate) fn new(channel: NodeChannel) -> Self {
        let client = messages::controller_client::ControllerClient::new(channel)
            .max_decoding_message_size(MAX_MESSAGE_BYTES)
            .max_encoding_message_size(MAX_MESSAGE_BYTES);
        Self { client }
    }

    pub async fn call(&self, call: ControllerCall, deadline: Duration) -> Result<ControllerReply, CallError> {
        let mut client = self.client.clone();
        let reply = unary(deadline, call.into(), |request| async move { client.call(request).await }).await?;
        reply.try_into()
    }

    /// Opens this node's session, which lasts until either half is dropped. A call with an empty request only
    /// identifies the node, and gets no response.
    pub async fn session(
        &self,
        requests: mpsc::Receiver<(u64, ControllerCall)>,
        deadline: Duration,
    ) -> Result<Session, CallError> {
        let mut client = self.client.clone();
        let requests = stream::unfold(requests, |mut requests| async move {
            let (sequence, call) = requests.recv().await?;
            Some((messages::SessionRequest { sequence, call: Some(call.into()) }, requests))
        });
        // No deadline on the stream itself, only on opening it.
        match tokio::time::timeout(deadline, client.session(requests)).await {
            Ok(opened) => Ok(Session { replies: opened?.into_inner() }),
            Err(_) => Err(CallError::Unreachable(format!("no session within {deadline:?}"))),
        }
    }
}

/// The responses of a session.
pub struct Session {
    replies: Streaming<messages::SessionResponse>,
}

impl Session {
    /// The next response, with the sequence number of its request. An error or `None` once the session has ended.
    pub async fn next(&mut self) -> Option<Result<(u64, ControllerReply), CallError>> {
        let response = match self.replies.next().await? {
            Ok(response) => response,
            Err(status) => return Some(Err(status.into())),
        };
        let Some(reply) = response.reply else {
            return Some(Err(CallError::Refused("the response is empty".to_owned())));
        };
        Some(reply.try_into().map(|reply| (response.sequence, reply)))
    }
}

struct Service<H> {
    handler: Arc<H>,
}

type Replies = Pin<Box<dyn Stream<Item = Result<messages::SessionResponse, Status>> + Send>>;

#[tonic::async_trait]
impl<H: ControllerHandler> messages::controller_server::Controller for Service<H> {
    async fn call(&self, request: Request<messages::CallRequest>) -> Result<Response<messages::CallResponse>, Status> {
        let reply = self.handler.call(request.into_inner().into()).await.map_err(refuse)?;
        Ok(Response::new(reply.into()))
    }

    type SessionStream = Replies;

    async fn session(
        &self,
        request: Request<Streaming<messages::SessionRequest>>,
    ) -> Result<Response<Replies>, Status> {
        let (replies, outgoing) = mpsc::channel(MAX_CALLS_PER_SESSION);
        task::spawn(serve_session(self.handler.clone(), request.into_inner(), replies));
        let outgoing = stream::unfold(outgoing, |mut outgoing| async move {
            let reply = outgoing.recv().await?;
            Some((reply, outgoing))
        });
        Ok(Response::new(Box::pin(outgoing)))
    }
}

/// Serves one node's session until it ends. Calls run concurrently, so that a slow one does not delay heartbeats.
async fn serve_session<H: ControllerHandler>(
    handler: Arc<H>,
    mut requests: Streaming<messages::SessionRequest>,
    replies: mpsc::Sender<Result<messages::SessionResponse, Status>>,
) {
    let slots = Arc::new(Semaphore::new(MAX_CALLS_PER_SESSION));
    let mut node_id = None;
    let was_reset = loop {
        let message = tokio::select! {
            biased;
            // The reply half is dropped with the connection, even if nothing can be read any more.
            () = replies.closed() => break true,
            message = requests.message() => message,
        };
        let messages::SessionRequest { sequence, call: Some(call) } = (match message {
            Ok(Some(message)) => message,
            Ok(None) => break false,
            Err(_) => break true,
        }) else {
            continue;
        };
        node_id = Some(call.node_id);
        if call.request.is_empty() {
            // The opening message only identifies the node.
            continue;
        }
        let slot = slots.clone().acquire_owned().await.expect("the semaphore is never closed");
        let handler = handler.clone();
        let replies = replies.clone();
        task::spawn(async move {
            let reply = match handler.call(call.into()).await {
                // The caller retries this reply. A gRPC error would end the whole session, just when the controller is
                // overloaded.
                Err(CallError::Unreachable(_)) => Ok(ControllerReply::NotController { leader_id: None }),
                reply => reply,
            };
            let response = |reply: ControllerReply| messages::SessionResponse { sequence, reply: Some(reply.into()) };
            // An error means that the session has ended, so the response is not needed.
            let _ = replies.send(reply.map(response).map_err(refuse)).await;
            drop(slot);
        });
    };
    if let (true, Some(node_id)) = (was_reset, node_id) {
        handler.session_reset(node_id);
    }
}

impl From<ControllerCall> for messages::CallRequest {
    fn from(call: ControllerCall) -> Self {
        Self {
            cluster_id: call.cluster_id,
            formation_id: call.formation_id,
            node_id: call.node_id,
            request: call.request,
        }
    }
}

impl From<messages::CallRequest> for ControllerCall {
    fn from(call: messages::CallRequest) -> Self {
        Self {
            cluster_id: call.cluster_id,
            formation_id: call.formation_id,
            node_id: call.node_id,
            request: call.request,
        }
    }
}

impl From<ControllerReply> for messages::CallResponse {
    fn from(reply: ControllerReply) -> Self {
        let outcome = match reply {
            ControllerReply::Response(response) => Outcome::Response(response),
            ControllerReply::NotController { leader_id } => Outcome::NotController(NotController { leader_id }),
        };
        Self { outcome: Some(outcome) }
    }
}

impl TryFrom<messages::CallResponse> for ControllerReply {
    type Error = CallError;

    fn try_from(response: messages::CallResponse) -> Result<Self, CallError> {
        match response.outcome {
            Some(Outcome::Response(response)) => Ok(Self::Response(response)),
            Some(Outcome::NotController(NotController { leader_id })) => Ok(Self::NotController { leader_id }),
            None => Err(CallError::Refused("the response is empty".to_owned())),
        }
    }
}

pub(crate) mod messages {
    #![allow(clippy::all, missing_docs)]
    tonic::include_proto!("vltava.controller");
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use tokio::io::{AsyncReadExt, AsyncWriteExt, copy};
    use tokio::time::sleep;
    use vltava_host::net::{self, TcpListener};
    use vltava_metadata::Endpoint;

    use super::*;
    use crate::Plane;
    use crate::server::{Acceptor, accept_peers, serve};

    /// Rejects the first call as overloaded, and echoes the others.
    #[derive(Default)]
    struct Busy {
        was_asked: AtomicBool,
    }

    impl ControllerHandler for Busy {
        async fn call(&self, call: ControllerCall) -> Result<ControllerReply, CallError> {
            if self.was_asked.swap(true, Ordering::Relaxed) {
                Ok(ControllerReply::Response(call.request))
            } else {
                Err(CallError::Unreachable("too many requests are waiting".to_owned()))
            }
        }

        fn session_reset(&self, _node_id: u64) {}
    }

    async fn listen() -> (TcpListener, u16) {
        let listener = net::bind("127.0.0.1", 0).await.expect("a free port");
        let port = listener.local_addr().expect("bound").port();
        (listener, port)
    }

    /// Serves on the port that it returns.
    async fn start(handler: Busy) -> u16 {
        let (listener, port) = listen().await;
        let server = serve(Plane::Control, add_routes(Routes::new(), Arc::new(handler)));
        task::spawn(accept_peers(listener, Acceptor::new(Some(Arc::new(server)), None)));
        port
    }

    fn client_of(port: u16) -> ControllerClient {
        let endpoint = Endpoint { host: "127.0.0.1".to_owned(), port, security_protocol: "PLAINTEXT".to_owned() };
        ControllerClient::new(NodeChannel::new(&endpoint, Plane::Control))
    }

    /// Proxies a connection to `port`, and limits the responses to 400 KB/s.
    async fn proxy_slowly(listener: TcpListener, port: u16) {
        let (client, _) = listener.accept().await.expect("a connection");
        let server = net::connect("127.0.0.1", port).await.expect("the server listens");
        let (mut from_client, mut to_client) = client.into_split();
        let (mut from_server, mut to_server) = server.into_split();
        let back = async {
            let mut chunk = vec![0; 16 * 1024];
            while let Ok(length @ 1..) = from_server.read(&mut chunk).await
                && to_client.write_all(&chunk[..length]).await.is_ok()
            {
                sleep(Duration::from_millis(40)).await;
            }
        };
        let _ = tokio::join!(copy(&mut from_client, &mut to_server), back);
    }

    #[tokio::test]
    async fn a_slow_response_does_not_trigger_the_keep_alive_timeout() {
        let port = start(Busy { was_asked: AtomicBool::new(true) }).await;
        let (listener, slow_port) = listen().await;
        task::spawn(proxy_slowly(listener, port));
        // The transfer takes more than two seconds.
        let request = Bytes::from(vec![7; 1024 * 1024]);
        let call = ControllerCall {
            cluster_id: String::new(),
            formation_id: Bytes::new(),
            node_id: 1,
            request: request.clone(),
        };
        let answer = client_of(slow_port).call(call, Duration::from_secs(60)).await;
        assert!(answer.expect("the connection stays open") == ControllerReply::Response(request));
    }

    #[tokio::test]
    async fn a_session_survives_a_call_rejected_for_overload() {
        let client = client_of(start(Busy::default()).await);
        let (requests, outgoing) = mpsc::channel(1);
        let mut session = client.session(outgoing, Duration::from_secs(10)).await.expect("the session opens");
        let heartbeat = Bytes::from_static(b"heartbeat");
        let refused = ControllerReply::NotController { leader_id: None };
        for (sequence, reply) in [(1, refused), (2, ControllerReply::Response(heartbeat.clone()))] {
            let call = ControllerCall {
                cluster_id: String::new(),
                formation_id: Bytes::new(),
                node_id: 1,
                request: heartbeat.clone(),
            };
            requests.send((sequence, call)).await.expect("the session stays open");
            assert_eq!(session.next().await, Some(Ok((sequence, reply))));
        }
    }
}
