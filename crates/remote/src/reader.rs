//! Serves fetches from the cache, and downloads what they need next. A download outlives the fetch that started it.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::time::Instant;
use vltava_host::task;
use vltava_metadata::remote::{Generation, SegmentId, StoreId};
use vltava_protocol::batch::{BatchHeader, batches, without_empty_batches};
use vltava_replica::partition::{Partition, RemoteRead, RemoteReader, Tier};
use vltava_replica::quota::Quota;
use vltava_storage::ReadLimits;
use vltava_types::{ErrorCode, Offset, PartitionIndex, mutation};

use crate::cache::{self, Cache, Found, Need};
use crate::layout::{self, SegmentKeys};
use crate::manifest::{Block, Manifest};
use crate::node::Node;
use crate::status::Job;
use crate::store::{Store, StoreError, first_intact, retry_if_corrupt};
use crate::{RemoteStorage, document, sweeper};

const MAX_READ_AHEAD_BLOCKS: usize = 8;

/// The read-ahead grows by this many blocks each time that a reader finishes one before the next has arrived.
const READ_AHEAD_STEP: usize = 2;
const CONCURRENT_DOWNLOADS: usize = 32;

pub struct Reader {
    node: Arc<Node>,
    store: Arc<dyn Store>,
    cache: Mutex<Cache<Key, Content, ErrorCode>>,
    /// Bounded by the cache, in which each download has reserved its space.
    downloads: mpsc::UnboundedSender<(Segment, Option<Block>)>,
    quota: Quota,
}

/// A remote segment of a hosted partition.
#[derive(Clone)]
pub struct Segment {
    pub partition: Arc<Partition>,
    pub generation: Generation,
    pub id: SegmentId,
}

/// Ends with a block's position, or `None` for the manifest.
type Key = (Generation, PartitionIndex, SegmentId, Option<u64>);

#[derive(Clone)]
enum Content {
    Manifest(Arc<Manifest>),
    Block(Bytes),
}

/// `None` until the download has ended.
pub type Cached<T> = Result<Option<T>, ErrorCode>;

impl RemoteStorage {
    /// Gives priority to the download for a fetch that has no records at all.
    pub fn expedite(&self, partition: &Arc<Partition>, offset: Offset) {
        // The fetch reports any error when it reads again.
        if let Ok(running) = &self.running
            && let Some(tier) = Tier::of(&self.node.image(), partition.id())
            && let Some(segment) = segments_from(partition, &tier, offset).next()
            && let Ok(Some(manifest)) = running.reader.manifest(&segment, Need::Urgent)
            && let Some(block) = manifest.blocks_from(offset).first()
        {
            running.reader.request(&segment, Some(*block), Need::Urgent);
        }
    }
}

impl RemoteReader for Reader {
    fn read(&self, partition: &Arc<Partition>, tier: &Tier, offset: Offset, limits: ReadLimits) -> Cached<RemoteRead> {
        let mut read = self.read_block(partition, tier, offset, limits)?;
        // Compaction may have left batches without records. Some consumers stall on a response that has nothing else.
        while let Some(Ok(header)) = read.as_ref().map(|read| BatchHeader::parse(&read.records))
            && header.record_count == 0
            && header.next_offset() < tier.end_offset().min(limits.end_offset)
        {
            read = self.read_block(partition, tier, header.next_offset(), limits)?;
        }
        Ok(read)
    }
}

impl Reader {
    /// Also returns the task that downloads.
    pub fn new(node: &Arc<Node>, store: &Arc<dyn Store>) -> (Arc<Self>, impl Future<Output = ()> + use<>) {
        let (downloads, queue) = mpsc::unbounded_channel();
        let cache = Mutex::new(Cache::new(node.config.values().size("vltava.remote.storage.cache.bytes")));
        let reader = Arc::new(Self {
            node: Arc::clone(node),
            store: Arc::clone(store),
            cache,
            downloads,
            quota: Quota::default(),
        });
        (Arc::clone(&reader), reader.run(queue))
    }

    async fn run(self: Arc<Self>, mut queue: mpsc::UnboundedReceiver<(Segment, Option<Block>)>) {
        let mut downloads = FuturesUnordered::new();
        let mut idle_checks = tokio::time::interval(cache::MAX_IDLE / 3);
        loop {
            tokio::select! {
                biased;
                _ = idle_checks.tick() => self.cache.lock().drop_idle(Instant::now()),
                Some(()) = downloads.next() => {}
                Some((segment, block)) = queue.recv(), if downloads.len() < CONCURRENT_DOWNLOADS => {
                    downloads.push(self.download(segment, block));
                }
            }
        }
    }

