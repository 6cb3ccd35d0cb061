//! How a node is set up, as far as `vltava doctor --production` cannot read that from its configs.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Setup {
    pub max_open_files: u64,
    /// A controller applies its own to new topics, and describes no configs.
    pub default_replication_factor: i16,
    /// `broker.rack`. A node without the broker role does not register it.
    pub rack: Option<String>,
    pub listeners: Vec<Listener>,
    pub has_authorizer: bool,
    /// `allow.everyone.if.no.acl.found`.
    pub allows_everyone: bool,
    /// Whether other machines can send passwords to the console without TLS.
    pub has_plain_console: bool,
    /// The log directories that are online.
    pub disks: Vec<Disk>,
    /// The data directories that other users of the node's machine can read.
    pub open_directories: BTreeSet<String>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Listener {
    pub name: String,
    pub is_loopback: bool,
    pub is_encrypted: bool,
    /// Whether it refuses peers without a login or a certificate.
    pub authenticates: bool,
}

/// The latest flushes of a log directory.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Disk {
    pub path: String,
    /// How many the times are of. 0 before the first one since the node's start.
    pub flushes: usize,
    pub median_us: u64,
    pub slowest_us: u64,
}
