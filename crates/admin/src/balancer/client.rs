//! Sends requests to the balancer, through any broker.

use std::collections::BTreeSet;
use std::time::Duration;

use serde::de::DeserializeOwned;
use tokio::time::{Instant, sleep, timeout};
use vltava_client::Admin;

use super::messages::{BALANCER, Broker, Preview, Rebalance, Request, Status};
use super::status::{MAINTENANCE, check_known};
use crate::failures::Failures;
use crate::moves::names;
use crate::rpc::{Channel, Failure};

/// Twice the default of `replica.lag.time.max.ms`, for which a stalled follower can delay a handover.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(60);
const HANDOVER_POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Lets the last attempt bring its own error, which is the more exact one.
const GRACE_PERIOD: Duration = Duration::from_secs(1);

/// Each request is retried within the time limit of the [`Admin`]. On a cluster without a balancer, it fails with
/// `BALANCER.unsupported()`.
pub struct Client {
    channel: Channel,
}

impl Client {
    #[must_use]
    pub const fn new(admin: Admin) -> Self {
        Self { channel: Channel::new(admin, BALANCER) }
    }

    /// For every request but [`Request::Preview`].
    pub async fn ask(&mut self, request: &Request) -> Result<Status, Failure> {
        self.call(request).await
    }

    /// What this drain or rebalance would move. With neither, what the mode `continuous` would move.
    pub async fn preview(&mut self, drain: Vec<i32>, rebalance: Option<Rebalance>) -> Result<Preview, Failure> {
        self.call(&Request::Preview { drain, rebalance }).await
    }

    /// Sends the request for these brokers unless one is unknown, and returns them as they are afterwards.
    pub async fn change_brokers(
        &mut self,
        ids: &[i32],
        request: fn(Vec<i32>) -> Request,
    ) -> anyhow::Result<Vec<Broker>> {
        check_known(&self.ask(&Request::Describe).await?, &ids.iter().copied().collect())?;
        let brokers = self.ask(&request(ids.to_vec())).await?.brokers;
        Ok(brokers.into_iter().filter(|broker| ids.contains(&broker.id)).collect())
    }

    /// Waits until those of `ids` that are in maintenance lead only where no other broker's replica is in sync.
    pub async fn await_handovers(&mut self, ids: &[i32]) -> anyhow::Result<()> {
        let deadline = Instant::now() + HANDOVER_TIMEOUT;
        loop {
            let mut brokers = self.ask(&Request::Describe).await?.brokers;
            brokers.retain(|broker| broker.condition == MAINTENANCE);
            let is_in_maintenance = |id: &i32| brokers.iter().any(|broker| broker.id == *id);
            let topics = self.admin().topics(None).await?;
            let mut left = BTreeSet::new();
            for topic in &topics {
                let led = topic.partitions.iter().filter(|it| ids.contains(&it.leader_id));
                let led =
                    led.filter(|it| is_in_maintenance(&it.leader_id) && !it.isr_nodes.iter().all(is_in_maintenance));
                left.extend(led.map(|it| (topic.name.as_deref().unwrap_or_default().to_owned(), it.partition_index)));
            }
            if left.is_empty() {
                return Ok(());
            }
            anyhow::ensure!(
                Instant::now() < deadline,
                "the maintenance has begun, but the leadership of {} has not moved: the other replicas are slow or have \
                 no space; see `vltava doctor`",
                names(&left)
            );
            sleep(HANDOVER_POLL_INTERVAL).await;
        }
    }

    /// Returns the topics that are unpinned, and those that were refused.
    pub async fn unpin(&mut self, topics: Vec<String>) -> Result<(Vec<String>, Failures), Failure> {
        let mut unpinned = vec![];
        let mut failures = Failures::to("unpin");
        for topic in topics {
            match self.ask(&Request::Unpin { topics: vec![topic.clone()] }).await {
                Ok(_) => unpinned.push(topic),
                Err(failure) if failure.is_retriable => return Err(failure),
                Err(failure) => failures.add(topic, failure),
            }
        }
        Ok((unpinned, failures))
    }

    pub const fn admin(&mut self) -> &mut Admin {
        &mut self.channel.admin
    }

    /// A broker waits some seconds for the controller, whatever the time limit is.
    async fn call<T: DeserializeOwned>(&mut self, request: &Request) -> Result<T, Failure> {
        self.admin().restart_time_limit();
        let answer = timeout(self.admin().time_left() + GRACE_PERIOD, self.channel.call(request)).await;
        answer.unwrap_or_else(|_| Err(Failure::retriable("the controller did not answer in time")))
    }
}
