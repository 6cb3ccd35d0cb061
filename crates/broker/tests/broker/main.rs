//! One broker in the test's process, through its requests.

mod administration;
mod bad_input;
mod compaction;
mod serving;
mod support;

vltava_testing::raise_open_file_limit!();
