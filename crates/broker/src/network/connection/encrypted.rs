//! The writing half of a TLS or in-process connection, which must copy records instead of using `sendfile`.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use smallvec::SmallVec;
use tokio::io::{AsyncWrite, AsyncWriteExt as _, WriteHalf};
use vltava_host::fs::{File, FileExt as _};
use vltava_host::net::FileSink;

use crate::network::buffers::Usage;

pub(super) struct EncryptedSink<'a, S> {
    stream: &'a mut WriteHalf<S>,
    usage: &'a Usage,
    /// Part of a file. Freed by a flush, so that an idle connection holds none.
    buffer: Vec<u8>,
}

impl<'a, S> EncryptedSink<'a, S> {
    pub(super) const fn new(stream: &'a mut WriteHalf<S>, usage: &'a Usage) -> Self {
        Self { stream, usage, buffer: Vec::new() }
    }
}

impl<S: AsyncWrite + Send> FileSink for EncryptedSink<'_, S> {
    /// Writes all that it has read, so that no byte is read twice. After a cancellation the connection must be closed.
    async fn send_file(&mut self, file: &File, position: u64, length: usize) -> io::Result<usize> {
        self.stream.flush().await?;
        let length = length.min(self.usage.tls_write_bytes());
        if self.buffer.len() < length {
            self.buffer = vec![0; length];
        }
        let count = file.read_at(&mut self.buffer[..length], position)?;
        self.stream.write_all(&self.buffer[..count]).await?;
        Ok(count)
    }
}

impl<S: AsyncWrite> AsyncWrite for EncryptedSink<'_, S> {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    /// The slices share TLS records. Earlier records go to the socket first, so that a stalled client holds few.
    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        ready!(Pin::new(&mut self.stream).poll_flush(context))?;
        let mut left = self.usage.tls_write_bytes();
        let mut allowed = SmallVec::<[IoSlice<'_>; 8]>::new();
        for slice in slices {
            let length = slice.len().min(left);
            allowed.push(IoSlice::new(&slice[..length]));
            left -= length;
            if left == 0 {
                break;
            }
        }
        Pin::new(&mut self.stream).poll_write_vectored(context, &allowed)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.buffer = Vec::new();
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
