//! Splits a byte stream into length-prefixed frames.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt as _};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

/// The buffer's usual size, and the space for later requests that is added when it grows.
const READ_AHEAD_BYTES: usize = 16 * 1024;

/// The most bytes of later requests to read into an enlarged buffer. They may have to be moved to its start.
const MAX_READ_AHEAD_BYTES: usize = 64 * 1024;

/// The buffer grows by this multiple of the bytes received so far, and by at most [`MAX_GROWTH_BYTES`] at a time.
const GROWTH: usize = 8;
const MAX_GROWTH_BYTES: usize = 1024 * 1024;

/// How long an idle connection keeps an enlarged buffer. A busy producer reuses it at once, but thousands of idle
/// connections would hold gigabytes.
const GROWN_BUFFER_KEPT: Duration = Duration::from_millis(100);

const LENGTH_BYTES: usize = 4;

/// A longer frame must reserve memory from the broker's [`LargeFrames`].
const LARGE_FRAME_BYTES: usize = 1024 * 1024;

/// The minimum transfer rate of a large frame, after a grace period.
const LARGE_FRAME_MIN_BYTES_PER_SECOND: u64 = 256 * 1024;
const LARGE_FRAME_START: Duration = Duration::from_secs(30);

/// A memory limit for large frames that all connections share, so that together they cannot exhaust the broker's
/// memory.
#[derive(Clone)]
pub(crate) struct LargeFrames {
    /// One permit per KiB.
    permits: Arc<Semaphore>,
    /// Longer frames need permits.
    threshold_bytes: usize,
    total_bytes: usize,
}

impl LargeFrames {
    /// The limit for all large frames together. It is raised if one frame of the maximum size would not fit.
    const BYTES: usize = 256 * 1024 * 1024;

    /// A separate limit for unauthenticated clients, so that they cannot starve authenticated ones.
    const LOGIN_BYTES: usize = 32 * 1024 * 1024;

    pub(crate) fn new(max_frame_bytes: usize) -> Self {
        Self::with(LARGE_FRAME_BYTES, Self::BYTES.max(max_frame_bytes))
    }

    /// The messages of an ordinary login are below the threshold, and so never wait.
    pub(crate) fn for_logins() -> Self {
        Self::with(READ_AHEAD_BYTES, Self::LOGIN_BYTES)
    }

    fn with(threshold_bytes: usize, total_bytes: usize) -> Self {
        Self { permits: Arc::new(Semaphore::new(total_bytes.div_ceil(1024))), threshold_bytes, total_bytes }
    }

    /// Reserves memory for a frame, and returns the deadline for receiving it. A connection holds at most one
    /// reservation, for a bounded time.
    async fn admit(&self, length: usize) -> (OwnedSemaphorePermit, Instant) {
        let share = u32::try_from(length.min(self.total_bytes).div_ceil(1024)).expect("a frame's length is an i32");
        let permits = Arc::clone(&self.permits).acquire_many_owned(share).await.expect("the semaphore is never closed");
        let seconds = length as u64 / LARGE_FRAME_MIN_BYTES_PER_SECOND;
        (permits, Instant::now() + LARGE_FRAME_START + Duration::from_secs(seconds))
    }
}

/// A frame without its length prefix. A large frame also holds its reservation in [`LargeFrames`].
#[derive(Debug)]
pub(super) struct Frame {
    pub(super) bytes: Bytes,
    pub(super) permits: Option<OwnedSemaphorePermit>,
}

/// Reads frames: `int32 length`, then that many bytes.
pub(super) struct FrameReader<R> {
    stream: R,
    buffer: BytesMut,
    /// The buffer's memory may be larger than usual.
    has_grown: bool,
    max_frame_bytes: usize,
    large_frames: LargeFrames,
    /// The reservation and the deadline of the large frame that is being read.
    reservation: Option<(OwnedSemaphorePermit, Instant)>,
}

/// Why no frame could be read.
#[derive(Debug, thiserror::Error)]
pub(super) enum ReadError {
    #[error("frame length {0} is negative")]
    NegativeLength(i32),
    #[error("frame of {length} bytes exceeds socket.request.max.bytes ({max})")]
    TooLarge { length: usize, max: usize },
    #[error("the client disconnected in the middle of a frame")]
    Truncated,
    #[error("a frame of {length} bytes arrived too slowly")]
    TooSlow { length: usize },
    #[error("cannot read: {0}")]
    Io(#[from] io::Error),
}

impl ReadError {
    /// Whether this is a routine disconnect, which is not worth a warning.
    pub(super) fn is_ordinary(&self) -> bool {
        matches!(self, Self::Io(_))
    }
}

impl<R: AsyncRead + Unpin> FrameReader<R> {
    /// `first_bytes` were already read from `stream`.
    pub(super) fn new(stream: R, first_bytes: BytesMut, max_frame_bytes: usize, large_frames: LargeFrames) -> Self {
        Self { stream, buffer: first_bytes, has_grown: false, max_frame_bytes, large_frames, reservation: None }
    }

