//! One URL for the schema registries of a temporary cluster, for clients that take no list.
//!
//! The proxy forwards bytes. TLS and logins pass through it, because all brokers have the same certificate.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use anyhow::Context as _;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use tokio::sync::watch;
use vltava_host::net::{self, TcpListener, TcpStream};
use vltava_host::task;

use super::{Broker, POLL_INTERVAL};

/// Each takes two file descriptors. Further ones wait in the backlog.
const MAX_CONNECTIONS: usize = 400;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

pub struct RegistryProxy {
    pub address: SocketAddr,
    registries: watch::Sender<Vec<SocketAddr>>,
}

impl RegistryProxy {
    pub async fn start(host: IpAddr, brokers: &[Broker]) -> anyhow::Result<Self> {
        let listener = net::bind(&host.to_string(), 0).await.with_context(|| format!("cannot listen on {host}"))?;
        let (registries, receiver) = watch::channel(available_registries(brokers));
        let address = listener.local_addr()?;
        task::spawn(serve(listener, receiver));
        Ok(Self { address, registries })
    }

    /// Closes the connections to brokers that have exited or are paused, and opens no new ones to them.
    pub fn update(&self, brokers: &[Broker]) {
        let mut available = available_registries(brokers);
        // A broker that has just come back is tried last, because its registry may still be loading.
        available
            .sort_by_key(|address| self.registries.borrow().iter().position(|it| it == address).unwrap_or(usize::MAX));
        self.registries.send_replace(available);
    }
}

fn available_registries(brokers: &[Broker]) -> Vec<SocketAddr> {
    brokers.iter().filter(|broker| broker.is_available()).filter_map(|broker| broker.plan.registry).collect()
}

async fn serve(listener: TcpListener, registries: watch::Receiver<Vec<SocketAddr>>) {
    let mut connections = FuturesUnordered::new();
    loop {
        tokio::select! {
            biased;
            Some(_) = connections.next() => {}
            accepted = listener.accept(), if connections.len() < MAX_CONNECTIONS => match accepted {
                Ok((client, _)) => connections.push(forward(client, registries.clone())),
                Err(_) => tokio::time::sleep(POLL_INTERVAL).await,
            },
        }
    }
}

async fn forward(mut client: TcpStream, mut registries: watch::Receiver<Vec<SocketAddr>>) -> std::io::Result<()> {
    let addresses = registries.borrow().clone();
    let mut registry = net::connect_to_any(&addresses, CONNECT_TIMEOUT).await?;
    let address = registry.peer_addr()?;
    client.set_nodelay(true)?;
    registry.set_nodelay(true)?;
    tokio::select! {
        biased;
        _ = registries.wait_for(|available| !available.contains(&address)) => Ok(()),
        copied = tokio::io::copy_bidirectional(&mut client, &mut registry) => copied.map(drop),
    }
}
