//! Limits OpenRaft's warnings. It logs each failed attempt to reach a node, about ten a second while one is down.

use std::time::Duration;

use tracing::{Event, Level, Subscriber};
use tracing_subscriber::layer::{Context, Layer};

use super::rate_limit::{Rate, RateLimits};

const RATE: Rate = Rate { burst: 4, interval: Duration::from_secs(30) };

pub struct RaftWarningLimit(RateLimits);

impl RaftWarningLimit {
    pub fn new() -> Self {
        Self(RateLimits::new(RATE))
    }
}

impl<S: Subscriber> Layer<S> for RaftWarningLimit {
    fn event_enabled(&self, event: &Event<'_>, _: Context<'_, S>) -> bool {
        let metadata = event.metadata();
        let is_limited = *metadata.level() == Level::WARN && metadata.target().starts_with("openraft");
        !is_limited || self.0.admit(metadata).is_some()
    }
}
