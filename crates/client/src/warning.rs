//! Warnings about records that were lost or skipped. A program that has set up no logging must see them too.

use std::fmt::Display;
use std::io::Write as _;

use tracing::subscriber::NoSubscriber;

/// Logs a `tracing` warning, or writes a line to standard error if the program has no subscriber.
pub fn warn(message: impl Display) {
    if tracing::dispatcher::get_default(tracing::Dispatch::is::<NoSubscriber>) {
        // Unlike `eprintln!`, this does not panic on a closed pipe.
        let _ = writeln!(std::io::stderr(), "warning: {message}");
    } else {
        tracing::warn!("{message}");
    }
}
