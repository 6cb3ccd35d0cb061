//! The log directories: their space, speed and failures, the moves between them, and their set-aside data.

pub(super) mod disk_monitor;
pub(super) mod flush_timer;
pub(super) mod log_dir_failure;
pub(super) mod log_dir_status;
pub(super) mod log_dirs;
pub(super) mod moves;
pub(super) mod set_aside;
