//! How the jobs of a share partition's task end.

use std::convert::Infallible;
use std::sync::{Arc, Weak};

use vltava_types::ErrorCode;

use crate::Broker;

/// A job runs until the share partition must end, and returns the cause.
pub(super) type Job = Result<Infallible, ErrorCode>;

/// The cause of an end after which a session may load the share partition again.
pub(super) const UNLOADED: ErrorCode = ErrorCode::NotLeaderOrFollower;

pub(super) fn upgrade(broker: &Weak<Broker>) -> Result<Arc<Broker>, ErrorCode> {
    broker.upgrade().ok_or(UNLOADED)
}
