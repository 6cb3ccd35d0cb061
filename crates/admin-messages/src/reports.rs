//! What a node reports about its own health. The node words its problems, so that an older doctor shows new ones too.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::elections::Election;
use crate::remedies::Outage;
use crate::rpc::Service;
use crate::setup::Setup;

/// Needs DescribeConfigs on the cluster.
pub const REPORTS: Service = Service::new(0x5652, "this node does not report its health");

/// Bounds the lists in a [`Report`].
pub const MAX_PARTITIONS: usize = 10_000;

/// Returns a [`Report`].
#[derive(Debug, Serialize, Deserialize)]
pub struct Request {
    /// The voter to relay the request to. Without one, the broker reports on itself.
    pub voter: Option<i32>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Report {
    pub node_id: i32,
    /// The random id of the node's process.
    pub incarnation_id: String,
    /// Those of all brokers in the node's metadata.
    pub registered_incarnations: BTreeSet<String>,
    /// The node's wall clock, uncorrected.
    pub now_ms: i64,
    /// Why `/readyz` fails.
    pub unready: Option<String>,
    pub problems: Vec<Problem>,
    /// Absent from the reports of older nodes.
    #[serde(default)]
    pub ignored_configs: Vec<IgnoredConfig>,
    /// Those of the partitions without a leader. Each names at most [`MAX_PARTITIONS`].
    #[serde(default)]
    pub outages: Vec<Outage>,
    /// The log end offsets of at most [`MAX_PARTITIONS`] partitions without a leader.
    #[serde(default)]
    pub log_ends: Vec<((String, i32), i64)>,
    /// Why partitions have no leader. Only the active controller knows that.
    #[serde(default)]
    pub elections: Vec<((String, i32), Election)>,
    /// The troubles of clients, which are no fault of the node.
    #[serde(default)]
    pub client_notes: Vec<Problem>,
    /// Those in the key stores of all listeners whose renewal is overdue. Older nodes report all.
    #[serde(default)]
    pub certificates: Vec<Certificate>,
    /// Absent from the reports of older nodes.
    #[serde(default)]
    pub setup: Option<Setup>,
}

/// A certificate that a node presents.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Certificate {
    pub listener: String,
    pub subject: String,
    pub expires_at_ms: i64,
}

/// A dynamic broker config that is stored and has no effect.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct IgnoredConfig {
    /// `None` if it is set for all brokers.
    pub broker_id: Option<i32>,
    pub name: String,
    /// Completes "it has".
    pub consequence: String,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Problem {
    /// Whether clients are failing.
    pub is_critical: bool,
    /// Completes a sentence whose subject is the node.
    pub text: String,
    /// What to do, in sentences.
    pub fix: String,
    /// The commands that `fix` introduces: the arguments of `vltava`, without those of the connection.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub commands: Vec<Vec<String>>,
    /// Set if other nodes see the same trouble. The doctor shows one note for each cause.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shared_cause: Option<String>,
    /// Whether finalizing the upgrade would lock a broker out.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub blocks_finalizing: bool,
}

impl Problem {
    pub fn warning(text: impl Into<String>, fix: impl Into<String>) -> Self {
        Self { text: text.into(), fix: fix.into(), ..Self::default() }
    }

    pub fn critical(text: impl Into<String>, fix: impl Into<String>) -> Self {
        Self { is_critical: true, ..Self::warning(text, fix) }
    }
}
