//! Closes a data connection on which no byte arrives.
//!
//! HTTP/2 pings keep an idle connection from being silent. Their own timeout cannot be used on the data plane: an answer
//! waits behind the records in the socket, so a slow link would lose every large transfer.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep, sleep};

use crate::Plane;

/// The timeout of pings on a watched connection. hyper cannot send them without one.
pub(crate) const PING_TIMEOUT: Duration = Duration::from_hours(24);

/// The timeout grows to twice the longest silence that a connection has survived, up to this.
const MAX_TIMEOUT: Duration = Duration::from_secs(10);

/// A server may be silent while a large request reaches it, and the progress of bytes in the socket is not visible. Writes
/// of this size therefore get the time to drain at a low rate, up to a limit.
const LARGE_WRITE_BYTES: usize = 48 * 1024;
const DRAINED_BYTES_PER_MS: u64 = 16;
const MAX_DRAIN_TIME: Duration = Duration::from_secs(60);

/// A connection whose reads fail after too long a silence.
pub(crate) struct Watched<S> {
    stream: S,
    silence: Silence,
    /// `None` on the control plane. It is moved only when it fires.
    timer: Option<Pin<Box<Sleep>>>,
    waits_for_drain: bool,
}

struct Silence {
    timeout: Duration,
    last_read: Instant,
    drained_at: Instant,
}

impl Silence {
    fn on_read(&mut self, now: Instant) {
        self.timeout = self.timeout.max((2 * (now - self.last_read)).min(MAX_TIMEOUT));
        self.last_read = now;
    }

    fn on_large_write(&mut self, bytes: usize, now: Instant) {
        self.drained_at = (self.drained_at.max(now) + drain_time(bytes)).min(now + MAX_DRAIN_TIME);
    }

    fn deadline(&self) -> Instant {
        self.last_read.max(self.drained_at) + self.timeout
    }
}

impl<S> Watched<S> {
    pub fn new(stream: S, plane: Plane, timeout: Duration) -> Self {
        let now = Instant::now();
        let timer = (plane == Plane::Data).then(|| Box::pin(sleep(timeout)));
        Self { stream, silence: Silence { timeout, last_read: now, drained_at: now }, timer, waits_for_drain: false }
    }

    /// For clients. A server needs no such allowance, because followers send heartbeats while they receive.
    pub fn with_drain_time(self) -> Self {
        Self { waits_for_drain: true, ..self }
    }

    fn on_written(&mut self, offered_bytes: usize, bytes: usize) -> usize {
        if self.waits_for_drain && offered_bytes >= LARGE_WRITE_BYTES {
            self.silence.on_large_write(bytes, Instant::now());
        }
        bytes
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Watched<S> {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let Self { stream, silence, timer, .. } = self.get_mut();
        let read = Pin::new(stream).poll_read(context, buffer);
        let Some(timer) = timer else { return read };
        if read.is_ready() {
            silence.on_read(Instant::now());
            return read;
        }
        loop {
            ready!(timer.as_mut().poll(context));
            if silence.deadline() <= timer.deadline() {
                let message = format!("received nothing for {:.1?}", silence.last_read.elapsed());
                return Poll::Ready(Err(io::Error::new(io::ErrorKind::TimedOut, message)));
            }
            timer.as_mut().reset(silence.deadline());
        }
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Watched<S> {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes).map_ok(|count| self.on_written(bytes.len(), count))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let offered_bytes = slices.iter().map(|slice| slice.len()).sum();
        Pin::new(&mut self.stream)
            .poll_write_vectored(context, slices)
            .map_ok(|count| self.on_written(offered_bytes, count))
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

/// How long these bytes may take on a slow link that many connections share.
pub(crate) const fn drain_time(bytes: usize) -> Duration {
    Duration::from_millis(bytes as u64 / DRAINED_BYTES_PER_MS)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The deadline in seconds, after a write at the start and reads at these seconds.
    fn deadline(written_bytes: usize, reads: &[u64]) -> u64 {
        let start = Instant::now();
        let mut silence = Silence { timeout: Duration::from_secs(3), last_read: start, drained_at: start };
        silence.on_large_write(written_bytes, start);
        reads.iter().for_each(|second| silence.on_read(start + Duration::from_secs(*second)));
        (silence.deadline() - start).as_secs()
    }

    #[test]
    fn progress_long_gaps_and_large_writes_extend_the_deadline_within_limits() {
        assert_eq!([deadline(0, &[]), deadline(0, &[1, 2, 3])], [3, 6]);
        assert_eq!([deadline(0, &[2]), deadline(0, &[2, 6, 14])], [6, 24]);
        assert_eq!([deadline(160_000, &[1]), deadline(1 << 30, &[])], [13, 63]);
    }
}
