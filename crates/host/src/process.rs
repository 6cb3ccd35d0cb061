//! The operating system's view of this process.

/// Whether processes can be inspected through Linux's `/proc`.
pub const HAS_PROCFS: bool = cfg!(all(target_os = "linux", not(feature = "portable")));

/// Arranges for this process to receive SIGTERM when its current parent exits or is killed.
#[cfg(not(vltava_sim))]
pub fn terminate_with_parent() -> std::io::Result<()> {
    crate::os::terminate_with_parent()
}
