//! Downloads and verifies a whole segment, to store it elsewhere.

use bytes::Bytes;
use tokio::sync::SemaphorePermit;

use crate::document;
use crate::layout::SegmentKeys;
use crate::manifest::Manifest;
use crate::store::{Store, StoreError, retry_if_corrupt};
use crate::uploader::{Upload, Uploader};

/// The permit is for the segment's memory.
pub async fn segment<'a>(
    store: &dyn Store,
    uploader: &'a Uploader<'a>,
    keys: &SegmentKeys,
) -> Result<(Upload, SemaphorePermit<'a>), StoreError> {
    let attempt = || async {
        let manifest: Manifest = document::read(store, &keys.manifest).await?;
        let memory = uploader.reserve(manifest.size_bytes()).await;
        Ok((records(store, keys, manifest).await?, memory))
    };
    retry_if_corrupt(attempt).await
}

pub async fn records(store: &dyn Store, keys: &SegmentKeys, manifest: Manifest) -> Result<Upload, StoreError> {
    let records = store.get(&keys.records, None).await?;
    let blocks = verified_blocks(&manifest, records).ok_or_else(|| StoreError::Corrupt(keys.records.clone()))?;
    Ok(Upload { manifest, blocks })
}

fn verified_blocks(manifest: &Manifest, mut records: Bytes) -> Option<Vec<Bytes>> {
    let blocks = manifest.blocks.iter().map(|block| {
        Some(records.split_to(records.len().min(block.size as usize))).filter(|bytes| block.matches(bytes))
    });
    blocks.collect()
}
