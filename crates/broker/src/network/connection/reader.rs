//! Splits a byte stream into length-prefixed frames.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt as _};
use tokio::time::{Instant, timeout, timeout_at};

use crate::api::request::memory::{READ_TIMEOUT, Share};
use crate::network::buffers::Usage;
use crate::network::frame_pools::{FramePools, Speed};

/// The buffer's usual size, and the unit in which it grows.
const READ_AHEAD_BYTES: usize = 16 * 1024;

/// A connection whose reads fill its buffer gets one of this size, if there is spare memory. One read then takes the five
/// requests that a producer has in flight.
const BUSY_BUFFER_BYTES: usize = 128 * 1024;

/// The most bytes of later requests to read into an enlarged buffer. They may have to be moved to its start.
const MAX_READ_AHEAD_BYTES: usize = 64 * 1024;

/// How long an idle connection keeps an enlarged buffer. A busy producer reuses it at once, but thousands of idle
/// connections would hold gigabytes.
const GROWN_BUFFER_KEPT: Duration = Duration::from_millis(100);

const LENGTH_BYTES: usize = 4;

/// A frame that receives less within [`READ_TIMEOUT`] has stalled.
const MIN_PROGRESS_BYTES: usize = 1024;

/// How often the progress of a frame with a reservation is checked.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// If a check is later than this, the broker may not have been reading, so the client's speed is unknown.
const MAX_CHECK_DELAY: Duration = Duration::from_millis(250);

/// A frame without its length prefix. A large frame also holds its reservation in [`FramePools`].
pub(super) struct Frame {
    pub(super) bytes: Bytes,
    pub(super) share: Option<Share>,
}

/// Reads frames: `int32 length`, then that many bytes.
pub(super) struct FrameReader<R> {
    stream: R,
    buffer: BytesMut,
    /// By how much the buffer's memory exceeds the usual size.
    extra_bytes: usize,
    /// Whether the last read has left no space in the buffer.
    was_filled: bool,
    /// Covers `extra_bytes` between frames.
    spare: Option<Share>,
    max_frame_bytes: usize,
    pools: Arc<FramePools>,
    usage: Arc<Usage>,
    /// The large frame that is being read.
    transfer: Option<Transfer>,
    /// The speed of the last large frame.
    speed: Option<Speed>,
}

struct Transfer {
    /// Moved forward by the time that the frame waited for memory.
    begun: Instant,
    share: Option<Share>,
    /// The time of the last check, and the bytes that the frame had then.
    checked: (Instant, usize),
    /// The frame has stalled unless it has these bytes by this time.
    due: (Instant, usize),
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
    #[error("a frame of {length} bytes stopped arriving, and others wait for its memory (queued.max.request.bytes)")]
    Stalled { length: usize },
    #[error(
        "a frame of {length} bytes slowed down in memory for fast connections, and others wait for it; \
         raise queued.max.request.bytes or send smaller requests"
    )]
    Slowed { length: usize },
    #[error("cannot read: {0}")]
    Io(#[from] io::Error),
}

impl ReadError {
    /// Whether this is a routine disconnect, which is not worth a warning.
    pub(super) fn is_ordinary(&self) -> bool {
        matches!(self, Self::Io(_))
    }

    /// Whether the length is really the start of a TLS record: a handshake, of version 3.x.
    pub(super) const fn is_tls_handshake(&self) -> bool {
        matches!(self, Self::TooLarge { length, .. } if *length >> 16 == 0x1603)
    }

    /// Whether the length is really the start of a line of text, such as `GET `.
    pub(super) fn is_text(&self) -> bool {
        let Self::TooLarge { length, .. } = self else { return false };
        (*length as u32).to_be_bytes().iter().all(|byte| matches!(byte, b' '..=b'~'))
    }
}

impl<R: AsyncRead + Unpin> FrameReader<R> {
    /// `first_bytes` were already read from `stream`.
    pub(super) fn new(
        stream: R,
        first_bytes: BytesMut,
        max_frame_bytes: usize,
        pools: Arc<FramePools>,
        usage: Arc<Usage>,
    ) -> Self {
        let buffer = first_bytes;
        Self {
            stream,
            buffer,
            extra_bytes: 0,
            was_filled: false,
            spare: None,
            max_frame_bytes,
            pools,
            usage,
            transfer: None,
            speed: None,
        }
    }

    /// Changes the limits for the frames that follow.
    pub(super) fn set_limits(&mut self, max_frame_bytes: usize, pools: Arc<FramePools>) {
        (self.max_frame_bytes, self.pools) = (max_frame_bytes, pools);
    }

