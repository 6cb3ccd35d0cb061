//! Names the brokers that keep a request to all brokers from completing.

use std::pin::pin;
use std::time::Duration;

use anyhow::anyhow;
use futures::future::{Either, join_all, select};
use tokio::time::sleep;
use vltava_client::{Admin, AdminError, ClientError};

use crate::failures::{brokers, cannot};

/// A request that completes within this time causes no further connections.
const MAX_DELAY: Duration = Duration::from_secs(1);

pub struct Probe {
    action: &'static str,
    /// A client for each live broker.
    clients: Vec<(i32, Admin)>,
}

impl Probe {
    /// `action` follows "cannot" in an error.
    pub async fn new(admin: &mut Admin, action: &'static str) -> anyhow::Result<Self> {
        let live = admin.describe_cluster(false).await.map_err(cannot(action))?.brokers;
        Ok(Self { action, clients: live.iter().map(|broker| (broker.broker_id, admin.fork())).collect() })
    }

    /// Probes each broker while `request` runs, so that both end within the same time limit.
    pub async fn watch<T>(self, request: impl Future<Output = Result<T, AdminError>>) -> anyhow::Result<T> {
        let Self { action, clients } = self;
        let probes = join_all(clients.into_iter().map(|(id, admin)| silent(id, admin)).collect::<Vec<_>>());
        let (outcome, silent) = match select(pin!(request), probes).await {
            Either::Left((outcome @ Err(AdminError::Client(ClientError::TimedOut)), probes)) => (outcome, probes.await),
            Either::Left((outcome, _)) => (outcome, vec![]),
            Either::Right((silent, request)) => (request.await, silent),
        };
        let silent: Vec<i32> = silent.into_iter().flatten().collect();
        match outcome {
            Err(AdminError::Client(ClientError::TimedOut)) if !silent.is_empty() => {
                Err(anyhow!("cannot {action}: no answer in time from {}; see `vltava doctor`", brokers(&silent)))
            }
            outcome => outcome.map_err(cannot(action)),
        }
    }
}

/// Returns `id` if the broker does not answer.
async fn silent(id: i32, mut admin: Admin) -> Option<i32> {
    sleep(MAX_DELAY.min(admin.time_left() / 4)).await;
    admin.api_versions(id).await.is_err().then_some(id)
}
