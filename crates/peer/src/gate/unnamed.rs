//! Decides whether a certificate without a subject belongs to a node.
//!
//! All such certificates have the same principal, so only their alternative names tell a node from a client. A name that
//! merely resembles a node's, or that the node's certificate has too, proves nothing. The same holds for a SPIFFE
//! workload, whose subject other workloads may share.

use std::collections::BTreeSet;

use vltava_security::tls::Names;

const KINDS: [&str; 4] = ["DNS:", "IP:", "URI:", "email:"];

const SPIFFE_ID: &str = "URI:spiffe://";

/// SPIRE gives this subject to every workload without a DNS name.
const SPIRE_SUBJECT: &str = "O=SPIRE,C=US";

/// Unrelated certificates share these names.
const LOOPBACK: [&str; 3] = ["DNS:localhost", "IP:127.0.0.1", "IP:::1"];

/// What this node knows about the names of nodes. Names are written as in [`Names::alternatives`].
pub(super) struct NodeNames<'a> {
    /// Those of this node's own certificate.
    pub own: &'a BTreeSet<String>,
    /// `vltava.node.principals`.
    pub listed: &'a BTreeSet<String>,
    /// The hosts of the other voters and registered brokers.
    pub hosts: &'a [String],
}

impl NodeNames<'_> {
    /// Whether the peer's subject proves nothing. A listed `principal` counts, unless all workloads have it.
    pub fn is_decided_by_spiffe_id(&self, subject: &str, peer: &BTreeSet<String>, principal: &str) -> bool {
        let has_id = |names: &BTreeSet<String>| names.iter().any(|name| name.starts_with(SPIFFE_ID));
        if subject == SPIRE_SUBJECT && has_id(peer) {
            return true;
        }
        has_id(self.listed) && (has_id(self.own) || has_id(peer)) && !self.listed.contains(principal)
    }

    pub fn lists(&self, peer: &BTreeSet<String>) -> bool {
        let canonical = |name: &String| match name.split_once(':') {
            Some(("DNS" | "IP", host)) => Names::of_host(host),
            _ => name.clone(),
        };
        self.listed.iter().any(|name| peer.contains(&canonical(name)))
    }

    /// Whether `peer` has the names of a node, although the operator has not listed them.
    pub fn recognizes(&self, peer: &BTreeSet<String>) -> bool {
        let has_list = self.listed.iter().any(|name| KINDS.iter().any(|kind| name.starts_with(kind)));
        // The holder of such a name can already pose as that node to anyone who connects to it.
        let mut hosts =
            self.hosts.iter().map(|host| Names::of_host(host)).filter(|host| !LOOPBACK.contains(&host.as_str()));
        let services = BTreeSet::from_iter(self.own.iter().filter_map(|name| service_of(name)));
        let is_sibling = peer.iter().filter_map(|name| service_of(name)).any(|service| services.contains(service));
        (!peer.is_empty() && peer == self.own) || (!has_list && (is_sibling || hosts.any(|host| peer.contains(&host))))
    }
}

/// Adds each SPIFFE id that is listed bare or as a user, in the form that certificates' names have.
pub(super) fn with_spiffe_ids(mut listed: BTreeSet<String>) -> BTreeSet<String> {
    let as_uri = |name: &String| format!("URI:{}", name.strip_prefix("User:").unwrap_or(name));
    let ids = Vec::from_iter(listed.iter().map(as_uri).filter(|name| name.starts_with(SPIFFE_ID)));
    listed.extend(ids);
    listed
}

