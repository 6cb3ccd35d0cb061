//! Detects brokers on one host that share a `zookeeper.connect`, as in tutorials that copy `server.properties`.
//!
//! With Kafka they would be one cluster. Here each would form its own, so the first one listens on a Unix socket named
//! after the setting, and a later one that names no quorum stops with the lines that make it join.

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, bail};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{UnixListener, UnixStream};
use vltava_broker::config::BrokerConfig;
use vltava_host::{fs, task};

const TIMEOUT: Duration = Duration::from_secs(5);
const MAX_ANSWER_BYTES: u64 = 4096;

/// Fails if this node would form a second cluster. Otherwise answers later copies for as long as the runtime lives.
pub async fn check(config: &BrokerConfig) -> anyhow::Result<()> {
    let setting = |name: &str| config.properties.get(name).filter(|value| !value.trim().is_empty());
    let Some(connect) = setting("zookeeper.connect") else { return Ok(()) };
    let named_quorum = ["controller.quorum.voters", "controller.quorum.bootstrap.servers"]
        .into_iter()
        .find_map(|name| Some(format!("{name}={}", setting(name)?)));
    let address = socket_address(connect);
    match bind(&address).await {
        Ok(listener) => {
            let alone = || format!("controller.quorum.voters={}@{}", config.node_id, config.peer.advertised);
            task::spawn(answer(listener, named_quorum.unwrap_or_else(alone)));
        }
        Err(_) if named_quorum.is_some() => {}
        Err(error) if error.kind() == io::ErrorKind::AddrInUse => {
            let problem = format!(
                "another broker on this host has zookeeper.connect={connect}; Vltava does not use ZooKeeper, so this \
                 broker would form a separate cluster"
            );
            let quorum = ask(&address).await.with_context(|| format!("{problem}; set controller.quorum.voters"))?;
            bail!(
                "{problem}. To join the other broker, add these lines to this broker's settings:\n\n\
                 process.roles=broker\n{quorum}\n\nTo run a separate cluster, remove zookeeper.connect"
            );
        }
        Err(error) => tracing::warn!(%error, "cannot look for other brokers with the same zookeeper.connect"),
    }
    Ok(())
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
    use super::socket_address;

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
