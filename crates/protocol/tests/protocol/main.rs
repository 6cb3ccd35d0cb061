//! Request frames and record batches through the public API.

mod batches;
mod filtering;
mod requests;
