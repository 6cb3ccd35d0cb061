//! Tells the doctor about the space that Kafka's files hold between an import and its finalization.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use vltava_admin_messages::reports::Problem;
use vltava_host::task;
use vltava_storage::import::{KafkaDirectory, Stage};

const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// A measurement reads the size of every file.
const CHECKS_PER_MEASUREMENT: usize = 150;

/// The bytes that a finalization would free. `None` if no directory keeps Kafka's files.
#[derive(Clone, Default)]
pub struct KafkaOriginals(Arc<Mutex<Option<u64>>>);

impl KafkaOriginals {
    /// Runs until the import is finalized.
    pub(super) async fn measure(self, paths: Vec<PathBuf>) {
        for check in 0.. {
            let paths = paths.clone();
            let known = self.0.lock().filter(|_| check % CHECKS_PER_MEASUREMENT != 0);
            let held_bytes = task::blocking(move || {
                let directories = paths.iter().filter_map(|path| KafkaDirectory::new(path, true).ok());
                let kept = directories.filter(|it| matches!(it.stage(), Some(Stage::Imported | Stage::Finalizing)));
                // A finalization may be deleting the files.
                let sizes =
                    Vec::from_iter(kept.map(|it| if known.is_some() { 0 } else { it.held_bytes().unwrap_or(0) }));
                (!sizes.is_empty()).then(|| known.unwrap_or_else(|| sizes.iter().sum()))
            })
            .await;
            *self.0.lock() = held_bytes;
            if held_bytes.is_none() {
                return;
            }
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }

    pub(super) fn problem(&self) -> Option<Problem> {
        let mebibytes = self.0.lock().map(|bytes| bytes.div_ceil(1 << 20))?;
        Some(Problem::warning(
            format!("keeps Kafka's files for a revert, which hold {mebibytes} MiB that no log uses"),
            "Retention and compaction free none of their space. Once you will not revert the import, run \
             `vltava import-kafka --finalize` on that node, with its settings.",
        ))
    }
}
