//! Broker settings that can change at run time.

use std::path::Path;
use std::sync::Arc;

use tokio::sync::watch;
use vltava_config::BrokerConfig;
use vltava_metadata::ClusterImage;
use vltava_metadata::balancer::{
    CORDONED_LOG_DIRS, DEFAULT_THROTTLE, LimitCause, MoveLimit, Reason, THROTTLE, is_cordoned,
};
use vltava_metadata::configs::Configs;
use vltava_metadata::recovery::CLEANUP_PAUSED_UNTIL;
use vltava_types::{BrokerId, TimestampMs};

use crate::cleaner_config::CleanerConfig;
use crate::move_pace::SharedPace;

/// Reads each setting from the last applied image, with the broker's properties as the fallback.
#[derive(Clone)]
pub(super) struct DynamicConfig {
    config: Arc<BrokerConfig>,
    applied: watch::Receiver<Arc<ClusterImage>>,
    pub move_pace: Arc<SharedPace>,
}

impl DynamicConfig {
    pub fn new(config: &Arc<BrokerConfig>, applied: &watch::Receiver<Arc<ClusterImage>>) -> Self {
        Self { config: Arc::clone(config), applied: applied.clone(), move_pace: Arc::default() }
    }

    /// A numeric setting that has a default.
    pub fn number(&self, name: &str) -> i64 {
        let image = self.applied.borrow().clone();
        self.config.with_image(&image).broker_number(name).expect("the config is a number with a default")
    }

    /// A limit of this broker, in bytes per second.
    pub fn rate(&self, name: &str) -> u64 {
        self.rate_of(self.config.node_id, name)
    }

    /// A limit of any broker, in bytes per second.
    pub fn rate_of(&self, broker_id: BrokerId, name: &str) -> u64 {
        let image = self.applied.borrow().clone();
        let configs = Configs { image: &image, broker_id, properties: &self.config.properties };
        configs.broker_number(name).unwrap_or(i64::MAX).max(0).unsigned_abs()
    }

    /// The bytes per second that this broker may copy for the balancer's moves.
    pub fn balancer_rate(&self) -> u64 {
        self.move_limit().bytes_per_second
    }

    /// [`DynamicConfig::balancer_rate`] with its cause.
    pub fn move_limit(&self) -> MoveLimit {
        let image = self.applied.borrow().clone();
        let limit = image.balancer.requested_throttle().unwrap_or_else(|| self.rate(THROTTLE));
        let is_repairing = image.balancer.moves.values().any(|own| own.reason == Reason::Repair);
        let paced = self.move_pace.bytes_per_second();
        if is_repairing || limit > DEFAULT_THROTTLE || limit <= paced {
            return MoveLimit { bytes_per_second: limit, cause: LimitCause::Throttle };
        }
        let cause = if self.move_pace.is_yielding() { LimitCause::Producers } else { LimitCause::RampUp };
        MoveLimit { bytes_per_second: paced, cause }
    }

    /// Whether `cordoned.log.dirs` covers a log directory.
    pub fn is_cordoned(&self, log_dir: &Path) -> bool {
        let image = self.applied.borrow().clone();
        is_cordoned(&self.config.with_image(&image).broker_value(CORDONED_LOG_DIRS).value.unwrap_or_default(), log_dir)
    }

    /// Whether retention and compaction must wait. Logs open before their first image counts as applied, and that
    /// image may hold a pause.
    pub fn is_cleanup_paused(&self, now: TimestampMs) -> bool {
        let has_no_topics = self.applied.borrow().topics.is_empty();
        has_no_topics || now.value() < self.number(CLEANUP_PAUSED_UNTIL)
    }

    pub fn cleaner(&self) -> CleanerConfig {
        let image = self.applied.borrow().clone();
        let broker_id = self.config.node_id;
        let properties = &self.config.properties;
        CleanerConfig::new(&Configs { image: &image, broker_id, properties })
    }
}