    /// Changes the limits for the frames that follow.
    pub(super) fn set_limits(&mut self, max_frame_bytes: usize, large_frames: LargeFrames) {
        (self.max_frame_bytes, self.large_frames) = (max_frame_bytes, large_frames);
    }

    /// The next frame, or `None` if the client closed the connection between frames. Cancel-safe.
    pub(super) async fn next(&mut self) -> Result<Option<Frame>, ReadError> {
        loop {
            let length = self.frame_length()?;
            let wanted = match length {
                Some(length) if self.buffer.len() >= LENGTH_BYTES + length => {
                    self.has_grown |= length > READ_AHEAD_BYTES;
                    self.buffer.advance(LENGTH_BYTES);
                    let bytes = self.buffer.split_to(length).freeze();
                    return Ok(Some(Frame { bytes, permits: self.reservation.take().map(|(permits, _)| permits) }));
                }
                Some(length) => LENGTH_BYTES + length - self.buffer.len(),
                None => READ_AHEAD_BYTES - self.buffer.len(),
            };
            if let Some(length) = length.filter(|length| *length > self.large_frames.threshold_bytes)
                && self.reservation.is_none()
            {
                self.reservation = Some(self.large_frames.admit(length).await);
            }
            self.make_space(wanted);
            let mut space = (&mut self.buffer).limit(wanted + MAX_READ_AHEAD_BYTES);
            let read = self.stream.read_buf(&mut space);
            let read = match &self.reservation {
                None if self.has_grown && length.is_none() => match tokio::time::timeout(GROWN_BUFFER_KEPT, read).await
                {
                    Ok(read) => read?,
                    Err(_) => {
                        // Keep any bytes of the next length prefix.
                        self.buffer = BytesMut::from(&self.buffer[..]);
                        self.has_grown = false;
                        continue;
                    }
                },
                None => read.await?,
                Some((_, complete_by)) => tokio::time::timeout_at(*complete_by, read)
                    .await
                    .map_err(|_| ReadError::TooSlow { length: length.unwrap_or_default() })??,
            };
            if read == 0 {
                return if self.buffer.is_empty() { Ok(None) } else { Err(ReadError::Truncated) };
            }
        }
    }

    /// Waits until the stream ends or fails, and keeps what arrives for [`Self::next`]. It does not see an end that follows
    /// more than [`MAX_READ_AHEAD_BYTES`]. Cancel-safe.
    pub(super) async fn closed(&mut self) {
        while self.buffer.len() < MAX_READ_AHEAD_BYTES {
            if let Ok(0) | Err(_) = self.stream.read_buf(&mut (&mut self.buffer).limit(READ_AHEAD_BYTES)).await {
                return;
            }
            self.has_grown |= self.buffer.len() > READ_AHEAD_BYTES;
        }
        std::future::pending().await
    }

    /// Makes space for some of the next `wanted` bytes, and for all of them if the buffer is large enough already.
    fn make_space(&mut self, wanted: usize) {
        let (received, spare) = (self.buffer.len(), self.buffer.capacity() - self.buffer.len());
        // Asking for more than is left returns to the start of the buffer, which is likely to be in the CPU's cache.
        if received == 0 && self.buffer.try_reclaim(wanted.max(spare + 1)) || self.buffer.try_reclaim(wanted) {
            return;
        }
        // Grow with the bytes received, so that a false length costs little. Each step may copy the buffer.
        let affordable = (received * GROWTH).clamp(READ_AHEAD_BYTES, MAX_GROWTH_BYTES);
        self.buffer.reserve((wanted + READ_AHEAD_BYTES).min(affordable));
    }

    fn frame_length(&self) -> Result<Option<usize>, ReadError> {
        let Some(length) = self.buffer.first_chunk::<LENGTH_BYTES>() else { return Ok(None) };
        let length = i32::from_be_bytes(*length);
        let length = usize::try_from(length).map_err(|_| ReadError::NegativeLength(length))?;
        if length > self.max_frame_bytes {
            return Err(ReadError::TooLarge { length, max: self.max_frame_bytes });
        }
        Ok(Some(length))
    }
}

#[cfg(test)]
mod tests {
    use std::io::Cursor;
    use std::time::Duration;

    use bytes::BytesMut;
    use expect_test::{Expect, expect};
    use tokio::io::AsyncWriteExt as _;

    use super::{FrameReader, LargeFrames};

    /// Reads all frames of at most 100 bytes from `bytes`.
    async fn check(first_bytes: &[u8], bytes: &[u8], expected: Expect) {
        let mut reader = FrameReader::new(Cursor::new(bytes), BytesMut::from(first_bytes), 100, LargeFrames::new(100));
        let mut story = String::new();
        loop {
            let next = reader.next().await;
            let is_last = !matches!(next, Ok(Some(_)));
            story += &format!("{:?}\n", next.map(|frame| frame.map(|frame| frame.bytes)));
            if is_last {
                break;
            }
        }
        expected.assert_eq(&story);
    }

