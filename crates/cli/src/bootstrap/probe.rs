//! Blocking probes of nodes on this machine, for callers inside or outside a Tokio runtime.

use std::net::{TcpStream, ToSocketAddrs as _};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use http::header::CONNECTION;
use http::{Request, Response, StatusCode};
use vltava_security::http_client::HttpClient;
use vltava_types::HostPort;

/// Applies to each connection attempt, and then to the request.
const TIMEOUT: Duration = Duration::from_secs(2);

const MAX_RESPONSE_BYTES: usize = 64 * 1024;

/// Returns the body of the response from a node's HTTP listener. Unless the status is 200, the body is the error.
pub fn get(listener: &str, path: &str) -> anyhow::Result<String> {
    let address = reachable(listener);
    let url = format!("http://{address}{path}");
    let response = connect(&address).and_then(|connection| send(connection, &url));
    let response = response.with_context(|| format!("no node answers at {url}"))?;
    let body = String::from_utf8_lossy(response.body()).trim_end().to_owned();
    ensure!(response.status() == StatusCode::OK, body);
    Ok(body)
}

/// Runs the request on a thread of its own, because the caller's thread may already drive a runtime.
fn send(connection: TcpStream, url: &str) -> anyhow::Result<Response<Bytes>> {
    let request = Request::get(url).header(CONNECTION, "close").body(Bytes::new())?;
    connection.set_nonblocking(true)?;
    let exchange = async {
        let connection = tokio::net::TcpStream::from_std(connection)?;
        Ok(HttpClient::new(TIMEOUT, MAX_RESPONSE_BYTES).send_on(connection, request).await?)
    };
    let run = || tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(exchange);
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().spawn_scoped(scope, run)?;
        thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

/// Other programs use a node's ports too: 9100 is the default of Prometheus's node exporter.
pub(super) fn is_live(listener: &str) -> bool {
    get(listener, "/livez").is_ok_and(|state| state == "live")
}

#[must_use]
pub fn accepts_connections(listener: &str) -> bool {
    connect(&reachable(listener)).is_ok()
}

fn connect(address: &str) -> anyhow::Result<TcpStream> {
    let mut candidates = address.to_socket_addrs()?;
    candidates.find_map(|candidate| TcpStream::connect_timeout(&candidate, TIMEOUT).ok()).context("cannot connect")
}

/// A listener on all interfaces is reached on this machine at the loopback address.
fn reachable(listener: &str) -> String {
    match HostPort::parse(listener) {
        Some(address) if address.is_wildcard() => HostPort::join("127.0.0.1", address.port),
        _ => listener.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead as _, BufReader, Write as _};
    use std::net::TcpListener;

    /// Probes a loopback server that sends `response`.
    fn get(response: &str) -> Result<String, String> {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        std::thread::scope(|scope| {
            scope.spawn(|| {
                let (mut stream, _) = listener.accept().unwrap();
                BufReader::new(&stream).lines().find(|line| line.as_ref().unwrap().is_empty());
                stream.write_all(response.as_bytes()).unwrap();
            });
            super::get(&listener.local_addr().unwrap().to_string(), "/readyz").map_err(|error| error.to_string())
        })
    }

    #[test]
    fn the_body_is_the_state_or_the_error() {
        assert_eq!(get("HTTP/1.1 200 OK\r\n\r\nready\n"), Ok("ready".to_owned()));
        assert_eq!(get("HTTP/1.1 503 Service Unavailable\r\n\r\nstarting\n"), Err("starting".to_owned()));
        assert!(get("").unwrap_err().starts_with("no node answers at http://127.0.0.1:"));
    }

    #[tokio::test]
    async fn a_probe_works_inside_a_runtime() {
        assert_eq!(get("HTTP/1.1 200 OK\r\n\r\nready\n"), Ok("ready".to_owned()));
    }
}
