//! Name lookups that outlive the connection attempt that started them.
//!
//! Calls between nodes have deadlines shorter than a slow DNS server needs. If each attempt started its own lookup,
//! none would ever connect.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs as _};
use std::sync::Mutex;
use std::time::Duration;

use tokio::sync::watch;

use crate::task;

/// How long a caller waits for a new answer before it uses the previous one.
const REFRESH_TIMEOUT: Duration = Duration::from_millis(100);

/// One entry for each host name of another node.
static LOOKUPS: Mutex<BTreeMap<String, watch::Receiver<Option<Answer>>>> = Mutex::new(BTreeMap::new());

type Answer = Result<Vec<SocketAddr>, String>;

/// The addresses of `host`. At most one lookup of a name runs at a time.
pub(super) async fn resolve(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    if let Ok(address) = host.parse::<IpAddr>() {
        return Ok(vec![SocketAddr::new(address, port)]);
    }
    let mut lookup = start_or_join(host);
    let has_answer = lookup.borrow().is_some();
    // The outcome is read below, whether the lookup has answered, was cancelled or is still running.
    if has_answer {
        let _ = tokio::time::timeout(REFRESH_TIMEOUT, lookup.changed()).await;
    } else {
        let _ = lookup.changed().await;
    }
    let answer = lookup.borrow().clone().ok_or(io::ErrorKind::Interrupted)?;
    let mut addresses = answer.map_err(io::Error::other)?;
    addresses.iter_mut().for_each(|address| address.set_port(port));
    Ok(addresses)
}

/// A running lookup. Until it answers, it holds the previous answer of any age (as in RFC 8767), unless that was an error.
fn start_or_join(host: &str) -> watch::Receiver<Option<Answer>> {
    let mut lookups = LOOKUPS.lock().expect("nothing panics under this lock");
    let previous = match lookups.get(host) {
        Some(running) if matches!(running.has_changed(), Ok(false)) => return running.clone(),
        Some(finished) => finished.borrow().clone(),
        None => None,
    };
    let reusable = previous.filter(Result::is_ok);
    let (sender, lookup) = watch::channel(reusable);
    let host = host.to_owned();
    lookups.insert(host.clone(), lookup.clone());
    task::spawn(task::blocking(move || {
        let found = (host.as_str(), 0).to_socket_addrs();
        let addresses = found.map(Iterator::collect).map_err(|error| format!("cannot resolve {host}: {error}"));
        sender.send_replace(Some(addresses));
    }));
    lookup
}
