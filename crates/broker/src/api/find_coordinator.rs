//! FindCoordinator: which broker coordinates a group or a transactional id. Creates their topic at first use.

use std::collections::BTreeSet;
use std::sync::Arc;

use tokio::time::{Duration, Instant};
use vltava_acl::{Operation, Resource, ResourceType};
use vltava_coordinator::partition_for;
use vltava_metadata::{ClusterImage, Endpoint};
use vltava_protocol::make;
use vltava_protocol::messages::find_coordinator_response::Coordinator;
use vltava_protocol::messages::{FindCoordinatorRequest, FindCoordinatorResponse};
use vltava_types::{BrokerId, ErrorCode};

use super::RequestContext;
use super::request::routing::{image_after_failover, presumed_fenced};
use crate::api::request::access::{Access, AccessContext};
use crate::topic_creation::{CONSUMER_OFFSETS_TOPIC, TRANSACTION_STATE_TOPIC};
use crate::transactions::{DISABLED_MESSAGE, check_enabled};

/// The values of `key_type`.
const GROUP: i8 = 0;
const TRANSACTION: i8 = 1;
const SHARE: i8 = 2;

/// How long a request waits for the internal topic to be created. Clients retry anyway, but only after their full
/// backoff.
const CREATION_TIMEOUT: Duration = Duration::from_secs(2);

pub const ACCESS: Access<FindCoordinatorRequest> = Access::per_resource(&[
    (Operation::Describe, ResourceType::Group),
    (Operation::Describe, ResourceType::TransactionalId),
    (Operation::ClusterAction, ResourceType::Cluster),
]);

pub async fn handle(context: &AccessContext<'_>, request: FindCoordinatorRequest) -> FindCoordinatorResponse {
    let topic = topic_of(context, request.key_type);
    let keys = if context.version < 4 { std::slice::from_ref(&request.key) } else { &request.coordinator_keys };
    let allowed: Vec<_> = keys.iter().map(|key| authorize(context, request.key_type, key)).collect();
    let image = match topic {
        Ok(topic) if allowed.iter().any(Result::is_ok) => image_with_topic(context, topic).await,
        _ => Arc::clone(&context.image),
    };
    let find =
        |image: &ClusterImage, index: usize| allowed[index].and_then(|()| find(context, image, topic?, &keys[index]));
    let names =
        |image: &ClusterImage, id| (0..keys.len()).any(|index| find(image, index).is_ok_and(|found| found.0 == id));
    let image = image_after_failover(context.broker, image, names).await;
    let message = |error| (request.key_type == TRANSACTION && topic == Err(error)).then_some(DISABLED_MESSAGE);
    if context.version < 4 {
        return match find(&image, 0) {
            Ok((node_id, endpoint)) => make!(FindCoordinatorResponse {
                node_id: node_id.value(),
                host: endpoint.host.as_str().into(),
                port: endpoint.port.into(),
                error_message: Some(ErrorCode::None.name().into()),
            }),
            Err(error) => make!(FindCoordinatorResponse {
                error_code: error.code(),
                error_message: Some(message(error).unwrap_or(error.name()).into()),
                node_id: BrokerId::NONE.value(),
                port: -1,
            }),
        };
    }
    let coordinators = keys.iter().cloned().enumerate().map(|(index, key)| match find(&image, index) {
        Ok((node_id, endpoint)) => make!(Coordinator {
            key,
            node_id: node_id.value(),
            host: endpoint.host.as_str().into(),
            port: endpoint.port.into(),
        }),
        Err(error) => {
            let error_code = error.code();
            let error_message = Some(message(error).unwrap_or_default().into());
            make!(Coordinator { key, error_code, error_message, node_id: BrokerId::NONE.value(), port: -1 })
        }
    });
    make!(FindCoordinatorResponse { coordinators: coordinators.collect() })
}

fn authorize(context: &AccessContext<'_>, key_type: i8, key: &str) -> Result<(), ErrorCode> {
    match key_type {
        GROUP => context.authorize(Operation::Describe, Resource::group(key)),
        TRANSACTION => context.authorize(Operation::Describe, Resource::transactional_id(key)),
        SHARE if context.version >= 6 => context.authorize(Operation::ClusterAction, Resource::CLUSTER),
        _ => Err(ErrorCode::InvalidRequest),
    }
}

fn topic_of(context: &RequestContext<'_>, key_type: i8) -> Result<&'static str, ErrorCode> {
    match key_type {
        GROUP => Ok(CONSUMER_OFFSETS_TOPIC),
        TRANSACTION => check_enabled(&context.image).map(|()| TRANSACTION_STATE_TOPIC),
        // Only Kafka's brokers ask for a share coordinator. Here the group coordinator stores the state (ADR 17).
        SHARE if context.version >= 6 => Err(ErrorCode::CoordinatorNotAvailable),
        _ => Err(ErrorCode::InvalidRequest),
    }
}

/// Creates an internal topic if it is missing. The image may still lack it.
pub(super) async fn image_with_topic(context: &RequestContext<'_>, topic: &str) -> Arc<ClusterImage> {
    if context.image.topic_by_name(topic).is_some() {
        return Arc::clone(&context.image);
    }
    let names = BTreeSet::from([topic.to_owned()]);
    let deadline = Instant::now() + CREATION_TIMEOUT;
    // If creation fails, the topic stays missing and the client's retry attempts it again.
    context.broker.topic_creation.create(context.broker, &names, deadline).await;
    context.broker.image()
}

/// The leader of the key's partition, with its endpoint on the client's listener.
fn find(
    context: &RequestContext<'_>,
    image: &ClusterImage,
    topic: &str,
    key: &str,
) -> Result<(BrokerId, Endpoint), ErrorCode> {
    let topic = image.topic_by_name(topic).ok_or(ErrorCode::CoordinatorNotAvailable)?;
    let partition_count = i32::try_from(topic.partitions.len()).map_err(|_| ErrorCode::CoordinatorNotAvailable)?;
    let partition = partition_for(key, partition_count);
    let leader = image.partition(topic.topic_id, partition).and_then(|partition| partition.leader);
    let leader = leader.filter(|leader| presumed_fenced(context.broker, image) != Some(*leader));
    let broker = leader.and_then(|leader| image.broker(leader)).filter(|broker| !broker.fenced);
    let broker = broker.ok_or(ErrorCode::CoordinatorNotAvailable)?;
    let endpoint = broker.listeners.get(&context.connection.listener).ok_or(ErrorCode::CoordinatorNotAvailable)?;
    Ok((broker.broker_id, endpoint.clone()))
}
