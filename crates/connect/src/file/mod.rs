//! The file connectors: one line is one record.

mod followed;
mod follower;
mod sink;
mod source;

pub(crate) use sink::FileSink;
pub(crate) use source::FileSource;
