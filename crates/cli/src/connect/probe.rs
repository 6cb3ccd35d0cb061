//! Blocking probes of nodes on this machine. They need no runtime, so that `vltava health` is over in a few milliseconds.

use std::io::{Read as _, Write as _};
use std::net::{TcpStream, ToSocketAddrs as _};
use std::time::Duration;

use anyhow::{Context as _, bail};

const TIMEOUT: Duration = Duration::from_secs(2);

/// The longest answer that is read.
const MAX_ANSWER_BYTES: u64 = 64 * 1024;

/// The body of the response from a node's HTTP listener, which is an error unless the status is 200.
pub fn get(listener: &str, path: &str) -> anyhow::Result<String> {
    let address = reachable(listener);
    let nobody = || format!("no node answers at http://{address}{path}");
    let mut connection = connect(&address).with_context(nobody)?;
    connection.set_read_timeout(Some(TIMEOUT))?;
    connection.set_write_timeout(Some(TIMEOUT))?;
    write!(connection, "GET {path} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n").with_context(nobody)?;
    let mut answer = String::new();
    connection.take(MAX_ANSWER_BYTES).read_to_string(&mut answer).with_context(nobody)?;
    let (head, body) = answer.split_once("\r\n\r\n").with_context(nobody)?;
    if head.split_whitespace().nth(1) != Some("200") {
        bail!("{}", body.trim_end());
    }
    Ok(body.trim_end().to_owned())
}

/// Other programs use a node's ports too: 9100 is the default of Prometheus's node exporter.
pub(super) fn is_live(listener: &str) -> bool {
    get(listener, "/livez").is_ok_and(|state| state == "live")
}

pub(super) fn accepts_connections(address: &str) -> bool {
    connect(address).is_ok()
}

fn connect(address: &str) -> anyhow::Result<TcpStream> {
    let mut candidates = address.to_socket_addrs()?;
    candidates.find_map(|candidate| TcpStream::connect_timeout(&candidate, TIMEOUT).ok()).context("cannot connect")
}

/// A listener on all interfaces is reached on this machine at the loopback address.
fn reachable(listener: &str) -> String {
    match listener.rsplit_once(':') {
        Some(("" | "0.0.0.0" | "[::]", port)) => format!("127.0.0.1:{port}"),
        _ => listener.to_owned(),
    }
}
