//! Detects brokers on one host that share a `zookeeper.connect`, as in tutorials that copy `server.properties`.
//!
//! Without a running ZooKeeper each would form its own cluster. The first one therefore listens on a Unix socket named
//! after the setting, and a later one that finds no cluster stops with the lines that make it join.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::anyhow;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{UnixListener, UnixStream};
use tracing::warn;
use vltava_broker::config::{BrokerConfig, HostPort};
use vltava_host::{fs, task};

const TIMEOUT: Duration = Duration::from_secs(5);
const MAX_ANSWER_BYTES: u64 = 4096;

/// Of the brokers on one host with the same `zookeeper.connect`, only the holder of this lock may form a cluster.
pub struct HostLock {
    connect: String,
    /// The setting with which a copy would join this node.
    quorum: String,
    is_held: bool,
}

impl HostLock {
    pub fn new(connect: &str, config: &BrokerConfig) -> Self {
        let alone = || format!("controller.quorum.voters={}@{}", config.node_id, config.peer.advertised);
        Self { connect: connect.to_owned(), quorum: super::named_quorum(config).unwrap_or_else(alone), is_held: false }
    }

    /// False if another process has the lock. Otherwise this one keeps it for as long as the runtime lives.
    pub async fn acquire(&mut self) -> bool {
        if !self.is_held {
            match bind(&socket_address(&self.connect)).await {
                Ok(listener) => drop(task::spawn(answer(listener, self.quorum.clone()))),
                Err(error) if error.kind() == io::ErrorKind::AddrInUse => return false,
                Err(error) => warn!(%error, "cannot look for other brokers with the same zookeeper.connect"),
            }
            self.is_held = true;
        }
        true
    }

    /// The error for a broker that has neither the lock nor a cluster to join.
    pub async fn refusal(&self, config: &BrokerConfig) -> anyhow::Error {
        let problem = format!(
            "another broker on this host has zookeeper.connect={}, but cannot be found through ZooKeeper, so this \
             broker would form a separate cluster. Start ZooKeeper, or set controller.quorum.voters",
            self.connect
        );
        let quorum = ask(&socket_address(&self.connect)).await;
        let advice = quorum.map(|quorum| advice(&quorum, config.node_id.value(), &config.peer.advertised));
        anyhow!("{problem}. {}To run a separate cluster, remove zookeeper.connect", advice.unwrap_or_default())
    }
}

/// How this broker joins the one that has this `quorum` setting. A quorum of one would stop with its only voter, so it grows
/// to three.
fn advice(quorum: &str, node_id: i32, address: &HostPort) -> String {
    let voters = quorum.strip_prefix("controller.quorum.voters=").unwrap_or_default().split(',');
    let voters: Vec<(i32, &str)> = voters
        .filter_map(|voter| voter.split_once('@'))
        .filter_map(|(id, at)| Some((id.trim().parse().ok()?, at)))
        .collect();
    match voters[..] {
        [(first_id, _)] if first_id == node_id => {
            format!("It has broker.id {node_id} too; give each broker its own broker.id, port and log.dirs. ")
        }
        [(first_id, first)] => {
            let first_port = HostPort::parse(first).map_or(address.port, |first| first.port);
            let (third_id, port) = guess_third((first_id, first_port), (node_id, address.port));
            let third = HostPort { host: address.host.clone(), port };
            let voters = BTreeMap::from([
                (first_id, first.to_owned()),
                (node_id, address.to_string()),
                (third_id, third.to_string()),
            ]);
            let voters: Vec<String> = voters.iter().map(|(id, address)| format!("{id}@{address}")).collect();
            format!(
                "For one cluster that survives the loss of a broker, add this line to the settings of all three \
                 brokers, and restart broker {first_id}. The entry for broker {third_id} is a guess; correct it if \
                 needed:\n\ncontroller.quorum.voters={}\n\n",
                voters.join(",")
            )
        }
        _ => {
            let role = if voters.iter().any(|(id, _)| *id == node_id) { "" } else { "process.roles=broker\n" };
            format!("To join the other broker, add these lines to this broker's settings:\n\n{role}{quorum}\n\n")
        }
    }
}

