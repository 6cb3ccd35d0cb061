//! Decides whether a certificate without a subject belongs to a node.
//!
//! All such certificates have the same principal, so only their alternative names tell a node from a client.

use std::collections::BTreeSet;
use std::net::IpAddr;

use vltava_security::tls::Names;

const KINDS: [&str; 4] = ["DNS:", "IP:", "URI:", "email:"];

/// What this node knows about the names of nodes. Names are written as in [`Names::alternatives`].
pub(super) struct NodeNames<'a> {
    /// Those of this node's own certificate.
    pub own: &'a BTreeSet<String>,
    /// `vltava.node.principals`.
    pub listed: &'a BTreeSet<String>,
    /// The hosts at which this node, the voters and the registered brokers serve other nodes.
    pub hosts: &'a [String],
    /// Whether the peer has connected from a loopback address.
    pub is_peer_local: bool,
}

impl NodeNames<'_> {
    pub fn lists(&self, peer: &BTreeSet<String>) -> bool {
        let canonical = |name: &String| match name.split_once(':') {
            Some(("DNS" | "IP", host)) => Names::of_host(host),
            _ => name.clone(),
        };
        self.listed.iter().any(|name| peer.contains(&canonical(name)))
    }

    /// Whether `peer` has the names of a node, although the operator has not listed them.
    pub fn recognizes(&self, peer: &BTreeSet<String>) -> bool {
        if !peer.is_empty() && peer == self.own {
            return true;
        }
        let hosts: Vec<_> = self.hosts.iter().map(|host| Names::of_host(host)).collect();
        // A broker that is being added is not registered yet. An operator who lists names lists that broker's too.
        let has_list = self.listed.iter().any(|name| KINDS.iter().any(|kind| name.starts_with(kind)));
        let series: Vec<_> =
            hosts.iter().chain(self.own).filter(|_| !has_list).filter_map(|it| series_of(it)).collect();
        peer.iter().any(|name| {
            // Unrelated certificates share loopback names and the address of their administrator.
            if is_loopback(name) || name.starts_with("email:") {
                return self.is_peer_local && hosts.contains(name);
            }
            self.own.contains(name) || hosts.contains(name) || series_of(name).is_some_and(|its| series.contains(&its))
        })
    }
}

fn is_loopback(name: &str) -> bool {
    match name.split_once(':') {
        Some(("DNS", host)) => host == "localhost" || host == "localhost.localdomain" || host.ends_with(".localhost"),
        Some(("IP", address)) => address.parse().is_ok_and(|it: IpAddr| it.is_loopback() || it.is_unspecified()),
        _ => false,
    }
}

/// A DNS name without the number that ends its first label: `kafka-` and `example.com` for `kafka-2.example.com`.
fn series_of(name: &str) -> Option<(&str, &str)> {
    let host = name.strip_prefix("DNS:")?;
    let (label, domain) = host.split_once('.').unwrap_or((host, ""));
    let stem = label.trim_end_matches(|character: char| character.is_ascii_digit());
    // Clouds name any machine after its address, as in `ip-10-0-1-5`.
    let is_address = stem.split('-').filter(|part| part.parse::<u8>().is_ok()).count() >= 2;
    (stem != label && !stem.is_empty() && !is_address).then_some((stem, domain))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_node(own: &str, listed: &str, peer: &str) -> bool {
        let set = |names: &str| names.split_whitespace().map(str::to_owned).collect::<BTreeSet<_>>();
        let hosts = ["Kafka-0.nodes.team1.svc", "alpha.example", "ip-10-0-1-5.internal", "10.0.0.1", "localhost"];
        let hosts = hosts.map(str::to_owned);
        let names = NodeNames { own: &set(own), listed: &set(listed), hosts: &hosts, is_peer_local: false };
        names.lists(&set(peer)) || names.recognizes(&set(peer))
    }

    #[test]
    fn nodes_are_told_from_clients_by_their_names() {
        let own = "DNS:*.nodes.team1.svc DNS:localhost IP:127.0.0.1 email:ops@example";
        for (peer, expected) in [
            (own, true),
            ("DNS:*.nodes.team1.svc DNS:added.example", true),
            ("DNS:alpha.example", true),
            ("IP:10.0.0.1", true),
            ("DNS:kafka-12.nodes.team1.svc", true),
            ("DNS:kafka-1.nodes.team2.svc", false),
            ("DNS:shop-0.nodes.team1.svc", false),
            ("DNS:*.example", false),
            ("DNS:ip-10-0-1-6.internal", false),
            ("IP:10.0.0.2", false),
            ("DNS:shop.example DNS:localhost IP:127.0.0.1 email:ops@example", false),
            ("", false),
        ] {
            assert_eq!(is_node(own, "User:", peer), expected, "{peer}");
        }
        assert!(is_node("IP:127.0.0.1", "", "IP:127.0.0.1"));
        assert!(!is_node("", "", ""));
    }

    #[test]
    fn a_list_of_names_replaces_the_numbered_series() {
        let listed = "DNS:Beta.example URI:spiffe://example/kafka";
        assert!(is_node("", listed, "DNS:beta.example"));
        assert!(is_node("", listed, "URI:spiffe://example/kafka"));
        assert!(is_node("", listed, "DNS:kafka-0.nodes.team1.svc"));
        assert!(!is_node("", listed, "DNS:kafka-1.nodes.team1.svc"));
    }
}
