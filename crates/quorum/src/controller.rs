//! The shell around the controller's decisions, and each broker's session with it.

pub(crate) mod active_controller;
pub(crate) mod activity;
pub(crate) mod balancing;
pub(crate) mod features;
pub(crate) mod probe;
pub(crate) mod reachability;
pub(crate) mod session;
