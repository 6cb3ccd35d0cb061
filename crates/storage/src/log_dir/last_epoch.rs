//! Records the broker epoch of the last run that used a log directory.
//!
//! The controller compares it with the broker's last registration. A directory from an earlier run, such as a backup,
//! is consistent in itself and has no other sign of its age.

use std::path::Path;

use vltava_host::fs;
use vltava_types::BrokerEpoch;

use super::LogDir;
use crate::StorageError;
use crate::error::AtPath;

const LAST_EPOCH_FILE: &str = "vltava-last-epoch";

impl LogDir {
    /// [`BrokerEpoch::NONE`] if the file is missing or malformed.
    #[must_use]
    pub fn last_broker_epoch(&self) -> BrokerEpoch {
        let text = fs::read_to_string(self.path.join(LAST_EPOCH_FILE)).unwrap_or_default();
        text.trim().parse().map_or(BrokerEpoch::NONE, BrokerEpoch)
    }

    /// Durable on return.
    pub fn write_last_broker_epoch(&self, epoch: BrokerEpoch) -> Result<(), StorageError> {
        write_last_broker_epoch(&self.path, epoch)
    }
}

pub(crate) fn write_last_broker_epoch(log_dir: &Path, epoch: BrokerEpoch) -> Result<(), StorageError> {
    let path = log_dir.join(LAST_EPOCH_FILE);
    fs::write_atomically(&path, format!("{epoch}\n").as_bytes()).at_or_full(&path)
}
