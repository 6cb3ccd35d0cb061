//! The file connectors: one line is one record.

mod archives;
mod content;
mod copies;
mod follower;
mod log;
#[cfg(test)]
mod model_tests;
mod offset;
mod reader;
mod sink;
mod source;
mod spans;
mod stdin;
#[cfg(test)]
mod tests;

pub use sink::FileSink;
pub use source::FileSource;
