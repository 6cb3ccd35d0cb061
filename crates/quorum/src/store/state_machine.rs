//! The cluster image as Raft's state machine.
//!
//! The image is kept in memory. After a restart it is rebuilt from the newest snapshot and the log after it.
//!
//! The image of the newest snapshot is kept too, and shares most of its memory with the current one. A follower's snapshot
//! is encoded from it, so a running node never reads a snapshot file. OpenRaft would take a failed read as fatal.

use std::io;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use futures::{Stream, StreamExt};
use openraft::entry::RaftEntry;
use openraft::storage::{EntryResponder, RaftSnapshotBuilder, RaftStateMachine};
use parking_lot::Mutex;
use tokio::sync::watch;
use vltava_host::task;
use vltava_metadata::features::SupportedFeatures;
use vltava_metadata::{ClusterImage, MetadataRecord, codec};
use vltava_types::MetadataOffset;

use super::log_store::{LOG_DIRECTORY, LogStore};
use super::reserve::Reserve;
use super::snapshot::{Snapshots, StoredSnapshot};
use crate::membership::history;
use crate::raft::types::{Applied, LogId, Payload, Snapshot, SnapshotMeta, StoredMembership, TypeConfig, term_of};

/// A Raft node with this state machine.
pub(crate) type Raft = openraft::Raft<TypeConfig, StateMachine>;

/// The contents of a snapshot.
#[derive(Clone)]
pub(crate) enum SnapshotData {
    Own(Arc<ClusterImage>),
    /// The encoded records of a leader's snapshot.
    Received(Bytes),
}

impl SnapshotData {
    pub async fn encode(self) -> Bytes {
        match self {
            Self::Own(image) => task::blocking(move || codec::encode_records(&image.to_records()).into()).await,
            Self::Received(records) => records,
        }
    }
}

/// Applies committed entries and publishes the resulting images.
pub(crate) struct StateMachine {
    snapshots: SnapshotStore,
    last_applied: Option<LogId>,
    membership: StoredMembership,
    image: ClusterImage,
    images: watch::Sender<Arc<ClusterImage>>,
    log_store: LogStore,
}

impl StateMachine {
    /// Restores the newest snapshot. `log_store` must be open in the same directory.
    pub async fn open(
        metadata_log_dir: &Path,
        images: watch::Sender<Arc<ClusterImage>>,
        log_store: LogStore,
    ) -> io::Result<Self> {
        let files = Arc::new(Snapshots::new(metadata_log_dir.join(LOG_DIRECTORY)));
        let reserve = Arc::clone(log_store.reserve());
        let snapshots = SnapshotStore { files: Arc::clone(&files), reserve, newest: Arc::default() };
        let membership = StoredMembership::default();
        let image = ClusterImage::default();
        let mut machine = Self { snapshots, last_applied: None, membership, image, images, log_store };
        if let Some(StoredSnapshot { meta, records }) = task::blocking(move || files.read_newest()).await? {
            let image = decode_image(&meta, records).await?;
            machine.snapshots.on_stored(&meta, Arc::clone(&image));
            machine.restore(&meta, &image);
        }
        Ok(machine)
    }

    fn restore(&mut self, meta: &SnapshotMeta, image: &ClusterImage) {
        self.image = image.clone();
        self.last_applied = meta.last_log_id;
        self.membership = meta.last_membership.clone();
        self.publish();
    }

