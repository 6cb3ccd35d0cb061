//! Metadata: lists brokers, topics and partition leaders. May create missing topics automatically.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use vltava_acl::{Operation, Resource, ResourceType};
use vltava_admin_messages::balancer::REASSIGNMENT_TOOL;
use vltava_metadata::{ClusterImage, PartitionImage, TopicImage};
use vltava_protocol::make;
use vltava_protocol::messages::metadata_response::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use vltava_protocol::messages::{MetadataRequest, MetadataResponse, WireId as _};
use vltava_types::{BrokerId, ErrorCode, PartitionIndex, TopicId};

use crate::Broker;
use crate::api::RequestContext;
use crate::api::create_topics::authorize_creation;
use crate::api::list_partition_reassignments::hide_new_replicas;
use crate::api::request::access::{Access, AccessContext};
use crate::api::request::audit::changes;
use crate::api::request::routing::{image_after_failover, presumed_fenced};
use crate::metrics::clients::{Kind, Trouble};
use crate::topic_creation::{is_internal, is_valid_name};

/// How long a request waits for automatic topic creation. After that the client retries.
const CREATION_TIMEOUT: Duration = Duration::from_secs(1);

/// The most topics that one request creates. The client retries for the rest.
const MAX_CREATED_AT_ONCE: usize = 200;

/// Describing more topics and partitions takes over a millisecond.
const MAX_ENTRIES_ON_WORKER: usize = 1000;

/// A predicate that holds once the topics that it has seen are too large to describe on a data thread.
pub(super) fn exceeds_worker_limit() -> impl FnMut(&Arc<TopicImage>) -> bool {
    let mut entries = 0;
    move |topic| {
        entries += 1 + topic.partitions.len();
        entries > MAX_ENTRIES_ON_WORKER
    }
}

pub const ACCESS: Access<MetadataRequest> = Access::per_resource(&[
    (Operation::Describe, ResourceType::Topic),
    (Operation::Create, ResourceType::Topic),
    (Operation::Create, ResourceType::Cluster),
    (Operation::Describe, ResourceType::Cluster),
]);

pub async fn handle(context: &AccessContext<'_>, request: MetadataRequest) -> MetadataResponse {
    let mut wanted = match wanted_topics(context.version, &request) {
        Ok(wanted) => wanted,
        Err(refused) => return refused,
    };
    let may_create = request.allow_auto_topic_creation && context.broker.config.topics.auto_create;
    let denied = take_denied(context, &mut wanted, may_create);
    let mut image = Arc::clone(&context.image);
    let mut refused = BTreeMap::new();
    if may_create {
        let mut missing = missing_names(&image, &wanted);
        let partitions = usize::try_from(context.broker.config.topics.default_partitions).unwrap_or(0);
        missing.retain(|name| is_internal(name) || context.meter.admit_automatic_creation(partitions));
        if !missing.is_empty() {
            let deadline = Instant::now() + CREATION_TIMEOUT;
            refused = context.broker.topic_creation.create(context.broker, &missing, deadline).await;
            image = context.broker.image();
            audit_creation(context, &image, &missing, &refused);
        }
    }
    let image = image_after_failover(context.broker, image, |image, id| wanted.has_leader(image, id)).await;
    if wanted.is_large(&image) {
        context.budget.take_thread().await;
    }
    count_lookup(context, &image, &wanted);

    let broker = &**context.broker;
    let listener = context.connection.listener.as_str();
    let hidden = presumed_fenced(broker, &image).filter(|_| !broker.replicas.may_be_last_survivor());
    let view = View { broker, image: &image, listener, version: context.version, hidden };
    let mut topics: Vec<MetadataResponseTopic> = match wanted {
        Wanted::All => {
            let visible =
                image.topic_ids.iter().filter(|(name, _)| context.allows(Operation::Describe, Resource::topic(name)));
            visible.filter_map(|(_, id)| image.topic(*id)).map(|topic| view.topic(topic)).collect()
        }
        Wanted::Named(names) => names.iter().map(|name| view.topic_by_name(name, &refused)).collect(),
        Wanted::Identified(ids) => ids.iter().map(|id| view.topic_by_id(*id)).collect(),
    };
    if context.version >= 8 && request.include_topic_authorized_operations {
        for topic in &mut topics {
            if let Some(name) = &topic.name {
                topic.topic_authorized_operations = context.authorized_operations(Resource::topic(name));
            }
        }
    }
    if context.client_id == Some(REASSIGNMENT_TOOL) {
        for MetadataResponseTopic { name, partitions, .. } in &mut topics {
            for it in partitions {
                hide_new_replicas(
                    context,
                    name.as_deref().unwrap_or_default(),
                    it.partition_index,
                    &mut it.replica_nodes,
                );
            }
        }
    }
    topics.extend(denied);
    let mut response = make!(MetadataResponse {
        brokers: view.brokers(),
        controller_id: controller_id(context, &image).value(),
        topics,
    });
    if context.version >= 2 {
        response.cluster_id = Some(image.cluster_id.as_str().into());
    }
    if (8..=10).contains(&context.version) && request.include_cluster_authorized_operations {
        response.cluster_authorized_operations = context.cluster_authorized_operations();
    }
    response
}

