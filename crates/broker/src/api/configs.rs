//! What the APIs for configs share.

pub(super) mod certificate_reload;
pub(super) mod config_resource_type;
pub(super) mod config_resources;
pub(super) mod log_levels;
