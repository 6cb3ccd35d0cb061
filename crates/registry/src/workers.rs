//! Runs expensive work off the broker's threads, a few jobs at a time.

use std::sync::Arc;

use tokio::sync::Semaphore;
use vltava_host::task;

const MAX_JOBS: usize = 2;

pub struct Workers(Arc<Semaphore>);

impl Default for Workers {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(MAX_JOBS)))
    }
}

impl Workers {
    pub async fn run<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> T {
        let permit = Arc::clone(&self.0).acquire_owned().await.expect("the semaphore is never closed");
        task::blocking(move || {
            // The work continues if the client disconnects, so it holds the permit.
            let _permit = permit;
            work()
        })
        .await
    }
}
