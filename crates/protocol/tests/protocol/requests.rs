//! Tests of request frames: which are served, which close the connection, and that malicious bytes are harmless.

use bytes::{BufMut, Bytes, BytesMut};
use expect_test::expect;
use proptest::prelude::*;
use vltava_protocol::frame::{FrameError, Header, Incoming, MeasuredBody, decode_body, encode_response, read_header};
use vltava_protocol::make;
use vltava_protocol::messages::*;
use vltava_protocol::versions::ApiKey;

/// Calls `$body` with `$Request` standing for the request type of `$api`.
macro_rules! with_request_type {
    ($api:expr, $Request:ident => $body:expr) => {
        with_request_type!(@arms $api, $Request => $body;
            Produce ProduceRequest, Fetch FetchRequest, ListOffsets ListOffsetsRequest, Metadata MetadataRequest,
            OffsetCommit OffsetCommitRequest, OffsetFetch OffsetFetchRequest, FindCoordinator FindCoordinatorRequest,
            JoinGroup JoinGroupRequest, Heartbeat HeartbeatRequest, LeaveGroup LeaveGroupRequest,
            SyncGroup SyncGroupRequest, DescribeGroups DescribeGroupsRequest, ListGroups ListGroupsRequest,
            ApiVersions ApiVersionsRequest, CreateTopics CreateTopicsRequest, DeleteTopics DeleteTopicsRequest,
            DeleteRecords DeleteRecordsRequest, InitProducerId InitProducerIdRequest,
            OffsetForLeaderEpoch OffsetForLeaderEpochRequest, DescribeConfigs DescribeConfigsRequest,
            AlterConfigs AlterConfigsRequest,
            AlterReplicaLogDirs AlterReplicaLogDirsRequest, DescribeLogDirs DescribeLogDirsRequest,
            CreatePartitions CreatePartitionsRequest, DeleteGroups DeleteGroupsRequest,
            ElectLeaders ElectLeadersRequest, IncrementalAlterConfigs IncrementalAlterConfigsRequest,
            AlterPartitionReassignments AlterPartitionReassignmentsRequest,
            ListPartitionReassignments ListPartitionReassignmentsRequest, OffsetDelete OffsetDeleteRequest,
            DescribeQuorum DescribeQuorumRequest, DescribeCluster DescribeClusterRequest,
            DescribeProducers DescribeProducersRequest, UnregisterBroker UnregisterBrokerRequest,
            UnregisterController UnregisterControllerRequest,
            AddPartitionsToTxn AddPartitionsToTxnRequest, AddOffsetsToTxn AddOffsetsToTxnRequest,
            EndTxn EndTxnRequest, WriteTxnMarkers WriteTxnMarkersRequest,
            TxnOffsetCommit TxnOffsetCommitRequest, UpdateFeatures UpdateFeaturesRequest,
            DescribeTransactions DescribeTransactionsRequest, ListTransactions ListTransactionsRequest,
            ConsumerGroupHeartbeat ConsumerGroupHeartbeatRequest, ConsumerGroupDescribe ConsumerGroupDescribeRequest,
            ShareGroupHeartbeat ShareGroupHeartbeatRequest,
            ShareGroupDescribe ShareGroupDescribeRequest,
            StreamsGroupHeartbeat StreamsGroupHeartbeatRequest, StreamsGroupDescribe StreamsGroupDescribeRequest,
            ShareFetch ShareFetchRequest,
            ShareAcknowledge ShareAcknowledgeRequest,
            DescribeShareGroupOffsets DescribeShareGroupOffsetsRequest,
            AlterShareGroupOffsets AlterShareGroupOffsetsRequest,
            DeleteShareGroupOffsets DeleteShareGroupOffsetsRequest,
            SaslHandshake SaslHandshakeRequest, SaslAuthenticate SaslAuthenticateRequest,
            DescribeAcls DescribeAclsRequest, CreateAcls CreateAclsRequest, DeleteAcls DeleteAclsRequest,
            DescribeClientQuotas DescribeClientQuotasRequest, AlterClientQuotas AlterClientQuotasRequest,
            DescribeUserScramCredentials DescribeUserScramCredentialsRequest,
            AlterUserScramCredentials AlterUserScramCredentialsRequest,
            CreateDelegationToken CreateDelegationTokenRequest, RenewDelegationToken RenewDelegationTokenRequest,
            ExpireDelegationToken ExpireDelegationTokenRequest, DescribeDelegationToken DescribeDelegationTokenRequest,
            AddRaftVoter AddRaftVoterRequest, RemoveRaftVoter RemoveRaftVoterRequest,
            ListConfigResources ListConfigResourcesRequest, DescribeTopicPartitions DescribeTopicPartitionsRequest)
    };
    (@arms $api:expr, $Request:ident => $body:expr; $($key:ident $ty:ident),*) => {
        match $api {
            $(ApiKey::$key => {
                type $Request = $ty;
                $body
            })*
        }
    };
}

