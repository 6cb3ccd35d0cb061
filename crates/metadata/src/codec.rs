//! The binary encoding of records, requests and responses. It is used in the metadata log, in snapshots, and for opaque
//! bytes inside the peer protocol's messages.
//!
//! Numbers are big-endian. Strings and lists have a 32-bit length. Every record, request and response is one frame:
//! type (16 bits), version (8 bits), body length (32 bits), body.
//!
//! A newer release may append fields to a body under a higher version, and an older release skips them. A change that
//! must not be skipped gets a new type, and an unknown type is an error. Types and tags are never reused. A new record
//! type or version needs a feature level ([`crate::features`]), because nodes apply only records that they can read in
//! full.
//!
//! Decoding checks every length against the remaining bytes before it allocates, and never panics.

mod balancer;
mod mirrors;
mod remote;
mod security;
mod wire;

use vltava_types::{BrokerEpoch, ErrorCode, MetadataOffset, TopicPartition};

use crate::controller::{
    AlterConfigs, AlterPartition, AlterPartitions, AlteredPartition, ConfigOperation, ControllerError,
    ControllerRequest, ControllerResponse, CreatePartitionsTopic, CreateTopic, CreateTopics, CreatedTopic,
    CreatedTopicDetail, ElectionType, FullReplica, FullReplicas, Heartbeat, HeartbeatReply, LogEnd, LogEvidence,
    LogHistory, ProducerIdBlock, Reassignment, RegisterBroker, TopicSelector, VoterChange,
};
use crate::elections::{ElectionState, OutageState};
use crate::features::SupportedFeatures;
use crate::record::{BrokerRegistration, ConfigResource, Endpoint, MetadataRecord, PartitionChange, PartitionRecord};
use crate::replica_defaults::MinInsyncOrigin;
use wire::{Reader, Wire, wire_enum, wire_frames, wire_struct};

/// The bytes are malformed, or were written by a release that this one cannot read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    #[error("the bytes end too early")]
    Truncated,
    #[error("{0} bytes are left over at the end")]
    TrailingBytes(usize),
    #[error("type {0} is not known to this release")]
    UnknownType(u16),
    #[error("version {0} does not exist")]
    UnknownVersion(u8),
    #[error("tag {0} is not known to this release")]
    UnknownTag(u8),
    #[error("{0} is not an error code")]
    UnknownErrorCode(i16),
    #[error("a text is not utf-8")]
    InvalidText,
}

/// Records as the data of one log entry, or as the content of a snapshot.
#[must_use]
pub fn encode_records(records: &[MetadataRecord]) -> Vec<u8> {
    let mut out = vec![];
    wire::write_slice(records, &mut out);
    out
}

/// The inverse of [`encode_records`].
pub fn decode_records(bytes: &[u8]) -> Result<Vec<MetadataRecord>, DecodeError> {
    decode(bytes)
}

/// Like [`decode_records`], but refuses a record of a newer version: a snapshot would lose the skipped fields.
pub fn decode_records_strictly(bytes: &[u8]) -> Result<Vec<MetadataRecord>, DecodeError> {
    let mut input = Reader::new(bytes);
    input.is_strict = true;
    read_all(input)
}

/// A request as opaque bytes.
#[must_use]
pub fn encode_request(request: &ControllerRequest) -> Vec<u8> {
    encode(request)
}

/// The inverse of [`encode_request`].
pub fn decode_request(bytes: &[u8]) -> Result<ControllerRequest, DecodeError> {
    decode(bytes)
}

/// A response as opaque bytes.
#[must_use]
pub fn encode_response(response: &ControllerResponse) -> Vec<u8> {
    encode(response)
}

/// The inverse of [`encode_response`].
pub fn decode_response(bytes: &[u8]) -> Result<ControllerResponse, DecodeError> {
    decode(bytes)
}

fn encode<T: Wire>(value: &T) -> Vec<u8> {
    let mut out = vec![];
    value.write(&mut out);
    out
}

fn decode<T: Wire>(bytes: &[u8]) -> Result<T, DecodeError> {
    read_all(Reader::new(bytes))
}

fn read_all<T: Wire>(mut input: Reader<'_>) -> Result<T, DecodeError> {
    let value = T::read(&mut input)?;
    input.finish()?;
    Ok(value)
}