    /// The next frame, or `None` if the client closed the connection between frames. Cancel-safe.
    pub(super) async fn next(&mut self) -> Result<Option<Frame>, ReadError> {
        loop {
            let length = self.frame_length()?;
            let end = match length {
                Some(length) if self.buffer.len() >= LENGTH_BYTES + length => return Ok(Some(self.take(length))),
                Some(length) if length > self.pools.free_bytes => self.admit(length).await,
                Some(length) => LENGTH_BYTES + length,
                None => READ_AHEAD_BYTES,
            };
            let wanted = end - self.buffer.len();
            self.make_space(wanted);
            let mut space = (&mut self.buffer).limit(wanted + MAX_READ_AHEAD_BYTES);
            let read = self.stream.read_buf(&mut space);
            let read = match &self.transfer {
                Some(Transfer { share: Some(_), checked, .. }) => timeout_at(checked.0 + CHECK_INTERVAL, read).await,
                None if self.extra_bytes > 0 && length.is_none() => timeout(GROWN_BUFFER_KEPT, read).await,
                _ => Ok(read.await),
            };
            match (read.ok().transpose()?, length) {
                (Some(0), _) if self.buffer.is_empty() => return Ok(None),
                (Some(0), _) => return Err(ReadError::Truncated),
                (Some(count), _) => {
                    self.usage.transferred.fetch_add(count, Relaxed);
                    self.was_filled = self.buffer.len() == self.buffer.capacity();
                }
                (None, Some(length)) => self.check_progress(length)?,
                (None, None) => self.shrink(),
            }
        }
    }

    /// Call it before the last frame's share is dropped. An enlarged buffer is kept only if there is spare memory for it.
    pub(super) fn on_served(&mut self) {
        // A buffer that is mostly unread would be copied again after each of its frames.
        if self.uncovered_bytes() > 0 && self.extra_bytes > 2 * self.buffer.len() {
            self.spare = self.pools.spare.try_take(self.extra_bytes);
            if self.spare.is_none() {
                self.shrink();
            }
        }
        self.report_buffer();
    }

    /// The bytes of frames that have not been returned yet.
    pub(super) fn received_bytes(&self) -> usize {
        self.buffer.len()
    }

    /// Whether the next frame waits for memory.
    pub(super) fn is_pushed_back(&self) -> bool {
        self.transfer.is_some() && !self.is_reserved() && self.buffer.len() >= self.pools.free_bytes
    }

    /// Waits until bytes arrive or the stream ends, and keeps them for [`Self::next`]. Cancel-safe.
    pub(super) async fn activity(&mut self) -> Result<(), ReadError> {
        let count = self.stream.read_buf(&mut (&mut self.buffer).limit(READ_AHEAD_BYTES)).await?;
        self.usage.transferred.fetch_add(count, Relaxed);
        Ok(())
    }

    /// Waits until the stream ends or fails, and keeps what arrives for [`Self::next`]. It does not see an end that follows
    /// more than [`MAX_READ_AHEAD_BYTES`]. Cancel-safe.
    pub(super) async fn closed(&mut self) {
        while self.buffer.len() < MAX_READ_AHEAD_BYTES {
            if let Ok(0) | Err(_) = self.stream.read_buf(&mut (&mut self.buffer).limit(READ_AHEAD_BYTES)).await {
                return;
            }
            self.extra_bytes = self.extra_bytes.max(self.buffer.len().saturating_sub(READ_AHEAD_BYTES));
        }
        std::future::pending().await
    }

    /// How many bytes of a large frame may be in the buffer. Waits for memory once its free part has arrived, so a false
    /// length costs little.
    async fn admit(&mut self, length: usize) -> usize {
        if self.is_reserved() {
            return LENGTH_BYTES + length;
        }
        let received = self.buffer.len();
        let now = Instant::now();
        let transfer =
            self.transfer.get_or_insert(Transfer { begun: now, share: None, checked: (now, 0), due: (now, 0) });
        if received < self.pools.free_bytes {
            return self.pools.free_bytes;
        }
        let speed = self.speed.unwrap_or_else(|| Speed::New.unless_slow(received, now - transfer.begun));
        transfer.share = Some(self.pools.reserve(length, speed).await);
        let admitted = Instant::now();
        transfer.begun += admitted - now;
        transfer.checked = (admitted, received);
        transfer.due = (admitted + READ_TIMEOUT, received + MIN_PROGRESS_BYTES);
        LENGTH_BYTES + length
    }

