//! The state that a connector is asked to be in.

use serde::{Deserialize, Serialize};

/// What a connector should be doing. A paused or stopped one holds no files or connections.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum TargetState {
    #[default]
    Running,
    Paused,
    /// Its offsets may be altered.
    Stopped,
}

impl TargetState {
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Running => "RUNNING",
            Self::Paused => "PAUSED",
            Self::Stopped => "STOPPED",
        }
    }
}