wire_frames! {
    MetadataRecord {
        1 => ClusterId { cluster_id },
        2 => RegisterBroker { 0: registration },
        3 => BrokerRegistrationChange { broker_id, broker_epoch, fenced, in_controlled_shutdown },
        4 => UnregisterBroker { broker_id, broker_epoch },
        5 => BrokerEpochs { last },
        6 => Topic { topic_id, name },
        7 => RemoveTopic { topic_id },
        8 version 2 => Partition { 0: partition },
        9 version 2 => PartitionChange { 0: change },
        10 => Config { resource, name, value },
        11 => ProducerIds { broker_id, broker_epoch, next },
        12 => FeatureLevel { name, level } if SupportedFeatures::first_release().check(name, *level).is_ok(),
        13 => NoOp {},
        // The first release would apply any level of type 12 and keep running. It stops at this type.
        14 => FeatureLevel { name, level },
        15 => Acl { 0: acl },
        16 => RemoveAcl { 0: acl },
        17 => ScramCredential { user, mechanism, credential },
        18 => InitialUsersStored {},
        19 => ClientQuotas { entity, values },
        20 => Voters { voters },
        21 => Mirror { 0: record },
        22 => Remote { 0: record },
        23 => ElectionState { partition, state } if state.outage == OutageState::default() && state.redundant.is_empty(),
        24 => IpQuota { 0: quota },
        25 => Balancer { 0: record },
        26 => PlannedElection { partition, successor },
        27 version 2 => ElectionState { partition, state } if state.redundant.is_empty(),
        28 => Lineage { controller, offset },
        29 version 3 => ElectionState { partition, state },
        30 => TopicGrowth { topic_id, is_growing },
        31 => MinInsyncOrigin { 0: origin },
    }
}

wire_frames! {
    ControllerRequest {
        1 version 2 => RegisterBroker { 0: request },
        2 version 6 => Heartbeat { 0: request },
        3 => AlterPartitions { 0: request },
        4 => CreateTopics { 0: request },
        5 => DeleteTopics { topics },
        6 => CreatePartitions { topics, validate_only },
        7 => AlterConfigs { 0: request },
        8 => ElectLeaders { election_type, partitions },
        9 => AlterPartitionReassignments { partitions, allow_replication_factor_change },
        10 => AllocateProducerIds { broker_id, broker_epoch },
        11 => UnregisterBroker { broker_id },
        12 => CreateAcls { 0: acls },
        13 => DeleteAcls { 0: filters },
        14 => AlterScramCredentials { 0: alterations },
        15 => StoreInitialUsers { 0: credentials },
        16 => AlterClientQuotas { alterations, validate_only },
        17 => ChangeVoter { 0: change },
        18 => ReportFullReplicas { 0: report },
        19 => ChangeMirror { name, change },
        20 => ChangeRemote { 0: change },
        21 => AlterIpQuotas { quotas, validate_only },
        22 version 2 => ReportLoad { 0: report },
        23 => Balancer { 0: request },
    }
}

wire_frames! {
    ControllerResponse {
        1 => RegisterBroker { 0: result },
        2 version 2 => Heartbeat { 0: result },
        3 => AlterPartitions { 0: result },
        4 => CreateTopics { 0: topics },
        5 => DeleteTopics { 0: topics },
        6 => CreatePartitions { 0: topics },
        7 => AlterConfigs { 0: resources },
        8 => ElectLeaders { 0: partitions },
        9 => AlterPartitionReassignments { 0: partitions },
        10 => AllocateProducerIds { 0: result },
        11 => UnregisterBroker { 0: result },
        12 => CreateAcls { 0: result },
        13 => DeleteAcls { 0: result },
        14 => AlterScramCredentials { 0: result },
        15 => StoreInitialUsers { 0: result },
        16 => AlterClientQuotas { 0: result },
        17 => ChangeVoter { 0: result },
        18 => ReportFullReplicas { 0: result },
        19 => ChangeMirror { 0: result },
        20 => ChangeRemote { 0: result },
        21 => AlterIpQuotas { 0: result },
        22 => ReportLoad { 0: result },
        23 version 2 => Balancer { 0: result },
    }
}

