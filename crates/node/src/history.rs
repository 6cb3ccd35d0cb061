//! Samples this node's numbers into its history, and turns the findings into events and into the doctor's problems.
//!
//! No request waits for the sampler, and the sampler does not wait for the file.

mod file;
mod latency;
mod machine;
mod sources;
mod stalls;

use std::path::PathBuf;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout};
use vltava_admin_messages::history::{Request, Subject};
use vltava_admin_messages::reports::Problem;
use vltava_admin_messages::rpc::{Failure, to_json};
use vltava_history::findings::{self, Ongoing};
use vltava_history::{Samples, Store};
use vltava_host::{clock, events, task};

use crate::view::NodeView;
use file::HistoryFile;
use sources::Sources;

/// SIGKILL loses the samples of at most this time.
const SAVE_INTERVAL: Duration = Duration::from_secs(60);

/// How long a node that stops waits for its last write.
const LAST_SAVE_TIMEOUT: Duration = Duration::from_millis(500);

/// Lock order: `file`, then `store`. `store` is never held over a write.
pub(super) struct History {
    store: Mutex<Store>,
    file: Mutex<HistoryFile>,
    ongoing: Mutex<Ongoing>,
}

impl History {
    /// Reads the history of earlier runs. It writes nothing.
    pub async fn load(directory: PathBuf) -> Arc<Self> {
        let (file, store) = task::blocking(move || HistoryFile::load(directory)).await;
        Arc::new(Self { store: Mutex::new(store), file: Mutex::new(file), ongoing: Mutex::default() })
    }

    /// Runs until the view is dropped. `directories` are those whose free space counts.
    pub async fn sample_periodically(self: Arc<Self>, view: Weak<NodeView>, directories: Vec<PathBuf>) {
        let mut sources = Sources::new(directories);
        let mut previous = Instant::now();
        while let Some(wait_ms) = view.upgrade().map(|view| Store::wait_ms(now_ms(&view))) {
            sleep(Duration::from_millis(wait_ms)).await;
            let Some(view) = view.upgrade() else { return };
            let elapsed = previous.elapsed();
            previous += elapsed;
            let samples = Samples::after(now_ms(&view), elapsed.as_millis() as u64);
            let history = Arc::clone(&self);
            sources = task::blocking(move || {
                history.sample(&view, &mut sources, samples);
                sources
            })
            .await;
        }
    }

    /// Call it once the directory is known to be this node's.
    pub async fn save_periodically(self: Arc<Self>) {
        loop {
            sleep(SAVE_INTERVAL).await;
            Arc::clone(&self).save().await;
        }
    }

    /// Waits briefly until the file has all samples.
    pub async fn save_at_stop(self: Arc<Self>) {
        let _ = timeout(LAST_SAVE_TIMEOUT, self.save()).await;
    }

    /// Answers an encoded [`Request`], without regard to permissions. It may compute for milliseconds.
    pub fn read(&self, request: &[u8]) -> Bytes {
        let request = vltava_json::from_slice::<Request>(request).ok();
        let page = request.and_then(|request| self.store.lock().page(&request));
        to_json(&page.ok_or_else(Failure::malformed))
    }

    /// The findings that the doctor shows as warnings, or those that it shows as notes.
    pub fn problems(&self, is_warning: bool, may_describe: impl Fn(&Subject) -> bool) -> Vec<Problem> {
        self.ongoing.lock().problems(is_warning, may_describe)
    }

    async fn save(self: Arc<Self>) {
        task::blocking(move || self.file.lock().save(&self.store)).await;
    }

    fn sample(&self, view: &NodeView, sources: &mut Sources, mut samples: Samples) {
        let now_ms = samples.now_ms();
        sources.sample(view, &mut samples);
        let mut store = self.store.lock();
        if !store.record(samples) {
            return;
        }
        let mut found = findings::find(&store, now_ms);
        drop(store);
        if let Some(running) = &view.broker {
            let is_judged_here = |finding: &_| vltava_broker::history::is_judged_here(&running.broker, finding);
            found.extend(running.broker.group_lags.findings(clock::now().value()));
            found.retain(is_judged_here);
            self.ongoing.lock().retain(is_judged_here);
        }
        let changes = self.ongoing.lock().update(found, now_ms);
        changes.into_iter().for_each(events::emit);
    }
}

/// A broker goes by the cluster's clock. If its own went back, the store would drop the samples from that clock's future.
fn now_ms(view: &NodeView) -> i64 {
    view.broker.as_ref().map_or_else(clock::now, |running| running.broker.replicas.clock().read().now).value()
}