enum Wanted {
    All,
    /// In request order, without duplicates.
    Named(Vec<String>),
    Identified(Vec<TopicId>),
}

impl Wanted {
    fn has_leader(&self, image: &ClusterImage, leader: BrokerId) -> bool {
        self.any(image, |topic| topic.partitions.iter().any(|partition| partition.leader == Some(leader)))
    }

    fn is_large(&self, image: &ClusterImage) -> bool {
        self.any(image, exceeds_worker_limit())
    }

    fn any(&self, image: &ClusterImage, predicate: impl FnMut(&Arc<TopicImage>) -> bool) -> bool {
        match self {
            Self::All => image.topics.values().any(predicate),
            Self::Named(names) => names.iter().filter_map(|name| image.topic_by_name(name)).any(predicate),
            Self::Identified(ids) => ids.iter().filter_map(|id| image.topic(*id)).any(predicate),
        }
    }
}

/// The requested topics. "All topics" is an empty list in version 0 and null in later versions.
fn wanted_topics(version: i16, request: &MetadataRequest) -> Result<Wanted, MetadataResponse> {
    let Some(topics) = &request.topics else { return Ok(Wanted::All) };
    if version == 0 && topics.is_empty() {
        return Ok(Wanted::All);
    }
    // Versions 10 and 11 carry ids, but only as a preparation for 12.
    let by_id = topics.iter().any(|topic| !topic.topic_id.is_zero());
    if version < 12 && (by_id || topics.iter().any(|topic| topic.name.is_none())) {
        let refuse = |topic: &vltava_protocol::messages::metadata_request::MetadataRequestTopic| {
            let name = Some(topic.name.clone().unwrap_or_default());
            make!(MetadataResponseTopic {
                error_code: ErrorCode::InvalidRequest.code(),
                name,
                topic_id: topic.topic_id
            })
        };
        return Err(make!(MetadataResponse { topics: topics.iter().map(refuse).collect(), controller_id: -1 }));
    }
    if by_id {
        let mut seen = BTreeSet::new();
        let ids = topics.iter().map(|topic| TopicId::from_wire(topic.topic_id));
        return Ok(Wanted::Identified(ids.filter(|id| !id.is_zero() && seen.insert(*id)).collect()));
    }
    let mut seen = BTreeSet::new();
    let names = topics.iter().map(|topic| topic.name.as_deref().unwrap_or_default());
    Ok(Wanted::Named(names.filter(|name| seen.insert(*name)).map(str::to_owned).collect()))
}

