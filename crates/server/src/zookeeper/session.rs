//! A ZooKeeper session. This is the only user of the client library.
//!
//! `<chroot>/vltava` holds the roster. Each running broker has an ephemeral child of it, named by its id. Nothing else
//! is written, except a missing chroot.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use futures::future::select_ok;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::{Instant, timeout};
use tokio_zookeeper::error::{Create, SetData};
use tokio_zookeeper::{Acl, CreateMode, ZooKeeper, ZooKeeperBuilder};
use vltava_broker::config::HostPort;
use vltava_host::{net, task};
use vltava_types::BrokerId;

use super::ensemble::Ensemble;
use super::roster::Roster;

/// How long ZooKeeper reserves the id of a broker that has died.
const SESSION_TIMEOUT: Duration = Duration::from_secs(6);

const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// Drop a session after any error, because it may have expired.
pub struct Session {
    client: ZooKeeper,
    /// The roster's node.
    pub path: String,
    pub opened_at: Instant,
    reserved_id: Option<BrokerId>,
}

/// What ZooKeeper held at one time.
pub struct Listing {
    pub roster: Roster,
    pub running: BTreeSet<BrokerId>,
    version: i32,
}

#[derive(Debug, thiserror::Error)]
#[error("the ZooKeeper node {0} is not a list of brokers; delete it, or add another chroot to zookeeper.connect")]
pub struct MalformedRoster(String);

impl Session {
    /// Connects to the server that responds first.
    pub async fn open(ensemble: &Ensemble) -> anyhow::Result<Self> {
        ensure!(!ensemble.servers.is_empty(), "zookeeper.connect names no server");
        let probes = ensemble.servers.iter().map(|server| {
            Box::pin(async move { request(probe(server)).await.with_context(|| format!("no ZooKeeper at {server}")) })
        });
        let (address, _) = select_ok(probes).await?;
        let address = request(relay_once(address)).await?;
        let mut builder = ZooKeeperBuilder::default();
        builder.set_timeout(SESSION_TIMEOUT);
        let (client, _) = request(builder.connect(&address)).await.context("ZooKeeper refused a session")?;
        let path = format!("{}/vltava", ensemble.chroot);
        let session = Self { client, path, opened_at: Instant::now(), reserved_id: None };
        for end in session.path.match_indices('/').skip(1).map(|(end, _)| end).chain([session.path.len()]) {
            let path = &session.path[..end];
            if request(session.client.exists(path)).await?.is_none() {
                session.create(path, CreateMode::Persistent).await?;
            }
        }
        Ok(session)
    }

    pub async fn read(&self) -> anyhow::Result<Listing> {
        let (data, stat) = request(self.client.get_data(&self.path)).await?.context("the list of brokers is gone")?;
        let roster = str::from_utf8(&data).ok().and_then(Roster::parse);
        let roster = roster.ok_or_else(|| MalformedRoster(self.path.clone()))?;
        let children = request(self.client.get_children(&self.path)).await?.unwrap_or_default();
        let running = children.iter().filter_map(|name| name.parse().ok().map(BrokerId)).collect();
        Ok(Listing { roster, running, version: stat.version })
    }

    /// Replaces the roster. False if another broker has changed it since `listing`.
    pub async fn write(&self, listing: &Listing, roster: &Roster) -> anyhow::Result<bool> {
        let data = roster.to_string().into_bytes();
        match request(self.client.set_data(&self.path, Some(listing.version), data)).await? {
            Ok(_) => Ok(true),
            Err(SetData::BadVersion { .. }) => Ok(false),
            Err(error) => Err(error).with_context(|| format!("cannot write {} in ZooKeeper", self.path)),
        }
    }

    /// Reserves `id` for this session, in place of any other id. False if another session has it.
    pub async fn reserve(&mut self, id: BrokerId, listing: &Listing) -> anyhow::Result<bool> {
        if let Some(previous) = self.reserved_id.take_if(|reserved| *reserved != id) {
            request(self.client.delete(&format!("{}/{previous}", self.path), None)).await??;
        }
        if !listing.running.contains(&id) {
            self.reserved_id = self.create(&format!("{}/{id}", self.path), CreateMode::Ephemeral).await?.then_some(id);
        }
        Ok(self.reserved_id.is_some())
    }

    /// Whether brokers of Apache Kafka are registered under the same chroot.
    pub async fn has_kafka_brokers(&self, ensemble: &Ensemble) -> bool {
        let ids = request(self.client.exists(&format!("{}/brokers/ids", ensemble.chroot))).await;
        matches!(ids, Ok(Some(stat)) if stat.num_children > 0)
    }

    /// False if the node exists.
    async fn create(&self, path: &str, mode: CreateMode) -> anyhow::Result<bool> {
        let failed = || format!("cannot create {path} in ZooKeeper");
        match request(self.client.create(path, Vec::new(), Acl::open_unsafe(), mode)).await.with_context(failed)? {
            Ok(_) => Ok(true),
            Err(Create::NodeExists) => Ok(false),
            Err(error) => Err(error).with_context(failed),
        }
    }
}

/// Checks that a ZooKeeper is serving at this address. The library would read another protocol's first bytes as a
/// length, and allocate that much.
async fn probe(server: &HostPort) -> anyhow::Result<SocketAddr> {
    let mut stream = net::connect(&server.host, server.port).await?;
    let address = stream.peer_addr()?;
    stream.write_all(b"srvr").await?;
    let mut start = [0; 4];
    stream.read_exact(&mut start).await.context("the server closed the connection")?;
    // The response is "Zookeeper version: ...", or "srvr is not executed ..." if the command is disabled.
    ensure!(matches!(&start, b"Zook" | b"srvr"), "the server is not ready, or uses another protocol");
    Ok(address)
}

/// A loopback address that forwards one connection to `server`, and refuses any later one. The library's automatic
/// reconnection panics on the server's response, and version 0.4 can neither disable it nor take an open socket.
async fn relay_once(server: SocketAddr) -> anyhow::Result<SocketAddr> {
    let mut outgoing = net::connect(&server.ip().to_string(), server.port()).await?;
    let listener = net::bind("127.0.0.1", 0).await?;
    let address = listener.local_addr()?;
    task::spawn(async move {
        let Ok((mut incoming, _)) = request(listener.accept()).await else { return };
        drop(listener);
        // The session's next request reports a failure.
        let _ = tokio::io::copy_bidirectional(&mut incoming, &mut outgoing).await;
    });
    Ok(address)
}

async fn request<T, E: Into<anyhow::Error>>(call: impl Future<Output = Result<T, E>>) -> anyhow::Result<T> {
    timeout(REQUEST_TIMEOUT, call).await.context("the request to ZooKeeper timed out")?.map_err(Into::into)
}
