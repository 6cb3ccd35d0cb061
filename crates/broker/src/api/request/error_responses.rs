//! The response of each API to a request that fails as a whole, like Kafka's `getErrorResponse`. Admission and
//! authorization both use it.
//!
//! An API whose error response needs its handler's helpers implements [`ErrorResponse`] in the handler's file.

use std::cell::Cell;
use std::ops::Range;

use vltava_metadata::controller::ControllerError;
use vltava_protocol::make;
use vltava_protocol::messages::*;
use vltava_types::ErrorCode;

use crate::api::request::refused::error_fields;

const ALL_VERSIONS: Range<i16> = 0..i16::MAX;

pub trait ErrorResponse: RequestResponsePair + Default {
    /// The versions whose response has an error code for the whole request. Admission refuses these without decoding
    /// them, with the error response of an empty request.
    const TOP_LEVEL_VERSIONS: Range<i16> = 0..0;

    fn error_response(self, failure: &Failure) -> Self::Response;

    fn expects_response(&self) -> bool {
        true
    }
}

/// The error of a whole request.
pub struct Failure {
    /// The request's version.
    pub version: i16,
    pub error: ErrorCode,
    message: Option<StrBytes>,
    messages_left: Cell<usize>,
}

impl Failure {
    pub fn new(version: i16, error: ControllerError) -> Self {
        let code = error.code;
        let (_, message) = error_fields::<()>(&Err(error));
        Self { version, error: code, message, messages_left: Cell::new(usize::MAX) }
    }

    /// Entries after the first `count` get only the error code.
    pub fn with_max_messages(self, count: usize) -> Self {
        Self { messages_left: Cell::new(count), ..self }
    }

    /// Whether this version of the response has an error code for the whole request.
    pub fn is_top_level<R: ErrorResponse>(&self) -> bool {
        R::TOP_LEVEL_VERSIONS.contains(&self.version)
    }

    pub const fn code(&self) -> i16 {
        self.error.code()
    }

    fn message(&self) -> Option<StrBytes> {
        self.messages_left.set(self.messages_left.get().checked_sub(1)?);
        self.message.clone()
    }

    fn message_since(&self, version: i16) -> Option<StrBytes> {
        if self.version < version { None } else { self.message() }
    }
}

/// Implements [`ErrorResponse`] for one API.
macro_rules! error_response {
    ($type:ident, $(top_level = $versions:expr,)? |$request:pat_param, $failure:ident| $response:expr) => {
        impl ErrorResponse for $type {
            $(const TOP_LEVEL_VERSIONS: Range<i16> = $versions;)?

            fn error_response(self, $failure: &Failure) -> Self::Response {
                let $request = self;
                $response
            }
        }
    };
}

/// For APIs whose error response has only the given top-level fields.
macro_rules! without_entries {
    ($($type:ident)+, |$failure:ident| $fields:tt) => {
        $(error_response!($type, top_level = ALL_VERSIONS, |_, $failure| make!(Self::Response $fields));)+
    };
}

/// Collects `$result` for each element of `$array`.
macro_rules! each {
    ($entry:pat in $array:expr => $result:expr) => {
        $array.into_iter().map(|$entry| $result).collect()
    };
}

without_entries! {
    AddOffsetsToTxnRequest ApiVersionsRequest CreateDelegationTokenRequest DescribeDelegationTokenRequest
    DescribeQuorumRequest EndTxnRequest ExpireDelegationTokenRequest HeartbeatRequest LeaveGroupRequest
    ListConfigResourcesRequest ListGroupsRequest ListTransactionsRequest OffsetDeleteRequest RenewDelegationTokenRequest
    SaslHandshakeRequest SyncGroupRequest,
    |failure| { error_code: failure.code() }
}

without_entries! {
    AddRaftVoterRequest AlterShareGroupOffsetsRequest ConsumerGroupHeartbeatRequest DeleteShareGroupOffsetsRequest
    DescribeAclsRequest DescribeClientQuotasRequest DescribeClusterRequest RemoveRaftVoterRequest
    SaslAuthenticateRequest ShareAcknowledgeRequest ShareFetchRequest ShareGroupHeartbeatRequest
    StreamsGroupHeartbeatRequest UnregisterBrokerRequest UnregisterControllerRequest UpdateFeaturesRequest,
    |failure| { error_code: failure.code(), error_message: failure.message() }
}

without_entries! { InitProducerIdRequest, |failure| { error_code: failure.code(), producer_epoch: -1 } }

without_entries! {
    JoinGroupRequest,
    |failure| { error_code: failure.code(), protocol_name: (failure.version < 7).then(StrBytes::default) }
}

