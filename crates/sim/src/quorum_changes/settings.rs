//! What a node's properties say about the quorum. They may be out of date.

use std::collections::BTreeMap;

use crate::cluster::{CLIENT_PORT, broker_name};

/// Every node's controller port before it moves.
pub(super) const FIRST_PORT: u16 = 9093;

#[derive(Clone, Debug)]
pub(super) struct QuorumSetting {
    /// `controller.quorum.voters`, or else `controller.quorum.bootstrap.servers`.
    pub is_static: bool,
    /// Controller ports by node.
    pub addresses: BTreeMap<i32, u16>,
}

impl QuorumSetting {
    pub fn properties(&self, node: i32, port: u16) -> BTreeMap<String, String> {
        let entry = |(node, port): (&i32, &u16)| {
            let id = if self.is_static { format!("{node}@") } else { String::new() };
            format!("{id}{}:{port}", broker_name(*node))
        };
        let list = self.addresses.iter().map(entry).collect::<Vec<_>>().join(",");
        let (voters, servers) = if self.is_static { (list, String::new()) } else { (String::new(), list) };
        let listeners = |host: &str| format!("PLAINTEXT://{host}:{CLIENT_PORT},CONTROLLER://{host}:{port}");
        let properties = [
            ("listeners", listeners("0.0.0.0")),
            ("advertised.listeners", listeners(&broker_name(node))),
            ("controller.quorum.voters", voters),
            ("controller.quorum.bootstrap.servers", servers),
        ];
        properties.into_iter().map(|(name, value)| (name.to_owned(), value)).collect()
    }
}
