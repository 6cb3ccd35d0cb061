//! One generation of the workers' group.

use tokio::time::Instant;

use super::assignment::{self, Assignment, Plan};
use super::config_image::ConfigImage;

/// An assignment, as one member has received it.
pub(super) struct Generation {
    pub(super) member_id: String,
    pub(super) assignment: Assignment,
    /// Only the leader has it.
    pub(super) plan: Option<Plan>,
    /// When the lost connectors stop waiting.
    pub(super) delay_end: Instant,
}

impl Generation {
    pub(super) fn owns(&self, connector: &str) -> bool {
        self.assignment.owned.contains(connector)
    }

    pub(super) const fn is_leader(&self) -> bool {
        self.plan.is_some()
    }

    /// Whether the assignment was made for other connectors than the image has.
    pub(super) fn is_outdated(&self, image: &ConfigImage) -> bool {
        (self.is_leader() || self.assignment.config_offset <= image.end_offset)
            && assignment::fingerprint(image.connectors.keys()) != self.assignment.fingerprint
    }
}
