//! Finds the files that this process may not take over, so that an import or a revert does not stop halfway.

use std::path::Path;

use vltava_host::fs;

use super::{KafkaDirectory, is_directory, list};
use crate::METADATA_TOPIC_DIRECTORY;
use crate::file::import_stage::Stage;
use crate::file::names::{LOG_SUFFIX, OFFSET_INDEX_SUFFIX, TIME_INDEX_SUFFIX, name_of, numbered_file};
use crate::log_dir::access::{AccessDenied, Use};

impl KafkaDirectory {
    /// Checks all of Kafka's files in a directory, at any stage. The operator's entries, such as `lost+found`, do not
    /// matter. Other errors are left to [`KafkaDirectory::examine`].
    pub fn check_access(path: &Path, is_log_dir: bool) -> Result<(), AccessDenied> {
        AccessDenied::check(path)?;
        let directory = Self { path: path.to_owned(), is_log_dir, stage: Stage::of(path).ok().flatten() };
        let mut pending = Vec::from_iter(directory.entries(path).unwrap_or_default().into_values());
        pending.extend(directory.stage.map(|stage| stage.path(path)));
        while let Some(entry) = pending.pop() {
            if fs::read_link(&entry).is_ok() {
                continue;
            }
            if is_directory(&entry) {
                AccessDenied::check_use(path, &entry, Use::ChangeEntries)?;
                pending.extend(list(&entry).unwrap_or_default());
            } else {
                AccessDenied::check_use(path, &entry, if is_linked(&entry) { Use::Link } else { Use::Read })?;
            }
        }
        Ok(())
    }
}

fn is_linked(file: &Path) -> bool {
    let is_of_segment = matches!(numbered_file(file), Some((_, LOG_SUFFIX | OFFSET_INDEX_SUFFIX | TIME_INDEX_SUFFIX)));
    is_of_segment && file.parent().is_some_and(|log| name_of(log) != METADATA_TOPIC_DIRECTORY)
}