    pub fn cached_bytes(&self) -> usize {
        self.cache.lock().used_bytes()
    }

    pub fn manifest(&self, segment: &Segment, need: Need) -> Cached<Arc<Manifest>> {
        let Some(Content::Manifest(manifest)) = self.find(segment, None, need)? else { return Ok(None) };
        // Protected manifests could leave no space for their blocks.
        self.on_read(segment, None, true);
        Ok(Some(manifest))
    }

    pub fn block(&self, segment: &Segment, block: Block, need: Need) -> Cached<Bytes> {
        let Some(Content::Block(bytes)) = self.find(segment, Some(block), need)? else { return Ok(None) };
        Ok(Some(bytes))
    }

    pub fn on_read(&self, segment: &Segment, block: Option<Block>, is_finished: bool) {
        self.cache.lock().on_read(segment.key(block), is_finished, Instant::now());
    }

    fn read_block(
        &self,
        partition: &Arc<Partition>,
        tier: &Tier,
        offset: Offset,
        limits: ReadLimits,
    ) -> Cached<RemoteRead> {
        let mut segments = segments_from(partition, tier, offset);
        let segment = segments.next().expect("the offset is below the end of the remote log");
        // A manifest is small, and its partition cannot even wait for a block without it.
        let Some(manifest) = self.manifest(&segment, Need::Urgent)? else { return Ok(None) };
        let (block, later) = manifest.blocks_from(offset).split_first().ok_or(ErrorCode::CorruptMessage)?;
        let Some(bytes) = self.block(&segment, *block, Need::Now)? else { return Ok(None) };
        let (records, next_offset) = select(&bytes, offset, limits);
        if !records.is_empty() {
            // The consumer reads the rest from the local log.
            let local_start = partition.local_log_start_offset();
            let is_finished = next_offset.value() == block.end_offset || local_start <= next_offset;
            self.on_read(&segment, Some(*block), is_finished);
            if block.end_offset < local_start.value() {
                let segments = segments.take_while(|next| next.id.base_offset < local_start);
                self.read_ahead(&segment, later, segments, is_finished);
            }
        }
        Ok(Some(RemoteRead { records, aborted: manifest.aborted_within(offset..next_offset) }))
    }

    fn find(&self, segment: &Segment, block: Option<Block>, need: Need) -> Cached<Content> {
        match self.request(segment, block, need) {
            Found::Ready(result) => result.map(Some),
            Found::Reserved | Found::Downloading | Found::NoSpace => Ok(None),
        }
    }

    /// Starts the download if the cache has reserved its space.
    fn request(&self, segment: &Segment, block: Option<Block>, need: Need) -> Found<Content, ErrorCode> {
        let size = block.map_or(0, |block| block.size as usize);
        let found = self.cache.lock().find(segment.key(block), size, need, Instant::now());
        if matches!(found, Found::Reserved) && self.downloads.send((segment.clone(), block)).is_err() {
            return Found::Ready(Err(ErrorCode::KafkaStorageError));
        }
        found
    }

    /// A finished block is replaced by one more download. An error is reported when a fetch needs the block.
    fn read_ahead(&self, current: &Segment, blocks: &[Block], later: impl Iterator<Item = Segment>, is_finished: bool) {
        let local_start = current.partition.local_log_start_offset();
        let first = |segment: &Segment, blocks: &[Block]| {
            let only_remote = blocks.partition_point(|block| block.end_offset < local_start.value()) + 1;
            let blocks = blocks.iter().take(only_remote.min(MAX_READ_AHEAD_BLOCKS));
            Vec::from_iter(blocks.map(|block| Some((segment.clone(), *block))))
        };
        // A segment counts as one block until its manifest has arrived.
        let later = later.flat_map(|segment| match self.manifest(&segment, Need::Soon) {
            Ok(Some(manifest)) => first(&segment, &manifest.blocks),
            Ok(None) | Err(_) => vec![None],
        });
        let window =
            first(current, blocks).into_iter().chain(later).take(if is_finished { MAX_READ_AHEAD_BLOCKS } else { 1 });
        let mut downloads_left = 1;
        for (index, next) in window.enumerate() {
            let found = next.map(|(segment, block)| self.request(&segment, Some(block), Need::Soon));
            if index == 0 && !matches!(found, Some(Found::Ready(_))) {
                downloads_left += READ_AHEAD_STEP;
            }
            downloads_left -= usize::from(matches!(found, Some(Found::Reserved)));
            if downloads_left == 0 {
                break;
            }
        }
    }

