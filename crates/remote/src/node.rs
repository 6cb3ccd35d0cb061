//! What tiered storage uses of its broker, and the state that its tasks share.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout_at};
use vltava_config::BrokerConfig;
use vltava_host::schedule::Job;
use vltava_host::task;
use vltava_metadata::controller::remote::RemoteChange;
use vltava_metadata::controller::{ControllerError, ControllerRequest, ControllerResponse};
use vltava_metadata::remote::StoreId;
use vltava_metadata::{BrokerImage, ClusterImage};
use vltava_replica::controller::Controller;
use vltava_replica::partition::{Partition, TierPosition};
use vltava_replica::quota::Quota;
use vltava_replica::replica_manager::ReplicaManager;
use vltava_types::{ErrorCode, TopicPartition};

use crate::status::{Counters, Problems};

const CONTROLLER_TIMEOUT: Duration = Duration::from_secs(10);

/// A throttled transfer notices a new rate within this time.
const MAX_THROTTLE_PAUSE: Duration = Duration::from_secs(1);

pub struct Node {
    pub config: Arc<BrokerConfig>,
    pub controller: Arc<dyn Controller>,
    pub replicas: Arc<ReplicaManager>,
    /// Nothing is written or deleted without it.
    pub access: Mutex<Option<Access>>,
    pub counters: Arc<Counters>,
    pub problems: Problems,
    /// The cluster's directory, and this broker's registration, before this process has registered.
    pub previous_run: Option<(StoreId, Arc<BrokerImage>)>,
    images: watch::Receiver<Arc<ClusterImage>>,
}

/// What the last check of the store allows this broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Access {
    pub store_id: StoreId,
    /// Whether it does the jobs that a cluster needs once. It is harmless if two brokers do.
    pub is_on_duty: bool,
    /// Names a cluster that lists segments of this directory, and vetoes all deletions.
    pub hold: Option<StoreId>,
    /// The cluster has other disks or addresses than before, so a stopped original may still list segments here.
    pub may_be_copy: bool,
    /// How often the directory has been adopted.
    pub adoptions: u64,
}

impl Access {
    pub const fn may_delete(&self) -> bool {
        self.hold.is_none() && !self.may_be_copy
    }
}

impl Node {
    pub fn new(config: Arc<BrokerConfig>, controller: Arc<dyn Controller>, replicas: Arc<ReplicaManager>) -> Self {
        let images = controller.images();
        let image = Arc::clone(&images.borrow());
        Self {
            previous_run: image.remote.store_id.zip(image.broker(config.node_id).cloned()),
            images,
            config,
            controller,
            replicas,
            access: Mutex::default(),
            counters: Arc::default(),
            problems: Problems::default(),
        }
    }

    /// The newest committed image.
    pub fn image(&self) -> Arc<ClusterImage> {
        Arc::clone(&self.images.borrow())
    }

    pub fn access(&self) -> Option<Access> {
        *self.access.lock()
    }

    pub fn store_id(&self) -> Option<StoreId> {
        self.access().map(|access| access.store_id)
    }

    /// A setting that is never negative, with its dynamic value.
    pub fn number(&self, name: &str) -> u64 {
        let number = self.config.with_image(&self.image()).broker_number(name);
        number.expect("the config is a number with a default").unsigned_abs()
    }

    pub fn duration(&self, name: &str) -> Duration {
        Duration::from_millis(self.number(name))
    }

    pub fn task_interval(&self) -> Duration {
        self.duration("remote.log.manager.task.interval.ms")
    }

    pub fn job(&self, name: &'static str) -> Job {
        self.replicas.scheduler().job(name)
    }

    /// The tiered partitions that this broker leads.
    pub fn led_partitions(&self) -> Vec<Arc<Partition>> {
        let image = self.image();
        let ids = image.remote.topics.keys().filter_map(|id| image.topic(*id)).flat_map(|topic| {
            let led = topic.indexed_partitions().filter(|(_, state)| state.leader == Some(self.config.node_id));
            led.map(|(partition, _)| TopicPartition { topic_id: topic.topic_id, partition })
        });
        ids.filter_map(|id| self.replicas.partition(id)).collect()
    }

    /// Applies `decide` to each of [`Node::led_partitions`], on a thread that may wait for their locks.
    pub async fn survey<T: Send + 'static>(
        &self,
        decide: impl Fn(&Arc<Partition>, &TierPosition) -> Option<T> + Send + 'static,
    ) -> Vec<T> {
        let partitions = self.led_partitions();
        if partitions.is_empty() {
            return vec![];
        }
        let decide = move |partition: Arc<Partition>| decide(&partition, &partition.tier_position(None).ok()??);
        task::blocking(move || partitions.into_iter().filter_map(decide).collect()).await
    }

    /// Asks the controller, and waits until the partitions have the change. After REQUEST_TIMED_OUT it may still take
    /// effect. Another error may be the response to a retry of a change that did.
    pub async fn change(&self, change: RemoteChange) -> Result<(), ControllerError> {
        let deadline = Instant::now() + CONTROLLER_TIMEOUT;
        let response = self.controller.call(ControllerRequest::ChangeRemote(change), deadline).await;
        if let Ok(ControllerResponse::ChangeRemote(result)) = response {
            let decided = result?;
            let mut images = self.replicas.assigned_images();
            if let Ok(Ok(_)) = timeout_at(deadline, images.wait_for(|image| image.offset >= decided)).await {
                return Ok(());
            }
        }
        Err(ControllerError {
            code: ErrorCode::RequestTimedOut,
            message: "the controller did not answer in time".to_owned(),
        })
    }

    /// Waits until earlier transfers are within the rate of `setting`, and counts this one (KIP-956).
    pub async fn throttle(&self, quota: &Quota, setting: &str, bytes: u64) {
        while let pause = quota.pause(self.number(setting))
            && !pause.is_zero()
        {
            sleep(pause.min(MAX_THROTTLE_PAUSE)).await;
        }
        quota.record(bytes);
    }
}