/// `SERVICE.NAMESPACE.svc…`, for the name of a pod of that headless Service in Kubernetes, or a wildcard for them.
/// Only the default cluster domain counts, because another cannot be told from a company's `svc.example.com`.
fn service_of(name: &str) -> Option<&str> {
    let (_, domain) = name.strip_prefix("DNS:")?.split_once('.')?;
    matches!(domain.splitn(3, '.').nth(2), Some("svc" | "svc.cluster.local")).then_some(domain)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_node(own: &str, listed: &str, peer: &str) -> bool {
        let set = |names: &str| names.split_whitespace().map(str::to_owned).collect::<BTreeSet<_>>();
        let hosts = ["VM2.example", "10.0.0.2", "localhost", "127.0.0.1"].map(str::to_owned);
        let names = NodeNames { own: &set(own), listed: &set(listed), hosts: &hosts };
        names.lists(&set(peer)) || names.recognizes(&set(peer))
    }

    #[test]
    fn nodes_are_told_from_clients_by_their_names() {
        let own = "DNS:vm1.example DNS:*.example DNS:localhost IP:127.0.0.1 email:ops@example";
        for (peer, expected) in [
            (own, true),
            ("DNS:vm2.example URI:spiffe://example/kafka-2", true),
            ("IP:10.0.0.2", true),
            ("DNS:vm7.example", false),
            ("IP:10.0.0.3", false),
            ("DNS:*.example", false),
            ("DNS:shop.example DNS:vm1.example", false),
            ("DNS:shop.example DNS:localhost IP:127.0.0.1 email:ops@example", false),
            ("", false),
        ] {
            assert_eq!(is_node(own, "User:", peer), expected, "{peer}");
        }
        assert!(is_node("IP:127.0.0.1", "", "IP:127.0.0.1"));
        assert!(!is_node("", "", ""));
    }

    #[test]
    fn the_pods_of_the_same_headless_service_are_nodes() {
        let own = "DNS:kafka-0.kafka-headless.prod.svc DNS:kafka.prod.svc.cluster.local";
        for (peer, expected) in [
            ("DNS:kafka-4.kafka-headless.prod.svc", true),
            ("DNS:*.kafka-headless.prod.svc DNS:kafka.example", true),
            ("DNS:kafka-0.kafka-headless.test.svc", false),
            ("DNS:shop-0.shop.prod.svc", false),
            ("DNS:shop.prod.svc.cluster.local", false),
        ] {
            assert_eq!(is_node(own, "", peer), expected, "{peer}");
        }
        assert!(is_node("DNS:kafka-0.kafka.prod.svc.cluster.local", "", "DNS:kafka-4.kafka.prod.svc.cluster.local"));
        assert!(!is_node("DNS:kafka-0.prod.eu.svc.example.com", "", "DNS:shop.prod.eu.svc.example.com"));
        assert!(!is_node(own, "URI:spiffe://example/kafka", "DNS:kafka-4.kafka-headless.prod.svc"));
    }

    #[test]
    fn a_spiffe_id_decides_unless_the_principal_is_listed() {
        let set = |names: &str| names.split_whitespace().map(str::to_owned).collect::<BTreeSet<_>>();
        let kafka = "URI:spiffe://example/kafka";
        let shop = "URI:spiffe://example/shop";
        for (own, listed, subject, peer, expected) in [
            (kafka, kafka, "O=Example", shop, true),
            (kafka, "spiffe://example/kafka", "O=Example", shop, true),
            (kafka, "User:spiffe://example/kafka", "O=Example", shop, true),
            (kafka, kafka, "O=Example", "DNS:shop", true),
            ("DNS:vm1", kafka, "O=Example", shop, true),
            (kafka, "", SPIRE_SUBJECT, shop, true),
            (kafka, "User:O=SPIRE,C=US", SPIRE_SUBJECT, shop, true),
            (kafka, "", "CN=kafka", shop, false),
            (kafka, "URI:spiffe://example/kafka User:CN=old", "CN=old", "DNS:vm2", false),
            ("DNS:vm1", kafka, "CN=kafka", "DNS:vm2", false),
        ] {
            let names = NodeNames { own: &set(own), listed: &with_spiffe_ids(set(listed)), hosts: &[] };
            let is_decided = names.is_decided_by_spiffe_id(subject, &set(peer), &format!("User:{subject}"));
            assert_eq!(is_decided, expected, "{own}, {listed}, {subject}, {peer}");
        }
    }

    #[test]
    fn a_list_of_names_replaces_the_hosts() {
        let listed = "DNS:Beta.example URI:spiffe://example/kafka";
        assert!(is_node("", listed, "DNS:beta.example"));
        assert!(is_node("", listed, "URI:spiffe://example/kafka"));
        assert!(!is_node("", listed, "DNS:vm2.example"));
    }
}
