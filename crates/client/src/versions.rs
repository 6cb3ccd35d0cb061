//! Chooses the version of each request (KIP-35). No other code compares a request with a broker's versions.
//!
//! A caller writes its request for one version, the newest that it wants. An older broker gets an older version only
//! if [`oldest_equivalent`] lists it and the request means the same there. Otherwise the request fails before it is
//! sent, because a broker closes the connection on a version that it lacks, which looks like a reason to retry.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use vltava_acl::{Operation, ResourceType};
use vltava_protocol::messages::{
    ApiVersion, ApiVersionsResponse, CreateAclsRequest, DecodeLimits, DeleteAclsRequest, DescribeAclsRequest,
    DescribeConfigsRequest, EncodeError, IncrementalAlterConfigsRequest, KafkaDecode, ListOffsetsRequest,
    RequestResponsePair,
};
use vltava_protocol::versions::ApiKey;

use crate::ClientError;
use crate::admin::{ConfigResourceType, EARLIEST_LOCAL, EARLIEST_PENDING_UPLOAD, LATEST_TIERED, MAX_TIMESTAMP};

/// Only brokers with ZooKeeper serve this API.
const LEADER_AND_ISR: i16 = 4;

/// The versions that one broker supports, by API key.
#[derive(Clone)]
pub(crate) struct Versions(BTreeMap<i16, RangeInclusive<i16>>);

/// A value in a request that older versions can encode, but do not understand.
type Requirement = (i16, &'static str);

impl Versions {
    pub(crate) fn new(response: &ApiVersionsResponse) -> Self {
        Self(response.api_keys.iter().map(|api| (api.api_key, api.min_version..=api.max_version)).collect())
    }

    /// Whether the broker has this version or a newer one.
    pub(crate) fn reach(&self, api: ApiKey, version: i16) -> bool {
        self.0.get(&api.code()).is_some_and(|versions| version <= *versions.end())
    }

    pub(crate) fn has_zookeeper(&self) -> bool {
        self.0.contains_key(&LEADER_AND_ISR)
    }

    /// The version in which to send a request that is written for `newest`.
    pub(crate) fn select<R: RequestResponsePair>(&self, newest: i16, request: &R) -> Result<i16, ClientError> {
        if let Some(feature) = self.missing_configs(newest, request)? {
            return Err(unsupported(R::NAME, feature, newest));
        }
        let supported = self.0.get(&R::API_KEY.value());
        if supported.is_some_and(|versions| versions.contains(&newest)) {
            return Ok(newest);
        }
        let Some(api) = ApiKey::from_code(R::API_KEY.value()) else {
            return Err(unsupported(R::NAME, "this request", newest));
        };
        let lacks = |feature| unsupported(api.name(), feature, newest);
        let older = oldest_equivalent(api, newest)..newest;
        let version = supported.map(|versions| *versions.end()).filter(|version| older.contains(version));
        let version = version.ok_or_else(|| lacks(feature(api)))?;
        if let Some((needed, feature)) = requirement(api, newest, request)?
            && version < needed
        {
            return Err(lacks(feature));
        }
        // The encoder refuses to drop a field unless Kafka's schema calls it ignorable.
        if !is_translated(api, newest, version)
            && let Err(EncodeError::FieldNotRepresentable { .. }) = request.encoded_len(ApiVersion::new(version))
        {
            return Err(lacks(feature(api)));
        }
        Ok(version)
    }

    /// New types of config resources came without new versions of their requests, so other APIs must reveal them.
    fn missing_configs<R: RequestResponsePair>(
        &self,
        newest: i16,
        request: &R,
    ) -> Result<Option<&'static str>, ClientError> {
        let types: Vec<i8> = match ApiKey::from_code(R::API_KEY.value()) {
            _ if self.reach(ApiKey::ConsumerGroupHeartbeat, 1) => return Ok(None),
            Some(ApiKey::DescribeConfigs) => {
                reread::<DescribeConfigsRequest>(newest, request)?.resources.iter().map(|it| it.resource_type).collect()
            }
            Some(ApiKey::IncrementalAlterConfigs) => {
                let resources = reread::<IncrementalAlterConfigsRequest>(newest, request)?.resources;
                resources.iter().map(|it| it.resource_type).collect()
            }
            _ => return Ok(None),
        };
        let has = |kind: ConfigResourceType| types.contains(&(kind as i8));
        Ok(if has(ConfigResourceType::Group) {
            Some("group configs, which need Kafka 4.0")
        } else if has(ConfigResourceType::ClientMetrics) && !self.reach(ApiKey::ListConfigResources, 0) {
            Some("client metrics configs, which need Kafka 3.7 with KRaft")
        } else {
            None
        })
    }
}

/// Whether the older version has another form, which only [`crate::Connection`] translates.
pub(crate) const fn is_translated(api: ApiKey, newest: i16, version: i16) -> bool {
    matches!(
        (api, newest, version),
        (ApiKey::OffsetFetch, 8, 7) | (ApiKey::ListGroups, 5, 4) | (ApiKey::DescribeGroups, 6, 5)
    )
}

/// Whether a cluster with ZooKeeper serves this API only on its controller. With KRaft, any broker forwards it.
pub(crate) const fn needs_controller(key: i16) -> bool {
    matches!(
        ApiKey::from_code(key),
        Some(
            ApiKey::CreateTopics
                | ApiKey::DeleteTopics
                | ApiKey::CreatePartitions
                | ApiKey::ElectLeaders
                | ApiKey::AlterPartitionReassignments
                | ApiKey::ListPartitionReassignments
                | ApiKey::AlterUserScramCredentials
                | ApiKey::UpdateFeatures
        )
    )
}

