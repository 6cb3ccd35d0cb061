//! Producer ids for idempotent producers, taken from the controller in blocks (KIP-730).

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::sync::{Mutex, mpsc, watch};
use tokio::time::{Instant, sleep, timeout};
use vltava_host::task;
use vltava_metadata::ClusterImage;
use vltava_metadata::controller::{ControllerRequest, ControllerResponse, ProducerIdBlock};
use vltava_types::{BrokerId, ErrorCode, ProducerId};

use crate::controller::Controller;

/// A broker keeps at least this many ids, so that producers can start while the quorum is away.
const RESERVE: usize = 900;

/// A restore raises the cluster's next id by twice this much, past the ids in the restored records. Ids from before such a
/// jump are discarded.
const MAX_DISTANCE: i64 = 1 << 31;

/// How long a request waits for an id.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

const ALLOCATION_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_PAUSE: Duration = Duration::from_millis(250);

/// This broker's unused ids. They are lost when the process ends, and never reissued.
pub struct ProducerIds {
    unused: Mutex<mpsc::Receiver<ProducerId>>,
    is_exhausted: AtomicBool,
}

impl ProducerIds {
    /// Keeps the reserve filled until it is dropped. `images` must begin with this process's registration.
    pub fn start(
        broker_id: BrokerId,
        controller: Arc<dyn Controller>,
        mut images: watch::Receiver<Arc<ClusterImage>>,
    ) -> Self {
        let (reserve, unused) = mpsc::channel(RESERVE);
        task::spawn(async move {
            let refill = async {
                while let Some(block) = allocate(broker_id, &*controller, &mut images).await {
                    for index in 0..i64::from(block.length) {
                        // An error means that the receiver is gone, which ends the task.
                        let _ = reserve.send(ProducerId(block.first.value() + index)).await;
                    }
                }
            };
            tokio::select! {
                biased;
                () = reserve.closed() => {}
                () = refill => {}
            }
        });
        Self { unused: Mutex::new(unused), is_exhausted: AtomicBool::new(false) }
    }

    /// Returns an id that is unique in the cluster's history. The only error is COORDINATOR_LOAD_IN_PROGRESS, as in
    /// Kafka: producers retry it.
    pub async fn next(&self, image: &ClusterImage) -> Result<ProducerId, ErrorCode> {
        let next = async {
            let mut unused = self.unused.lock().await;
            loop {
                let id = unused.recv().await?;
                if image.next_producer_id.value() - id.value() < MAX_DISTANCE {
                    return Some(id);
                }
            }
        };
        let next = timeout(REQUEST_TIMEOUT, next).await.ok().flatten();
        if !self.is_exhausted.swap(next.is_none(), Ordering::Relaxed) && next.is_none() {
            tracing::warn!("this broker has no producer ids left; new producers wait until the controller grants more");
        }
        next.ok_or(ErrorCode::CoordinatorLoadInProgress)
    }
}

/// Asks until the controller grants a block. Returns `None` if the broker has stopped.
async fn allocate(
    broker_id: BrokerId,
    controller: &dyn Controller,
    images: &mut watch::Receiver<Arc<ClusterImage>>,
) -> Option<ProducerIdBlock> {
    loop {
        let broker_epoch =
            images.wait_for(|image| image.is_live(broker_id)).await.ok()?.broker(broker_id)?.broker_epoch;
        let request = ControllerRequest::AllocateProducerIds { broker_id, broker_epoch };
        match controller.call(request, Instant::now() + ALLOCATION_TIMEOUT).await {
            Ok(ControllerResponse::AllocateProducerIds(Ok(block))) => return Some(block),
            Ok(ControllerResponse::AllocateProducerIds(Err(error))) => {
                tracing::warn!(name: "every-30-seconds", "the controller rejected a producer id allocation: {} {}", error.code, error.message);
                images.changed().await.ok()?;
            }
            Ok(_) | Err(_) => {}
        }
        sleep(RETRY_PAUSE).await;
    }
}
