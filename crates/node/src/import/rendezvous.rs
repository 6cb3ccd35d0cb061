//! Exchanges the reports by which the nodes of an import choose the metadata log (see [`vltava_kraft::founder`]),
//! and then the questions by which the chosen voter compares the replicas.

use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::time::{Instant, sleep, timeout};
use tracing::info;
use vltava_broker::security::Security;
use vltava_kraft::founder::{self, Report};
use vltava_kraft::queue_progress::Append;
use vltava_metadata::Endpoint;
use vltava_quorum::recovery::has_recovered_node;

use super::{Examination, answers, comparison, queues};
use crate::exchange::{Answerer, Exchange, INTERVAL, LOG_INTERVAL, Member};
use crate::voter_endpoint;

pub(super) struct Rendezvous {
    cluster_id: String,
    voters: BTreeSet<Endpoint>,
    pub exchange: Exchange,
}

/// What the voter that forms the quorum has learned from the other nodes.
pub(super) struct Founding {
    /// The highest of any broker.
    pub min_insync_replicas: i32,
    pub queue_appends: Vec<Append>,
}

impl Rendezvous {
    pub async fn open(examination: &Arc<Examination>, security: &Security) -> anyhow::Result<Self> {
        let Examination { config, metadata, options, lost, .. } = &**examination;
        let cluster_id = options.cluster_id.clone();
        let min_insync_replicas = options.min_insync_replicas;
        let own = Report { cluster_id, log_end: metadata.end(), min_insync_replicas, lost: lost.clone() };
        let recorded = examination.voters();
        let configured = &config.quorum;
        let addresses = recorded.values().chain(configured.voters.values()).chain(&configured.bootstrap_servers);
        let voters = BTreeSet::from_iter(addresses.map(|address| voter_endpoint(config, address)));
        let own_address = recorded.get(&config.node_id).map(|address| voter_endpoint(config, address));
        let examination = Arc::clone(examination);
        let answerer: Answerer = Arc::new(move |question| answers::answer(&examination, question));
        let member = Member {
            report: own,
            voters: voters.clone(),
            own_address,
            is_voter: config.roles.controller,
            answerer: config.roles.broker.then_some(answerer),
        };
        let exchange = Exchange::open(config, security, member).await?;
        Ok(Self { cluster_id: options.cluster_id.clone(), voters, exchange })
    }

    /// Returns `None` once another node has formed the quorum.
    pub async fn wait(&self, examination: &Examination) -> anyhow::Result<Option<Founding>> {
        if self.wait_for_reports(examination).await.is_none() {
            return Ok(None);
        }
        let left = AtomicUsize::default();
        let mut comparison = pin!(async {
            comparison::check(examination, self.exchange.questions(), &left).await?;
            queues::distribute(examination, self.exchange.questions()).await
        });
        let queue_appends = loop {
            match timeout(LOG_INTERVAL, &mut comparison).await {
                Ok(outcome) => break outcome?,
                Err(_) => info!(
                    "the import from Apache Kafka has the replicas of {} partitions left to compare, and waits for \
                     brokers {}. If one has stopped, start it again",
                    left.load(Ordering::Relaxed),
                    Vec::from_iter(self.exchange.questions().unanswered_by().iter().map(ToString::to_string))
                        .join(", ")
                ),
            }
        };
        // A node may have stopped meanwhile.
        let min_insync_replicas = self.wait_for_reports(examination).await;
        Ok(min_insync_replicas.map(|min_insync_replicas| Founding { min_insync_replicas, queue_appends }))
    }

    async fn wait_for_reports(&self, examination: &Examination) -> Option<i32> {
        let node_id = examination.config.node_id;
        let brokers = examination.metadata.hosts();
        let voters = examination.voters().into_keys().filter(|_| examination.config.roles.controller).collect();
        let mut logged = None;
        while !has_recovered_node(&self.voters, &self.cluster_id).await {
            let wait = match founder::decide(node_id, &self.exchange.reports(), &voters, &brokers) {
                Ok(min_insync_replicas) => return Some(min_insync_replicas),
                Err(wait) => wait,
            };
            if logged.as_ref().is_none_or(|(at, last): &(Instant, _)| *last != wait || at.elapsed() >= LOG_INTERVAL) {
                info!("the import from Apache Kafka waits: {wait}");
                logged = Some((Instant::now(), wait));
            }
            sleep(INTERVAL).await;
        }
        None
    }
}