    async fn download(&self, segment: Segment, block: Option<Block>) {
        let result = self.get(&segment, block).await;
        let size = match &result {
            Ok(Content::Manifest(manifest)) => manifest.memory_bytes(),
            Ok(Content::Block(bytes)) => bytes.len(),
            Err(_) => 0,
        };
        let result = result.map_err(|error| self.on_error(&segment, &error));
        self.cache.lock().complete(segment.key(block), result, size, Instant::now());
        // A hung disk may hold the partition's lock.
        if !segment.partition.try_wake_readers() {
            task::blocking(move || segment.partition.wake_readers()).await;
        }
    }

    async fn get(&self, segment: &Segment, block: Option<Block>) -> Result<Content, StoreError> {
        if let Some(block) = block {
            self.node.throttle(&self.quota, "remote.log.manager.fetch.max.bytes.per.second", block.size.into()).await;
        }
        let stores = {
            let remote = &self.node.image().remote;
            Vec::from_iter(remote.store_id.iter().chain(&remote.former_stores).copied())
        };
        first_intact(&stores, |store_id| retry_if_corrupt(move || self.get_from(store_id, segment, block))).await
    }

    async fn get_from(
        &self,
        store_id: StoreId,
        segment: &Segment,
        block: Option<Block>,
    ) -> Result<Content, StoreError> {
        let keys = SegmentKeys::new(
            &layout::partition_directory(store_id, segment.partition.name(), segment.generation),
            segment.id,
        );
        let Some(block) = block else {
            return Ok(Content::Manifest(Arc::new(document::read(&*self.store, &keys.manifest).await?)));
        };
        let bytes = self.store.get(&keys.records, Some(block.range())).await?;
        if block.matches(&bytes) || mutation::is_off("remote-checksum") {
            Ok(Content::Block(bytes))
        } else {
            Err(StoreError::Corrupt(keys.records))
        }
    }

    fn on_error(&self, Segment { partition, generation, id }: &Segment, error: &StoreError) -> ErrorCode {
        // The periodic check reports an outage once, for all partitions.
        let is_of_object = matches!(error, StoreError::NotFound(_) | StoreError::Corrupt(_))
            && self.node.problems.get(Job::Check).is_none();
        if !is_of_object || sweeper::is_obsolete(&self.node.image(), partition.id(), *generation, *id) {
            tracing::debug!(partition = %partition.name(), %error, "a download failed");
        } else if self.node.problems.set(Job::Read(partition.id()), error) {
            tracing::error!(
                name: "has-own-check",
                partition = %partition.name(), %error, "cannot read uploaded records"
            );
        }
        if let StoreError::Corrupt(_) = error {
            self.node.counters.corrupt_reads.fetch_add(1, Ordering::Relaxed);
            return ErrorCode::CorruptMessage;
        }
        ErrorCode::KafkaStorageError
    }
}

impl Segment {
    fn key(&self, block: Option<Block>) -> Key {
        (self.generation, self.partition.id().partition, self.id, block.map(|block| block.position))
    }
}

fn segments_from(partition: &Arc<Partition>, tier: &Tier, offset: Offset) -> impl Iterator<Item = Segment> {
    let from = move |offset| Some(tier.log.as_ref()?.segment_from(offset)?.id);
    let ids = std::iter::successors(from(offset), move |id| from(id.end_offset));
    ids.map(|id| Segment { partition: Arc::clone(partition), generation: tier.generation, id })
}

/// The block's batches from `offset` on that are within the limits, and the offset after them.
fn select(block: &Bytes, offset: Offset, limits: ReadLimits) -> (Bytes, Offset) {
    let mut start = 0;
    let mut size = 0;
    let mut next_offset = offset;
    for batch in batches(block).map_while(Result::ok) {
        let fits = size + batch.bytes.len() <= limits.max_bytes || (size == 0 && limits.at_least_one_batch);
        if batch.header.next_offset() <= offset {
            start += batch.bytes.len();
        } else if fits && batch.header.next_offset() <= limits.end_offset {
            size += batch.bytes.len();
            next_offset = batch.header.next_offset();
        } else {
            break;
        }
    }
    let records = block.slice(start..start + size);
    // A small response must not keep its whole block in memory.
    let records = if size < block.len() / 4 { Bytes::copy_from_slice(&records) } else { records };
    (without_empty_batches(records), next_offset)
}
