//! What is wrong with a cluster or puts it at risk, worst first, with the commands that fix it.
//!
//! [`collect`] takes a snapshot of the cluster, its [`Facts`], and changes nothing. [`diagnose`] is a pure function of them.

mod collection;
mod diagnosis;
mod facts;
mod finding;

pub use collection::{Target, collect};
pub use diagnosis::diagnose;
pub use facts::{Check, Facts};
pub use finding::{Finding, Severity};