fn frame(api_key: i16, version: i16, flexible: bool, body: &[u8]) -> Bytes {
    let mut frame = BytesMut::new();
    frame.put_i16(api_key);
    frame.put_i16(version);
    frame.put_i32(77);
    frame.put_i16(4);
    frame.put_slice(b"test");
    if flexible {
        frame.put_u8(0);
    }
    frame.put_slice(body);
    frame.freeze()
}

fn read(frame: Bytes) -> Result<(), FrameError> {
    match read_header(frame)? {
        Incoming::Request { header, body } => {
            with_request_type!(header.api, R => decode_body::<R>(&header, body).map(|_| ()))
        }
        Incoming::ApiVersionsTooNew { .. } | Incoming::NotBuilt { .. } => Ok(()),
    }
}

#[test]
fn the_table_agrees_with_the_schemas() {
    for &api in ApiKey::ALL {
        with_request_type!(api, R => {
            assert_eq!(R::API_KEY.value(), api.code());
            assert_eq!(format!("{}Request", api.name()), R::NAME);
            for version in api.accepted_versions() {
                let wire = ApiVersion::new(version);
                assert!(R::supports(wire), "{} {version}", api.name());
                assert_eq!(R::is_flexible(wire), api.is_flexible(version), "{} {version}", api.name());
                let response = <R as RequestResponsePair>::Response::supports(wire);
                assert!(response, "{} {version}", api.name());
            }
        });
    }
}