/// Removes the topics that the caller may not describe, or would create and may not, and returns their errors.
fn take_denied(context: &AccessContext<'_>, wanted: &mut Wanted, may_create: bool) -> Vec<MetadataResponseTopic> {
    let is_describable = |name: &str| context.authorize(Operation::Describe, Resource::topic(name)).is_ok();
    let would_create = |name: &str| may_create && context.image.topic_id(name).is_none();
    let error_code = ErrorCode::TopicAuthorizationFailed.code();
    match wanted {
        Wanted::All => vec![],
        Wanted::Named(names) => {
            let is_allowed =
                |name: &str| is_describable(name) && (!would_create(name) || authorize_creation(context, name).is_ok());
            let denied = names.extract_if(.., |name| !is_allowed(name));
            denied.map(|name| make!(MetadataResponseTopic { error_code, name: Some(name.into()) })).collect()
        }
        Wanted::Identified(ids) => {
            let denied =
                ids.extract_if(.., |id| context.image.topic_name(*id).is_some_and(|name| !is_describable(name)));
            denied.map(|id| make!(MetadataResponseTopic { error_code, name: None, topic_id: id.to_wire() })).collect()
        }
    }
}

/// Tools probe for the topics of optional services, whose names begin with `_`.
fn count_lookup(context: &AccessContext<'_>, image: &ClusterImage, wanted: &Wanted) {
    let (Some(tally), Wanted::Named(names)) = (context.meter.tally(), wanted) else { return };
    if !names.is_empty() {
        tally.on_topic_lookup(wanted.has_leader(image, context.broker.node_id));
    }
    if let Some(name) = names.iter().find(|name| !name.starts_with('_') && image.topic_id(name).is_none()) {
        let trouble = Trouble::new(Kind::MissingTopic, context.connection.peer.ip());
        let trouble = trouble.of(context.principal, context.client_id).with_topic(name);
        let cause = if is_valid_name(name) { "it is not created automatically" } else { "the name is invalid" };
        context.broker.counters.clients.on_trouble(trouble, cause);
    }
}

fn audit_creation(
    context: &AccessContext<'_>,
    image: &ClusterImage,
    names: &BTreeSet<String>,
    refused: &BTreeMap<String, ErrorCode>,
) {
    let created = names.iter().flat_map(|name| {
        let missing = refused.get(name).copied().unwrap_or(ErrorCode::RequestTimedOut);
        let error_code = image.topic_id(name).map_or(missing, |_| ErrorCode::None).code();
        changes::create_topic_automatically(image, name, error_code)
    });
    context.record_changes(&Vec::from_iter(created));
}

fn missing_names(image: &ClusterImage, wanted: &Wanted) -> BTreeSet<String> {
    let Wanted::Named(names) = wanted else { return BTreeSet::new() };
    let is_missing = |name: &&String| is_valid_name(name) && image.topic_id(name).is_none();
    names.iter().filter(is_missing).take(MAX_CREATED_AT_ONCE).cloned().collect()
}

/// The controller if clients can reach it. Otherwise a live broker, preferably this one, which forwards admin requests.
pub(super) fn controller_id(context: &RequestContext<'_>, image: &ClusterImage) -> BrokerId {
    let listener = &context.connection.listener;
    let is_reachable = |id: &BrokerId| {
        image.broker(*id).is_some_and(|b| b.is_broker && !b.fenced && b.listeners.contains_key(listener))
    };
    let candidates = context.broker.controller.quorum_status().leader.into_iter().chain([context.broker.node_id]);
    let any = image.brokers.keys().copied();
    let hidden = presumed_fenced(context.broker, image);
    candidates.chain(any).filter(|id| Some(*id) != hidden).find(is_reachable).unwrap_or(BrokerId::NONE)
}

/// An image as a client of one listener and version sees it.
struct View<'a> {
    broker: &'a Broker,
    image: &'a ClusterImage,
    listener: &'a str,
    version: i16,
    /// Not named as a leader: see [`presumed_fenced`]. It stays listed, because librdkafka 2.10 and later can deadlock when it
    /// drops a broker that still has its partitions.
    hidden: Option<BrokerId>,
}

