//! Keeps connections open between requests that are safe to repeat.

use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response};
use http_body_util::Full;
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::Instant;
use vltava_host::{net, task};

use super::{Cause, HttpClient, HttpError, read_body, to_origin_form};

const MAX_IDLE_CONNECTIONS: usize = 16;

/// An older connection is not used again, because a firewall may have dropped it silently.
const MAX_IDLE_TIME: Duration = Duration::from_secs(30);

type Sender = SendRequest<Full<Bytes>>;

/// An [`HttpClient`] that reuses its connections. Each is served by a task on the runtime that opened it.
pub struct HttpPool {
    client: HttpClient,
    idle: Mutex<Vec<Idle>>,
}

struct Idle {
    server: (String, u16),
    sender: Sender,
    since: Instant,
}

impl HttpPool {
    #[must_use]
    pub fn new(client: HttpClient) -> Self {
        Self { client, idle: Mutex::default() }
    }

    /// Like [`HttpClient::send`]. If a reused connection fails, the request is sent again on a new one.
    pub async fn send(&self, request: Request<Bytes>) -> Result<Response<Bytes>, HttpError> {
        self.client.within_timeout(self.exchange(request)).await
    }

    async fn exchange(&self, request: Request<Bytes>) -> Result<Response<Bytes>, Cause> {
        let server = self.client.server(request.uri())?;
        let request = to_origin_form(request)?;
        let (response, sender) = if let Some(mut sender) = self.take(&server)
            && let Ok(response) = self.round_trip(&mut sender, request.clone()).await
        {
            (response, sender)
        } else {
            let mut sender = self.connect(&server.0, server.1).await?;
            (self.round_trip(&mut sender, request).await?, sender)
        };
        let mut idle = self.idle.lock();
        if idle.len() < MAX_IDLE_CONNECTIONS {
            idle.push(Idle { server, sender, since: Instant::now() });
        }
        Ok(response)
    }

    async fn round_trip(&self, sender: &mut Sender, request: Request<Full<Bytes>>) -> Result<Response<Bytes>, Cause> {
        sender.ready().await?;
        read_body(sender.send_request(request).await?, self.client.max_body_bytes).await
    }

    fn take(&self, server: &(String, u16)) -> Option<Sender> {
        let mut idle = self.idle.lock();
        idle.retain(|each| each.since.elapsed() < MAX_IDLE_TIME && !each.sender.is_closed());
        let newest = idle.iter().rposition(|each| each.server == *server)?;
        Some(idle.remove(newest).sender)
    }

    fn connect<'a>(&'a self, host: &'a str, port: u16) -> task::Boxed<'a, Result<Sender, Cause>> {
        Box::pin(async move {
            let stream = net::connect(host, port).await?;
            stream.set_nodelay(true)?;
            match &self.client.tls {
                Some(tls) => start(tls.connect(host, stream).await?).await,
                None => start(stream).await,
            }
        })
    }
}

/// The connection ends when the sender is dropped. Its errors reach the responses.
async fn start(stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static) -> Result<Sender, Cause> {
    let (sender, connection) = handshake(TokioIo::new(stream)).await?;
    task::spawn(connection);
    Ok(sender)
}
