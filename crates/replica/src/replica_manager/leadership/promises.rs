//! Asks the other brokers for promises while this broker's heartbeats are late, and gives promises to them (ADR 23).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use tokio::time::{Instant, sleep, sleep_until};
use tracing::debug;
use vltava_metadata::features::CONTROLLER_VERSION;
use vltava_metadata::{ClusterImage, Endpoint};
use vltava_peer::client::NodeAddress;
use vltava_peer::promises::{Client, PromiseRequest, PromiseResponse};
use vltava_replication::Leaderships;
use vltava_types::{BrokerId, LeaderEpoch, TopicPartition, mutation};

use super::isolation::until_heartbeats_are_late;
use crate::partition::PartitionContext;
use crate::replica_manager::local_broker::LocalBroker;

/// The `controller.version` from which brokers give promises.
const FIRST_LEVEL: i16 = 3;

/// The interval between requests to one broker.
const RENEWAL_INTERVAL: Duration = Duration::from_millis(250);

/// A response can carry thousands of leaderships, which later ones omit. The keep-alive detects a dead connection.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);

/// The longest sleep while the heartbeats are on time.
const MAX_SLEEP: Duration = Duration::from_millis(500);

/// Gives the promise that `request` asks for.
pub(crate) fn give(broker: &LocalBroker, context: &PartitionContext, request: &PromiseRequest) -> PromiseResponse {
    let image = context.promise(request.leader, || broker.committed_image());
    if let Some(known) = request.known_offsets.iter().max() {
        context.given_promises.release(request.leader, *known);
    }
    let mut response = PromiseResponse::default();
    response.metadata_offset = image.offset;
    response.is_fenced = !image.is_live(request.leader);
    if !request.known_offsets.contains(&image.offset) {
        response.leaderships = leader_epochs(&image, request.leader);
    }
    response
}

/// Renews this broker's promises whenever its heartbeats are late. Each other broker has at most one request in flight.
pub(crate) async fn renew(broker: Arc<LocalBroker>, context: Arc<PartitionContext>) {
    let mut clients: BTreeMap<BrokerId, (Endpoint, Arc<Client>)> = BTreeMap::new();
    let mut requests = FuturesUnordered::new();
    let mut asked = BTreeSet::new();
    let mut offset = None;
    loop {
        context.forget_expired_promises();
        let mut pause = until_heartbeats_are_late(&broker, &context).min(MAX_SLEEP);
        if pause.is_zero() {
            pause = RENEWAL_INTERVAL;
            let image = broker.committed_image();
            if offset.replace(image.offset) != Some(image.offset) {
                apply_image(&context, &image);
                clients.retain(|id, (endpoint, _)| image.broker(*id).is_some_and(|other| other.peer == *endpoint));
            }
            let may_ask = FIRST_LEVEL <= CONTROLLER_VERSION.level(&image) && !mutation::is_off("follower-promises");
            // A fenced broker can be in an ELR.
            let others = image.brokers.values().filter(|other| other.is_broker && other.broker_id != broker.id());
            for other in others.filter(|other| may_ask && asked.insert(other.broker_id)) {
                let connect =
                    || (other.peer.clone(), Arc::new(Client::new(&NodeAddress::new(other.broker_id, &other.peer))));
                let (_, client) = clients.entry(other.broker_id).or_insert_with(connect);
                requests.push(ask(&context, Arc::clone(client), image.cluster_id.clone(), other.broker_id));
            }
        }
        tokio::select! {
            biased;
            Some(id) = requests.next() => {
                asked.remove(&id);
            }
            () = sleep(pause) => {}
        }
    }
}

fn apply_image(context: &PartitionContext, image: &ClusterImage) {
    let own_id = context.node_id;
    let own = Leaderships::new(image.offset, !image.is_live(own_id), leader_epochs(image, own_id));
    let others = image.live_brokers().map(|other| other.broker_id).filter(|id| *id != own_id).collect();
    context.held_promises.write().on_image(&own, others);
}

/// Returns `recipient` when it is time to ask it again.
async fn ask(context: &PartitionContext, client: Arc<Client>, cluster_id: String, recipient: BrokerId) -> BrokerId {
    let asked_at_ms = context.now_ms();
    let next = Instant::now() + RENEWAL_INTERVAL;
    let known = context.held_promises.read().known(recipient);
    let offsets = known.iter().map(|leaderships| leaderships.offset).collect();
    match client.ask(PromiseRequest::new(cluster_id, context.node_id, recipient, offsets), REQUEST_TIMEOUT).await {
        Ok(response) => {
            let offset = response.metadata_offset;
            let known = known.into_iter().find(|leaderships| leaderships.offset == offset);
            let leaderships =
                known.unwrap_or_else(|| Leaderships::new(offset, response.is_fenced, response.leaderships));
            context.held_promises.write().on_promised(recipient, leaderships, asked_at_ms);
        }
        Err(error) => debug!(broker = %recipient, %error, "a broker gave no promise"),
    }
    sleep_until(next).await;
    recipient
}

fn leader_epochs(image: &ClusterImage, leader: BrokerId) -> BTreeMap<TopicPartition, LeaderEpoch> {
    image.partitions_led_by(leader).map(|(id, partition)| (id, partition.leader_epoch)).collect()
}
