//! Keeps or hands over this broker's leaderships, and reports what elections need.

pub(super) mod handover;
pub(super) mod isolation;
pub(super) mod link_monitor;
pub(super) mod log_ends;
pub(super) mod promises;
pub(super) mod succession;
