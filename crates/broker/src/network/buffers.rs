//! Bounds the memory that waits in client connections, in the kernel and in this process.
//!
//! The kernel fills a socket's buffers without asking, so this memory cannot be reserved. It is measured instead. Sockets
//! get smaller buffers as they become more numerous, and if that is not enough, [`eviction`] chooses connections to close.

mod eviction;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::task::AbortHandle;
use tokio::time::Instant;
use vltava_host::net::buffers::{Limit, SocketBuffers};
use vltava_host::task;
use vltava_peer::transport::TLS_BUFFER_BYTES;

use crate::fetch::unsent_records::{MAX_SHARE, UnsentRecords};
use eviction::Holder;

/// The next measurement comes before buffers that fill at this rate would reach the limit.
const FILL_BYTES_PER_MS: usize = 1 << 20;
const MIN_INTERVAL: Duration = Duration::from_millis(20);
const MAX_INTERVAL: Duration = Duration::from_secs(1);

/// Linux's initial receive buffer. With less, it would drop segments that are within the window.
const MIN_RECEIVE_BYTES: usize = 128 << 10;

const MIN_SOCKET_BYTES: usize = 16 << 10;

/// Linux's own limit for a send buffer.
const MAX_SOCKET_BYTES: usize = 4 << 20;

/// What TLS adds to an idle connection. At the most connections that a budget allows, this takes half of the limit.
const TLS_SESSION_BYTES: usize = 8 << 10;

/// The read-ahead beneath TLS, and one record both encrypted and decrypted.
const TLS_READ_BYTES: usize = TLS_BUFFER_BYTES / 2 + (32 << 10);

const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// The buffers of all client connections of a broker.
#[derive(Default)]
pub(crate) struct ConnectionBuffers {
    limit: usize,
    connections: Mutex<BTreeMap<u64, Entry>>,
    next_id: AtomicU64,
    used: AtomicUsize,
    evictions: AtomicU64,
}

/// What a connection's reader and writer report.
#[derive(Default)]
pub(super) struct Usage {
    /// Bytes read and written so far.
    pub transferred: AtomicUsize,
    /// The enlarged part of a read buffer that no pool covers.
    pub read_buffer: AtomicUsize,
    /// Unwritten responses, without their file regions.
    pub responses: AtomicUsize,
    pub is_writing: AtomicBool,
    /// The socket's limit on unsent bytes, or 0 if it has never had one.
    unsent_limit: AtomicUsize,
}

impl Usage {
    /// How much TLS may encrypt ahead of the socket.
    pub fn tls_write_bytes(&self) -> usize {
        match self.unsent_limit.load(Relaxed) {
            0 => TLS_BUFFER_BYTES,
            limit => limit.min(TLS_BUFFER_BYTES),
        }
    }
}

/// Keeps a connection measured. It must be dropped before the socket closes.
pub(super) struct Registration<'a> {
    all: &'a ConnectionBuffers,
    id: u64,
}

/// `None` once the socket may be closed.
type Entry = Arc<Mutex<Option<Connection>>>;

struct Connection {
    socket: SocketBuffers,
    is_tls: bool,
    usage: Arc<Usage>,
    /// A connection ends with its writer.
    writer: AbortHandle,
    unsent_limit: usize,
    /// The bytes transferred and the size of the send queue, at the last measurement.
    progress: (usize, usize),
    progressed_at: Instant,
}

impl ConnectionBuffers {
    pub(crate) fn start(limit: usize, unsent_records: UnsentRecords) -> Arc<Self> {
        let buffers = Arc::new(Self { limit, ..Self::default() });
        task::spawn(task::critical(
            "connection buffers",
            enforce_periodically(Arc::downgrade(&buffers), unsent_records),
        ));
        buffers
    }

    pub(super) fn used_bytes(&self) -> usize {
        self.used.load(Relaxed)
    }

    pub(super) fn evictions(&self) -> u64 {
        self.evictions.load(Relaxed)
    }

