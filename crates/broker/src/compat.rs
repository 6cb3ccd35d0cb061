//! Deprecated aliases of renamed public items, so that released programs keep compiling.

#[deprecated(since = "0.1.2", note = "renamed to `CatchUpTimeout`")]
pub type Patience = crate::api::CatchUpTimeout;
