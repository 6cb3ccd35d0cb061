//! Measures and limits the kernel's buffers of a connection, which count towards a container's memory.
//!
//! Only Linux reports them. Elsewhere, and in the simulator, they appear empty and have no limits.

use super::TcpStream;

/// A handle to a socket that something else owns. It must not be used after that socket is closed.
#[derive(Debug)]
pub struct SocketBuffers {
    #[cfg(not(vltava_sim))]
    socket: std::os::fd::RawFd,
}

/// A limit on a socket's buffers.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub enum Limit {
    /// Bytes that wait for the peer's window. Bytes in flight are not limited, so a long link keeps its throughput.
    Unsent(usize),
    /// The memory of the receive buffer, which the kernel then stops tuning.
    Received(usize),
    /// Closing the socket resets the connection, so that unsent bytes do not outlive it.
    DiscardOnClose,
}

#[cfg_attr(vltava_sim, allow(unused_variables, reason = "simulated sockets have no buffers"))]
impl SocketBuffers {
    #[must_use]
    pub fn of(stream: &TcpStream) -> Self {
        Self {
            #[cfg(not(vltava_sim))]
            socket: std::os::fd::AsRawFd::as_raw_fd(stream),
        }
    }

    /// The memory of the receive queue and of the send queue.
    #[must_use]
    pub fn queued_bytes(&self) -> (usize, usize) {
        #[cfg(not(vltava_sim))]
        return crate::os::socket_memory(self.socket);
        #[cfg(vltava_sim)]
        return (0, 0);
    }

    /// Has no effect if the kernel refuses.
    pub fn limit(&self, limit: Limit) {
        #[cfg(not(vltava_sim))]
        crate::os::limit_socket(self.socket, limit);
    }
}