wire_struct! { TopicPartition { topic_id, partition } }
wire_struct! { Endpoint { host, port, security_protocol } }
wire_struct! {
    BrokerRegistration {
        broker_id, broker_epoch, incarnation_id, listeners, peer, rack, log_dirs, is_broker, fenced,
        in_controlled_shutdown,
    }
}
wire_struct! {
    PartitionRecord {
        topic_id, partition, replicas, isr, eligible_leader_replicas, last_known_leader, adding_replicas,
        removing_replicas, leader, leader_recovering, leader_epoch, partition_epoch,
    } since 2 {
        last_known_eligible_replicas = vec![],
    }
}
wire_struct! {
    PartitionChange {
        topic_id, partition, replicas, isr, eligible_leader_replicas, last_known_leader, adding_replicas,
        removing_replicas, leader, leader_recovering, bump_leader_epoch,
    } since 2 {
        // A controller that predates the last known ELR may have let the high watermark advance without its members.
        last_known_eligible_replicas = Some(vec![]),
    }
}
wire_struct! {
    ElectionState {
        unverified_epoch, missing_below, overruled, damaged, sole_copy, handover_epoch, deleted, unreported_fork,
        fork_points,
    } unless default { outage since 2, redundant since 3 }
}
wire_enum! { MinInsyncOrigin { 0 => Unknown {}, 1 => Files {}, 2 => Operator {}, 3 => Import {} } }
wire_struct! { OutageState { lost, abandoned_epoch, is_loss_accepted, later_logs } }
wire_enum! {
    ConfigResource {
        0 => Topic { 0: topic_id },
        1 => Broker { 0: broker_id },
        2 => ClusterDefault {},
        3 => Group { 0: group_id },
        4 => ClientMetrics { 0: name },
    }
}

wire_struct! { ControllerError { code, message } }
wire_struct! {
    RegisterBroker {
        broker_id, cluster_id, incarnation_id, listeners, peer, rack, log_dirs, is_broker, previous_broker_epoch,
    } since 2 {
        last_broker_epoch = BrokerEpoch::NONE,
    }
}
wire_struct! {
    Heartbeat { broker_id, broker_epoch, applied, want_fence, want_shutdown, offline_log_dirs, offline_partitions }
    since 2 { log_ends = vec![] }
    since 3 { sequence = 0 }
    since 4 { evidence = LogEvidence::default() }
    since 6 { min_insync_replicas = None }
}
wire_struct! {
    LogEvidence { histories, refusals, lost, sole_copies, matches, deletions, fork_points }
    since 5 { successors = vec![] }
}
wire_struct! { LogHistory { epochs, start_epoch, committed, deleted_below, missing_below, is_original, has_refused } }
wire_struct! { LogEnd { partition, leader_epoch, last_epoch, log_end_offset, is_whole } }
wire_struct! {
    HeartbeatReply { is_caught_up, is_fenced, should_shut_down }
    since 2 { decided = MetadataOffset::default() }
}
wire_struct! { AlterPartitions { broker_id, broker_epoch, partitions } }
wire_struct! { AlterPartition { partition, leader_epoch, partition_epoch, new_isr, leader_recovered } }
wire_struct! { AlteredPartition { leader, leader_epoch, isr, partition_epoch } }
wire_struct! { CreateTopics { topics, validate_only } }
wire_struct! {
    CreateTopic {
        name, topic_id, partition_count, replication_factor, assignments, configs, clamp_replication_factor,
    }
}
wire_struct! { CreatedTopic { name, result } }
wire_struct! { CreatedTopicDetail { topic_id, partition_count, replication_factor } }
wire_enum! { TopicSelector { 0 => Name { 0: name }, 1 => Id { 0: topic_id } } }
wire_struct! { CreatePartitionsTopic { name, count, assignments } }
wire_struct! { AlterConfigs { resources, replace_all, validate_only } }
wire_enum! {
    ConfigOperation {
        0 => Set { name, value },
        1 => Delete { name },
        2 => Append { name, value },
        3 => Subtract { name, value },
    }
}
wire_enum! { ElectionType { 0 => Preferred {}, 1 => Unclean {} } }
wire_struct! { Reassignment { partition, replicas } }
wire_struct! { ProducerIdBlock { first, length } }
wire_enum! { VoterChange { 0 => Add { node_id, directory_id, ports }, 1 => Remove { node_id, directory_id } } }
wire_struct! { FullReplicas { broker_id, broker_epoch, replicas } }
wire_struct! { FullReplica { partition, is_stalled } }

