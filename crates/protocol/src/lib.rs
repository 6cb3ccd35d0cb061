//! Kafka's wire format: the supported APIs, request and response frames, and record batches.
//!
//! The messages themselves are generated (docs/adr explains the choice of the codec crate). This crate adds what a
//! broker needs around them, and owns no socket and no state. All input is untrusted: each length is checked against
//! the remaining bytes before any allocation, and bad input returns an error.

pub mod batch;
pub mod compression;
pub mod fetch_frame;
pub mod frame;
pub mod messages;
mod refusal;
pub mod set_aside;
pub mod share;
pub mod streams;
pub mod versions;
