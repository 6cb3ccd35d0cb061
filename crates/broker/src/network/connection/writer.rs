//! Writes responses in request order, batching those that are ready into one system call.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::io::AsyncWriteExt as _;
use tokio::sync::{Notify, mpsc};
use vltava_host::net::FileSink;

use crate::api::request::memory::{Lease, READ_TIMEOUT};
use crate::api::{Answer, Piece, Refusal};
use crate::network::buffers::Usage;

/// The most buffers in one vectored write. A Fetch response has two for each partition with records.
const MAX_SLICES: usize = 256;

/// A writer yields its thread after this many bytes, because the socket of a fast reader never makes it wait.
const TURN_BYTES: usize = 512 << 10;

/// How often a blocked write checks whether other requests need the memory of its responses.
const LEASE_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Why the broker stopped writing to a client that is still connected.
#[derive(Debug, thiserror::Error)]
pub(super) enum WriteError {
    #[error(transparent)]
    Refused(#[from] Refusal),
    #[error(
        "the client has not read a large response within {} s, and other requests wait for its memory \
         (vltava.request.max.memory.bytes)",
        READ_TIMEOUT.as_secs()
    )]
    SlowReader,
}

/// The reader's end of a connection's response queue. Responses are queued in request order.
pub(super) struct ResponseQueue {
    responses: mpsc::Sender<Queued>,
    backlog: Arc<Backlog>,
}

/// The writer's end of the response queue.
pub(super) struct QueuedResponses {
    responses: mpsc::Receiver<Queued>,
    backlog: Arc<Backlog>,
}

enum Queued {
    Frame(Bytes),
    Pieces(Vec<Piece>),
    Later(BoxFuture<'static, Result<Bytes, Refusal>>),
}

/// The responses that are not yet written.
#[derive(Default)]
struct Backlog {
    /// The size of the ready frames, in memory or in files. Deferred responses are not counted: only Produce defers its
    /// response, which is small.
    bytes: AtomicUsize,
    responses: AtomicUsize,
    /// The shared memory that the responses hold.
    leases: Mutex<Vec<Lease>>,
    shrank: Notify,
    usage: Arc<Usage>,
}

impl Backlog {
    /// Completes when a response has held memory too long while another request needs it.
    async fn overdue(&self) {
        loop {
            tokio::time::sleep(LEASE_CHECK_INTERVAL).await;
            if self.leases.lock().iter().any(Lease::revoke_if_overdue) {
                return;
            }
        }
    }
}

/// Creates a queue for at most `max_responses` responses.
pub(super) fn response_queue(max_responses: usize) -> (ResponseQueue, QueuedResponses) {
    let (sender, receiver) = mpsc::channel(max_responses.max(1));
    let backlog = Arc::new(Backlog::default());
    (
        ResponseQueue { responses: sender, backlog: Arc::clone(&backlog) },
        QueuedResponses { responses: receiver, backlog },
    )
}

impl ResponseQueue {
    /// Waits for space in the queue. Drops the response if the writer has ended.
    pub(super) async fn send(&self, answer: Answer) {
        let queued = match answer {
            Answer::Nothing => return,
            Answer::Frame(frame) => {
                self.backlog.bytes.fetch_add(frame.len(), Ordering::Relaxed);
                self.backlog.usage.responses.fetch_add(frame.len(), Ordering::Relaxed);
                Queued::Frame(frame)
            }
            Answer::Pieces(pieces) => {
                let bytes: usize = pieces.iter().map(Piece::len).sum();
                self.backlog.bytes.fetch_add(bytes, Ordering::Relaxed);
                self.backlog.usage.responses.fetch_add(pieces.iter().map(memory_of).sum(), Ordering::Relaxed);
                Queued::Pieces(pieces)
            }
            Answer::Later(later) => Queued::Later(later),
        };
        self.backlog.responses.fetch_add(1, Ordering::Relaxed);
        // The writer ends first only if the connection is closing. The reader detects that through `closed`.
        let _ = self.responses.send(queued).await;
    }

    pub(super) fn usage(&self) -> Arc<Usage> {
        Arc::clone(&self.backlog.usage)
    }

    /// Records the shared memory that the next response holds.
    pub(super) fn add_lease(&self, lease: Lease) {
        let mut leases = self.backlog.leases.lock();
        leases.retain(Lease::is_held);
        leases.push(lease);
    }

    /// Waits until at most `bytes` of responses are unwritten, and at most as many are in memory. A buffer that is
    /// almost written still holds all its memory.
    pub(super) async fn wait_until_below(&self, bytes: usize) {
        let unwritten = &self.backlog.bytes;
        let in_memory = &self.backlog.usage.responses;
        while unwritten.load(Ordering::Relaxed) > bytes || in_memory.load(Ordering::Relaxed) > bytes {
            self.backlog.shrank.notified().await;
        }
    }

    /// Completes when the writer has ended.
    pub(super) async fn closed(&self) {
        self.responses.closed().await;
    }

