//! The response of each API to a request that fails as a whole, like Kafka's `getErrorResponse`.

use std::cell::Cell;

use vltava_protocol::frame::{Header, MeasuredBody};
use vltava_protocol::make;
use vltava_protocol::messages::*;
use vltava_protocol::versions::ApiKey;
use vltava_types::ErrorCode;

use crate::api::request::throttle_time::ThrottleTime;
use crate::api::{
    Answer, Refusal, alter_replica_log_dirs, fetch, offset_commit, offset_fetch, respond, txn_offset_commit,
    write_txn_markers,
};

/// Further entries get only the error code, so that the response stays about as large as the request.
const MAX_MESSAGES: usize = 1000;

/// Collects `$result` for each element of `$array`.
macro_rules! each {
    ($entry:pat in $array:expr => $result:expr) => {
        $array.into_iter().map(|$entry| $result).collect()
    };
}

pub(super) struct ErrorResponse<'a> {
    header: &'a Header,
    error: ErrorCode,
    message: StrBytes,
    messages_given: Cell<usize>,
    throttle_time_ms: i32,
}

impl<'a> ErrorResponse<'a> {
    pub fn new(header: &'a Header, error: ErrorCode, message: String, throttle_time_ms: i32) -> Self {
        Self { header, error, message: message.into(), messages_given: Cell::new(0), throttle_time_ms }
    }

    /// The response with one error code, in the versions that have one. The request need not be decoded.
    pub fn for_whole_request(&self) -> Option<Result<Answer, Refusal>> {
        use ApiKey::*;
        let (version, error_code) = (self.header.version, self.error.code());
        macro_rules! with_code {
            ($response:ident $(, $field:ident: $value:expr)*) => {
                self.respond(make!($response { error_code $(, $field: $value)* }))
            };
        }
        macro_rules! with_message {
            ($response:ident) => {
                with_code!($response, error_message: self.message())
            };
        }
        Some(match (self.header.api, version) {
            (AddOffsetsToTxn, _) => with_code!(AddOffsetsToTxnResponse),
            (AddPartitionsToTxn, 4..) => with_code!(AddPartitionsToTxnResponse),
            (AddRaftVoter, _) => with_message!(AddRaftVoterResponse),
            (AlterPartitionReassignments, _) => with_message!(AlterPartitionReassignmentsResponse),
            (AlterShareGroupOffsets, _) => with_message!(AlterShareGroupOffsetsResponse),
            (ApiVersions, _) => with_code!(ApiVersionsResponse),
            (ConsumerGroupHeartbeat, _) => with_message!(ConsumerGroupHeartbeatResponse),
            (CreateDelegationToken, _) => with_code!(CreateDelegationTokenResponse),
            (DeleteShareGroupOffsets, _) => with_message!(DeleteShareGroupOffsetsResponse),
            (DescribeAcls, _) => with_message!(DescribeAclsResponse),
            (DescribeClientQuotas, _) => with_message!(DescribeClientQuotasResponse),
            (DescribeCluster, _) => with_message!(DescribeClusterResponse),
            (DescribeDelegationToken, _) => with_code!(DescribeDelegationTokenResponse),
            (DescribeLogDirs, 3..) => with_code!(DescribeLogDirsResponse),
            (DescribeQuorum, _) => with_code!(DescribeQuorumResponse),
            (DescribeUserScramCredentials, _) => with_message!(DescribeUserScramCredentialsResponse),
            (ElectLeaders, 1..) => with_code!(ElectLeadersResponse),
            (EndTxn, _) => with_code!(EndTxnResponse),
            (ExpireDelegationToken, _) => with_code!(ExpireDelegationTokenResponse),
            (Fetch, 7..) => with_code!(FetchResponse),
            (FindCoordinator, ..4) => with_code!(FindCoordinatorResponse, node_id: -1, port: -1),
            (Heartbeat, _) => with_code!(HeartbeatResponse),
            (InitProducerId, _) => with_code!(InitProducerIdResponse, producer_epoch: -1),
            (JoinGroup, _) => with_code!(JoinGroupResponse, protocol_name: (version < 7).then(StrBytes::default)),
            (LeaveGroup, _) => with_code!(LeaveGroupResponse),
            (ListConfigResources, _) => with_code!(ListConfigResourcesResponse),
            (ListGroups, _) => with_code!(ListGroupsResponse),
            (ListPartitionReassignments, _) => with_message!(ListPartitionReassignmentsResponse),
            (ListTransactions, _) => with_code!(ListTransactionsResponse),
            (OffsetDelete, _) => with_code!(OffsetDeleteResponse),
            (OffsetFetch, 2..8) => with_code!(OffsetFetchResponse),
            (RemoveRaftVoter, _) => with_message!(RemoveRaftVoterResponse),
            (RenewDelegationToken, _) => with_code!(RenewDelegationTokenResponse),
            (SaslAuthenticate, _) => with_message!(SaslAuthenticateResponse),
            (SaslHandshake, _) => with_code!(SaslHandshakeResponse),
            (ShareAcknowledge, _) => with_message!(ShareAcknowledgeResponse),
            (ShareFetch, _) => with_message!(ShareFetchResponse),
            (ShareGroupHeartbeat, _) => with_message!(ShareGroupHeartbeatResponse),
            (StreamsGroupHeartbeat, _) => with_message!(StreamsGroupHeartbeatResponse),
            (SyncGroup, _) => with_code!(SyncGroupResponse),
            (UnregisterBroker, _) => with_message!(UnregisterBrokerResponse),
            (UnregisterController, _) => with_message!(UnregisterControllerResponse),
            (UpdateFeatures, _) => with_message!(UpdateFeaturesResponse),
            _ => return None,
        })
    }

