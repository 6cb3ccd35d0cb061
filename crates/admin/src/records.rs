//! Decodes, filters and searches records.

pub mod backward;
pub mod decoding;
pub mod feeder;
pub mod filter;
pub mod forward;
pub mod group_log;
pub mod open_transactions;
pub mod scan;
mod search;
pub mod selection;
