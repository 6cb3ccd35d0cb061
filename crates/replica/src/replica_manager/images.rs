//! Applies metadata images: opens and removes logs, and gives the partitions their roles.

pub(super) mod absent;
pub(super) mod apply;
pub(super) mod image_diff;
pub(super) mod log_opener;
pub(super) mod log_remover;
pub(super) mod roles;
