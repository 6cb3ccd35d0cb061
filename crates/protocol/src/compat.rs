//! Deprecated aliases of renamed public items, so that released programs keep compiling.

use crate::versions::ApiKey;

#[deprecated(since = "0.1.2", note = "renamed to `MAX_BUFFERED_DECOMPRESSED_BYTES`")]
pub const MAX_UNFOLDED_BYTES: usize = crate::batch::MAX_BUFFERED_DECOMPRESSED_BYTES;

impl ApiKey {
    /// The version of the request header before a request of `version`.
    #[deprecated(since = "0.1.6", note = "use `is_flexible`")]
    #[must_use]
    pub const fn request_header_version(self, version: i16) -> i16 {
        if self.is_flexible(version) { 2 } else { 1 }
    }
}