    #[tokio::test]
    async fn frames_are_independent_of_read_boundaries() {
        check(
            &[0, 0, 0],
            &[2, 7, 8, 0, 0, 0, 0, 0, 0, 0, 1, 9],
            expect![[r#"
                Ok(Some(b"\x07\x08"))
                Ok(Some(b""))
                Ok(Some(b"\t"))
                Ok(None)
            "#]],
        )
        .await;
    }

    #[tokio::test]
    async fn invalid_length_is_rejected_before_the_body_is_read() {
        check(
            &[],
            &[0, 0, 0, 101, 1],
            expect![[r#"
                Err(TooLarge { length: 101, max: 100 })
            "#]],
        )
        .await;
        check(
            &[],
            &[0xff, 0xff, 0xff, 0xff],
            expect![[r#"
                Err(NegativeLength(-1))
            "#]],
        )
        .await;
    }

    #[tokio::test]
    async fn truncated_frame_is_an_error() {
        check(
            &[],
            &[0, 0, 0, 3, 1, 2],
            expect![[r#"
                Err(Truncated)
            "#]],
        )
        .await;
    }

    #[tokio::test]
    async fn buffer_grows_with_received_bytes_not_declared_length() {
        let mut bytes = vec![0x7f, 0xff, 0xff, 0xff];
        bytes.resize(1000, 1);
        let max = i32::MAX as usize;
        let mut reader = FrameReader::new(Cursor::new(bytes), BytesMut::new(), max, LargeFrames::new(max));
        assert!(reader.next().await.is_err());
        assert!(reader.buffer.capacity() < 128 * 1024, "grew to {}", reader.buffer.capacity());
    }

    #[tokio::test(start_paused = true)]
    async fn idle_connection_releases_its_enlarged_buffer() {
        const LENGTH: usize = 1 << 20;
        let (mut client, stream) = tokio::io::duplex(64 * 1024);
        let mut reader = FrameReader::new(stream, BytesMut::new(), LENGTH, LargeFrames::new(LENGTH));
        let frame = [&(LENGTH as i32).to_be_bytes()[..], &vec![7; LENGTH], &[0, 0]].concat();
        let (written, frame) = tokio::join!(client.write_all(&frame), reader.next());
        written.expect("the reader reads");
        let frame = frame.expect("no error").expect("a frame").bytes;
        assert!(!frame.is_unique(), "the buffer may be used again");
        assert!(tokio::time::timeout(Duration::from_secs(1), reader.next()).await.is_err(), "nothing more comes");
        assert!(frame.is_unique());
        client.write_all(&[0, 1, 9]).await.expect("the reader reads");
        assert_eq!(reader.next().await.expect("no error").expect("a frame").bytes, &[9][..]);
    }

    #[tokio::test(start_paused = true)]
    async fn large_frames_wait_for_memory_and_time_out_when_slow() {
        let large_frames = LargeFrames::new(100);
        let length = 200 * 1024 * 1024_i32;
        let start = length.to_be_bytes();
        let max = length as usize;
        let (_first_client, first) = tokio::io::duplex(64);
        let (_second_client, second) = tokio::io::duplex(64);
        let mut first = FrameReader::new(first, BytesMut::from(&start[..]), max, large_frames.clone());
        let mut second = FrameReader::new(second, BytesMut::from(&start[..]), max, large_frames);
        let minute = Duration::from_secs(60);
        assert!(tokio::time::timeout(minute, first.next()).await.is_err(), "still waits for bytes");
        assert!(tokio::time::timeout(minute, second.next()).await.is_err(), "still waits for memory");
        assert!(second.reservation.is_none());
        assert!(first.next().await.expect_err("nothing came").to_string().contains("too slowly"));
        drop(first);
        assert!(tokio::time::timeout(minute, second.next()).await.is_err(), "now waits for bytes");
        assert!(second.reservation.is_some());
    }

    #[tokio::test]
    async fn successive_frames_use_the_same_memory() {
        for length in [100, 300_000] {
            let (mut client, stream) = tokio::io::duplex(64 * 1024);
            let mut reader = FrameReader::new(stream, BytesMut::new(), length, LargeFrames::new(length));
            let mut addresses = Vec::new();
            for byte in 0..4 {
                let sent = [&(length as i32).to_be_bytes()[..], &vec![byte; length]].concat();
                let (written, frame) = tokio::join!(client.write_all(&sent), reader.next());
                written.expect("the reader reads");
                let frame = frame.expect("no error").expect("a frame").bytes;
                assert!(frame[..] == sent[4..]);
                addresses.push(frame.as_ptr());
            }
            assert_eq!(addresses, [addresses[0]; 4]);
        }
    }
}
