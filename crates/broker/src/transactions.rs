//! The transaction coordinators of this broker: one shard for each partition of `__transaction_state` that it leads.
//!
//! `verification` runs before the first append of a transaction, `completion` drives a decided transaction to its end,
//! and `markers` is the leader's side of that. `peers` carries the calls, to this broker or over gRPC.
//!
//! A coordinator replicates a transaction's partitions before their leaders append its first record. It answers EndTxn
//! once the outcome is replicated. It then sends markers until each is below the high watermark, and a new coordinator
//! resumes there.

mod completion;
mod markers;
mod peers;
mod verification;

use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::future::join_all;
use tokio::sync::RwLock;
use vltava_coordinator::Outcome;
use vltava_coordinator::transaction::{
    Partitions, TransactionConfig, TransactionCoordinator, TransactionEvent, TransactionFilter, TransactionMetadata,
    TransactionRequest, TransactionResponse, TransactionState,
};
use vltava_host::task;
use vltava_metadata::ClusterImage;
use vltava_metadata::features::TRANSACTION_VERSION;
use vltava_peer::transactions::TransactionsClient;
use vltava_protocol::make;
use vltava_protocol::messages::ListTransactionsRequest;
use vltava_protocol::messages::list_transactions_response::TransactionState as ListedTransaction;
use vltava_types::{ErrorCode, LeaderEpoch, PartitionIndex, ProducerId, ProducerIdAndEpoch};

use crate::Broker;
use crate::config::BrokerConfig;
use crate::peer_calls::Peers;
use crate::replica_manager::ReplicaManager;
use crate::shards::set::ShardSet;
use crate::shards::shard::ShardOptions;
use crate::topic_creation::TRANSACTION_STATE_TOPIC;
pub(crate) use markers::write_marker;
pub(crate) use verification::{is_coordinator_unavailable, verify, verify_all};

/// How long a response waits for the replication of its state record.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(5);

/// The message for the error of [`check_enabled`], in responses that carry one.
pub(crate) const DISABLED_MESSAGE: &str = "Transactions are disabled because transaction.version is 0. \
     Run 'vltava features upgrade' once every node runs this release.";

/// Refuses transactions until their feature level is finalized, with the one code that no client retries.
pub(crate) fn check_enabled(image: &ClusterImage) -> Result<(), ErrorCode> {
    if TRANSACTION_VERSION.level(image) > 0 { Ok(()) } else { Err(ErrorCode::TransactionalIdAuthorizationFailed) }
}

/// Request versions before KIP-588 do not know PRODUCER_FENCED.
pub(crate) const fn downgrade_fenced(error: ErrorCode, is_old_version: bool) -> ErrorCode {
    match error {
        ErrorCode::ProducerFenced if is_old_version => ErrorCode::InvalidProducerEpoch,
        other => other,
    }
}

/// All transactional ids whose coordinator is this broker.
pub(crate) struct TransactionCoordinators {
    config: TransactionConfig,
    shards: Arc<ShardSet<TransactionCoordinator>>,
    peers: Peers<TransactionsClient>,
    /// A commit holds it for reading until its outcome is replicated, and a backup point for writing.
    pub commit_gate: Arc<RwLock<()>>,
}

impl TransactionCoordinators {
    /// The partition of `__transaction_state` that holds an id; `None` until the topic exists.
    pub fn partition_of(&self, transactional_id: &str) -> Option<PartitionIndex> {
        self.shards.partition_of(transactional_id)
    }

    pub fn start(broker: Weak<Broker>, broker_config: &BrokerConfig, replicas: &Arc<ReplicaManager>) -> Self {
        let values = broker_config.values();
        let config = TransactionConfig {
            max_timeout_ms: values.int("transaction.max.timeout.ms"),
            id_expiration_ms: values.int("transactional.id.expiration.ms"),
            expiration_interval_ms: 0,
        };
        let load_buffer_bytes = values.size("transaction.state.log.load.buffer.size");
        let shards = ShardSet::start(
            TRANSACTION_STATE_TOPIC,
            broker_config.node_id,
            ShardOptions { commit_timeout: COMMIT_TIMEOUT, load_buffer_bytes },
            replicas,
            move |_, leader_epoch| TransactionCoordinator::new(config, leader_epoch),
            move |_, _, shard| {
                task::spawn(task::critical("transaction markers", completion::run(Weak::clone(&broker), shard)));
            },
        );
        let interval_ms = values.int("transaction.remove.expired.transaction.cleanup.interval.ms").max(1);
        let interval = Duration::from_millis(interval_ms.unsigned_abs().into());
        shards.schedule_expiry(replicas, "transactional-id-expiry", interval);
        Self { config, shards, peers: Peers::default(), commit_gate: Arc::default() }
    }

