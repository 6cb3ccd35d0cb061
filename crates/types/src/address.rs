//! The one parser of `host:port`, for listeners, voters and `bootstrap.servers`.

use std::fmt;
use std::net::{IpAddr, Ipv6Addr};

/// A host name or address, and a port. IPv6 addresses are held without brackets.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct HostPort {
    pub host: String,
    pub port: u16,
}

/// An unusable value of `bootstrap.servers`. The wording is Kafka's.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum BootstrapError {
    #[error("No resolvable bootstrap urls given in bootstrap.servers")]
    Empty,
    #[error("Invalid url in bootstrap.servers: {0}")]
    Invalid(String),
}

impl HostPort {
    /// Reads `host:port`, `:port` or `[v6]:port`. As in Kafka, the brackets are optional, and a leading `NAME://` is
    /// skipped: it selects no security protocol.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let text = text.split_once("://").map_or(text, |(_, address)| address);
        let (host, port) = text.trim().rsplit_once(':')?;
        let without_zone = host.split_once('%').map_or(host, |(address, _)| address);
        let host = match host.strip_prefix('[') {
            Some(rest) => rest.strip_suffix(']')?,
            None if host.contains(':') && without_zone.parse::<Ipv6Addr>().is_err() => return None,
            None => host,
        };
        Some(Self { host: host.to_owned(), port: port.parse().ok()? })
    }

    /// Reads `NAME://host:port`. The name is upper-cased, as in Kafka.
    #[must_use]
    pub fn parse_listener(text: &str) -> Option<(String, Self)> {
        let (name, address) = text.trim().split_once("://").filter(|(name, _)| !name.is_empty())?;
        Some((name.trim().to_ascii_uppercase(), Self::parse(address)?))
    }

    /// Reads at least one address to connect to, from a list that commas separate.
    pub fn parse_bootstrap(list: &str) -> Result<Vec<Self>, BootstrapError> {
        let is_host = |host: &str| !host.is_empty() && host.chars().all(|c| c.is_alphanumeric() || "-%._:".contains(c));
        let parse = |text: &str| {
            let address = Self::parse(text).filter(|address| is_host(&address.host));
            address.ok_or_else(|| BootstrapError::Invalid(text.to_owned()))
        };
        let addresses = entries(list).map(parse).collect::<Result<Vec<_>, _>>()?;
        if addresses.is_empty() { Err(BootstrapError::Empty) } else { Ok(addresses) }
    }

    /// Each address of a list as `host:port`. A malformed one is kept, for the attempt to connect to report.
    pub fn normalize_list(list: &str) -> impl Iterator<Item = String> {
        entries(list).map(|text| Self::parse(text).map_or_else(|| text.to_owned(), |address| address.to_string()))
    }

    /// Writes `host:port`, with an IPv6 address in brackets.
    #[must_use]
    pub fn join(host: &str, port: impl fmt::Display) -> String {
        if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
    }

    /// The text to bind a socket to: an empty host becomes all interfaces.
    #[must_use]
    pub fn bind_address(&self) -> String {
        if self.host.is_empty() { format!("0.0.0.0:{}", self.port) } else { self.to_string() }
    }

    /// Whether the host is the wildcard address, which can be bound but not connected to.
    #[must_use]
    pub fn is_wildcard(&self) -> bool {
        matches!(self.host.as_str(), "" | "0.0.0.0" | "::" | "0:0:0:0:0:0:0:0")
    }

    /// Whether the host always means the machine that looks it up.
    #[must_use]
    pub fn is_loopback(&self) -> bool {
        self.host.eq_ignore_ascii_case("localhost")
            || self.host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback())
    }
}

impl fmt::Display for HostPort {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&Self::join(&self.host, self.port))
    }
}

fn entries(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim).filter(|entry| !entry.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bootstrap_addresses_are_read_as_kafka_reads_them() {
        for (list, expected) in [
            ("PLAINTEXT://kafka_1.local:9092", "kafka_1.local:9092"),
            (" SASL_SSL://a:1 , my-listener://b:2,,", "a:1,b:2"),
            ("SSL://[::1]:1,::1:2,fe80::1%eth0:3", "[::1]:1,[::1]:2,[fe80::1%eth0]:3"),
        ] {
            let parsed: Vec<_> = HostPort::parse_bootstrap(list).unwrap().iter().map(HostPort::to_string).collect();
            assert_eq!(parsed.join(","), expected);
            assert!(HostPort::normalize_list(list).eq(parsed));
        }
    }

    #[test]
    fn a_malformed_address_is_named() {
        for text in ["a", ":1", "SSL://a", "a:65536", "a:1/", "a:1;b:2", "a:1 b:2", "[::1:1", "me@a:1", "\"a:1\""] {
            assert_eq!(HostPort::parse_bootstrap(&format!("b:1,{text}")), Err(BootstrapError::Invalid(text.into())));
        }
        assert_eq!(HostPort::parse_bootstrap(" ,"), Err(BootstrapError::Empty));
    }
}
