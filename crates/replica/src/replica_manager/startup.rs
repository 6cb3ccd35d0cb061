//! Loads the logs at start-up, and decides what becomes of those that no replica claims.

pub(super) mod loading;
pub(super) mod topic_recorder;
pub(super) mod unclaimed;
