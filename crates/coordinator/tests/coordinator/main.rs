//! Classic groups through the public API, and the bytes of their records.

mod properties;
mod record_bytes;
mod stories;
mod support;
