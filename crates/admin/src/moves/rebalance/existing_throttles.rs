//! Reports which of the throttles that existed before a rebalance it removes, and which it keeps.

use std::time::Duration;

use futures::future::join_all;
use tokio::time::timeout;
use vltava_client::Admin;
use vltava_client::admin::ConfigResourceType;

use super::throttle::Throttle;
use crate::Notices;
use crate::failures::brokers;
use crate::moves::Assignment;
use crate::moves::throttles::{FOLLOWER_RATE, LEADER_RATE};

/// `ConfigSource` on the wire.
const DYNAMIC_BROKER_CONFIG: i8 = 2;
const DYNAMIC_DEFAULT_BROKER_CONFIG: i8 = 3;

/// A broker that hangs must not hold up the rebalance.
const MAX_WAIT: Duration = Duration::from_secs(2);

/// Call this before the first move, which overwrites the values.
pub async fn announce_removal(
    admin: &mut Admin,
    assignment: &Assignment,
    throttle: &Throttle,
    notices: &mut dyn Notices,
) -> anyhow::Result<()> {
    let registered = assignment.brokers.iter().map(|broker| broker.broker_id);
    let (live, mut unread): (Vec<i32>, Vec<i32>) = registered.partition(|id| assignment.is_live(*id));
    let found = join_all(live.iter().map(|id| rates(admin.fork(), Some(*id))).collect::<Vec<_>>()).await;
    for (id, rates) in live.into_iter().zip(found) {
        match rates {
            Some(rates) if rates.is_empty() => {}
            Some(rates) => notices.notice(format!("the throttle of broker {id} will be removed: {rates}"))?,
            None => unread.push(id),
        }
    }
    if !unread.is_empty() {
        notices.notice(format!("any throttle of {} will be removed; it cannot be read", brokers(&unread)))?;
    }
    for (topic, lists) in throttle.found() {
        let lists: Vec<String> = lists.iter().map(|(name, value)| format!("{name}={value}")).collect();
        notices.notice(format!("the throttle of topic {topic} will be removed: {}", lists.join(" ")))?;
    }
    admin.restart_time_limit();
    Ok(())
}

/// A rebalance never changes the default for all brokers.
pub async fn report_default(admin: &mut Admin, notices: &mut dyn Notices) -> anyhow::Result<()> {
    admin.restart_time_limit();
    if let Some(rates) = rates(admin.fork(), None).await.filter(|rates| !rates.is_empty()) {
        notices.notice(format!("the default throttle of all brokers stays: {rates}"))?;
    }
    Ok(())
}

/// The rates that are set on one broker, or as the default for all, as `NAME=VALUE` pairs. `None` if they cannot be read.
async fn rates(mut admin: Admin, broker: Option<i32>) -> Option<String> {
    let resource = [(ConfigResourceType::Broker, broker.map(|id| id.to_string()).unwrap_or_default())];
    let described = timeout(MAX_WAIT, admin.describe_configs(broker, &resource)).await.ok()?.ok()?.pop()?;
    let source = if broker.is_some() { DYNAMIC_BROKER_CONFIG } else { DYNAMIC_DEFAULT_BROKER_CONFIG };
    let set = (described.configs.iter())
        .filter(|config| config.config_source == source && [LEADER_RATE, FOLLOWER_RATE].contains(&config.name.as_str()))
        .map(|config| format!("{}={}", config.name.as_str(), config.value.as_deref().unwrap_or_default()));
    (described.error_code == 0).then(|| set.collect::<Vec<_>>().join(" "))
}