    /// Fences earlier producers of the id, aborts their transaction, and returns the new identity. `allocate` is awaited
    /// only for a new transactional id or an exhausted epoch.
    pub async fn initialize(
        &self,
        id: &str,
        timeout_ms: i32,
        expected: Option<ProducerIdAndEpoch>,
        allocate: impl Future<Output = Outcome<ProducerId>>,
    ) -> Outcome<ProducerIdAndEpoch> {
        let request = |unused_id| TransactionRequest::Init { timeout_ms, expected, unused_id };
        match self.ask(id, request(None)).await? {
            TransactionResponse::NeedsProducerId => self.ask(id, request(Some(allocate.await?))).await.map(producer_of),
            response => Ok(producer_of(response)),
        }
    }

    /// The partitions must be in this broker's image: markers skip those that are not.
    pub async fn add(
        &self,
        id: &str,
        producer: ProducerIdAndEpoch,
        partitions: Partitions,
        is_v2: bool,
    ) -> Outcome<()> {
        self.ask(id, TransactionRequest::Add { producer, partitions, is_v2 }).await.map(drop)
    }

    /// Those of `partitions` that are not in the producer's open transaction.
    pub async fn missing(&self, id: &str, producer: ProducerIdAndEpoch, partitions: Partitions) -> Outcome<Partitions> {
        match self.ask(id, TransactionRequest::Verify { producer, partitions }).await? {
            TransactionResponse::Missing(missing) => Ok(missing),
            other => mismatched(&other),
        }
    }

    /// Returns the identity for the next transaction as soon as the outcome is replicated. The markers follow.
    pub async fn end(
        &self,
        id: &str,
        producer: ProducerIdAndEpoch,
        is_commit: bool,
        is_v2: bool,
    ) -> Outcome<ProducerIdAndEpoch> {
        let _gate = if is_commit { Some(self.commit_gate.read().await) } else { None };
        self.ask(id, TransactionRequest::End { producer, is_commit, is_v2 }).await.map(producer_of)
    }

    /// Whether a commit of the shard still lacks markers. Fails unless the shard serves in this epoch.
    pub async fn is_committing(&self, partition: PartitionIndex, leader_epoch: LeaderEpoch) -> Outcome<bool> {
        let state_filters = vec![TransactionState::PrepareCommit.name().into()];
        let filter =
            Arc::new(TransactionFilter::new(&make!(ListTransactionsRequest { state_filters, duration_filter: -1 }))?);
        match self
            .shards
            .shard_in(partition, leader_epoch)?
            .ask(|token| TransactionEvent::List { token, filter })
            .await?
        {
            TransactionResponse::Listed(listed) => Ok(!listed.is_empty()),
            other => mismatched(&other),
        }
    }

    pub async fn describe(&self, id: &str) -> Outcome<TransactionMetadata> {
        match self.ask(id, TransactionRequest::Describe).await? {
            TransactionResponse::Described(metadata) => Ok(metadata),
            other => mismatched(&other),
        }
    }

    /// Fails while a shard is loading.
    pub async fn list(&self, filter: &Arc<TransactionFilter>) -> Outcome<Vec<ListedTransaction>> {
        let asked = self.shards.handles().into_iter().map(|shard| {
            let filter = Arc::clone(filter);
            shard.ask_even_if_replaced(|token| TransactionEvent::List { token, filter })
        });
        let mut transactions = Vec::new();
        for outcome in join_all(asked).await {
            match outcome {
                Ok(TransactionResponse::Listed(listed)) => transactions.extend(listed),
                Ok(other) => mismatched(&other),
                // The shard has moved to another broker, which the client asks too.
                Err(ErrorCode::NotCoordinator) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(transactions)
    }

    async fn ask(&self, id: &str, request: TransactionRequest) -> Outcome<TransactionResponse> {
        // As in Kafka, every broker refuses an invalid request, coordinator or not.
        self.config.validate(id, &request)?;
        let transactional_id = id.to_owned();
        self.shards.shard_of(id)?.ask(|token| TransactionEvent::Request { token, transactional_id, request }).await
    }
}

fn producer_of(response: TransactionResponse) -> ProducerIdAndEpoch {
    match response {
        TransactionResponse::Producer(producer) => producer,
        other => mismatched(&other),
    }
}

fn mismatched(response: &TransactionResponse) -> ! {
    unreachable!("the transaction coordinator answered with the wrong kind of response: {response:?}")
}
