//! The expected bytes are the output of Kafka 4.3.1's serializers.

use bytes::Bytes;

use super::*;

fn kafka_record(value: &str) -> LogRecord {
    let bytes = (0..value.len()).step_by(2).map(|at| u8::from_str_radix(&value[at..at + 2], 16).expect("hex"));
    LogRecord { key: Bytes::from_static(b"\0\0\0\x02tx"), value: Some(bytes.collect()) }
}

fn prepared() -> TransactionMetadata {
    TransactionMetadata {
        timeout_ms: 60_000,
        state: TransactionState::PrepareCommit,
        partitions: partitions([0, 2]),
        last_update: TimestampMs(2_000),
        start: TimestampMs(1_000),
        ..empty(ProducerIdAndEpoch::new(7, 3))
    }
}

#[test]
fn version_0_is_read() {
    let value =
        "0000000000000000000700030000ea60020000000100017400000002000000000000000200000000000007d000000000000003e8";
    assert_eq!(record::decode(&kafka_record(value)), Ok(Some((ID.to_owned(), Some(prepared())))));
}

#[test]
fn version_1_is_written_as_kafka_writes_it() {
    for (metadata, value) in [
        (
            TransactionMetadata { previous_producer_id: Some(ProducerId(5)), is_v2: true, ..prepared() },
            "0001000000000000000700030000ea60020202740300000000000000020000000000000007d000000000000003e8\
             020008000000000000000502020002",
        ),
        (
            TransactionMetadata {
                state: TransactionState::Empty,
                partitions: Partitions::new(),
                is_reinitialized: true,
                ..prepared()
            },
            "0001000000000000000700030000ea60000000000000000007d000000000000003e801904e00",
        ),
    ] {
        assert_eq!(record::encode(ID, Some(&metadata)), kafka_record(value));
        assert_eq!(record::decode(&kafka_record(value)), Ok(Some((ID.to_owned(), Some(metadata)))));
        for length in (0..value.len()).step_by(2) {
            assert_eq!(record::decode(&kafka_record(&value[..length])), Err(RecordError::Truncated));
        }
    }
}
