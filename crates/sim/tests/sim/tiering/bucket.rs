//! An object store in memory. Each broker's connection to it has its own fault.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use tokio::time::sleep;
use vltava_broker::remote::layout;
use vltava_broker::remote::store::{Listing, Response, Store, StoreError, simulated};
use vltava_metadata::remote::SegmentId;

use crate::tiering::{SECOND, below, up_to};

/// The longest time for which a request or a late write is under way.
pub const MAX_DELAY: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    Refusal,
    Timeout,
    Slowness,
    /// Half of the requests take effect and fail. A deletion may take effect in part.
    LostResponses,
    /// Writes and deletions fail, and take effect later.
    LateWrites,
    /// A third of the writes store a flipped bit or a truncated object.
    CorruptWrites,
    /// Half of the reads return such data.
    CorruptReads,
    /// A manifest is read, but the response waits for the fault's end. That holds an upload before it is recorded.
    HeldManifests,
}

impl Fault {
    pub const ALL: [Self; 8] = [
        Self::Refusal,
        Self::Timeout,
        Self::Slowness,
        Self::CorruptWrites,
        Self::CorruptReads,
        Self::HeldManifests,
        Self::LostResponses,
        Self::LateWrites,
    ];
}

#[derive(Clone, Default)]
pub struct Bucket(Arc<Mutex<State>>);

#[derive(Default)]
pub struct State {
    pub objects: BTreeMap<String, Bytes>,
    /// By broker.
    pub faults: BTreeMap<i32, Fault>,
    /// What brokers have sent for each object of a segment, whatever became of it.
    pub sent: BTreeMap<String, Bytes>,
    /// The directories that the cluster must not change.
    pub read_only: Vec<String>,
    /// Applies [`Fault::HeldManifests`] to the merged segments.
    pub holds_merges: bool,
    /// Each with its time. A write without content is a deletion.
    late: Vec<(Duration, String, Option<Bytes>)>,
}

impl Bucket {
    pub fn install(&self) {
        let bucket = self.clone();
        simulated::install(move |broker| Arc::new(Connection { bucket: bucket.clone(), broker: broker.0 }));
    }

    pub fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap()
    }
}

impl State {
    pub fn land_late_writes(&mut self, now: Duration) {
        for (_, key, content) in Vec::from_iter(self.late.extract_if(.., |(due, ..)| *due <= now)) {
            self.write(key, content, None);
        }
    }

    /// Whether the segment begins with a shorter one of the same directory.
    fn is_merge(&self, key: &str, id: SegmentId) -> bool {
        let (directory, _) = key.rsplit_once('/').unwrap();
        let mut others = self.sent.keys().filter(|other| other.starts_with(directory)).filter_map(|it| segment_of(it));
        others.any(|other| other.base_offset == id.base_offset && other.end_offset < id.end_offset)
    }

    fn write(&mut self, key: String, content: Option<Bytes>, fault: Option<Fault>) {
        assert!(!self.read_only.iter().any(|directory| key.starts_with(directory)), "{key} belongs to another cluster");
        match (fault, content) {
            (Some(Fault::LateWrites), content) => {
                self.late.push((turmoil::sim_elapsed().unwrap() + up_to(MAX_DELAY), key, content));
            }
            (Some(Fault::CorruptWrites), Some(bytes)) if below(3) == 0 => _ = self.objects.insert(key, corrupt(&bytes)),
            (Some(Fault::LostResponses), None) if below(2) == 0 => {}
            (_, Some(bytes)) => _ = self.objects.insert(key, bytes),
            (_, None) => _ = self.objects.remove(&key),
        }
    }
}

pub fn segment_of(key: &str) -> Option<SegmentId> {
    layout::parse_segment_object(key.rsplit_once('/')?.1)
}

struct Connection {
    bucket: Bucket,
    broker: i32,
}

impl Connection {
    fn fault(&self) -> Option<Fault> {
        self.bucket.lock().faults.get(&self.broker).copied()
    }

