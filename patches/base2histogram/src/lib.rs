//! The histograms that OpenRaft counts its batches in, without 26 MB of tables: the last version of the crate that computes the
//! one table that is used, and not those of sixteen resolutions (ADR 11).

pub use first::*;
