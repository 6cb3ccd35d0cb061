//! The product's HTTP/1.1 client, for OAuth endpoints, Connect's REST API and health probes.
//!
//! Each request has its own connection, a timeout and a limit on the size of the response. The client follows no
//! redirect, uses no proxy and never retries, so a request goes only to the host in its URL, and at most once.
//! [`HttpPool`] reuses connections instead.

mod pool;

use std::time::Duration;

use bytes::Bytes;
use http::header::HOST;
use http::uri::PathAndQuery;
use http::{HeaderValue, Request, Response, Uri};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use vltava_host::net;
use vltava_host::task::Boxed;

use crate::tls::Connector;
pub use pool::HttpPool;

/// The limits and the TLS settings of requests.
#[derive(Clone, Debug)]
pub struct HttpClient {
    timeout: Duration,
    max_body_bytes: usize,
    tls: Option<Connector>,
}

/// Why a request got no complete response. A response with an error status is not an `HttpError`.
#[derive(Debug, thiserror::Error)]
pub enum HttpError {
    /// The server may have carried out the request.
    #[error("no answer in time")]
    TimedOut,
    /// The URL is unusable, the connection or its TLS handshake failed, or the response is invalid or too large.
    #[error(transparent)]
    Failed(Cause),
}

type Cause = Box<dyn std::error::Error + Send + Sync>;

impl HttpClient {
    /// A client for `http` URLs. `timeout` covers a whole request, from the name lookup to the end of the response's body.
    #[must_use]
    pub const fn new(timeout: Duration, max_body_bytes: usize) -> Self {
        Self { timeout, max_body_bytes, tls: None }
    }

    /// Makes this a client for `https` URLs. It then refuses `http` URLs.
    #[must_use]
    pub fn with_tls(self, tls: Connector) -> Self {
        Self { tls: Some(tls), ..self }
    }

    #[must_use]
    pub const fn timeout(&self) -> Duration {
        self.timeout
    }

    /// Sends `request`, whose URL must be absolute, and reads the whole response. Sets the `Host` header.
    pub async fn send(&self, request: Request<Bytes>) -> Result<Response<Bytes>, HttpError> {
        self.within_timeout(self.connect_and_exchange(request)).await
    }

    /// Like [`send`](Self::send), on a TCP connection that the caller has opened to the URL's server.
    pub async fn send_on(
        &self,
        stream: impl AsyncRead + AsyncWrite + Unpin,
        request: Request<Bytes>,
    ) -> Result<Response<Bytes>, HttpError> {
        self.within_timeout(async {
            let (host, _) = self.server(request.uri())?;
            self.exchange(stream, &host, request).await
        })
        .await
    }

    async fn within_timeout<T>(&self, request: impl Future<Output = Result<T, Cause>>) -> Result<T, HttpError> {
        // The state of a TLS connection is large, and would otherwise be part of every caller's future.
        let outcome = tokio::time::timeout(self.timeout, Box::pin(request)).await;
        outcome.map_err(|_| HttpError::TimedOut)?.map_err(HttpError::Failed)
    }

    /// The URL's host and port. The scheme must be this client's, so that an `https` request never leaves in plaintext.
    fn server(&self, url: &Uri) -> Result<(String, u16), Cause> {
        let (scheme, default_port) = if self.tls.is_some() { ("https", 443) } else { ("http", 80) };
        if url.scheme_str() != Some(scheme) {
            return Err(format!("the URL must start with {scheme}://").into());
        }
        let host = url.host().ok_or("the URL has no host")?.trim_matches(['[', ']']);
        Ok((host.to_owned(), url.port_u16().unwrap_or(default_port)))
    }

    fn connect_and_exchange(&self, request: Request<Bytes>) -> Boxed<'_, Result<Response<Bytes>, Cause>> {
        Box::pin(async move {
            let (host, port) = self.server(request.uri())?;
            self.exchange(net::connect(&host, port).await?, &host, request).await
        })
    }

    async fn exchange(
        &self,
        stream: impl AsyncRead + AsyncWrite + Unpin,
        host: &str,
        request: Request<Bytes>,
    ) -> Result<Response<Bytes>, Cause> {
        let request = to_origin_form(request)?;
        match &self.tls {
            Some(tls) => round_trip(tls.connect(host, stream).await?, request, self.max_body_bytes).await,
            None => round_trip(stream, request, self.max_body_bytes).await,
        }
    }
}

