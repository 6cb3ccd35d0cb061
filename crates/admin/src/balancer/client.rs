//! Sends requests to the balancer, through any broker.

use vltava_client::Admin;

use super::messages::{BALANCER, Preview, Rebalance, Request, Status};
use crate::rpc::{Channel, Failure};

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
        self.channel.call(request).await
    }

    /// What this drain or rebalance would move. With neither, what the mode `continuous` would move.
    pub async fn preview(&mut self, drain: Vec<i32>, rebalance: Option<Rebalance>) -> Result<Preview, Failure> {
        self.channel.call(&Request::Preview { drain, rebalance }).await
    }

    pub const fn admin(&mut self) -> &mut Admin {
        &mut self.channel.admin
    }
}