error_response!(AddPartitionsToTxnRequest, top_level = 4..i16::MAX, |request, failure| {
    use add_partitions_to_txn_response::{AddPartitionsToTxnPartitionResult, AddPartitionsToTxnTopicResult};
    if failure.is_top_level::<Self>() {
        return make!(AddPartitionsToTxnResponse { error_code: failure.code() });
    }
    let topics = each!(topic in request.v3_and_below_topics => make!(AddPartitionsToTxnTopicResult {
        name: topic.name,
        results_by_partition: each!(partition_index in topic.partitions => {
            make!(AddPartitionsToTxnPartitionResult { partition_index, partition_error_code: failure.code() })
        }),
    }));
    make!(AddPartitionsToTxnResponse { results_by_topic_v3_and_below: topics })
});

error_response!(AlterClientQuotasRequest, |request, failure| {
    use alter_client_quotas_response::{EntityData, EntryData};
    let entries = each!(entry in request.entries => make!(EntryData {
        error_code: failure.code(),
        error_message: failure.message(),
        entity: each!(part in entry.entity => {
            make!(EntityData { entity_type: part.entity_type, entity_name: part.entity_name })
        }),
    }));
    make!(AlterClientQuotasResponse { entries })
});

error_response!(AlterConfigsRequest, |request, failure| {
    let responses = each!(resource in request.resources => make!(alter_configs_response::AlterConfigsResourceResponse {
        error_code: failure.code(),
        error_message: failure.message(),
        resource_type: resource.resource_type,
        resource_name: resource.resource_name,
    }));
    make!(AlterConfigsResponse { responses })
});

error_response!(AlterPartitionReassignmentsRequest, top_level = ALL_VERSIONS, |request, failure| {
    use alter_partition_reassignments_response::{ReassignablePartitionResponse, ReassignableTopicResponse};
    let responses = each!(topic in request.topics => make!(ReassignableTopicResponse {
        name: topic.name,
        partitions: each!(partition in topic.partitions => make!(ReassignablePartitionResponse {
            partition_index: partition.partition_index,
            error_code: failure.code(),
            error_message: failure.message(),
        })),
    }));
    make!(Self::Response { error_code: failure.code(), error_message: failure.message(), responses })
});

error_response!(AlterReplicaLogDirsRequest, |request, failure| {
    use alter_replica_log_dirs_response::{AlterReplicaLogDirPartitionResult, AlterReplicaLogDirTopicResult};
    let topics = request.dirs.into_iter().flat_map(|dir| dir.topics);
    let results = each!(topic in topics => make!(AlterReplicaLogDirTopicResult {
        topic_name: topic.name,
        partitions: each!(partition_index in topic.partitions => {
            make!(AlterReplicaLogDirPartitionResult { partition_index, error_code: failure.code() })
        }),
    }));
    make!(AlterReplicaLogDirsResponse { results })
});

error_response!(AlterUserScramCredentialsRequest, |request, failure| {
    use alter_user_scram_credentials_response::AlterUserScramCredentialsResult;
    let deleted = request.deletions.into_iter().map(|deletion| deletion.name);
    let users = deleted.chain(request.upsertions.into_iter().map(|upsertion| upsertion.name));
    let results = each!(user in users => {
        make!(AlterUserScramCredentialsResult { user, error_code: failure.code(), error_message: failure.message() })
    });
    make!(AlterUserScramCredentialsResponse { results })
});

error_response!(ConsumerGroupDescribeRequest, |request, failure| {
    use consumer_group_describe_response::DescribedGroup;
    let groups = each!(group_id in request.group_ids => {
        make!(DescribedGroup { group_id, error_code: failure.code(), error_message: failure.message() })
    });
    make!(ConsumerGroupDescribeResponse { groups })
});

error_response!(CreateAclsRequest, |request, failure| {
    let results = each!(_ in request.creations => {
        make!(create_acls_response::AclCreationResult { error_code: failure.code(), error_message: failure.message() })
    });
    make!(CreateAclsResponse { results })
});

error_response!(CreatePartitionsRequest, |request, failure| {
    use create_partitions_response::CreatePartitionsTopicResult as TopicResult;
    let results = each!(topic in request.topics => {
        make!(TopicResult { name: topic.name, error_code: failure.code(), error_message: failure.message() })
    });
    make!(CreatePartitionsResponse { results })
});

error_response!(CreateTopicsRequest, |request, failure| {
    use create_topics_response::CreatableTopicResult;
    let topics = each!(topic in request.topics => {
        make!(CreatableTopicResult { name: topic.name, error_code: failure.code(), error_message: failure.message() })
    });
    make!(CreateTopicsResponse { topics })
});

error_response!(DeleteAclsRequest, |request, failure| {
    use delete_acls_response::DeleteAclsFilterResult;
    let filter_results = each!(_ in request.filters => {
        make!(DeleteAclsFilterResult { error_code: failure.code(), error_message: failure.message() })
    });
    make!(DeleteAclsResponse { filter_results })
});

