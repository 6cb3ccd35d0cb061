//! The client id, the timeouts and the size limit of a connection.

use std::time::Duration;

/// How to talk.
#[derive(Clone, Debug)]
pub struct Options {
    pub client_id: String,
    /// To connect. Short, because there are other brokers to ask.
    pub connect_timeout: Duration,
    /// From each request to its answer.
    pub timeout: Duration,
    /// Longer answers are refused, and longer requests are not sent.
    pub max_frame_bytes: usize,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            client_id: "vltava".to_owned(),
            connect_timeout: Duration::from_secs(10),
            timeout: Duration::from_secs(30),
            max_frame_bytes: 128 * 1024 * 1024,
        }
    }
}
