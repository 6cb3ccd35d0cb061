//! Logging state that is shared with the crates that do not depend on the log writer.

use std::sync::OnceLock;
use std::sync::atomic::AtomicU64;

/// Lines that could not be written to standard error or to the log file.
pub static DROPPED_LOG_LINES: AtomicU64 = AtomicU64::new(0);

/// Audit events that exceeded their rate limit or could not be written to the audit log.
pub static DROPPED_AUDIT_LINES: AtomicU64 = AtomicU64::new(0);

static FATAL_REPORTER: OnceLock<fn(&str)> = OnceLock::new();

/// Sets what writes the last message before the process aborts. It must return even if the output is blocked.
/// Only the first call has an effect.
pub fn set_fatal_reporter(reporter: fn(&str)) {
    let _ = FATAL_REPORTER.set(reporter);
}

#[cfg(not(vltava_sim))]
pub(crate) fn report_fatal(message: &str) {
    use std::io::Write as _;
    match FATAL_REPORTER.get() {
        Some(reporter) => reporter(message),
        None => drop(writeln!(std::io::stderr(), "{message}")),
    }
}
