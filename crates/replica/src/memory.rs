//! Divides a broker's memory among its pools. docs/reference/limits.md lists the shares.

use vltava_config::BrokerConfig;

/// With less, the pools could not hold a few batches of the default size.
const MIN_BYTES: usize = 256 << 20;

/// Twice what an idle TLS connection may take, so that idle connections leave half of the budget.
const BYTES_PER_CONNECTION: usize = 64 << 10;

/// The memory of one broker. No share depends on the number of threads, streams or connections.
#[derive(Clone, Copy, Debug)]
pub struct MemoryBudget {
    total: usize,
    frames: usize,
    request: usize,
}

impl MemoryBudget {
    /// From `vltava.memory.bytes`, or else the limit of the container or the machine. A pool's own setting overrides
    /// its share.
    #[must_use]
    pub fn new(config: &BrokerConfig) -> Self {
        const REQUEST: &str = "vltava.request.max.memory.bytes";
        let positive = |name| usize::try_from(config.values().long(name)).ok().filter(|bytes| *bytes > 0);
        let detected = || usize::try_from(vltava_host::memory::limit_bytes()).unwrap_or(usize::MAX);
        let total = positive("vltava.memory.bytes").unwrap_or_else(detected).max(MIN_BYTES);
        let request = config.values().size(REQUEST);
        Self {
            total,
            frames: positive("queued.max.request.bytes").unwrap_or((total / 8).min(512 << 20)),
            request: if config.properties.contains_key(REQUEST) { request } else { request.min(total / 8) },
        }
    }

    #[must_use]
    pub const fn total_bytes(self) -> usize {
        self.total
    }

    /// For request frames that are being read or served.
    #[must_use]
    pub const fn frame_bytes(self) -> usize {
        self.frames
    }

    /// For enlarged read buffers that connections keep for their next frame.
    #[must_use]
    pub const fn spare_buffer_bytes(self) -> usize {
        self.total / 64
    }

    /// For large frames of clients that have not logged in.
    #[must_use]
    pub fn login_bytes(self) -> usize {
        (self.total / 64).min(32 << 20)
    }

    /// For serving one request. All requests together take at most twice as much.
    #[must_use]
    pub const fn request_bytes(self) -> usize {
        self.request
    }

    /// For what waits in client connections: socket buffers, TLS buffers and unwritten responses.
    #[must_use]
    pub const fn connection_bytes(self) -> usize {
        self.total / 4
    }

    /// The part of [`Self::connection_bytes`] for fetched records that are not sent from their files.
    #[must_use]
    pub const fn unsent_record_bytes(self) -> usize {
        self.total / 12
    }

    /// For all replica streams together.
    #[must_use]
    pub const fn replication_bytes(self) -> usize {
        self.total / 8
    }

    #[must_use]
    pub const fn max_connections(self) -> usize {
        self.total / BYTES_PER_CONNECTION
    }
}
