//! Work on directories that no broker has open.

pub mod import;
pub(crate) mod inspection;
pub mod returning;
pub(crate) mod salvage;
