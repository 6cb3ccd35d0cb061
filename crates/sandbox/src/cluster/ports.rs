//! Checks the ports of a local cluster, and finds free ones.

use std::net::{IpAddr, SocketAddr, TcpListener, UdpSocket};
use std::ops::Range;

use anyhow::{Context as _, bail};
use tracing::warn;
use vltava_host::{net, random};

use crate::cluster::ClusterArguments;

/// Below the ephemeral range, so that no outgoing connection takes the port of a broker that is down.
const FREE_RANGE: Range<u16> = 20_000..32_000;

const ATTEMPTS: usize = 1_000;

/// Consecutive ports that no other cluster chooses while this value lives, even if their broker is down.
pub struct Reservation {
    pub first: u16,
    /// The UDP ports of the same numbers are the locks. The kernel releases them however this process ends.
    _locks: Vec<UdpSocket>,
}

pub fn reserve(host: IpAddr, count: u16) -> anyhow::Result<Reservation> {
    TcpListener::bind((host, 0)).with_context(|| format!("cannot listen on {host}"))?;
    let attempt = |_| {
        let first = FREE_RANGE.start + (random::u64() % u64::from(FREE_RANGE.end - FREE_RANGE.start - count)) as u16;
        let locks = (first..first + count).map(|port| UdpSocket::bind((host, port))).collect::<Result<_, _>>().ok()?;
        let is_free = (first..first + count).all(|port| TcpListener::bind((host, port)).is_ok());
        is_free.then_some(Reservation { first, _locks: locks })
    };
    (0..ATTEMPTS).find_map(attempt).with_context(|| format!("cannot find {count} consecutive free ports on {host}"))
}

/// Fails if a port for clients or the quorum is in use. Another broker there would answer the readiness check.
pub async fn check(arguments: &ClusterArguments) -> anyhow::Result<()> {
    for port in arguments.base_port..arguments.base_port + 2 * arguments.brokers {
        if let Err(error) = net::bind(&arguments.host.to_string(), port).await {
            bail!("port {port} cannot be used ({error}): stop what listens there, or choose another --base-port");
        }
    }
    Ok(())
}

/// The address itself, or another port if it is taken. Prometheus's node exporter, for one, has port 9100.
pub async fn or_free(address: SocketAddr, (service, option): (&str, &str), node_id: u16) -> anyhow::Result<SocketAddr> {
    let host = address.ip().to_string();
    let Err(error) = net::bind(&host, address.port()).await else { return Ok(address) };
    warn!(node_id, "{service} cannot use port {} ({error}) and takes a free one; see {option}", address.port());
    Ok(net::bind(&host, 0).await?.local_addr()?)
}