    /// Whether any response is still unwritten.
    pub(super) fn has_unwritten(&self) -> bool {
        self.backlog.responses.load(Ordering::Relaxed) > 0
    }
}

/// Writes until the queue is closed and empty, or the client disconnects or reads nothing for `idle`.
pub(super) async fn write_responses<W: FileSink>(
    mut queued: QueuedResponses,
    mut stream: W,
    idle: Option<Duration>,
) -> Result<(), WriteError> {
    let mut ready = Ready::default();
    loop {
        // Collect the ready responses. Block only if there is nothing to write.
        let next = if ready.pieces.is_empty() {
            match queued.responses.recv().await {
                Some(next) => next,
                None => return Ok(()),
            }
        } else {
            match queued.responses.try_recv() {
                Ok(next) if ready.pieces.len() < MAX_SLICES => next,
                Ok(next) => {
                    if !write_all(&mut stream, &mut ready, &queued.backlog, idle).await? {
                        return Ok(());
                    }
                    next
                }
                Err(_) => {
                    if !write_all(&mut stream, &mut ready, &queued.backlog, idle).await? {
                        return Ok(());
                    }
                    continue;
                }
            }
        };
        let frame = match next {
            Queued::Frame(frame) => frame,
            Queued::Pieces(pieces) => {
                ready.push(pieces);
                continue;
            }
            Queued::Later(mut later) => {
                let frame = match futures::poll!(&mut later) {
                    std::task::Poll::Ready(frame) => frame?,
                    std::task::Poll::Pending => {
                        if !write_all(&mut stream, &mut ready, &queued.backlog, idle).await? {
                            return Ok(());
                        }
                        later.await?
                    }
                };
                queued.backlog.bytes.fetch_add(frame.len(), Ordering::Relaxed);
                queued.backlog.usage.responses.fetch_add(frame.len(), Ordering::Relaxed);
                frame
            }
        };
        ready.push([Piece::Bytes(frame)]);
    }
}

/// The pieces to write next.
#[derive(Default)]
struct Ready {
    /// Invariant: no piece is empty.
    pieces: VecDeque<ReadyPiece>,
}

struct ReadyPiece {
    piece: Piece,
    /// It is freed only when the whole piece is written.
    memory: usize,
    ends_response: bool,
}

fn memory_of(piece: &Piece) -> usize {
    if let Piece::Bytes(bytes) = piece { bytes.len() } else { 0 }
}

impl Ready {
    /// Appends the pieces of one response, which must not be empty.
    fn push(&mut self, pieces: impl IntoIterator<Item = Piece>) {
        let pieces = pieces.into_iter().filter(|piece| !piece.is_empty());
        self.pieces.extend(pieces.map(|piece| ReadyPiece { memory: memory_of(&piece), piece, ends_response: false }));
        self.pieces.back_mut().expect("a frame has at least a length prefix").ends_response = true;
    }
}

/// Returns whether everything was written.
async fn write_all<W: FileSink>(
    stream: &mut W,
    ready: &mut Ready,
    backlog: &Backlog,
    idle: Option<Duration>,
) -> Result<bool, WriteError> {
    backlog.usage.is_writing.store(true, Ordering::Relaxed);
    let written = tokio::select! {
        biased;
        is_written = write_and_flush(stream, ready, backlog, idle) => Ok(is_written),
        () = backlog.overdue() => Err(WriteError::SlowReader),
    };
    backlog.usage.is_writing.store(false, Ordering::Relaxed);
    written
}

async fn write_and_flush<W: FileSink>(
    stream: &mut W,
    ready: &mut Ready,
    backlog: &Backlog,
    idle: Option<Duration>,
) -> bool {
    let mut turn_bytes = 0;
    while !ready.pieces.is_empty() {
        if turn_bytes >= TURN_BYTES {
            turn_bytes = 0;
            tokio::task::yield_now().await;
        }
        let write = write_some(stream, ready);
        let written = match idle {
            Some(idle) => tokio::time::timeout(idle, write).await.unwrap_or(Ok(0)),
            None => write.await,
        };
        let Ok(mut written @ 1..) = written else { return false };
        turn_bytes += written;
        backlog.bytes.fetch_sub(written, Ordering::Relaxed);
        backlog.usage.transferred.fetch_add(written, Ordering::Relaxed);
        while let Some(first) = ready.pieces.front_mut() {
            let taken = written.min(first.piece.len());
            first.piece.advance(taken);
            written -= taken;
            if !first.piece.is_empty() {
                break;
            }
            backlog.responses.fetch_sub(usize::from(first.ends_response), Ordering::Relaxed);
            backlog.usage.responses.fetch_sub(first.memory, Ordering::Relaxed);
            ready.pieces.pop_front();
        }
        backlog.shrank.notify_one();
    }
    // TLS buffers what the socket did not accept at once.
    match idle {
        Some(idle) => matches!(tokio::time::timeout(idle, stream.flush()).await, Ok(Ok(()))),
        None => stream.flush().await.is_ok(),
    }
}

/// Returns 0, which closes the connection, if a file is shorter than its region.
async fn write_some<W: FileSink>(stream: &mut W, ready: &Ready) -> io::Result<usize> {
    if let Some(ReadyPiece { piece: Piece::File(region), .. }) = ready.pieces.front() {
        let truncated = || io::Error::other("the log was truncated while it was read");
        if !region.is_intact() {
            return Err(truncated());
        }
        let sent = stream.send_file(region.file(), region.position(), region.len()).await?;
        // Check again: the bytes just sent may have been written after a truncation.
        return if region.is_intact() { Ok(sent) } else { Err(truncated()) };
    }
    // The slices are built for each poll, so that they take no memory in the task of an idle connection.
    poll_fn(|context| {
        let mut slices = [IoSlice::new(&[]); MAX_SLICES];
        let mut count = 0;
        for (slice, ready) in slices.iter_mut().zip(&ready.pieces) {
            let Piece::Bytes(bytes) = &ready.piece else { break };
            *slice = IoSlice::new(bytes);
            count += 1;
        }
        Pin::new(&mut *stream).poll_write_vectored(context, &slices[..count])
    })
    .await
}

#[cfg(test)]
mod tests;
