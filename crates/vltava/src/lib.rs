//! The build's version, and the released path of `vltava-node`.

mod compat;

pub use compat::node;

/// The abbreviated commit of this build, or `unknown` (see `build.rs`). Uncommitted changes do not show in it.
pub const COMMIT: &str = env!("VLTAVA_BUILD_COMMIT");

/// The release followed by [`COMMIT`] in parentheses, for `--version` and the start-up line.
pub const VERSION: &str = concat!(env!("CARGO_PKG_VERSION"), " (", env!("VLTAVA_BUILD_COMMIT"), ")");
