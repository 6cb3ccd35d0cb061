//! Deprecated names that keep released programs compiling. Each is re-exported at its old path.

pub mod ring;

use std::future::Future;
use std::io;

#[deprecated(since = "0.1.2", note = "renamed to `critical`")]
pub fn vital<F: Future>(name: &'static str, task: F) -> impl Future<Output = F::Output> {
    crate::task::critical(name, task)
}

#[deprecated(since = "0.1.2", note = "renamed to `is_too_many_open_files`")]
#[must_use]
pub fn are_too_many_open(error: &io::Error) -> bool {
    crate::fs::is_too_many_open_files(error)
}
