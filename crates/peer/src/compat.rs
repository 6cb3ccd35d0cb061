//! Deprecated aliases of renamed public items, so that released programs keep compiling.
//!
//! An enum is re-exported, although that gives no warning, because variants cannot be imported through a type alias.

use crate::positions::{LagInfo, PositionsRequest};

#[deprecated(since = "0.1.2", note = "renamed to `UpdateKind`")]
pub use crate::replica::UpdateKind as News;

#[deprecated(since = "0.1.2", note = "renamed to `PositionsRequest`")]
pub type Question = PositionsRequest;

#[deprecated(since = "0.1.2", note = "renamed to `LagInfo`")]
pub type Standing = LagInfo;
