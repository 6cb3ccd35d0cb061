//! Deprecated aliases of renamed public items, so that released programs keep compiling.

#[deprecated(since = "0.1.2", note = "renamed to `MAX_BUFFERED_DECOMPRESSED_BYTES`")]
pub const MAX_UNFOLDED_BYTES: usize = crate::batch::MAX_BUFFERED_DECOMPRESSED_BYTES;
