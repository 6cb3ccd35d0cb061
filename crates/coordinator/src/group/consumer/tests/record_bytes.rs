//! The expected bytes are the output of Kafka 4.3.1's record classes for the same values.

use super::*;
use crate::records::consumer_group::{ConsumerGroupRecord as Record, *};

fn check(record: Record, key: &str, value: &str) {
    let hex = |bytes: &[u8]| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
    let encoded = record.encode("g");
    let bytes = encoded.value.clone().unwrap();
    assert_eq!(hex(&encoded.key), key);
    assert_eq!(hex(&bytes), value.replace("<topic>", &"07".repeat(16)));
    assert_eq!(Record::decode(&encoded), Ok(Some(("g".to_owned(), record))));
    for length in 0..bytes.len() {
        assert!(Record::decode(&LogRecord { key: encoded.key.clone(), value: Some(bytes.slice(..length)) }).is_err());
    }
}

#[test]
fn group_records_match_kafka() {
    check(
        Record::GroupMetadata(Some(GroupMetadata { epoch: 5, topics_hash: 9 })),
        "0003000167",
        "0000000000050100080000000000000009",
    );
    check(
        Record::TargetMetadata(Some(TargetMetadata { epoch: 5, timestamp: TimestampMs(0) })),
        "0006000167",
        "00000000000500",
    );
    let resolved = ResolvedPattern { topics: ["t".into()].into(), version: 8, timestamp: TimestampMs(9) };
    check(
        Record::Pattern("t.*".into(), Some(resolved)),
        "00100001670003742e2a",
        "00000202740000000000000008000000000000000900",
    );
}

#[test]
fn member_records_match_kafka() {
    let mut member = MemberMetadata {
        instance_id: Some("i".into()),
        client_id: "c".into(),
        client_host: "/h".into(),
        topics: std::sync::Arc::new(["t".into(), "u".into()].into()),
        rebalance_timeout_ms: 300,
        assignor: Some("range".into()),
        ..MemberMetadata::default()
    };
    check(
        Record::MemberMetadata("m".into(), Some(member.clone())),
        "000500016700016d",
        "00000269000263032f680302740275010000012c0672616e676501000100",
    );
    member.classic = Some(ClassicMetadata { session_timeout_ms: 45, protocols: vec![("p".into(), vec![1, 2].into())] });
    check(
        Record::MemberMetadata("m".into(), Some(member)),
        "000500016700016d",
        "00000269000263032f680302740275010000012c0672616e676501000d010000002d0202700301020000",
    );
}

#[test]
fn assignment_records_match_kafka() {
    let partitions = || of_topic(TopicId(Uuid([7; 16])), [0, 2]);
    check(
        Record::MemberTarget("m".into(), Some(partitions().collect())),
        "000700016700016d",
        "000002<topic>0300000000000000020000",
    );
    let current = CurrentAssignment {
        epoch: 5,
        previous_epoch: 4,
        state: MemberState::UnreleasedPartitions,
        assigned: partitions().zip([3, 5]).collect(),
        ..CurrentAssignment::default()
    };
    check(
        Record::CurrentAssignment("m".into(), Some(current)),
        "000800016700016d",
        "000000000005000000040202<topic>0300000000000000020100090300000003000000050100",
    );
}