/// Moves the URL's host and port to the `Host` header (RFC 9112, section 3.2.1). A user and password in the URL are dropped.
fn to_origin_form(request: Request<Bytes>) -> Result<Request<Full<Bytes>>, Cause> {
    let (mut head, body) = request.into_parts();
    let host_and_port = head.uri.authority().and_then(|authority| authority.as_str().rsplit('@').next());
    head.headers.insert(HOST, HeaderValue::from_str(host_and_port.unwrap_or_default())?);
    head.uri = head.uri.path_and_query().map_or("/", PathAndQuery::as_str).parse()?;
    Ok(Request::from_parts(head, Full::new(body)))
}

async fn round_trip(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    request: Request<Full<Bytes>>,
    max_body_bytes: usize,
) -> Result<Response<Bytes>, Cause> {
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    // The connection ends when this future drops `sender`. Its errors also reach the response.
    let response = async move { read_body(sender.send_request(request).await?, max_body_bytes).await };
    tokio::join!(response, connection).0
}

async fn read_body(response: Response<Incoming>, max_bytes: usize) -> Result<Response<Bytes>, Cause> {
    let (head, body) = response.into_parts();
    Ok(Response::from_parts(head, Limited::new(body, max_bytes).collect().await?.to_bytes()))
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use vltava_host::task;

    use super::*;

    const CLIENT: HttpClient = HttpClient::new(Duration::from_secs(30), 5);

    /// Sends a GET to a loopback server that writes `response` and keeps the connection open until the client closes it.
    /// Returns the outcome, and the request as the server received it.
    async fn get(
        client: HttpClient,
        url: &str,
        response: &'static str,
    ) -> (Result<Response<Bytes>, HttpError>, String) {
        let listener = net::bind("127.0.0.1", 0).await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let server = task::spawn(async move {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut request = String::new();
            while !request.ends_with("\r\n\r\n") {
                request.push(stream.read_u8().await.unwrap().into());
            }
            stream.write_all(response.as_bytes()).await.unwrap();
            let _ = stream.read_u8().await;
            request
        });
        let outcome = client.send(Request::get(url.replace("SERVER", &address)).body(Bytes::new()).unwrap()).await;
        (outcome, server.await.unwrap().replace(&address, "SERVER"))
    }

    #[tokio::test]
    async fn a_request_has_the_path_and_the_host_but_not_the_password_of_its_url() {
        let response = "HTTP/1.1 200 OK\r\ncontent-length: 5\r\n\r\nhello";
        let (outcome, request) = get(CLIENT, "http://user:secret@SERVER/a%20b?c=d", response).await;
        assert_eq!(request, "GET /a%20b?c=d HTTP/1.1\r\nhost: SERVER\r\n\r\n");
        assert_eq!(outcome.unwrap().body(), "hello");
    }

    #[tokio::test]
    async fn a_redirect_is_returned_and_not_followed() {
        let response = "HTTP/1.1 302 Found\r\nlocation: /other\r\ncontent-length: 0\r\n\r\n";
        let (outcome, request) = get(CLIENT, "http://SERVER", response).await;
        assert!(request.starts_with("GET / HTTP/1.1\r\n"), "{request}");
        assert_eq!(outcome.unwrap().status(), 302);
    }

    #[tokio::test]
    async fn a_body_over_the_limit_fails_before_it_ends() {
        let response = "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n3\r\nabc\r\n3\r\ndef\r\n";
        let (outcome, _) = get(CLIENT, "http://SERVER/", response).await;
        assert_eq!(outcome.unwrap_err().to_string(), "length limit exceeded");
    }

    #[tokio::test]
    async fn the_timeout_covers_the_body() {
        let client = HttpClient::new(Duration::from_secs(2), 5);
        let (outcome, _) = get(client, "http://SERVER/", "HTTP/1.1 200 OK\r\ncontent-length: 5\r\n\r\nhe").await;
        assert!(matches!(outcome, Err(HttpError::TimedOut)), "{outcome:?}");
    }

    #[tokio::test]
    async fn a_client_without_tls_sends_nothing_to_an_https_url() {
        let (stream, mut server) = tokio::io::duplex(1024);
        let outcome = CLIENT.send_on(stream, Request::get("https://localhost/").body(Bytes::new()).unwrap()).await;
        assert_eq!(outcome.unwrap_err().to_string(), "the URL must start with http://");
        assert_eq!(server.read_to_end(&mut vec![]).await.unwrap(), 0);
    }
}
