//! Which responses report a quota's delay. Produce and Fetch set it themselves when they are served.

use vltava_protocol::messages::*;

pub trait ThrottleTime {
    /// Encoding omits the field in versions that lack it.
    fn set_throttle_time(&mut self, _ms: i32) {}
}

impl ThrottleTime for DescribeQuorumResponse {}
impl ThrottleTime for SaslAuthenticateResponse {}
impl ThrottleTime for SaslHandshakeResponse {}
impl ThrottleTime for WriteTxnMarkersResponse {}

macro_rules! with_throttle_time {
    ($($response:ident)*) => {
        $(impl ThrottleTime for $response {
            fn set_throttle_time(&mut self, ms: i32) {
                self.throttle_time_ms = ms;
            }
        })*

        #[test]
        fn every_version_of_a_throttled_response_encodes() {
            use vltava_protocol::{frame, versions::ApiKey};
            $(let api = ApiKey::from_code($response::API_KEY.value()).expect("a served API");
            let mut response = $response::default();
            for version in api.accepted_versions() {
                response.set_throttle_time(0);
                let is_encodable = frame::encode_response(api, version, 0, &response).is_ok();
                response.set_throttle_time(1);
                assert_eq!(frame::encode_response(api, version, 0, &response).is_ok(), is_encodable, "{api:?} {version}");
            })*
        }
    };
}

with_throttle_time! {
    AddOffsetsToTxnResponse AddPartitionsToTxnResponse AlterClientQuotasResponse AlterConfigsResponse
    AlterPartitionReassignmentsResponse AlterReplicaLogDirsResponse AlterUserScramCredentialsResponse
    ApiVersionsResponse ConsumerGroupDescribeResponse ConsumerGroupHeartbeatResponse CreateAclsResponse
    CreatePartitionsResponse CreateTopicsResponse DeleteAclsResponse DeleteGroupsResponse DeleteRecordsResponse
    DeleteTopicsResponse DescribeAclsResponse DescribeClientQuotasResponse DescribeClusterResponse
    DescribeConfigsResponse DescribeGroupsResponse DescribeLogDirsResponse DescribeProducersResponse
    DescribeTopicPartitionsResponse DescribeTransactionsResponse DescribeUserScramCredentialsResponse
    ElectLeadersResponse EndTxnResponse FetchResponse FindCoordinatorResponse HeartbeatResponse IncrementalAlterConfigsResponse
    InitProducerIdResponse JoinGroupResponse LeaveGroupResponse ListConfigResourcesResponse ListGroupsResponse
    ListOffsetsResponse ListPartitionReassignmentsResponse ListTransactionsResponse MetadataResponse
    OffsetCommitResponse OffsetDeleteResponse OffsetFetchResponse OffsetForLeaderEpochResponse SyncGroupResponse
    TxnOffsetCommitResponse UnregisterBrokerResponse UpdateFeaturesResponse AddRaftVoterResponse RemoveRaftVoterResponse
    UnregisterControllerResponse
    ProduceResponse CreateDelegationTokenResponse RenewDelegationTokenResponse ExpireDelegationTokenResponse
    DescribeDelegationTokenResponse ShareGroupHeartbeatResponse ShareGroupDescribeResponse ShareFetchResponse
    StreamsGroupDescribeResponse StreamsGroupHeartbeatResponse
    ShareAcknowledgeResponse DescribeShareGroupOffsetsResponse AlterShareGroupOffsetsResponse
    DeleteShareGroupOffsetsResponse
}
