//! Follows which of the node's directories other users of the machine can read, for `vltava doctor --production`.
//!
//! A report takes the latest result, so that it never waits for a disk.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use vltava_host::{fs, task};

const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// The container image sets this. A container sees neither the host's users nor the directories above its volumes.
const IMAGE_VARIABLE: &str = "VLTAVA_VOLUME_LOG_DIRS";

#[derive(Clone, Default)]
pub(super) struct OpenDirectories(Arc<Mutex<BTreeSet<String>>>);

impl OpenDirectories {
    pub fn paths(&self) -> BTreeSet<String> {
        self.0.lock().clone()
    }

    pub async fn watch(self, directories: Vec<PathBuf>) {
        if cfg!(vltava_sim) || std::env::var_os(IMAGE_VARIABLE).is_some() {
            return;
        }
        loop {
            let directories = directories.clone();
            let open = task::blocking(move || {
                let open = directories.into_iter().filter(|path| fs::is_open_to_others(path));
                open.map(|path| std::path::absolute(&path).unwrap_or(path).display().to_string()).collect()
            });
            let open = open.await;
            *self.0.lock() = open;
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }
}
