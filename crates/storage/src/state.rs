//! The formats of the small files that hold the state of a log or a log directory.

pub(crate) mod checkpoint;
pub(crate) mod epoch_checkpoint;
pub(crate) mod meta_properties;
pub(crate) mod partition_metadata;
pub(crate) mod producer_snapshot;
pub(crate) mod start_epochs;