    fn is_held(&self, key: &str, id: SegmentId) -> bool {
        let is_faulty = self.fault() == Some(Fault::HeldManifests);
        let state = self.bucket.lock();
        is_faulty || (state.holds_merges && state.is_merge(key, id))
    }

    async fn request<T>(
        &self,
        serve: impl FnOnce(&mut State, Option<Fault>) -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        let fault = self.fault().filter(|fault| *fault != Fault::LostResponses || below(2) == 0);
        let latency = || match fault {
            Some(Fault::Timeout) => MAX_DELAY,
            Some(Fault::Slowness) => up_to(MAX_DELAY / 4),
            _ => up_to(SECOND / 100),
        };
        sleep(latency()).await;
        if let Some(Fault::Refusal | Fault::Timeout) = fault {
            return Err(failure());
        }
        let response = serve(&mut self.bucket.lock(), fault);
        sleep(latency()).await;
        if fault == Some(Fault::LostResponses) { Err(failure()) } else { response }
    }

    fn write(&self, changes: Vec<(String, Option<Bytes>)>) -> Response<'_, ()> {
        Box::pin(self.request(|state, fault| {
            changes.into_iter().for_each(|(key, content)| state.write(key, content, fault));
            if fault == Some(Fault::LateWrites) { Err(failure()) } else { Ok(()) }
        }))
    }
}

impl Store for Connection {
    fn put<'a>(&'a self, key: &'a str, parts: Vec<Bytes>) -> Response<'a, ()> {
        let bytes = Bytes::from(parts.concat());
        if segment_of(key).is_some() {
            let earlier = self.bucket.lock().sent.insert(key.to_owned(), bytes.clone());
            assert!(earlier.is_none(), "the name {key} was used again");
        }
        self.write(vec![(key.to_owned(), Some(bytes))])
    }

    fn get<'a>(&'a self, key: &'a str, range: Option<Range<u64>>) -> Response<'a, Bytes> {
        let request = self.request(move |state, fault| {
            let object = state.objects.get(key).ok_or_else(|| StoreError::NotFound(key.to_owned()))?;
            let within = |position: u64| object.len().min(position as usize);
            let bytes = object.slice(range.map_or(0..object.len(), |range| within(range.start)..within(range.end)));
            Ok(if fault == Some(Fault::CorruptReads) && below(2) == 0 { corrupt(&bytes) } else { bytes })
        });
        Box::pin(async move {
            let response = request.await;
            while key.ends_with(".json") && segment_of(key).is_some_and(|id| self.is_held(key, id)) {
                sleep(SECOND / 10).await;
            }
            response
        })
    }

    fn list<'a>(&'a self, directory: &'a str) -> Response<'a, Listing> {
        Box::pin(self.request(move |state, _| {
            let prefix = if directory.is_empty() { String::new() } else { format!("{directory}/") };
            let mut objects = vec![];
            let mut directories = BTreeSet::new();
            for name in state.objects.keys().filter_map(|key| key.strip_prefix(&prefix)) {
                match name.split_once('/') {
                    Some((directory, _)) => _ = directories.insert(directory),
                    None => objects.push(name.to_owned()),
                }
            }
            Ok(Listing { objects, directories: directories.into_iter().map(str::to_owned).collect() })
        }))
    }

    fn delete(&self, keys: Vec<String>) -> Response<'_, ()> {
        self.write(keys.into_iter().map(|key| (key, None)).collect())
    }
}

fn failure() -> StoreError {
    StoreError::Failed("a simulated fault".to_owned())
}

fn corrupt(bytes: &[u8]) -> Bytes {
    let position = below(bytes.len().max(1) as u64) as usize;
    let mut bytes = bytes.to_vec();
    match bytes.get_mut(position) {
        Some(byte) if below(4) > 0 => *byte ^= 1 << below(8),
        _ => bytes.truncate(position),
    }
    bytes.into()
}