impl Wire for ErrorCode {
    fn write(&self, out: &mut Vec<u8>) {
        self.code().write(out);
    }

    fn read(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let code = i16::read(input)?;
        Self::from_code(code).ok_or(DecodeError::UnknownErrorCode(code))
    }

    #[cfg(test)]
    fn sample(entropy: &mut wire::Entropy<'_>) -> Self {
        Self::from_code(i16::from(u8::sample(entropy) % 134)).expect("codes have no gaps")
    }
}

/// An arbitrary request, for the controller's tests.
#[cfg(test)]
pub(crate) fn sample_request(entropy: &[u8]) -> ControllerRequest {
    ControllerRequest::sample(&mut wire::Entropy::new(entropy))
}

#[cfg(test)]
mod tests {
    use expect_test::expect;
    use proptest::prelude::*;
    use vltava_types::TopicId;

    use super::wire::{Entropy, Wire};
    use super::*;

    fn check_round_trip<T: Wire + PartialEq + std::fmt::Debug>(entropy: &[u8]) {
        let value = T::sample(&mut Entropy::new(entropy));
        let bytes = encode(&value);
        assert_eq!(decode(&bytes), Ok(value));
        for end in 0..bytes.len() {
            assert!(decode::<T>(&bytes[..end]).is_err(), "a truncated value must not decode");
        }
    }

    fn check_corruption<T: Wire + PartialEq + std::fmt::Debug>(entropy: &[u8], at: usize, mask: u8) {
        let mut bytes = encode(&T::sample(&mut Entropy::new(entropy)));
        let at = at % bytes.len();
        bytes[at] ^= mask;
        // Any result is fine, as long as decoding does not panic.
        let _ = decode::<T>(&bytes);
    }

    proptest! {
        #[test]
        fn values_round_trip(entropy in proptest::collection::vec(any::<u8>(), 0..400)) {
            check_round_trip::<Vec<MetadataRecord>>(&entropy);
            check_round_trip::<ControllerRequest>(&entropy);
            check_round_trip::<ControllerResponse>(&entropy);
        }

        #[test]
        fn corrupt_bytes_do_not_panic(
            entropy in proptest::collection::vec(any::<u8>(), 0..400), at: usize, mask: u8
        ) {
            check_corruption::<Vec<MetadataRecord>>(&entropy, at, mask);
            check_corruption::<ControllerRequest>(&entropy, at, mask);
            check_corruption::<ControllerResponse>(&entropy, at, mask);
        }

        #[test]
        fn random_bytes_do_not_panic(bytes in proptest::collection::vec(any::<u8>(), 0..400)) {
            let _ = (decode_records(&bytes), decode_request(&bytes), decode_response(&bytes));
        }
    }

    /// The form on disk must not change by accident.
    #[test]
    fn bytes_of_a_topic_record() {
        let record = MetadataRecord::Topic { topic_id: TopicId::from_random([7; 16]), name: "orders".to_owned() };
        let bytes = encode_records(&[record]);
        expect!["00000001000601000000 1a0707070707074707870707070707070700000006 6f7264657273"].assert_eq(&format!(
            "{} {} {}",
            hex(&bytes[..10]),
            hex(&bytes[10..31]),
            hex(&bytes[31..])
        ));
    }

    #[test]
    fn fields_of_a_newer_version_are_skipped() {
        // type 13 (NoOp), version 2, a body of three bytes.
        let newer = [0, 0, 0, 1, 0, 13, 2, 0, 0, 0, 3, 9, 9, 9];
        assert_eq!(decode_records(&newer), Ok(vec![MetadataRecord::NoOp]));
        let same = [0, 0, 0, 1, 0, 13, 1, 0, 0, 0, 3, 9, 9, 9];
        assert_eq!(decode_records(&same), Err(DecodeError::TrailingBytes(3)));
    }

