//! The client id, the timeouts and the size limit of a connection.

use std::time::Duration;

/// The settings of a connection.
#[derive(Clone, Debug)]
pub struct Options {
    pub client_id: String,
    /// The timeout for connecting. It is short, because the client can try other brokers.
    pub connect_timeout: Duration,
    /// The timeout from sending a request to receiving its response.
    pub timeout: Duration,
    /// The client rejects larger responses and does not send larger requests.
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
