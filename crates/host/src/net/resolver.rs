//! Name lookups that outlive the connection attempt that started them.
//!
//! Calls between nodes have deadlines shorter than a slow DNS server needs. If each attempt started its own lookup,
//! none would ever connect. At most one lookup of a name runs at a time.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use tokio::sync::watch;

#[cfg(vltava_sim)]
use super::names::{query, with_lookups};
use crate::task;

/// How long a caller waits for a new answer before it uses the previous one.
const REFRESH_TIMEOUT: Duration = Duration::from_millis(100);

pub(super) type Answer = Result<Vec<SocketAddr>, String>;

/// One entry for each host name of another node.
pub(super) type Lookups = BTreeMap<String, Lookup>;

/// The latest lookup of a name.
#[derive(Clone)]
pub(super) struct Lookup {
    /// Its sender is gone once the lookup has answered or was cancelled.
    answer: watch::Receiver<Option<Answer>>,
    /// The answer before it, of any age (as in RFC 8767), unless that was an error.
    previous: Option<Vec<SocketAddr>>,
}

impl Lookup {
    fn is_running(&self) -> bool {
        self.answer.has_changed().is_ok() && self.answer.borrow().is_none()
    }

    async fn wait(mut self) -> io::Result<Vec<SocketAddr>> {
        let answer = self.answer.wait_for(Option::is_some).await.ok().and_then(|answer| answer.clone());
        answer.ok_or(io::ErrorKind::Interrupted)?.map_err(io::Error::other)
    }
}

/// The addresses of `host`, as a lookup gives them now.
pub async fn look_up(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    match host.parse::<IpAddr>() {
        Ok(address) => Ok(vec![SocketAddr::new(address, port)]),
        Err(_) => Ok(with_port(start_or_join(host).wait().await?, port)),
    }
}

/// Like [`look_up`], but gives the previous answer while DNS is slow. That address may have passed to another node.
pub(super) async fn look_up_or_reuse(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    if host.parse::<IpAddr>().is_ok() {
        return look_up(host, port).await;
    }
    let mut lookup = start_or_join(host);
    let addresses = match lookup.previous.take() {
        Some(previous) => tokio::time::timeout(REFRESH_TIMEOUT, lookup.wait()).await.unwrap_or(Ok(previous)),
        None => lookup.wait().await,
    };
    Ok(with_port(addresses?, port))
}

/// Makes the next connection to `host` wait for a lookup, however slow.
pub fn forget_addresses(host: &str) {
    with_lookups(|lookups| match lookups.get_mut(host) {
        Some(lookup) if lookup.is_running() => lookup.previous = None,
        _ => drop(lookups.remove(host)),
    });
}

fn start_or_join(host: &str) -> Lookup {
    let (lookup, sender) = with_lookups(|lookups| {
        let previous = match lookups.get(host) {
            Some(running) if running.is_running() => return (running.clone(), None),
            Some(ended) => ended.answer.borrow().clone().map_or_else(|| ended.previous.clone(), Result::ok),
            None => None,
        };
        let (sender, answer) = watch::channel(None);
        let lookup = Lookup { answer, previous };
        lookups.insert(host.to_owned(), lookup.clone());
        (lookup, Some(sender))
    });
    if let Some(sender) = sender {
        let host = host.to_owned();
        task::spawn(async move { sender.send_replace(Some(query(host).await)) });
    }
    lookup
}

fn with_port(mut addresses: Vec<SocketAddr>, port: u16) -> Vec<SocketAddr> {
    addresses.iter_mut().for_each(|address| address.set_port(port));
    addresses
}

#[cfg(not(vltava_sim))]
fn with_lookups<T>(change: impl FnOnce(&mut Lookups) -> T) -> T {
    static LOOKUPS: std::sync::Mutex<Lookups> = std::sync::Mutex::new(Lookups::new());
    change(&mut LOOKUPS.lock().expect("nothing panics under this lock"))
}

#[cfg(not(vltava_sim))]
async fn query(host: String) -> Answer {
    task::blocking(move || {
        let found = std::net::ToSocketAddrs::to_socket_addrs(&(host.as_str(), 0));
        found.map(Iterator::collect).map_err(|error| format!("cannot resolve {host}: {error}"))
    })
    .await
}
