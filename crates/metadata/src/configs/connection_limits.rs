//! The syntax of `max.connections.per.ip.overrides`.

use std::net::IpAddr;

/// An entry of `max.connections.per.ip.overrides` that cannot be applied.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidOverride {
    #[error("max.connections.per.ip.overrides has {0:?}; an entry is written address:count")]
    Malformed(String),
    #[error("max.connections.per.ip.overrides has the host name {0:?}; only IP addresses take effect")]
    HostName(String),
}

/// Parses each `address:count` entry of a comma-separated list. A negative count admits no connection.
pub fn per_ip_overrides(text: &str) -> impl Iterator<Item = Result<(IpAddr, usize), InvalidOverride>> {
    text.split(',').map(str::trim).filter(|entry| !entry.is_empty()).map(|entry| {
        let malformed = || InvalidOverride::Malformed(entry.to_owned());
        let (host, count) = entry.rsplit_once(':').ok_or_else(malformed)?;
        let count: i32 = count.trim().parse().map_err(|_| malformed())?;
        let host = host.trim().trim_matches(['[', ']']);
        let address: IpAddr = host.parse().map_err(|_| InvalidOverride::HostName(host.to_owned()))?;
        Ok((address.to_canonical(), usize::try_from(count).unwrap_or(0)))
    })
}