#[test]
fn advertised_ranges_are_those_of_kafka_4_3() {
    let shown: String = ApiKey::ALL
        .iter()
        .map(|api| {
            let versions = api.advertised_versions();
            format!("{} {} {}-{}\n", api.code(), api.name(), versions.start(), versions.end())
        })
        .collect();
    expect![[r#"
        0 Produce 0-13
        1 Fetch 4-18
        2 ListOffsets 1-11
        3 Metadata 0-13
        8 OffsetCommit 2-10
        9 OffsetFetch 1-10
        10 FindCoordinator 0-6
        11 JoinGroup 0-9
        12 Heartbeat 0-4
        13 LeaveGroup 0-5
        14 SyncGroup 0-5
        15 DescribeGroups 0-6
        16 ListGroups 0-5
        17 SaslHandshake 0-1
        18 ApiVersions 0-5
        19 CreateTopics 2-7
        20 DeleteTopics 1-6
        21 DeleteRecords 0-2
        22 InitProducerId 0-5
        23 OffsetForLeaderEpoch 2-4
        24 AddPartitionsToTxn 0-5
        25 AddOffsetsToTxn 0-4
        26 EndTxn 0-5
        27 WriteTxnMarkers 1-2
        28 TxnOffsetCommit 0-6
        29 DescribeAcls 1-3
        30 CreateAcls 1-3
        31 DeleteAcls 1-3
        32 DescribeConfigs 1-4
        33 AlterConfigs 0-2
        34 AlterReplicaLogDirs 1-2
        35 DescribeLogDirs 1-5
        36 SaslAuthenticate 0-2
        37 CreatePartitions 0-3
        38 CreateDelegationToken 1-3
        39 RenewDelegationToken 1-2
        40 ExpireDelegationToken 1-2
        41 DescribeDelegationToken 1-3
        42 DeleteGroups 0-3
        43 ElectLeaders 0-2
        44 IncrementalAlterConfigs 0-1
        45 AlterPartitionReassignments 0-1
        46 ListPartitionReassignments 0-0
        47 OffsetDelete 0-0
        48 DescribeClientQuotas 0-1
        49 AlterClientQuotas 0-1
        50 DescribeUserScramCredentials 0-0
        51 AlterUserScramCredentials 0-0
        55 DescribeQuorum 0-2
        57 UpdateFeatures 0-2
        60 DescribeCluster 0-2
        61 DescribeProducers 0-0
        64 UnregisterBroker 0-0
        65 DescribeTransactions 0-0
        66 ListTransactions 0-2
        68 ConsumerGroupHeartbeat 0-1
        69 ConsumerGroupDescribe 0-1
        74 ListConfigResources 0-1
        75 DescribeTopicPartitions 0-0
        76 ShareGroupHeartbeat 1-1
        77 ShareGroupDescribe 1-1
        78 ShareFetch 1-2
        79 ShareAcknowledge 1-2
        80 AddRaftVoter 0-1
        81 RemoveRaftVoter 0-0
        88 StreamsGroupHeartbeat 0-1
        89 StreamsGroupDescribe 0-1
        90 DescribeShareGroupOffsets 0-1
        91 AlterShareGroupOffsets 0-0
        92 DeleteShareGroupOffsets 0-0
        94 UnregisterController 0-0
    "#]]
    .assert_eq(&shown);
}

#[test]
fn a_request_round_trips_at_every_version() {
    for &api in ApiKey::ALL {
        with_request_type!(api, R => {
            for version in api.accepted_versions() {
                let mut buffer = BytesMut::new();
                let limits = OutboundFrameLimits::new(1 << 20);
                let id = Some(StrBytes::from("me"));
                let request = R::default();
                let Ok(_) = encode_request(&mut buffer, 5, id, &request, ApiVersion::new(version), limits) else {
                    // Some defaults cannot be sent at some versions, such as an absent name.
                    continue;
                };
                let frame = buffer.freeze().slice(4..);
                let Incoming::Request { header, body } = read_header(frame).expect("a valid header") else {
                    panic!("a supported version");
                };
                assert_eq!((header.api, header.version, header.correlation_id), (api, version, 5));
                assert_eq!(header.client_id.as_deref(), Some("me"));
                decode_body::<R>(&header, body).expect("a valid body");
            }
        });
    }
}

#[test]
fn headers_that_cannot_be_served() {
    let shown = |frame| match read_header(frame) {
        Ok(Incoming::ApiVersionsTooNew { correlation_id }) => format!("too new {correlation_id}"),
        Ok(Incoming::NotBuilt { api_key, .. }) => format!("not built {api_key}"),
        Ok(Incoming::Request { header, .. }) => format!("{:?} {}", header.api, header.version),
        Err(error) => error.to_string(),
    };
    assert_eq!(shown(frame(18, 9, true, &[])), "too new 77");
    assert_eq!(shown(frame(18, -1, false, &[])), "too new 77");
    assert_eq!(shown(frame(3, 99, true, &[])), "version 99 of Metadata is not supported");
    assert_eq!(shown(frame(0, 2, false, &[])), "version 2 of Produce is not supported");
    assert_eq!(shown(frame(72, 0, true, &[])), "not built 72");
    assert_eq!(shown(frame(72, 9, true, &[])), "unknown or unsupported api key 72 (version 9)");
    assert_eq!(shown(frame(4, 0, false, &[])), "unknown or unsupported api key 4 (version 0)");
    assert_eq!(shown(frame(-7, 0, false, &[])), "unknown or unsupported api key -7 (version 0)");
    assert_eq!(shown(frame(3, 1, false, &[])), "Metadata 1");
    assert!(shown(Bytes::from_static(&[0, 3])).starts_with("malformed request header"));
    let large = frame(3, 1, false, &vec![0; 17 << 20]);
    assert!(shown(large).starts_with("Metadata request of"));
}

#[test]
fn responses_have_the_header_of_their_version() {
    let response = make!(ApiVersionsResponse { error_code: 35 });
    let bytes = encode_response(ApiKey::ApiVersions, 3, 9, &response).expect("encodable");
    // Length, correlation id without tagged fields, error code, no keys, throttle time, tagged fields.
    assert_eq!(bytes[..], [0, 0, 0, 12, 0, 0, 0, 9, 0, 35, 1, 0, 0, 0, 0, 0]);
    let response = make!(HeartbeatResponse { error_code: 27 });
    let bytes = encode_response(ApiKey::Heartbeat, 4, 9, &response).expect("encodable");
    assert_eq!(bytes[..], [0, 0, 0, 12, 0, 0, 0, 9, 0, 0, 0, 0, 0, 0, 27, 0]);
    let bytes = encode_response(ApiKey::Heartbeat, 0, 9, &response).expect("encodable");
    assert_eq!(bytes[..], [0, 0, 0, 6, 0, 0, 0, 9, 0, 27]);
}

#[test]
fn hostile_array_lengths_are_refused_in_every_request() {
    for &api in ApiKey::ALL {
        for version in api.accepted_versions() {
            let flexible = api.is_flexible(version);
            // Put the maximum length at every position where an array may start.
            for lead in 0..24 {
                for claim in [&[0x7f, 0xff, 0xff, 0xff][..], &[0xff, 0xff, 0xff, 0xff, 0x0f], &[0x7f, 0xff]] {
                    let mut body = vec![0; lead];
                    body.extend_from_slice(claim);
                    let _ = read(frame(api.code(), version, flexible, &body));
                }
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn random_bodies_never_panic(body in proptest::collection::vec(any::<u8>(), 0..200)) {
        for &api in ApiKey::ALL {
            for version in api.accepted_versions() {
                let _ = read(frame(api.code(), version, api.is_flexible(version), &body));
            }
        }
    }

    #[test]
    fn bodies_of_small_numbers_never_panic(body in proptest::collection::vec(0u8..4, 0..200)) {
        for &api in ApiKey::ALL {
            for version in api.accepted_versions() {
                let _ = read(frame(api.code(), version, api.is_flexible(version), &body));
            }
        }
    }

    #[test]
    fn random_frames_never_panic(frame in proptest::collection::vec(any::<u8>(), 0..100)) {
        let _ = read(Bytes::from(frame));
    }
}

#[test]
fn partitions_of_a_few_bytes_cannot_fill_the_memory() {
    let mut body = BytesMut::new();
    body.put_i16(-1);
    body.put_i16(1);
    body.put_i32(1000);
    body.put_i32(1000);
    for _ in 0..1000 {
        body.put_i16(0);
        body.put_i32(1000);
        for index in 0..1000 {
            body.put_i32(index);
            body.put_i32(-1);
        }
    }
    let error = read(frame(0, 3, false, &body)).expect_err("a million partitions");
    assert!(error.to_string().contains("topics and partitions"), "{error}");
}

/// Decodes a DeleteGroups request, which is an array of strings, and returns them.
fn decode_strings(is_flexible: bool, strings: &[Vec<u8>]) -> Result<Vec<String>, FrameError> {
    let put_length = |body: &mut BytesMut, length: usize, width: usize| {
        if is_flexible {
            let length = u32::try_from(length + 1).expect("a short length");
            kafka_wire_core::Encoder::new(body).write_unsigned_varint(length).expect("a growing buffer");
        } else {
            body.put_uint(length as u64, width);
        }
    };
    let mut body = BytesMut::new();
    put_length(&mut body, strings.len(), 4);
    for string in strings {
        put_length(&mut body, string.len(), 2);
        body.put_slice(string);
    }
    body.put_u8(0);
    let frame = frame(ApiKey::DeleteGroups.code(), 2 * i16::from(is_flexible), is_flexible, &body);
    let Incoming::Request { header, body } = read_header(frame)? else { panic!("a served request") };
    Ok(decode_body::<DeleteGroupsRequest>(&header, body)?.groups_names.iter().map(ToString::to_string).collect())
}

#[test]
fn invalid_utf8_is_replaced_within_limits() {
    for is_flexible in [false, true] {
        // The last byte of a string may look like the start of the next one's length.
        let strings = ["ř".into(), b"caf\xe9".to_vec(), vec![0xff; 100], vec![], vec![0xc3; 10_000]];
        let expected = strings.iter().map(|bytes| String::from_utf8_lossy(bytes).into_owned()).collect();
        assert_eq!(decode_strings(is_flexible, &strings), Ok(expected));
        assert!(decode_strings(is_flexible, &[vec![0xff; 11_000]]).is_err(), "too long after the replacement");
        assert!(decode_strings(is_flexible, &vec![vec![0xff; 100]; 1000]).is_err(), "too many passes");
    }
}

#[test]
fn compact_strings_have_the_limit_of_classic_ones() {
    assert!(decode_strings(true, &[vec![b'a'; 32_767]]).is_ok());
    assert!(decode_strings(true, &[vec![b'a'; 32_768]]).is_err());
}

/// The layouts that measure a request are written by hand, so they are compared with the generated decoders.
#[test]
fn a_request_is_measured_as_far_as_it_is_decoded() {
    let mut seed = 1_u64;
    let mut draw = |below: u64| {
        seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (seed >> 33) % below
    };
    for &api in ApiKey::ALL {
        for version in api.accepted_versions() {
            let header = Header { api, version, correlation_id: 0, client_id: None };
            let decoded_size = |body: &[u8]| {
                let mut decoder = Decoder::new(Bytes::copy_from_slice(body), DecodeLimits::default()).expect("short");
                with_request_type!(api, R => R::decode(&mut decoder, ApiVersion::new(version)).map(|_| decoder.offset()))
            };
            // A random walk over valid bodies: it raises one byte at a time, and starts over at each multiple of 200.
            let mut body = [0; 400];
            let mut valid = [0; 400];
            let mut compared = 0;
            for step in 0..1000 {
                if step % 200 == 0 {
                    (body, valid) = ([0; 400], [0; 400]);
                }
                match decoded_size(&body) {
                    Err(DecodeError::NullNotAllowed { offset, .. }) => body[offset] = 1 + draw(2) as u8,
                    Err(_) => body = valid,
                    Ok(size) => {
                        let is_whole = |size| MeasuredBody::new(&header, Bytes::copy_from_slice(&body[..size])).is_ok();
                        assert!(is_whole(size), "{api:?} {version}: {:?}", &body[..size]);
                        assert!(size == 0 || !is_whole(size - 1), "{api:?} {version}: {:?}", &body[..size]);
                        (valid, compared) = (body, compared + 1);
                        body[draw(size.max(1) as u64) as usize] += 1;
                    }
                }
            }
            assert!(compared >= 100, "{api:?} {version}: only {compared} bodies were valid");
        }
    }
}

#[test]
fn entries_inherit_the_strings_around_them() {
    use offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
    let partitions = vec![make!(OffsetCommitRequestPartition { committed_metadata: Some("m".into()) }); 5];
    let topics = vec![make!(OffsetCommitRequestTopic { name: "topic".into(), partitions }); 2];
    let request = make!(OffsetCommitRequest { group_id: "abc".into(), topics });
    for version in [5, 8] {
        let mut body = BytesMut::new();
        request.encode_into(&mut body, ApiVersion::new(version)).expect("encodable");
        let header = Header { api: ApiKey::OffsetCommit, version, correlation_id: 0, client_id: None };
        let footprint = MeasuredBody::new(&header, body.freeze()).expect("whole").footprint();
        assert_eq!((footprint.entries, footprint.value_bytes, footprint.inherited_bytes), (12, 23, 12 * 3 + 10 * 5));
    }
}