/// The oldest version that may replace `newest`. Versions that name topics by id, or that select the transaction
/// protocol, have no replacement.
const fn oldest_equivalent(api: ApiKey, newest: i16) -> i16 {
    use ApiKey as A;
    match (api, newest) {
        (A::Metadata, _) => 9,
        (A::OffsetCommit, 9) => 8,
        (A::OffsetFetch, 8) => 7,
        (A::ListOffsets, _) | (A::DescribeGroups, 6) => 5,
        (A::ListGroups, 5) => 4,
        (A::ApiVersions, 4) => 3,
        (A::DescribeAcls | A::CreateAcls | A::DeleteAcls, _)
        | (A::DescribeConfigs | A::DescribeLogDirs | A::DescribeDelegationToken, _) => 1,
        (A::DescribeCluster | A::DescribeQuorum | A::UpdateFeatures | A::AlterPartitionReassignments, _)
        | (A::ListTransactions | A::ConsumerGroupDescribe | A::DescribeClientQuotas, _) => 0,
        _ => newest,
    }
}

/// The highest requirement of the request's values.
fn requirement<R: RequestResponsePair>(
    api: ApiKey,
    newest: i16,
    request: &R,
) -> Result<Option<Requirement>, ClientError> {
    Ok(match api {
        ApiKey::ListOffsets => {
            let topics = reread::<ListOffsetsRequest>(newest, request)?.topics;
            topics.iter().flat_map(|topic| &topic.partitions).filter_map(|it| of_timestamp(it.timestamp)).max()
        }
        ApiKey::DescribeAcls => {
            let filter = reread::<DescribeAclsRequest>(newest, request)?;
            of_acl(filter.resource_type_filter, filter.operation)
        }
        ApiKey::CreateAcls => {
            let acls = reread::<CreateAclsRequest>(newest, request)?.creations;
            acls.iter().find_map(|acl| of_acl(acl.resource_type, acl.operation))
        }
        ApiKey::DeleteAcls => {
            let filters = reread::<DeleteAclsRequest>(newest, request)?.filters;
            filters.iter().find_map(|filter| of_acl(filter.resource_type_filter, filter.operation))
        }
        _ => None,
    })
}

/// An older broker would take these for times, and answer with the first offset.
const fn of_timestamp(timestamp: i64) -> Option<Requirement> {
    match timestamp {
        MAX_TIMESTAMP => Some((7, "max-timestamp offsets, which need Kafka 3.0")),
        EARLIEST_LOCAL => Some((8, "earliest-local offsets, which need Kafka 3.5")),
        LATEST_TIERED => Some((9, "latest-tiered offsets, which need Kafka 3.9")),
        EARLIEST_PENDING_UPLOAD => Some((11, "earliest-pending-upload offsets, which need Kafka 4.2")),
        _ => None,
    }
}

fn of_acl(resource_type: i8, operation: i8) -> Option<Requirement> {
    let is_of_tokens = ResourceType::from_code(resource_type) == Some(ResourceType::User)
        || matches!(Operation::from_code(operation), Some(Operation::CreateTokens | Operation::DescribeTokens));
    is_of_tokens.then_some((3, "ACLs on users and their tokens, which need Kafka 3.3"))
}

/// Gives a generic request its concrete type.
fn reread<T: KafkaDecode>(version: i16, request: &impl RequestResponsePair) -> Result<T, ClientError> {
    let version = ApiVersion::new(version);
    Ok(T::decode_from_bytes(request.encode_to_bytes(version)?, version, DecodeLimits::default())?)
}

/// What the user misses when a broker lacks an API, or one of its fields.
const fn feature(api: ApiKey) -> &'static str {
    use ApiKey as A;
    match api {
        A::Metadata => "clients here: use a broker's listener, not a controller's, and Kafka 2.8 or later",
        A::ConsumerGroupHeartbeat | A::ConsumerGroupDescribe => "group.protocol=consumer, which needs Kafka 4.0",
        A::ShareGroupHeartbeat
        | A::ShareGroupDescribe
        | A::ShareFetch
        | A::ShareAcknowledge
        | A::DescribeShareGroupOffsets
        | A::AlterShareGroupOffsets
        | A::DeleteShareGroupOffsets => "queues (share groups), which need Kafka 4.2",
        A::StreamsGroupHeartbeat | A::StreamsGroupDescribe => "streams groups, which need Kafka 4.2",
        A::ListTransactions => "listing transactions, which needs Kafka 3.0, or 3.8 by duration, or 4.1 by pattern",
        A::DescribeTransactions => "describing transactions, which needs Kafka 3.0",
        A::DescribeCluster => "listing controllers, which needs Kafka 3.7, or fenced brokers, which needs 4.0",
        A::DescribeQuorum | A::UnregisterBroker => "a metadata quorum, which needs KRaft instead of ZooKeeper",
        A::AddRaftVoter | A::RemoveRaftVoter => "changing the quorum's voters, which needs Kafka 3.9 with KRaft",
        A::UnregisterController => "unregistering controllers, which needs Kafka 4.4",
        A::UpdateFeatures => "downgrades and dry runs of features, which need Kafka 3.3",
        A::AlterPartitionReassignments => "moves that must keep the replication factor, which need Kafka 4.1",
        A::ListConfigResources => "listing the resources that have configs, which needs Kafka 4.1",
        A::DescribeUserScramCredentials | A::AlterUserScramCredentials => {
            "SCRAM users, which need Kafka 3.5 with KRaft"
        }
        _ => "this request in a version that the client can send",
    }
}

/// [`ClientError`] cannot gain a variant, because its users may match on it exhaustively.
const fn unsupported(api: &'static str, feature: &'static str, version: i16) -> ClientError {
    let version = ApiVersion::new(version);
    ClientError::Encode(EncodeError::FieldNotRepresentable { message: api, field: feature, version })
}
