//! Reads the balancer's answers.

use std::collections::BTreeSet;

use vltava_metadata::balancer::Condition;

use super::messages::Status;
use crate::moves;

pub const PAUSED: &str = "the balancer is paused, and starts no move; run `vltava balancer resume`";

pub(super) const DRAINING: &str = Condition::Draining.name();
pub(super) const MAINTENANCE: &str = Condition::Maintenance.name();

/// Fails unless each broker is registered or has a replica. The controller would name only the first that is not.
pub(super) fn check_known(status: &Status, ids: &BTreeSet<i32>) -> anyhow::Result<()> {
    moves::check_known(ids, |id| status.broker(id).is_some())
}