    fn check_progress(&mut self, length: usize) -> Result<(), ReadError> {
        let Some(Transfer { share: Some(share), begun, checked, due, .. }) = &mut self.transfer else { return Ok(()) };
        let now = Instant::now();
        let received = self.buffer.len();
        let is_slow = now <= checked.0 + CHECK_INTERVAL + MAX_CHECK_DELAY
            && Speed::Fast.unless_slow(received - checked.1, CHECK_INTERVAL) == Speed::Slow;
        // One retransmission must not cost a fast client its connection.
        let is_slow_overall = Speed::Fast.unless_slow(received, now - *begun) == Speed::Slow;
        if is_slow && !self.pools.try_demote(share) && is_slow_overall && share.pool.revoke_if_starved() {
            return Err(ReadError::Slowed { length });
        }
        *checked = (now, received);
        if now >= due.0 {
            if received < due.1 && share.pool.revoke_if_starved() {
                return Err(ReadError::Stalled { length });
            }
            *due = (now + READ_TIMEOUT, received + MIN_PROGRESS_BYTES);
        }
        Ok(())
    }

    fn take(&mut self, length: usize) -> Frame {
        let share = self.transfer.take().and_then(|transfer| {
            self.speed = Some(Speed::Fast.unless_slow(length, transfer.begun.elapsed()));
            transfer.share
        });
        self.buffer.advance(LENGTH_BYTES);
        Frame { bytes: self.buffer.split_to(length).freeze(), share }
    }

    /// Makes space for the next `wanted` bytes.
    fn make_space(&mut self, wanted: usize) {
        let received = self.buffer.len();
        let spare = self.buffer.capacity() - self.buffer.len();
        const BUSY_EXTRA_BYTES: usize = BUSY_BUFFER_BYTES - READ_AHEAD_BYTES;
        if std::mem::take(&mut self.was_filled)
            && self.transfer.is_none()
            && self.extra_bytes < BUSY_EXTRA_BYTES
            && received + wanted <= BUSY_BUFFER_BYTES
            && let Some(share) = self.pools.spare.try_take(BUSY_EXTRA_BYTES)
        {
            self.reallocate(BUSY_BUFFER_BYTES);
            self.spare = Some(share);
            return self.report_buffer();
        }
        // Asking for more than is left returns to the start of the buffer, which is likely to be in the CPU's cache.
        if received == 0 && self.buffer.try_reclaim(wanted.max(spare + 1)) || self.buffer.try_reclaim(wanted) {
            return;
        }
        self.reallocate((received + wanted).next_multiple_of(READ_AHEAD_BYTES));
    }

    fn shrink(&mut self) {
        self.reallocate(self.buffer.len());
    }

    fn reallocate(&mut self, capacity: usize) {
        let old = std::mem::replace(&mut self.buffer, BytesMut::with_capacity(capacity));
        self.buffer.extend_from_slice(&old);
        (self.extra_bytes, self.spare) = (capacity.saturating_sub(READ_AHEAD_BYTES), None);
        self.report_buffer();
    }

    fn report_buffer(&self) {
        self.usage.read_buffer.store(self.uncovered_bytes(), Relaxed);
    }

    fn uncovered_bytes(&self) -> usize {
        if self.is_reserved() || self.spare.is_some() { 0 } else { self.extra_bytes }
    }

