//! Direct writes on Linux, blocking or through io_uring.

use std::fs::File;
use std::io;
use std::mem::ManuallyDrop;
use std::os::fd::{AsRawFd as _, BorrowedFd, OwnedFd};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use io_uring::{IoUring, opcode, types};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

use super::Blocks;

/// The pause before another submission, when the kernel lacks memory for it.
const SUBMIT_PAUSE: Duration = Duration::from_millis(1);

/// Opens an existing file for direct writes of [`Blocks`]. A file system without them rejects this call or each write,
/// with [`io::ErrorKind::InvalidInput`].
pub fn open(path: &Path) -> io::Result<File> {
    File::options().write(true).custom_flags(libc::O_DIRECT | libc::O_DSYNC).open(path)
}

/// Lets a task wait for one direct write at a time, without a thread.
pub struct Ring {
    ring: AsyncFd<IoUring>,
    observer: RingObserver,
    /// A write has not completed. If it was abandoned, its completion must not be taken for that of another.
    is_busy: bool,
}

impl Ring {
    /// Fails where io_uring is forbidden, as in most containers. The ring is bound to the current runtime.
    pub fn new() -> io::Result<Self> {
        let ring = IoUring::new(2)?;
        if !ring.params().is_feature_native_workers() {
            return Err(io::Error::other("Linux 5.12 or later is required"));
        }
        // A sandbox may allow the creation of a ring but not its use.
        ring.submit()?;
        // SAFETY: The ring keeps its descriptor open while it is duplicated.
        #[allow(unsafe_code, reason = "the ring lends only its raw descriptor")]
        let descriptor = unsafe { BorrowedFd::borrow_raw(ring.as_raw_fd()) };
        let observer = RingObserver(Arc::new(descriptor.try_clone_to_owned()?));
        // SAFETY: The ring owns its descriptor, and is never replaced.
        #[allow(unsafe_code, reason = "Tokio cannot check that the descriptor stays open")]
        let ring = unsafe { AsyncFd::register_with_interest(ring, Interest::READABLE) }?;
        Ok(Self { ring, observer, is_busy: false })
    }

    #[must_use]
    pub fn observer(&self) -> RingObserver {
        self.observer.clone()
    }

    /// Writes `blocks` to a file from [`open`]. Returns false if the kernel did not write all of them for a reason other
    /// than a failure of the disk. The caller then repeats the write in the usual way.
    ///
    /// If the future is dropped, the write may still happen.
    pub async fn write(&mut self, file: &File, blocks: &mut Blocks, position: u64) -> io::Result<bool> {
        let (false, Ok(length)) = (self.is_busy, u32::try_from(blocks.bytes().len())) else { return Ok(false) };
        self.is_busy = true;
        let lent = ManuallyDrop::new(std::mem::take(blocks));
        let write =
            opcode::Write::new(types::Fd(file.as_raw_fd()), lent.bytes().as_ptr(), length).offset(position).build();
        // SAFETY: The memory is given back only after the completion, and is leaked on every other path. The entry is
        // submitted while `file` is borrowed or never, and the kernel then holds its own reference to the file.
        #[allow(unsafe_code, reason = "the kernel reads the buffer after the call returns")]
        unsafe { self.ring.get_mut().submission().push(&write) }.expect("the queue is empty between writes");
        self.submit()?;
        let result = self.completion().await;
        *blocks = ManuallyDrop::into_inner(lent);
        self.is_busy = false;
        match -result {
            ..=0 => Ok(result.unsigned_abs() == length),
            // The kernel cancels the writes of a thread that exits.
            libc::EAGAIN | libc::EINTR | libc::ECANCELED | libc::EINVAL | libc::EOPNOTSUPP | libc::ENOMEM => Ok(false),
            code => Err(io::Error::from_raw_os_error(code)),
        }
    }

    /// Does not yield, so that a [`RingObserver`] never waits for this task.
    fn submit(&self) -> io::Result<()> {
        loop {
            match self.ring.get_ref().submit() {
                Ok(1..) => return Ok(()),
                Err(error) if !matches!(error.raw_os_error(), Some(libc::EAGAIN | libc::EINTR | libc::ENOMEM)) => {
                    return Err(error);
                }
                Ok(0) | Err(_) => std::thread::sleep(SUBMIT_PAUSE),
            }
        }
    }

    /// The number of bytes written, or a negated error number.
    async fn completion(&mut self) -> i32 {
        loop {
            if let Some(completion) = self.ring.get_mut().completion().next() {
                return completion.result();
            }
            match self.ring.readable().await {
                Ok(mut ready) => ready.clear_ready(),
                // The runtime is shutting down, and this task with it.
                Err(_) => std::future::pending().await,
            }
        }
    }
}

/// Another thread's view of a [`Ring`].
#[derive(Clone, Debug)]
pub struct RingObserver(Arc<OwnedFd>);

impl RingObserver {
    /// Whether the kernel has finished a write whose task has not resumed yet.
    #[must_use]
    pub fn has_completion(&self) -> bool {
        let mut ring = libc::pollfd { fd: self.0.as_raw_fd(), events: libc::POLLIN, revents: 0 };
        // SAFETY: The pointer is to one initialized `pollfd`, which outlives the call.
        #[allow(unsafe_code, reason = "the standard library does not wrap poll")]
        let ready = unsafe { libc::poll(&raw mut ring, 1, 0) };
        ready == 1 && ring.revents & libc::POLLIN != 0
    }
}
