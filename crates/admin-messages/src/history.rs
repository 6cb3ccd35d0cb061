//! The numbers that a node remembers, as it sends them. A series states its unit and how to merge it, so that an older
//! tool shows new metrics too.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::rpc::Service;

/// Open to everyone. A broker leaves out what the user may not describe.
pub const HISTORY: Service = Service::new(0x5648, "this node keeps no history");

/// The most values of one series in a [`Page`].
pub const MAX_POINTS: usize = 1000;

/// Returns a [`Page`].
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Request {
    /// The node to relay the request to. Without one, the broker answers for itself.
    pub node: Option<i32>,
    pub filter: Filter,
    pub grid: Grid,
    /// How many matching series earlier pages have covered.
    pub skip: usize,
}

/// A series must meet all conditions that are set.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Filter {
    /// Names of metrics, of which one must match.
    pub metrics: Vec<String>,
    pub topic: Option<String>,
    pub group: Option<String>,
    /// Only the series that describe this node.
    pub node: Option<i32>,
}

/// Consecutive intervals of equal length.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Grid {
    /// The start of the first interval.
    pub start_ms: i64,
    pub step_ms: i64,
    pub points: usize,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Page {
    pub series: Vec<Series>,
    /// [`Request::skip`] of the next page, if there is one.
    pub next: Option<usize>,
    /// By metric, the last time within or after the grid at which the node left out a series because of a limit.
    pub left_out_ms: BTreeMap<String, i64>,
    /// All brokers and voters that the answering broker knows of, also those that are down.
    pub nodes: Vec<i32>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Series {
    pub metric: String,
    pub subject: Subject,
    /// Such as `bytes/s`.
    pub unit: String,
    /// Whether the values of several nodes add up. Otherwise the highest counts.
    pub is_additive: bool,
    /// One for each interval of the grid. `None` where nothing was recorded.
    pub values: Vec<Option<f64>>,
}

/// What a series or a finding is about. A user must be allowed to describe all of it.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct Subject {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<i32>,
    /// A group of any type, also a queue's.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub topic: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub partition: Option<i32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client: Option<Box<Client>>,
    /// What else tells the series of a metric apart, such as a member, a follower or a directory. Never a topic or a group.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub label: Option<String>,
}

/// As in `vltava clients`.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct Client {
    /// The principal, such as `User:alice`.
    pub user: String,
    pub address: String,
    pub client_id: String,
}

impl Filter {
    #[must_use]
    pub fn matches_metric(&self, metric: &str) -> bool {
        self.metrics.is_empty() || self.metrics.iter().any(|name| name == metric)
    }

    #[must_use]
    pub fn matches_subject(&self, subject: &Subject) -> bool {
        (self.topic.is_none() || self.topic == subject.topic)
            && (self.group.is_none() || self.group == subject.group)
            && (self.node.is_none() || self.node == subject.node)
    }
}

impl Grid {
    /// The start of an interval.
    #[must_use]
    pub const fn time_ms(&self, index: usize) -> i64 {
        self.start_ms.saturating_add(self.step_ms.saturating_mul(index as i64))
    }
}

impl Subject {
    #[must_use]
    pub fn node(id: i32) -> Self {
        Self { node: Some(id), ..Self::default() }
    }

    #[must_use]
    pub fn topic(name: &str) -> Self {
        Self::default().with_topic(name)
    }

    #[must_use]
    pub fn group(name: &str) -> Self {
        Self { group: Some(name.to_owned()), ..Self::default() }
    }

    #[must_use]
    pub fn client(client: Client) -> Self {
        Self::default().with_client(client)
    }

    #[must_use]
    pub fn with_topic(self, name: &str) -> Self {
        Self { topic: Some(name.to_owned()), ..self }
    }

    #[must_use]
    pub fn with_partition(self, partition: i32) -> Self {
        Self { partition: Some(partition), ..self }
    }

    #[must_use]
    pub fn with_client(self, client: Client) -> Self {
        Self { client: Some(Box::new(client)), ..self }
    }

    #[must_use]
    pub fn with_label(self, label: impl Into<String>) -> Self {
        Self { label: Some(label.into()), ..self }
    }
}

impl std::fmt::Display for Client {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "client \"{}\"", self.client_id)?;
        let user = self.user.strip_prefix("User:").unwrap_or(&self.user);
        if !matches!(user, "" | "ANONYMOUS") {
            write!(formatter, " of user \"{user}\"")?;
        }
        write!(formatter, " at {}", self.address)
    }
}
