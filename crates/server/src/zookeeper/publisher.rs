//! Keeps a cluster listed in ZooKeeper, which may start late or lose its data. Nothing waits for this task.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, timeout};
use tracing::{debug, error, info};
use vltava_broker::config::HostPort;
use vltava_metadata::ClusterImage;
use vltava_types::BrokerId;

use super::copies::HostLock;
use super::ensemble::Ensemble;
use super::format_addresses;
use super::roster::{Entry, State};
use super::session::Session;

pub const REFRESH_INTERVAL: Duration = Duration::from_secs(1);

/// How often a broker repeats that there are separate clusters.
const REPORT_INTERVAL: Duration = Duration::from_secs(30);

/// The part of the metadata that is published. Empty until the node has started.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct ClusterView {
    cluster_id: Option<String>,
    pub brokers: BTreeMap<BrokerId, HostPort>,
}

impl ClusterView {
    pub fn of(image: &ClusterImage) -> Self {
        let brokers = image.brokers.iter();
        let brokers =
            brokers.map(|(id, broker)| (*id, HostPort { host: broker.peer.host.clone(), port: broker.peer.port }));
        Self { cluster_id: Some(image.cluster_id.clone()), brokers: brokers.collect() }
    }
}

pub struct Publisher {
    pub node_id: BrokerId,
    pub address: HostPort,
    pub ensemble: Ensemble,
    pub host_lock: HostLock,
    pub views: watch::Receiver<ClusterView>,
    pub running: watch::Sender<BTreeSet<BrokerId>>,
}

impl Publisher {
    /// Ends, and closes the session, when the sender of `views` is dropped.
    pub async fn run(mut self, mut session: Option<Session>) {
        let mut reported_at: Option<Instant> = None;
        loop {
            // The previous holder may have stopped.
            self.host_lock.acquire().await;
            let had_session = session.is_some();
            match self.refresh(&mut session).await {
                Ok(separate) if separate.is_empty() || reported_at.is_some_and(|at| at.elapsed() < REPORT_INTERVAL) => {
                }
                Ok(separate) => {
                    reported_at = Some(Instant::now());
                    error!(
                        name: "every-30-seconds",
                        "the brokers at {} have the same zookeeper.connect but belong to a separate cluster; clusters \
                         cannot be merged. Keep the data of one, and restart the other brokers with empty directories",
                        format_addresses(&separate)
                    );
                }
                Err(error) if had_session => info!("lost ZooKeeper, which only empty brokers need: {error:#}"),
                Err(error) => debug!("{error:#}"),
            }
            if let Ok(Err(_)) = timeout(REFRESH_INTERVAL, self.views.changed()).await {
                return;
            }
        }
    }

    /// Returns the running brokers of other clusters.
    async fn refresh(&self, open: &mut Option<Session>) -> anyhow::Result<Vec<HostPort>> {
        let mut session = match open.take() {
            Some(session) => session,
            None => Session::open(&self.ensemble).await?,
        };
        let listing = session.read().await?;
        let ClusterView { cluster_id, brokers } = self.views.borrow().clone();
        let member = |address| Entry { address, state: State::Member(cluster_id.clone()) };
        let mut roster = listing.roster.clone();
        if session.reserve(self.node_id, &listing).await? {
            roster.set(self.node_id, member(self.address.clone()));
        }
        for (id, address) in [(self.node_id, self.address.clone())].into_iter().chain(brokers) {
            roster.restore(id, member(address));
        }
        if roster != listing.roster {
            session.write(&listing, &roster).await?;
        }
        let separate = cluster_id.map(|own| roster.separate_from(&own, &listing.running)).unwrap_or_default();
        self.running.send_replace(listing.running);
        *open = Some(session);
        Ok(separate)
    }
}