error_response!(DeleteGroupsRequest, |request, failure| {
    let results = each!(group_id in request.groups_names => {
        make!(delete_groups_response::DeletableGroupResult { group_id, error_code: failure.code() })
    });
    make!(DeleteGroupsResponse { results })
});

error_response!(DeleteRecordsRequest, |request, failure| {
    use delete_records_response::{DeleteRecordsPartitionResult, DeleteRecordsTopicResult};
    let topics = each!(topic in request.topics => make!(DeleteRecordsTopicResult {
        name: topic.name,
        partitions: each!(partition in topic.partitions => make!(DeleteRecordsPartitionResult {
            partition_index: partition.partition_index,
            low_watermark: -1,
            error_code: failure.code(),
        })),
    }));
    make!(DeleteRecordsResponse { topics })
});

error_response!(DeleteTopicsRequest, |request, failure| {
    let named = request.topic_names.into_iter().map(|name| (Some(name), Uuid::ZERO));
    let topics = named.chain(request.topics.into_iter().map(|topic| (topic.name, topic.topic_id)));
    let responses = each!((name, topic_id) in topics => make!(delete_topics_response::DeletableTopicResult {
        name,
        topic_id,
        error_code: failure.code(),
        error_message: failure.message_since(5),
    }));
    make!(DeleteTopicsResponse { responses })
});

error_response!(DescribeConfigsRequest, |request, failure| {
    let results = each!(resource in request.resources => make!(describe_configs_response::DescribeConfigsResult {
        error_code: failure.code(),
        error_message: failure.message(),
        resource_type: resource.resource_type,
        resource_name: resource.resource_name,
    }));
    make!(DescribeConfigsResponse { results })
});

error_response!(DescribeGroupsRequest, |request, failure| {
    use describe_groups_response::DescribedGroup;
    let groups = each!(group_id in request.groups => {
        make!(DescribedGroup { group_id, error_code: failure.code(), error_message: failure.message_since(6) })
    });
    make!(DescribeGroupsResponse { groups })
});

// Before version 3, an empty list stands for an authorization failure.
error_response!(DescribeLogDirsRequest, top_level = 3..i16::MAX, |_, failure| {
    let error_code = if failure.is_top_level::<Self>() { failure.code() } else { 0 };
    make!(DescribeLogDirsResponse { error_code })
});

error_response!(DescribeProducersRequest, |request, failure| {
    use describe_producers_response::{PartitionResponse, TopicResponse};
    let topics = each!(topic in request.topics => make!(TopicResponse {
        name: topic.name,
        partitions: each!(partition_index in topic.partition_indexes => {
            make!(PartitionResponse { partition_index, error_code: failure.code(), error_message: failure.message() })
        }),
    }));
    make!(DescribeProducersResponse { topics })
});

error_response!(DescribeShareGroupOffsetsRequest, |request, failure| {
    use describe_share_group_offsets_response::DescribeShareGroupOffsetsResponseGroup as Group;
    let groups = each!(group in request.groups => {
        make!(Group { group_id: group.group_id, error_code: failure.code(), error_message: failure.message() })
    });
    make!(DescribeShareGroupOffsetsResponse { groups })
});

error_response!(DescribeTopicPartitionsRequest, |request, failure| {
    use describe_topic_partitions_response::DescribeTopicPartitionsResponseTopic;
    let topics = each!(topic in request.topics => {
        make!(DescribeTopicPartitionsResponseTopic { name: Some(topic.name), error_code: failure.code() })
    });
    make!(DescribeTopicPartitionsResponse { topics })
});

error_response!(DescribeTransactionsRequest, |request, failure| {
    let transaction_states = each!(transactional_id in request.transactional_ids => {
        make!(describe_transactions_response::TransactionState { transactional_id, error_code: failure.code() })
    });
    make!(DescribeTransactionsResponse { transaction_states })
});

error_response!(DescribeUserScramCredentialsRequest, top_level = ALL_VERSIONS, |request, failure| {
    use describe_user_scram_credentials_response::DescribeUserScramCredentialsResult;
    let results = each!(_ in request.users.unwrap_or_default() => {
        make!(DescribeUserScramCredentialsResult { error_code: failure.code(), error_message: failure.message() })
    });
    make!(Self::Response { error_code: failure.code(), error_message: failure.message(), results })
});