impl View<'_> {
    /// The live and recently fenced brokers that have the client's listener. If there is none, this broker lists itself,
    /// because some clients never recover from an empty list.
    fn brokers(&self) -> Vec<MetadataResponseBroker> {
        let describe = |id: BrokerId, host: &str, port: u16, rack: Option<&str>| {
            let rack = rack.filter(|_| self.version >= 1).map(Into::into);
            make!(MetadataResponseBroker { node_id: id.value(), host: host.into(), port: i32::from(port), rack })
        };
        let is_listed = |id: BrokerId, fenced: bool| !fenced || self.broker.recently_fenced.contains(id);
        let brokers = self.image.brokers.values().filter(|it| it.is_broker && is_listed(it.broker_id, it.fenced));
        let mut listed = Vec::from_iter(brokers.filter_map(|broker| {
            let endpoint = broker.listeners.get(self.listener)?;
            Some(describe(broker.broker_id, &endpoint.host, endpoint.port, broker.rack.as_deref()))
        }));
        let config = &self.broker.config;
        if listed.is_empty()
            && let Some(own) = config.listener(self.listener)
        {
            listed.push(describe(config.node_id, &own.advertised.host, own.advertised.port, config.rack.as_deref()));
        }
        listed
    }

    fn topic(&self, topic: &TopicImage) -> MetadataResponseTopic {
        let mut described = make!(MetadataResponseTopic {
            name: Some(topic.name.as_str().into()),
            is_internal: is_internal(&topic.name),
            partitions: topic.indexed_partitions().map(|(index, p)| self.partition(index, p)).collect(),
        });
        if self.version >= 10 {
            described.topic_id = topic.topic_id.to_wire();
        }
        described
    }

    fn topic_by_name(&self, name: &str, refused: &BTreeMap<String, ErrorCode>) -> MetadataResponseTopic {
        if let Some(topic) = self.image.topic_by_name(name) {
            return self.topic(topic);
        }
        let error = match refused.get(name) {
            _ if !is_valid_name(name) => ErrorCode::InvalidTopicException,
            Some(error) => *error,
            None => ErrorCode::UnknownTopicOrPartition,
        };
        make!(MetadataResponseTopic {
            error_code: error.code(),
            name: Some(name.into()),
            is_internal: is_internal(name),
        })
    }

    fn topic_by_id(&self, topic_id: TopicId) -> MetadataResponseTopic {
        match self.image.topic(topic_id) {
            Some(topic) => self.topic(topic),
            None => make!(MetadataResponseTopic {
                error_code: ErrorCode::UnknownTopicId.code(),
                name: None,
                topic_id: topic_id.to_wire(),
            }),
        }
    }

    fn partition(&self, index: PartitionIndex, partition: &PartitionImage) -> MetadataResponsePartition {
        let elected = partition.leader.filter(|leader| Some(*leader) != self.hidden);
        let leader = elected.filter(|leader| self.image.endpoint(*leader, self.listener).is_some());
        let mut replicas = partition.replicas.clone();
        let mut isr = partition.isr.clone();
        let mut error = ErrorCode::None;
        if self.version == 0 {
            // Version 0 lists only replicas whose endpoints are in the response.
            replicas.retain(|replica| !self.is_offline(*replica));
            isr.retain(|replica| !self.is_offline(*replica));
            if replicas.len() < partition.replicas.len() || isr.len() < partition.isr.len() {
                error = ErrorCode::ReplicaNotAvailable;
            }
        }
        if leader.is_none() {
            let leads_elsewhere = elected.is_some_and(|leader| self.image.broker(leader).is_some());
            error = if leads_elsewhere && self.version >= 6 {
                ErrorCode::ListenerNotFound
            } else {
                ErrorCode::LeaderNotAvailable
            };
        }
        let mut described = make!(MetadataResponsePartition {
            error_code: error.code(),
            partition_index: index.value(),
            leader_id: leader.unwrap_or(BrokerId::NONE).value(),
            replica_nodes: numbers(&replicas),
            isr_nodes: numbers(&isr),
        });
        if self.version >= 5 {
            described.offline_replicas =
                partition.replicas.iter().filter(|r| self.is_offline(**r)).map(|r| r.value()).collect();
        }
        if self.version >= 7 {
            described.leader_epoch = partition.leader_epoch.value();
        }
        described
    }

    fn is_offline(&self, replica: BrokerId) -> bool {
        !self.image.broker(replica).is_some_and(|b| !b.fenced && b.listeners.contains_key(self.listener))
    }
}

fn numbers(brokers: &[BrokerId]) -> Vec<i32> {
    brokers.iter().map(|broker| broker.value()).collect()
}
