//! Receives this process's events, and takes them to the log, the metrics and the node's history.
//!
//! An emitter only updates memory. The thread `events` copies the history to its file. Only the binary installs the
//! recorder; until then, the other functions do nothing.

mod file;
mod history;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{OnceLock, mpsc};
use std::thread::{Builder, Thread};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::time::Instant;
use tracing::{info, warn};
use vltava_admin_messages::events::{Record, Request};
use vltava_admin_messages::rpc::{Failure, to_json};
use vltava_host::{clock, task};
use vltava_types::BrokerId;
use vltava_types::event::{Category, Event, EventKind};

use crate::build;
use file::EventFile;
pub(crate) use file::check_free_space;
use history::History;

const NODE_STARTED: EventKind = EventKind::info("node-started", Category::Cluster);
const NODE_STOPPING: EventKind = EventKind::info("node-stopping", Category::Cluster);
const NODE_STOPPED: EventKind = EventKind::info("node-stopped", Category::Cluster);

/// The pause between two writes. SIGKILL loses the events of at most this time.
const WRITE_INTERVAL: Duration = Duration::from_millis(200);

/// How long a process that ends waits for its last write.
const FLUSH_TIMEOUT: Duration = Duration::from_millis(500);

static RECORDER: OnceLock<Recorder> = OnceLock::new();

/// Lock order: `file`, then `history`. Emitters never take `file`.
struct Recorder {
    node_id: BrokerId,
    history: Mutex<History>,
    file: Mutex<Option<EventFile>>,
    writer: OnceLock<Thread>,
}

/// What this process has recorded.
#[derive(Clone, Default)]
pub(super) struct Counts {
    pub by_kind: BTreeMap<&'static str, u64>,
    /// The events that the history has left out or dropped.
    pub dropped: u64,
}

/// Makes this process record the events of its one node.
pub fn install(node_id: BrokerId) {
    RECORDER.get_or_init(|| Recorder {
        node_id,
        history: Mutex::default(),
        file: Mutex::default(),
        writer: OnceLock::new(),
    });
    vltava_host::events::set_recorder(record);
}

/// Records why the node stops.
pub fn on_stopping(cause: &str) {
    record_own(NODE_STOPPING, &format!("is stopping: {cause}"));
}

/// Records a clean stop, and waits briefly until the file has all events.
pub fn on_exit(is_clean: bool) {
    let Some(recorder) = RECORDER.get().filter(|recorder| recorder.writer.get().is_some()) else { return };
    if is_clean {
        record_own(NODE_STOPPED, "has stopped cleanly");
    }
    let (done, is_done) = mpsc::channel();
    let _ = Builder::new().name("events".to_owned()).spawn(move || {
        recorder.save();
        let _ = done.send(());
    });
    let _ = is_done.recv_timeout(FLUSH_TIMEOUT);
}

/// Reads the events of earlier runs, and records the start. Call it before any component starts. It writes nothing.
pub(super) async fn load(directory: PathBuf) {
    let Some(recorder) = RECORDER.get() else { return };
    let (file, history) = task::blocking(move || EventFile::load(&directory)).await;
    let last_run = match history.latest_kind_of(&[NODE_STARTED.name, NODE_STOPPED.name]) {
        None => "",
        Some(kind) if kind == NODE_STOPPED.name => " after a clean stop",
        Some(_) => "; its last run recorded no clean stop, as after a crash, SIGKILL or a power loss",
    };
    *recorder.file.lock() = Some(file);
    *recorder.history.lock() = history;
    record_own(NODE_STARTED, &format!("has started with vltava {}{last_run}", build::version()));
}

/// Begins to write the file. Call it once the directory is known to be this node's.
pub(super) fn persist() {
    let Some(recorder) = RECORDER.get() else { return };
    let writer = Builder::new().name("events".to_owned()).spawn(move || {
        loop {
            recorder.save();
            #[expect(clippy::disallowed_methods, reason = "this is the recorder's own thread")]
            std::thread::sleep(WRITE_INTERVAL);
            std::thread::park();
        }
    });
    match writer {
        Ok(writer) => drop(recorder.writer.set(writer.thread().clone())),
        Err(error) => warn!(%error, "cannot start a thread, so a restart will lose this run's events"),
    }
}

/// Answers an encoded [`Request`], without regard to permissions. It may compute for milliseconds.
pub(super) fn read(request: &[u8]) -> Option<Bytes> {
    let recorder = RECORDER.get()?;
    let page = vltava_json::from_slice::<Request>(request).map(|request| {
        let snapshot = recorder.history.lock().snapshot(request.after);
        snapshot.page(&request)
    });
    Some(to_json(&page.map_err(|_| Failure::malformed())))
}

pub(super) fn counts() -> Counts {
    let counts = RECORDER.get().map(|recorder| {
        let history = recorder.history.lock();
        Counts { by_kind: history.recorded.clone(), dropped: history.dropped }
    });
    counts.unwrap_or_default()
}

impl Recorder {
    fn save(&self) {
        if let Some(file) = &mut *self.file.lock() {
            file.save(|after| self.history.lock().snapshot(after));
        }
    }
}

fn record_own(kind: EventKind, predicate: &str) {
    if let Some(Recorder { node_id, .. }) = RECORDER.get() {
        record(Event::new(kind, format!("node {node_id} {predicate}")).with_brokers([*node_id]));
    }
}

fn record(event: Event) {
    let Some(recorder) = RECORDER.get() else { return };
    let record = Record::new(&event, recorder.node_id.value(), clock::now().value());
    let (entry, to_log) = recorder.history.lock().record(event.kind.name, record, Instant::now());
    if let Some(omitted) = to_log {
        let kind = event.kind.name;
        let omitted = Some(omitted).filter(|count| *count > 0);
        let text = entry.record.text();
        if event.kind.is_warning {
            warn!(kind, omitted, "{text}");
        } else {
            info!(kind, omitted, "{text}");
        }
    }
    if let Some(writer) = recorder.writer.get() {
        writer.unpark();
    }
}