    /// The response with the error in each entry, where [`Self::for_whole_request`] has none. `None` if the client expects no
    /// response or the version has no error code.
    pub fn for_each_entry(&self, body: &MeasuredBody) -> Result<Option<Answer>, Refusal> {
        use ApiKey::*;
        let (version, error) = (self.header.version, self.error);
        let answer = match self.header.api {
            AddPartitionsToTxn => self.respond(self.add_partitions_to_txn(body.decode()?)),
            AlterClientQuotas => self.respond(self.alter_client_quotas(body.decode()?)),
            AlterConfigs => self.respond(self.alter_configs(body.decode()?)),
            AlterReplicaLogDirs => self.respond(alter_replica_log_dirs::deny(version, body.decode()?, error)),
            AlterUserScramCredentials => self.respond(self.alter_user_scram_credentials(body.decode()?)),
            ConsumerGroupDescribe => self.respond(self.consumer_group_describe(body.decode()?)),
            CreateAcls => self.respond(self.create_acls(body.decode()?)),
            CreatePartitions => self.respond(self.create_partitions(body.decode()?)),
            CreateTopics => self.respond(self.create_topics(body.decode()?)),
            DeleteAcls => self.respond(self.delete_acls(body.decode()?)),
            DeleteGroups => self.respond(self.delete_groups(body.decode()?)),
            DeleteRecords => self.respond(self.delete_records(body.decode()?)),
            DeleteTopics => self.respond(self.delete_topics(body.decode()?)),
            DescribeConfigs => self.respond(self.describe_configs(body.decode()?)),
            DescribeGroups => self.respond(self.describe_groups(body.decode()?)),
            DescribeProducers => self.respond(self.describe_producers(body.decode()?)),
            DescribeShareGroupOffsets => self.respond(self.describe_share_group_offsets(body.decode()?)),
            DescribeTopicPartitions => self.respond(self.describe_topic_partitions(body.decode()?)),
            DescribeTransactions => self.respond(self.describe_transactions(body.decode()?)),
            ElectLeaders => self.respond(self.elect_leaders(body.decode()?)),
            Fetch => self.respond(fetch::refuse_partitions(body.decode()?, error)),
            FindCoordinator => self.respond(self.find_coordinator(body.decode()?)),
            IncrementalAlterConfigs => self.respond(self.incremental_alter_configs(body.decode()?)),
            ListOffsets => self.respond(self.list_offsets(body.decode()?)),
            Metadata => self.respond(self.metadata(body.decode()?)),
            OffsetCommit => self.respond(offset_commit::deny(&body.decode()?, error)),
            OffsetFetch => self.respond(offset_fetch::deny(version, body.decode()?, error)),
            OffsetForLeaderEpoch => self.respond(self.offset_for_leader_epoch(body.decode()?)),
            Produce => match body.decode()? {
                ProduceRequest { acks: 0, .. } => return Ok(None),
                request => self.respond(self.produce(request)),
            },
            ShareGroupDescribe => self.respond(self.share_group_describe(body.decode()?)),
            StreamsGroupDescribe => self.respond(self.streams_group_describe(body.decode()?)),
            TxnOffsetCommit => self.respond(txn_offset_commit::deny(&body.decode()?, error)),
            WriteTxnMarkers => self.respond(write_txn_markers::deny(version, body.decode()?, error)),
            _ => return Ok(None),
        };
        answer.map(Some)
    }