    fn is_reserved(&self) -> bool {
        matches!(self.transfer, Some(Transfer { share: Some(_), .. }))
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
    use vltava_host::task::{self, JoinHandle};

    use super::{Arc, FramePools, FrameReader, Instant, Speed};

    fn pools() -> Arc<FramePools> {
        FramePools::new(4 << 20, 4 << 20)
    }

    /// Sends `sent` KiB of a frame of 100 KiB, with a pause after each. Returns the outcome and its time in seconds.
    fn transfer(pools: &Arc<FramePools>, sent: usize, pause_ms: u64) -> JoinHandle<(bool, u64)> {
        transfer_after(None, pools, sent, pause_ms)
    }

    /// A [`transfer`] on a connection whose last large frame had this speed.
    fn transfer_after(
        speed: Option<Speed>,
        pools: &Arc<FramePools>,
        sent: usize,
        pause_ms: u64,
    ) -> JoinHandle<(bool, u64)> {
        let (mut client, stream) = tokio::io::duplex(1024);
        let length = BytesMut::from(&(100_i32 << 10).to_be_bytes()[..]);
        let mut reader = FrameReader::new(stream, length, 1 << 20, Arc::clone(pools), Arc::default());
        reader.speed = speed;
        task::spawn(async move {
            for _ in 0..sent {
                let Ok(()) = client.write_all(&[0; 1024]).await else { return };
                tokio::time::sleep(Duration::from_millis(pause_ms)).await;
            }
            std::future::pending::<()>().await;
        });
        let begun = Instant::now();
        task::spawn(async move { (reader.next().await.is_ok(), begun.elapsed().as_secs()) })
    }

    /// Reads all frames of at most 100 bytes from `bytes`.
    async fn check(first_bytes: &[u8], bytes: &[u8], expected: Expect) {
        let mut reader =
            FrameReader::new(Cursor::new(bytes), BytesMut::from(first_bytes), 100, pools(), Arc::default());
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
    async fn pipelined_frames_get_a_larger_buffer_only_from_spare_memory() {
        let frame = [&15_000_i32.to_be_bytes()[..], &[7; 15_000]].concat();
        for (spare_bytes, has_read_ahead) in [(1 << 20, true), (0, false)] {
            let stream = Cursor::new(frame.repeat(20));
            let pools = FramePools::new(4 << 20, spare_bytes);
            let mut reader = FrameReader::new(stream, BytesMut::new(), 1 << 20, pools, Arc::default());
            let mut most_bytes = 0;
            for _ in 0..20 {
                assert_eq!(reader.next().await.expect("no error").expect("a frame").bytes, frame[4..]);
                reader.on_served();
                most_bytes = most_bytes.max(reader.received_bytes());
            }
            assert_eq!(most_bytes >= 4 * frame.len(), has_read_ahead);
        }
    }

    #[tokio::test]
    async fn buffer_grows_with_received_bytes_not_declared_length() {
        let mut bytes = vec![0x7f, 0xff, 0xff, 0xff];
        bytes.resize(1000, 1);
        let max = i32::MAX as usize;
        let mut reader = FrameReader::new(Cursor::new(bytes), BytesMut::new(), max, pools(), Arc::default());
        assert!(reader.next().await.is_err());
        assert!(reader.buffer.capacity() < 128 * 1024, "grew to {}", reader.buffer.capacity());
    }

    #[tokio::test(start_paused = true)]
    async fn idle_connection_releases_its_enlarged_buffer() {
        const LENGTH: usize = 1 << 20;
        let (mut client, stream) = tokio::io::duplex(64 * 1024);
        let mut reader = FrameReader::new(stream, BytesMut::new(), LENGTH, pools(), Arc::default());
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
    async fn slow_frames_take_turns_and_do_not_delay_a_fast_one() {
        let pools = FramePools::new(400 << 10, 0);
        let slow = [(); 6].map(|()| transfer(&pools, 100, 1000));
        tokio::time::sleep(Duration::from_secs(50)).await;
        assert_eq!(pools.pools().map(|pool| pool.waiting()).sum::<usize>(), 4);
        assert_eq!(transfer(&pools, 100, 1).await.unwrap(), (true, 0));
        for frame in slow {
            assert!(frame.await.unwrap().0);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn connections_that_slow_down_do_not_keep_the_memory_of_fast_ones() {
        for speed in [None, Some(Speed::Fast)] {
            let pools = FramePools::new(400 << 10, 0);
            let slow = [(); 4].map(|()| transfer_after(Some(Speed::Fast), &pools, 100, 1000));
            tokio::time::sleep(Duration::from_secs(40)).await;
            assert!(slow.iter().all(|frame| !frame.is_finished()), "nothing waits yet");
            assert!(matches!(transfer_after(speed, &pools, 100, 1).await.unwrap(), (true, ..=2)));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_frame_that_slows_down_moves_to_the_common_pool_when_that_has_room() {
        let pools = FramePools::new(400 << 10, 0);
        let common = pools.reserve(200 << 10, Speed::Slow).await;
        let slow = transfer_after(Some(Speed::Fast), &pools, 100, 1000);
        tokio::time::sleep(Duration::from_secs(40)).await;
        drop(common);
        tokio::time::sleep(Duration::from_secs(2)).await;
        assert_eq!(pools.pools().map(|pool| pool.used()).collect::<Vec<_>>(), [100 << 10, 0, 0, 0]);
        assert!(slow.await.unwrap().0);
    }

    #[tokio::test(start_paused = true)]
    async fn a_new_connection_does_not_wait_for_a_whole_crowd_that_stalled() {
        let pools = FramePools::new(400 << 10, 0);
        let _crowd = [(); 100].map(|()| transfer(&pools, 99, 1));
        tokio::time::sleep(Duration::from_secs(30)).await;
        assert!(matches!(transfer(&pools, 100, 1).await.unwrap(), (true, ..=6)));
    }

    #[tokio::test(start_paused = true)]
    async fn a_stalled_frame_is_closed_only_when_another_needs_its_memory() {
        let pools = FramePools::new(1, 0);
        let stalled = transfer(&pools, 99, 1);
        tokio::time::sleep(Duration::from_secs(102)).await;
        assert_eq!(transfer(&pools, 100, 1).await.unwrap(), (true, 3));
        assert_eq!(stalled.await.unwrap(), (false, 105));
    }

    #[tokio::test]
    async fn successive_frames_use_the_same_memory() {
        for length in [100, 300_000] {
            let (mut client, stream) = tokio::io::duplex(64 * 1024);
            let mut reader = FrameReader::new(stream, BytesMut::new(), length, pools(), Arc::default());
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