    #[test]
    fn only_levels_of_the_first_release_have_a_type_that_it_reads() {
        let kind = |name: &str| encode_records(&[MetadataRecord::FeatureLevel { name: name.to_owned(), level: 1 }])[5];
        assert_eq!(
            ["eligible.leader.replicas.version", "group.version", "transaction.version"].map(kind),
            [12, 14, 14]
        );
    }

    #[test]
    fn an_election_state_has_the_oldest_type_that_holds_it() {
        let partition = TopicPartition { topic_id: TopicId::ZERO, partition: vltava_types::PartitionIndex(0) };
        let ids = |count| vec![vltava_types::BrokerId(3); count];
        for (lost, redundant, kind) in [(0, 0, 23), (1, 0, 27), (0, 1, 29), (1, 1, 29)] {
            let outage = OutageState { lost: ids(lost), ..OutageState::default() };
            let state = ElectionState { outage, redundant: ids(redundant), ..ElectionState::default() };
            let records = vec![MetadataRecord::ElectionState { partition, state }];
            let bytes = encode_records(&records);
            assert_eq!((bytes[5], decode_records_strictly(&bytes)), (kind, Ok(records)));
        }
    }

    /// A record from a release that predates the last known ELR.
    #[test]
    fn a_partition_of_version_1_is_read() {
        let topic = [7; 16];
        let change =
            [&[0, 0, 0, 1, 0, 9, 1, 0, 0, 0, 37][..], &topic, &[0, 0, 0, 3], &[0, 1, 0, 0, 0, 1, 0, 0, 0, 2]].concat();
        let change = [&change[..], &[0, 0, 0, 0, 0, 0, 1]].concat();
        let expected = PartitionChange {
            topic_id: TopicId(vltava_types::Uuid(topic)),
            partition: vltava_types::PartitionIndex(3),
            isr: Some(vec![vltava_types::BrokerId(2)]),
            bump_leader_epoch: true,
            last_known_eligible_replicas: Some(vec![]),
            ..PartitionChange::default()
        };
        assert_eq!(decode_records(&change), Ok(vec![MetadataRecord::PartitionChange(expected)]));
    }

    /// In a rolling upgrade, brokers and the controller are of different releases.
    #[test]
    fn a_heartbeat_of_version_2_is_read() {
        let heartbeat = |sequence| {
            ControllerRequest::Heartbeat(Heartbeat {
                broker_id: vltava_types::BrokerId(1),
                broker_epoch: vltava_types::BrokerEpoch(5),
                applied: MetadataOffset(9),
                want_fence: false,
                want_shutdown: true,
                offline_log_dirs: vec![],
                offline_partitions: vec![],
                log_ends: vec![],
                evidence: Default::default(),
                sequence,
                min_insync_replicas: None,
            })
        };
        let mut bytes = encode_request(&heartbeat(7));
        // The frame header has 7 bytes: type, version and body length.
        let newer_fields = size_of::<u64>() + encode(&LogEvidence::default()).len() + encode(&None::<i32>).len();
        let length = bytes.len() - 7 - newer_fields;
        bytes.truncate(7 + length);
        bytes[2] = 2;
        bytes[3..7].copy_from_slice(&u32::try_from(length).expect("the body is short").to_be_bytes());
        assert_eq!(decode_request(&bytes), Ok(heartbeat(0)));
    }

    #[test]
    fn unknown_types_versions_and_trailing_bytes_are_rejected() {
        assert_eq!(decode_records(&[0, 0, 0, 1, 1, 0, 1, 0, 0, 0, 0]), Err(DecodeError::UnknownType(256)));
        assert_eq!(decode_records(&[0, 0, 0, 1, 0, 13, 0, 0, 0, 0, 0]), Err(DecodeError::UnknownVersion(0)));
        assert_eq!(decode_records(&[0, 0, 0, 0, 5]), Err(DecodeError::TrailingBytes(1)));
    }

    #[test]
    fn a_hostile_length_allocates_nothing() {
        assert_eq!(decode_records(&[0xff; 4]), Err(DecodeError::Truncated));
        assert_eq!(decode_request(&[0, 5, 1, 0, 0, 0, 4, 0xff, 0xff, 0xff, 0xff]), Err(DecodeError::Truncated));
    }

    fn hex(bytes: &[u8]) -> String {
        bytes.iter().map(|byte| format!("{byte:02x}")).collect()
    }
}