error_response!(ElectLeadersRequest, top_level = 1..i16::MAX, |request, failure| {
    use elect_leaders_response::{PartitionResult, ReplicaElectionResult};
    let topics = request.topic_partitions.unwrap_or_default();
    let replica_election_results = each!(topic in topics => make!(ReplicaElectionResult {
        topic: topic.topic,
        partition_result: each!(partition_id in topic.partitions => {
            make!(PartitionResult { partition_id, error_code: failure.code(), error_message: failure.message() })
        }),
    }));
    let error_code = if failure.is_top_level::<Self>() { failure.code() } else { 0 };
    make!(ElectLeadersResponse { error_code, replica_election_results })
});

error_response!(FindCoordinatorRequest, top_level = 0..4, |request, failure| {
    if failure.is_top_level::<Self>() {
        return make!(FindCoordinatorResponse { error_code: failure.code(), node_id: -1, port: -1 });
    }
    let coordinators = each!(key in request.coordinator_keys => make!(find_coordinator_response::Coordinator {
        key,
        node_id: -1,
        port: -1,
        error_code: failure.code(),
        error_message: failure.message(),
    }));
    make!(FindCoordinatorResponse { coordinators })
});

error_response!(IncrementalAlterConfigsRequest, |request, failure| {
    use incremental_alter_configs_response::AlterConfigsResourceResponse;
    let responses = each!(resource in request.resources => make!(AlterConfigsResourceResponse {
        error_code: failure.code(),
        error_message: failure.message(),
        resource_type: resource.resource_type,
        resource_name: resource.resource_name,
    }));
    make!(IncrementalAlterConfigsResponse { responses })
});

error_response!(ListOffsetsRequest, |request, failure| {
    use list_offsets_response::{ListOffsetsPartitionResponse, ListOffsetsTopicResponse};
    let topics = each!(topic in request.topics => make!(ListOffsetsTopicResponse {
        name: topic.name,
        partitions: each!(asked in topic.partitions => {
            make!(ListOffsetsPartitionResponse { partition_index: asked.partition_index, error_code: failure.code() })
        }),
    }));
    make!(ListOffsetsResponse { topics })
});

error_response!(ListPartitionReassignmentsRequest, top_level = ALL_VERSIONS, |request, failure| {
    use list_partition_reassignments_response::{OngoingPartitionReassignment, OngoingTopicReassignment};
    let topics = each!(topic in request.topics.unwrap_or_default() => make!(OngoingTopicReassignment {
        name: topic.name,
        partitions: each!(partition_index in topic.partition_indexes => {
            make!(OngoingPartitionReassignment { partition_index })
        }),
    }));
    make!(Self::Response { error_code: failure.code(), error_message: failure.message(), topics })
});

// Clients ignore the top-level code of version 13 unless it asks them to bootstrap again.
error_response!(MetadataRequest, |request, failure| {
    let topics = each!(topic in request.topics.unwrap_or_default() => make!(metadata_response::MetadataResponseTopic {
        name: Some(topic.name.unwrap_or_default()),
        topic_id: topic.topic_id,
        error_code: failure.code(),
    }));
    make!(MetadataResponse { topics })
});

error_response!(OffsetForLeaderEpochRequest, |request, failure| {
    use offset_for_leader_epoch_response::{EpochEndOffset, OffsetForLeaderTopicResult};
    let topics = each!(topic in request.topics => make!(OffsetForLeaderTopicResult {
        topic: topic.topic,
        partitions: each!(asked in topic.partitions => {
            make!(EpochEndOffset { partition: asked.partition, error_code: failure.code() })
        }),
    }));
    make!(OffsetForLeaderEpochResponse { topics })
});

impl ErrorResponse for ProduceRequest {
    fn error_response(self, failure: &Failure) -> ProduceResponse {
        use produce_response::{PartitionProduceResponse, TopicProduceResponse};
        let responses = each!(topic in self.topic_data => make!(TopicProduceResponse {
            name: topic.name,
            topic_id: topic.topic_id,
            partition_responses: each!(partition in topic.partition_data => make!(PartitionProduceResponse {
                index: partition.index,
                base_offset: -1,
                error_code: failure.code(),
                error_message: failure.message_since(8),
            })),
        }));
        make!(ProduceResponse { responses })
    }

    fn expects_response(&self) -> bool {
        self.acks != 0
    }
}

error_response!(ShareGroupDescribeRequest, |request, failure| {
    use share_group_describe_response::DescribedGroup;
    let groups = each!(group_id in request.group_ids => {
        make!(DescribedGroup { group_id, error_code: failure.code(), error_message: failure.message() })
    });
    make!(ShareGroupDescribeResponse { groups })
});

error_response!(StreamsGroupDescribeRequest, |request, failure| {
    use streams_group_describe_response::DescribedGroup;
    let groups = each!(group_id in request.group_ids => {
        make!(DescribedGroup { group_id, error_code: failure.code(), error_message: failure.message() })
    });
    make!(StreamsGroupDescribeResponse { groups })
});