/// The id and port of a third broker. Tutorials count both up in even steps.
fn guess_third(one: (i32, u16), other: (i32, u16)) -> (i32, u16) {
    let low = one.min(other);
    let high = one.max(other);
    let (id, port) = if i64::from(high.0) - i64::from(low.0) == 2 {
        (low.0 + 1, Some(low.1.midpoint(high.1)))
    } else {
        (high.0.saturating_add(1), u16::try_from(2 * i32::from(high.1) - i32::from(low.1)).ok())
    };
    let is_free = |port: &u16| *port != low.1 && *port != high.1;
    (id, port.filter(is_free).unwrap_or(low.1.max(high.1).saturating_add(1)))
}

/// On Linux an abstract name: it disappears with the process, and has the same scope as `localhost`.
fn socket_address(connect: &str) -> PathBuf {
    let (servers, chroot) = connect.split_once('/').unwrap_or((connect, ""));
    let normalize = |server: &str| {
        let server = server.trim().trim_end_matches(":2181").to_lowercase();
        server.replace("127.0.0.1", "localhost").replace("[::1]", "localhost")
    };
    let mut hasher = DefaultHasher::new();
    (servers.split(',').map(normalize).collect::<BTreeSet<_>>(), chroot.trim()).hash(&mut hasher);
    let name = format!("vltava-zookeeper-{:016x}", hasher.finish());
    if cfg!(target_os = "linux") { format!("\0{name}").into() } else { std::env::temp_dir().join(name) }
}

async fn bind(address: &Path) -> io::Result<UnixListener> {
    // A socket file outlives its process.
    if address.exists() && UnixStream::connect(address).await.is_err() {
        fs::remove_if_present(address)?;
    }
    UnixListener::bind(address)
}

async fn answer(listener: UnixListener, quorum: String) {
    loop {
        match listener.accept().await {
            // The line fits into the socket's buffer, so a slow reader blocks nothing.
            Ok((mut stream, _)) => drop(stream.write_all(quorum.as_bytes()).await),
            Err(_) => tokio::time::sleep(TIMEOUT).await,
        }
    }
}

async fn ask(address: &Path) -> io::Result<String> {
    let mut quorum = String::new();
    let read = async { UnixStream::connect(address).await?.take(MAX_ANSWER_BYTES).read_to_string(&mut quorum).await };
    tokio::time::timeout(TIMEOUT, read).await??;
    Ok(quorum)
}

#[cfg(test)]
mod tests {
    use super::{HostPort, advice, socket_address};

    #[test]
    fn each_copy_is_advised_the_same_three_voters() {
        let advise = |quorum: &str, node_id, port| advice(quorum, node_id, &HostPort { host: "h".to_owned(), port });
        let three = "controller.quorum.voters=0@h:9092,1@h:9093,2@h:9094";
        for (node_id, port) in [(1, 9093), (2, 9094)] {
            assert!(advise("controller.quorum.voters=0@h:9092", node_id, port).contains(&format!("\n{three}\n")));
            assert!(advise(three, node_id, port).ends_with(&format!(":\n\n{three}\n\n")));
        }
        assert!(advise("controller.quorum.voters=1@h:19092", 2, 29092).contains("3@h:39092"));
        assert!(advise(three, 3, 9095).contains("process.roles=broker"));
        assert!(advise("controller.quorum.voters=0@h:9092", 0, 9093).contains("its own broker.id"));
    }

    #[test]
    fn spellings_of_one_ensemble_share_a_socket() {
        for same in ["127.0.0.1:2181,b", "b:2181, LOCALHOST/", "[::1]:2181,b"] {
            assert_eq!(socket_address(same), socket_address("localhost:2181,b:2181"), "{same}");
        }
        for other in ["localhost:2182", "localhost:2181/other", "b:2181"] {
            assert_ne!(socket_address(other), socket_address("localhost:2181"), "{other}");
        }
    }
}