    pub(super) fn register(
        &self,
        socket: SocketBuffers,
        is_tls: bool,
        usage: Arc<Usage>,
        writer: AbortHandle,
    ) -> Registration<'_> {
        let unsent_limit = MAX_SOCKET_BYTES;
        let progressed_at = Instant::now();
        let mut connection =
            Connection { socket, is_tls, usage, writer, unsent_limit, progress: (0, 0), progressed_at };
        connection.limit_unsent(self.fair_share());
        let id = self.next_id.fetch_add(1, Relaxed);
        self.connections.lock().insert(id, Arc::new(Mutex::new(Some(connection))));
        Registration { all: self, id }
    }

    /// One socket's part of half the limit. It is a power of two, so that it seldom changes.
    fn fair_share(&self) -> usize {
        let count = self.connections.lock().len() + 1;
        1 << (self.limit / 2 / count).clamp(MIN_SOCKET_BYTES, MAX_SOCKET_BYTES).ilog2()
    }

    /// Returns the number of connections that it closed.
    fn enforce(&self, are_records_exhausted: bool, now: Instant) -> usize {
        let share = self.fair_share();
        let max_received = if self.used_bytes() > self.limit / 2 { share.max(MIN_RECEIVE_BYTES) } else { usize::MAX };
        let entries: Vec<Entry> = self.connections.lock().values().cloned().collect();
        let mut sessions = 0;
        let mut measure = |connection: &mut Connection| {
            sessions += usize::from(connection.is_tls);
            connection.limit_unsent(share);
            connection.measure(max_received, now)
        };
        let holders: Vec<Holder> =
            entries.iter().map(|entry| entry.lock().as_mut().map(&mut measure).unwrap_or_default()).collect();
        let session_bytes = (sessions * TLS_SESSION_BYTES).min(self.limit / 2);
        self.used.store(session_bytes + holders.iter().map(|holder| holder.bytes).sum::<usize>(), Relaxed);
        let victims = eviction::choose(&holders, self.limit - session_bytes, are_records_exhausted);
        for index in &victims {
            let mut entry = entries[*index].lock();
            if let Some(connection) = entry.take() {
                connection.socket.limit(Limit::DiscardOnClose);
                connection.writer.abort();
            }
        }
        self.evictions.fetch_add(victims.len() as u64, Relaxed);
        victims.len()
    }
}

impl Connection {
    fn limit_unsent(&mut self, bytes: usize) {
        if std::mem::replace(&mut self.unsent_limit, bytes) != bytes {
            self.socket.limit(Limit::Unsent(bytes));
            self.usage.unsent_limit.store(bytes, Relaxed);
        }
    }

    /// Also shrinks a receive buffer that holds more than `max_received`.
    fn measure(&mut self, max_received: usize, now: Instant) -> Holder {
        let (received, unsent) = self.socket.queued_bytes();
        if received > max_received {
            self.socket.limit(Limit::Received(max_received));
        }
        // The request pools cover what a response has beyond its records.
        let responses = self.usage.responses.load(Relaxed).min(MAX_SHARE);
        let read_buffer = self.usage.read_buffer.load(Relaxed);
        let mut bytes = received + unsent + responses + read_buffer;
        if self.is_tls {
            // The rest of a waiting frame may be in the read-ahead, with nothing left in the socket.
            bytes += usize::from(received >= MIN_SOCKET_BYTES || read_buffer > 0) * TLS_READ_BYTES;
            // A part of a file, and its ciphertext.
            bytes += usize::from(self.usage.is_writing.load(Relaxed)) * self.usage.tls_write_bytes() * 2;
        }
        let progress = (self.usage.transferred.load(Relaxed), unsent);
        if std::mem::replace(&mut self.progress, progress) != progress || bytes == 0 {
            self.progressed_at = now;
        }
        Holder { bytes, responses, transferred: progress.0, stalled_for: now - self.progressed_at }
    }
}

impl Drop for Registration<'_> {
    fn drop(&mut self) {
        let entry = self.all.connections.lock().remove(&self.id).expect("a registration has an entry");
        *entry.lock() = None;
    }
}

async fn enforce_periodically(buffers: Weak<ConnectionBuffers>, unsent_records: UnsentRecords) {
    let mut next_warning = Instant::now();
    while let Some(buffers) = buffers.upgrade() {
        let now = Instant::now();
        let closed = buffers.enforce(unsent_records.is_exhausted(), now);
        if closed > 0 && now >= next_warning {
            next_warning = now + LOG_INTERVAL;
            tracing::warn!(
                "closed the {closed} client connections that had been stalled longest, to free their buffers; if this \
                 repeats, give the broker more memory (vltava.memory.bytes)"
            );
        }
        let until_full_ms = buffers.limit.saturating_sub(buffers.used_bytes()) / FILL_BYTES_PER_MS;
        tokio::time::sleep(Duration::from_millis(until_full_ms as u64).clamp(MIN_INTERVAL, MAX_INTERVAL)).await;
    }
}