    fn respond<R: KafkaResponse + ThrottleTime + 'static>(&self, mut response: R) -> Result<Answer, Refusal> {
        response.set_throttle_time(self.throttle_time_ms);
        respond(self.header, &response)
    }

    fn message(&self) -> Option<StrBytes> {
        let given = self.messages_given.replace(self.messages_given.get() + 1);
        (given < MAX_MESSAGES).then(|| self.message.clone())
    }

    fn message_since(&self, version: i16) -> Option<StrBytes> {
        self.message().filter(|_| self.header.version >= version)
    }

    const fn code(&self) -> i16 {
        self.error.code()
    }

    fn add_partitions_to_txn(&self, request: AddPartitionsToTxnRequest) -> AddPartitionsToTxnResponse {
        use add_partitions_to_txn_response::{AddPartitionsToTxnPartitionResult, AddPartitionsToTxnTopicResult};
        let topics = each!(topic in request.v3_and_below_topics => make!(AddPartitionsToTxnTopicResult {
            name: topic.name,
            results_by_partition: each!(partition_index in topic.partitions => {
                make!(AddPartitionsToTxnPartitionResult { partition_index, partition_error_code: self.code() })
            }),
        }));
        make!(AddPartitionsToTxnResponse { results_by_topic_v3_and_below: topics })
    }

    fn alter_client_quotas(&self, request: AlterClientQuotasRequest) -> AlterClientQuotasResponse {
        use alter_client_quotas_response::{EntityData, EntryData};
        let entries = each!(entry in request.entries => make!(EntryData {
            error_code: self.code(),
            error_message: self.message(),
            entity: each!(part in entry.entity => {
                make!(EntityData { entity_type: part.entity_type, entity_name: part.entity_name })
            }),
        }));
        make!(AlterClientQuotasResponse { entries })
    }

    fn alter_configs(&self, request: AlterConfigsRequest) -> AlterConfigsResponse {
        let responses = each!(resource in request.resources => make!(alter_configs_response::AlterConfigsResourceResponse {
            error_code: self.code(),
            error_message: self.message(),
            resource_type: resource.resource_type,
            resource_name: resource.resource_name,
        }));
        make!(AlterConfigsResponse { responses })
    }

    fn alter_user_scram_credentials(
        &self,
        request: AlterUserScramCredentialsRequest,
    ) -> AlterUserScramCredentialsResponse {
        use alter_user_scram_credentials_response::AlterUserScramCredentialsResult;
        let deleted = request.deletions.into_iter().map(|deletion| deletion.name);
        let users = deleted.chain(request.upsertions.into_iter().map(|upsertion| upsertion.name));
        let results = each!(user in users => {
            make!(AlterUserScramCredentialsResult { user, error_code: self.code(), error_message: self.message() })
        });
        make!(AlterUserScramCredentialsResponse { results })
    }

    fn consumer_group_describe(&self, request: ConsumerGroupDescribeRequest) -> ConsumerGroupDescribeResponse {
        use consumer_group_describe_response::DescribedGroup;
        let groups = each!(group_id in request.group_ids => {
            make!(DescribedGroup { group_id, error_code: self.code(), error_message: self.message() })
        });
        make!(ConsumerGroupDescribeResponse { groups })
    }

    fn create_acls(&self, request: CreateAclsRequest) -> CreateAclsResponse {
        let results = each!(_ in request.creations => {
            make!(create_acls_response::AclCreationResult { error_code: self.code(), error_message: self.message() })
        });
        make!(CreateAclsResponse { results })
    }

    fn create_partitions(&self, request: CreatePartitionsRequest) -> CreatePartitionsResponse {
        use create_partitions_response::CreatePartitionsTopicResult;
        let results = each!(topic in request.topics => {
            make!(CreatePartitionsTopicResult { name: topic.name, error_code: self.code(), error_message: self.message() })
        });
        make!(CreatePartitionsResponse { results })
    }

    fn create_topics(&self, request: CreateTopicsRequest) -> CreateTopicsResponse {
        use create_topics_response::CreatableTopicResult;
        let topics = each!(topic in request.topics => {
            make!(CreatableTopicResult { name: topic.name, error_code: self.code(), error_message: self.message() })
        });
        make!(CreateTopicsResponse { topics })
    }

    fn delete_acls(&self, request: DeleteAclsRequest) -> DeleteAclsResponse {
        let filter_results = each!(_ in request.filters => {
            make!(delete_acls_response::DeleteAclsFilterResult { error_code: self.code(), error_message: self.message() })
        });
        make!(DeleteAclsResponse { filter_results })
    }

    fn delete_groups(&self, request: DeleteGroupsRequest) -> DeleteGroupsResponse {
        let results = each!(group_id in request.groups_names => {
            make!(delete_groups_response::DeletableGroupResult { group_id, error_code: self.code() })
        });
        make!(DeleteGroupsResponse { results })
    }

    fn delete_records(&self, request: DeleteRecordsRequest) -> DeleteRecordsResponse {
        use delete_records_response::{DeleteRecordsPartitionResult, DeleteRecordsTopicResult};
        let topics = each!(topic in request.topics => make!(DeleteRecordsTopicResult {
            name: topic.name,
            partitions: each!(partition in topic.partitions => make!(DeleteRecordsPartitionResult {
                partition_index: partition.partition_index,
                low_watermark: -1,
                error_code: self.code(),
            })),
        }));
        make!(DeleteRecordsResponse { topics })
    }

    fn delete_topics(&self, request: DeleteTopicsRequest) -> DeleteTopicsResponse {
        let named = request.topic_names.into_iter().map(|name| (Some(name), Uuid::ZERO));
        let topics = named.chain(request.topics.into_iter().map(|topic| (topic.name, topic.topic_id)));
        let responses = each!((name, topic_id) in topics => make!(delete_topics_response::DeletableTopicResult {
            name,
            topic_id,
            error_code: self.code(),
            error_message: self.message_since(5),
        }));
        make!(DeleteTopicsResponse { responses })
    }

    fn describe_configs(&self, request: DescribeConfigsRequest) -> DescribeConfigsResponse {
        let results = each!(resource in request.resources => make!(describe_configs_response::DescribeConfigsResult {
            error_code: self.code(),
            error_message: self.message(),
            resource_type: resource.resource_type,
            resource_name: resource.resource_name,
        }));
        make!(DescribeConfigsResponse { results })
    }

    fn describe_groups(&self, request: DescribeGroupsRequest) -> DescribeGroupsResponse {
        use describe_groups_response::DescribedGroup;
        let groups = each!(group_id in request.groups => {
            make!(DescribedGroup { group_id, error_code: self.code(), error_message: self.message_since(6) })
        });
        make!(DescribeGroupsResponse { groups })
    }

    fn describe_producers(&self, request: DescribeProducersRequest) -> DescribeProducersResponse {
        use describe_producers_response::{PartitionResponse, TopicResponse};
        let topics = each!(topic in request.topics => make!(TopicResponse {
            name: topic.name,
            partitions: each!(partition_index in topic.partition_indexes => {
                make!(PartitionResponse { partition_index, error_code: self.code(), error_message: self.message() })
            }),
        }));
        make!(DescribeProducersResponse { topics })
    }

    fn describe_share_group_offsets(
        &self,
        request: DescribeShareGroupOffsetsRequest,
    ) -> DescribeShareGroupOffsetsResponse {
        use describe_share_group_offsets_response::DescribeShareGroupOffsetsResponseGroup as Group;
        let groups = each!(group in request.groups => {
            make!(Group { group_id: group.group_id, error_code: self.code(), error_message: self.message() })
        });
        make!(DescribeShareGroupOffsetsResponse { groups })
    }

    fn describe_topic_partitions(&self, request: DescribeTopicPartitionsRequest) -> DescribeTopicPartitionsResponse {
        use describe_topic_partitions_response::DescribeTopicPartitionsResponseTopic;
        let topics = each!(topic in request.topics => {
            make!(DescribeTopicPartitionsResponseTopic { name: Some(topic.name), error_code: self.code() })
        });
        make!(DescribeTopicPartitionsResponse { topics })
    }

    fn describe_transactions(&self, request: DescribeTransactionsRequest) -> DescribeTransactionsResponse {
        let transaction_states = each!(transactional_id in request.transactional_ids => {
            make!(describe_transactions_response::TransactionState { transactional_id, error_code: self.code() })
        });
        make!(DescribeTransactionsResponse { transaction_states })
    }

    fn elect_leaders(&self, request: ElectLeadersRequest) -> ElectLeadersResponse {
        use elect_leaders_response::{PartitionResult, ReplicaElectionResult};
        let topics = request.topic_partitions.unwrap_or_default();
        let replica_election_results = each!(topic in topics => make!(ReplicaElectionResult {
            topic: topic.topic,
            partition_result: each!(partition_id in topic.partitions => {
                make!(PartitionResult { partition_id, error_code: self.code(), error_message: self.message() })
            }),
        }));
        make!(ElectLeadersResponse { replica_election_results })
    }

    fn find_coordinator(&self, request: FindCoordinatorRequest) -> FindCoordinatorResponse {
        let coordinators = each!(key in request.coordinator_keys => make!(find_coordinator_response::Coordinator {
            key,
            node_id: -1,
            port: -1,
            error_code: self.code(),
            error_message: self.message(),
        }));
        make!(FindCoordinatorResponse { coordinators })
    }

    fn incremental_alter_configs(&self, request: IncrementalAlterConfigsRequest) -> IncrementalAlterConfigsResponse {
        use incremental_alter_configs_response::AlterConfigsResourceResponse;
        let responses = each!(resource in request.resources => make!(AlterConfigsResourceResponse {
            error_code: self.code(),
            error_message: self.message(),
            resource_type: resource.resource_type,
            resource_name: resource.resource_name,
        }));
        make!(IncrementalAlterConfigsResponse { responses })
    }

    fn list_offsets(&self, request: ListOffsetsRequest) -> ListOffsetsResponse {
        use list_offsets_response::{ListOffsetsPartitionResponse, ListOffsetsTopicResponse};
        let topics = each!(topic in request.topics => make!(ListOffsetsTopicResponse {
            name: topic.name,
            partitions: each!(partition in topic.partitions => {
                make!(ListOffsetsPartitionResponse { partition_index: partition.partition_index, error_code: self.code() })
            }),
        }));
        make!(ListOffsetsResponse { topics })
    }

    /// Clients ignore the top-level code of version 13 unless it asks them to bootstrap again.
    fn metadata(&self, request: MetadataRequest) -> MetadataResponse {
        let topics = each!(topic in request.topics.unwrap_or_default() => make!(metadata_response::MetadataResponseTopic {
            name: Some(topic.name.unwrap_or_default()),
            topic_id: topic.topic_id,
            error_code: self.code(),
        }));
        make!(MetadataResponse { topics })
    }

    fn offset_for_leader_epoch(&self, request: OffsetForLeaderEpochRequest) -> OffsetForLeaderEpochResponse {
        use offset_for_leader_epoch_response::{EpochEndOffset, OffsetForLeaderTopicResult};
        let topics = each!(topic in request.topics => make!(OffsetForLeaderTopicResult {
            topic: topic.topic,
            partitions: each!(asked in topic.partitions => {
                make!(EpochEndOffset { partition: asked.partition, error_code: self.code() })
            }),
        }));
        make!(OffsetForLeaderEpochResponse { topics })
    }

    fn produce(&self, request: ProduceRequest) -> ProduceResponse {
        use produce_response::{PartitionProduceResponse, TopicProduceResponse};
        let responses = each!(topic in request.topic_data => make!(TopicProduceResponse {
            name: topic.name,
            topic_id: topic.topic_id,
            partition_responses: each!(partition in topic.partition_data => make!(PartitionProduceResponse {
                index: partition.index,
                base_offset: -1,
                error_code: self.code(),
                error_message: self.message_since(8),
            })),
        }));
        make!(ProduceResponse { responses })
    }

    fn share_group_describe(&self, request: ShareGroupDescribeRequest) -> ShareGroupDescribeResponse {
        use share_group_describe_response::DescribedGroup;
        let groups = each!(group_id in request.group_ids => {
            make!(DescribedGroup { group_id, error_code: self.code(), error_message: self.message() })
        });
        make!(ShareGroupDescribeResponse { groups })
    }

    fn streams_group_describe(&self, request: StreamsGroupDescribeRequest) -> StreamsGroupDescribeResponse {
        use streams_group_describe_response::DescribedGroup;
        let groups = each!(group_id in request.group_ids => {
            make!(DescribedGroup { group_id, error_code: self.code(), error_message: self.message() })
        });
        make!(StreamsGroupDescribeResponse { groups })
    }
}
