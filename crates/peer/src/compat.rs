//! Deprecated aliases of renamed public items, so that released programs keep compiling.

use crate::positions::{LagInfo, PositionsRequest};
use crate::replica::UpdateKind;

#[deprecated(since = "0.1.2", note = "renamed to `UpdateKind`")]
pub type News = UpdateKind;

#[deprecated(since = "0.1.2", note = "renamed to `PositionsRequest`")]
pub type Question = PositionsRequest;

#[deprecated(since = "0.1.2", note = "renamed to `LagInfo`")]
pub type Standing = LagInfo;
