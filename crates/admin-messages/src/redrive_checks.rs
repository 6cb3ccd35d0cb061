//! What brokers tell a redrive about one topic, if its user may describe neither the queue nor the topic's configs.

use serde::{Deserialize, Serialize};

use crate::rpc::Service;

pub const REDRIVE_CHECKS: Service = Service::new(0x5651, "not all brokers can check that for the user");

/// Each is answered with a `bool`.
#[derive(Debug, Serialize, Deserialize)]
pub enum Question {
    /// Only the queue's coordinator answers. It needs DescribeConfigs on the group and Read on the topic.
    IsRead { queue: String, topic: String },
    /// It needs Write on the topic. A writer also learns this from the refusal of a record without a key.
    IsCompacted { topic: String },
}