    fn publish(&self) {
        // Raft may install a snapshot that is older than the published image. Readers must never see the offset
        // decrease.
        if self.images.borrow().offset <= self.image.offset {
            self.images.send_replace(Arc::new(self.image.clone()));
        }
    }
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = SnapshotData;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        Ok((self.last_applied, self.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + Send,
    {
        let mut answers = Vec::new();
        while let Some(entry) = entries.next().await {
            let (entry, responder) = entry?;
            let applied = match &entry.payload {
                Payload::Normal(set) if set.term == term_of(&entry.log_id) => {
                    let records = decode_supported(&set.records)?;
                    if let Some(formation_id) = history::id_from_upgrade(&records, &self.membership) {
                        // Durable before a snapshot can replace this entry.
                        self.log_store.bind("", Some(formation_id)).await?;
                    }
                    self.image.replay_all(&records);
                    Applied::Replayed
                }
                Payload::Normal(_) | Payload::Blank => Applied::Nothing,
                Payload::Membership(membership) => {
                    self.membership = StoredMembership::new(Some(entry.log_id()), membership.clone());
                    Applied::Nothing
                }
            };
            self.last_applied = Some(entry.log_id);
            stamp(&mut self.image, Some(&entry.log_id));
            if let Some(responder) = responder {
                answers.push((responder, applied));
            }
        }
        // Publish the image before responding, so that a caller can read its own write.
        self.publish();
        for (responder, applied) in answers {
            responder.send(applied);
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        SnapshotBuilder {
            snapshots: self.snapshots.clone(),
            meta: SnapshotMeta { last_log_id: self.last_applied, last_membership: self.membership.clone() },
            image: Arc::new(self.image.clone()),
        }
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, snapshot: SnapshotData) -> io::Result<()> {
        let records = snapshot.encode().await;
        // Decode first, so that an unreadable snapshot never replaces a readable one.
        let image = decode_image(meta, records.clone()).await?;
        self.snapshots.write(meta, Arc::clone(&image), records).await?;
        self.restore(meta, &image);
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        Ok(self.snapshots.newest.lock().clone())
    }
}

/// The snapshot files, and the image in the newest one. Clones share them.
#[derive(Clone)]
struct SnapshotStore {
    files: Arc<Snapshots>,
    reserve: Arc<Reserve>,
    newest: Arc<Mutex<Option<Snapshot>>>,
}

impl SnapshotStore {
    /// Waits while the disk is full or no file can be opened.
    async fn write(&self, meta: &SnapshotMeta, image: Arc<ClusterImage>, records: Bytes) -> io::Result<()> {
        let files = Arc::clone(&self.files);
        let written = meta.clone();
        self.reserve.retry_until_space(move || files.write(&written, &records)).await?;
        self.on_stored(meta, image);
        Ok(())
    }

    fn on_stored(&self, meta: &SnapshotMeta, image: Arc<ClusterImage>) {
        let mut newest = self.newest.lock();
        if newest.as_ref().is_none_or(|newest| newest.meta.last_log_id <= meta.last_log_id) {
            *newest = Some(Snapshot { meta: meta.clone(), snapshot: SnapshotData::Own(image) });
        }
    }
}

/// A view of the image, to be written while newer entries are applied.
pub(crate) struct SnapshotBuilder {
    snapshots: SnapshotStore,
    meta: SnapshotMeta,
    image: Arc<ClusterImage>,
}

impl RaftSnapshotBuilder<TypeConfig> for SnapshotBuilder {
    type SnapshotData = SnapshotData;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        let snapshot = SnapshotData::Own(Arc::clone(&self.image));
        self.snapshots.write(&self.meta, Arc::clone(&self.image), snapshot.clone().encode().await).await?;
        Ok(Snapshot { meta: self.meta.clone(), snapshot })
    }
}

/// Runs on another thread, because a large image takes seconds.
async fn decode_image(meta: &SnapshotMeta, records: Bytes) -> io::Result<Arc<ClusterImage>> {
    let last_log_id = meta.last_log_id;
    task::blocking(move || {
        let mut image = ClusterImage::default();
        image.replay_all(&decode_supported(&records)?);
        stamp(&mut image, last_log_id.as_ref());
        Ok(Arc::new(image))
    })
    .await
}

/// Sets the image's offset and term.
pub(crate) fn stamp(image: &mut ClusterImage, log_id: Option<&LogId>) {
    if let Some(log_id) = log_id {
        image.offset = MetadataOffset(i64::try_from(log_id.index).expect("an index stays below 2^63"));
        image.term = i64::try_from(term_of(log_id)).expect("a term stays below 2^63");
    }
}

/// Decodes records, unless this release would lose a part of them or does not support a level that they finalize.
pub(crate) fn decode_supported(bytes: &[u8]) -> io::Result<Vec<MetadataRecord>> {
    let records = codec::decode_records_strictly(bytes).map_err(unsupported)?;
    for record in &records {
        if let MetadataRecord::FeatureLevel { name, level } = record {
            SupportedFeatures::current().check(name, *level).map_err(unsupported)?;
        }
    }
    Ok(records)
}

fn unsupported(reason: impl std::fmt::Display) -> io::Error {
    let message = format!("this release cannot apply the cluster's metadata ({reason}); upgrade this node");
    io::Error::new(io::ErrorKind::InvalidData, message)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::types::log_id;

    #[test]
    fn metadata_of_a_newer_release_is_refused() {
        let level =
            |name: &str, level| codec::encode_records(&[MetadataRecord::FeatureLevel { name: name.to_owned(), level }]);
        assert!(decode_supported(&level("transaction.version", 2)).is_ok());
        let unknown_type = vec![0, 0, 0, 1, 1, 0, 1, 0, 0, 0, 0];
        let trailing_field = vec![0, 0, 0, 1, 0, 13, 2, 0, 0, 0, 1, 9];
        for bytes in [level("transaction.version", 99), level("future.version", 1), unknown_type, trailing_field] {
            assert!(decode_supported(&bytes).unwrap_err().to_string().contains("upgrade this node"));
        }
    }

    /// The builder may have waited for free space.
    #[tokio::test]
    async fn a_slow_snapshot_build_keeps_a_newer_installed_snapshot() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let log = LogStore::open(directory.path(), 1, 0).await.expect("a new log");
        let open = async || {
            let (images, _) = watch::channel(Arc::new(ClusterImage::default()));
            StateMachine::open(directory.path(), images, log.clone()).await.expect("readable")
        };
        let mut machine = open().await;
        let meta = |index| {
            let last_log_id = Some(log_id(1, index));
            let last_membership = StoredMembership::default();
            SnapshotMeta { last_log_id, last_membership }
        };
        let records = SnapshotData::Received(codec::encode_records(&[]).into());
        machine.install_snapshot(&meta(3), records.clone()).await.expect("installed");
        let mut slow = machine.get_snapshot_builder().await;
        machine.install_snapshot(&meta(7), records).await.expect("installed");
        slow.build_snapshot().await.expect("built");
        assert_eq!(open().await.last_applied, Some(log_id(1, 7)));
        let newest = machine.get_current_snapshot().await.expect("readable").expect("a snapshot");
        assert_eq!(newest.meta, meta(7));

        // As at the open-file limit, no snapshot file can be read.
        directory.close().expect("removed");
        assert_eq!(machine.get_current_snapshot().await.expect("in memory").expect("a snapshot").meta, meta(7));
    }
}
