//! The value of `zookeeper.connect`.

use std::collections::BTreeSet;

use vltava_broker::config::HostPort;

const DEFAULT_PORT: u16 = 2181;

/// ZooKeeper's servers, and the path below which this cluster's nodes are.
#[derive(Debug, PartialEq, Eq)]
pub struct Ensemble {
    pub servers: BTreeSet<HostPort>,
    /// Empty, or a path without a trailing slash.
    pub chroot: String,
}

impl Ensemble {
    /// A malformed server is kept as a host name, so that the failure to connect names it.
    pub fn parse(connect: &str) -> Self {
        let (servers, chroot) = connect.split_once('/').unwrap_or((connect, ""));
        let servers = servers.split(',').map(str::trim).filter(|server| !server.is_empty()).map(|server| {
            HostPort::parse(server)
                .unwrap_or_else(|| HostPort { host: server.trim_matches(['[', ']']).to_owned(), port: DEFAULT_PORT })
        });
        let names = chroot.trim().split('/').filter(|name| !name.is_empty());
        Self { servers: servers.collect(), chroot: names.flat_map(|name| ["/", name]).collect() }
    }

    /// Whether only brokers on this host can mean the same ZooKeeper by this value.
    pub fn is_local(&self) -> bool {
        self.servers.iter().all(HostPort::is_loopback)
    }
}

#[cfg(test)]
mod tests {
    use super::Ensemble;
    use crate::zookeeper::format_addresses;

    #[test]
    fn ports_and_the_chroot_are_optional() {
        for (connect, servers, chroot, is_local) in [
            ("zookeeper", "zookeeper:2181", "", false),
            ("a:1, localhost:2,/kafka/one/", "a:1,localhost:2", "/kafka/one", false),
            ("[::1],127.0.0.1:7/", "127.0.0.1:7,[::1]:2181", "", true),
        ] {
            let ensemble = Ensemble::parse(connect);
            assert_eq!(format_addresses(&ensemble.servers), servers);
            assert_eq!((ensemble.chroot.as_str(), ensemble.is_local()), (chroot, is_local));
        }
    }
}
