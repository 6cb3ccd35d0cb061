//! One broker in the test's process, through its requests.

mod administration;
mod bad_input;
mod compaction;
mod serving;
mod support;
