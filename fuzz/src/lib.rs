//! The fuzz targets. Each module has a `run` function that takes the fuzzer's input.
//!
//! A target panics only if the crate under test has violated a guarantee: every input must be either rejected with an
//! error or handled in bounded memory. `fuzz_targets/` passes these functions to libFuzzer, and `tests/corpora.rs` runs
//! them over the corpora with a plain `cargo test`.
//!
//! Random input almost never has a valid checksum, so a mode byte in the input selects the checksums to repair (see
//! [`input`]).

#![allow(clippy::disallowed_methods, reason = "fuzzers run on the real machine and are never simulated")]

pub mod controller_requests;
pub mod group_coordinator;
pub mod index_files;
mod input;
pub mod jaas;
pub mod kafka_metadata;
pub mod metadata_records;
pub mod peer_messages;
pub mod record_batches;
pub mod request_frames;
pub mod sasl;
pub mod schemas;
pub mod segment_recovery;
pub mod settings;
mod stored_log;

/// A target's entry point.
pub type Run = fn(&[u8]);

/// Every target by name, as in `fuzz_targets/` and `corpus/`.
pub const TARGETS: &[(&str, Run)] = &[
    ("request_frames", request_frames::run),
    ("record_batches", record_batches::run),
    ("segment_recovery", segment_recovery::run),
    ("index_files", index_files::run),
    ("metadata_records", metadata_records::run),
    ("kafka_metadata", kafka_metadata::run),
    ("controller_requests", controller_requests::run),
    ("peer_messages", peer_messages::run),
    ("group_coordinator", group_coordinator::run),
    ("settings", settings::run),
    ("sasl", sasl::run),
    ("jaas", jaas::run),
    ("avro", schemas::avro),
    ("protobuf", schemas::protobuf),
    ("json_schema", schemas::json_schema),
];
