use vltava_protocol::batch::{BatchBuilder, HEADER_SIZE};
use vltava_protocol::compression::Compression;
use vltava_types::{ProducerEpoch, ProducerId, Sequence};

use super::*;

const DAY: Duration = Duration::from_secs(86_400);

fn batch(offsets: Range<i64>, value: &str) -> Bytes {
    let builder = BatchBuilder::new().base_offset(Offset(offsets.start)).leader_epoch(LeaderEpoch(40));
    let mut builder = builder.compression(Compression::Lz4).producer(ProducerId(7), ProducerEpoch(0), Sequence(0));
    offsets.for_each(|_| builder.append(TimestampMs(1), None, Some(value.as_bytes()), &[]));
    builder.build()
}

/// A log that has copied these bytes.
fn local(copied: Bytes, delete_retention: Option<Duration>) -> Local {
    let last = Vec::from_iter(batches::split(copied).unwrap().pop());
    let last_batch = BatchHeader::parse(&batches::translate(&last, LeaderEpoch(1))).ok();
    let log_end_offset = last_batch.map_or(Offset(0), |header| header.next_offset());
    Local { leader_epoch: LeaderEpoch(2), log_end_offset, last_batch, open_transactions: vec![], delete_retention }
}

/// A copied transaction from offset 2.
fn open(source_producer_id: i64) -> ActiveProducer {
    ActiveProducer {
        producer_id: ProducerId((1 << 48) + source_producer_id),
        producer_epoch: ProducerEpoch(0),
        last_sequence: Sequence(0),
        last_timestamp: TimestampMs(1),
        coordinator_epoch: -1,
        current_txn_first_offset: Some(Offset(2)),
    }
}

fn fetched(offsets: Range<i64>, records: &[Bytes]) -> Fetched {
    Fetched {
        requested_at: Instant::now(),
        received_at: Instant::now(),
        offsets: Offset(offsets.start)..Offset(offsets.end),
        last_stable_offset: Offset(offsets.end),
        diverging_offset: None,
        records: records.concat().into(),
    }
}

/// A new leader's first fetch.
fn start(local: &Local, fetched: Fetched) -> Result<Accepted, Divergence> {
    let mut cursor = Cursor::default();
    cursor.locate(Offset(0)..local.log_end_offset, fetched.offsets.clone())?;
    cursor.accept(local, fetched)
}

#[test]
fn a_batch_keeps_its_offsets_and_compressed_records() {
    let old = batch(0..5, "a");
    let new = batch(5..8, "b");
    let partial = batch(8..9, "c").slice(..70);
    let accepted = start(&local(old.clone(), None), fetched(0..9, &[old, new.clone(), partial])).unwrap();
    let [Batch { header, bytes }] = &batches::split(accepted.append).unwrap()[..] else { panic!("one batch is new") };
    assert_eq!((header.base_offset, header.partition_leader_epoch), (Offset(5), LeaderEpoch(2)));
    assert_eq!(header.producer_id, ProducerId((1 << 48) + 7));
    assert_eq!(bytes[HEADER_SIZE..], new[HEADER_SIZE..]);
    assert_eq!(accepted.cursor.last_fetched_epoch(Offset(8)), LeaderEpoch(40));
    assert_eq!((accepted.needs_verification, accepted.cursor.caught_up_at), (false, None));
}

#[test]
fn nothing_is_appended_across_a_divergence() {
    let local = local(batch(0..5, "a"), None);
    let truncated = Divergence::Truncated { to: Offset(3), copied: Offset(5) };
    for (response, expected) in [
        (fetched(0..3, &[]), truncated.clone()),
        (Fetched { diverging_offset: Some(Offset(3)), ..fetched(0..9, &[]) }, truncated),
        (fetched(0..9, &[batch(0..5, "x"), batch(5..9, "b")]), Divergence::Rewritten(Offset(4))),
        (fetched(0..9, &[batch(3..9, "a")]), Divergence::Rewritten(Offset(4))),
        (fetched(6..9, &[batch(6..9, "b")]), Divergence::Overtaken(Offset(5)..Offset(6))),
    ] {
        assert_eq!(start(&local, response).unwrap_err(), expected);
    }
}

#[test]
fn a_corrupt_batch_does_not_get_a_new_checksum() {
    let mut corrupt = batch(0..5, "a").to_vec();
    corrupt[HEADER_SIZE + 9] ^= 1;
    let outcome = start(&local(Bytes::new(), None), fetched(0..5, &[corrupt.into()]));
    assert!(matches!(outcome, Err(Divergence::Corrupt(..))), "{outcome:?}");
}

#[test]
fn an_empty_source_sets_the_next_offset() {
    let accepted = start(&local(Bytes::new(), None), fetched(1 << 40..1 << 40, &[])).unwrap();
    let header = BatchHeader::parse(&accepted.append).unwrap();
    assert_eq!((header.next_offset(), header.record_count), (Offset(1 << 40), 0));
}

#[test]
fn a_gap_needs_verification_once_tombstones_may_have_expired() {
    let local = local(batch(0..5, "a"), Some(DAY));
    let caught_up = start(&local, fetched(0..5, &[batch(0..5, "a")])).unwrap().cursor;
    for (absence, first, expected) in [(DAY / 24, 7, false), (DAY, 5, false), (DAY, 7, true)] {
        let response = Fetched { received_at: Instant::now() + absence, ..fetched(0..9, &[batch(first..9, "b")]) };
        assert_eq!(caught_up.accept(&local, response).unwrap().needs_verification, expected);
    }
    // A new leader cannot compare a last batch that the source has compacted.
    assert!(start(&local, fetched(0..9, &[batch(5..9, "b")])).unwrap().needs_verification);
}

#[test]
fn a_transaction_that_is_open_only_here_has_lost_its_marker() {
    let local = Local { open_transactions: vec![open(7)], ..local(batch(0..5, "a"), Some(DAY)) };
    let response = |stable| Fetched { last_stable_offset: Offset(stable), ..fetched(0..5, &[batch(0..5, "a")]) };
    assert!(start(&local, response(2)).is_ok());
    assert_eq!(start(&local, response(5)).unwrap_err(), Divergence::MissedMarker(Offset(2)));
}

#[test]
fn a_gap_in_a_topic_that_is_not_compacted_needs_verification() {
    let response = fetched(0..9, &[batch(0..5, "a"), batch(7..9, "b")]);
    assert!(start(&local(batch(0..5, "a"), None), response).unwrap().needs_verification);
}

#[test]
fn retention_can_overtake_an_empty_copy() {
    let mut cursor = start(&local(Bytes::new(), None), fetched(0..0, &[])).unwrap().cursor;
    let outcome = cursor.locate(Offset(0)..Offset(0), Offset(3)..Offset(5));
    assert_eq!(outcome, Err(Divergence::Overtaken(Offset(0)..Offset(3))));
}

#[test]
fn skipped_offsets_end_the_transactions_that_get_no_later_marker() {
    let mut cursor = Cursor::default();
    cursor.skip(&(Offset(5)..Offset(9)));
    assert_eq!(cursor.fetch_offset(Offset(5)), Offset(9));
    // The producers with open transactions, and each appended batch's offset with whether it is a marker.
    for (producers, response, expected) in [
        (vec![], fetched(9..9, &[]), vec![(8, false)]),
        (vec![7, 8], fetched(9..9, &[]), vec![(7, true), (8, true)]),
        (vec![7, 8], fetched(9..12, &[batch(8..12, "b")]), vec![(7, true), (8, false)]),
        (vec![8], fetched(9..12, &[batch(5..12, "b")]), vec![(5, false)]),
        (vec![8], fetched(9..12, &[]), vec![]),
    ] {
        let open_transactions = producers.into_iter().map(open).collect();
        let accepted = cursor.accept(&Local { open_transactions, ..local(batch(0..5, "a"), None) }, response).unwrap();
        let headers = batches::split(accepted.append).unwrap().into_iter().map(|batch| batch.header);
        assert_eq!(headers.map(|header| (header.base_offset.0, header.is_control())).collect::<Vec<_>>(), expected);
        assert!(!accepted.needs_verification);
    }
}

#[test]
fn a_known_epoch_does_not_excuse_another_last_batch() {
    let local = local(batch(0..5, "a"), Some(DAY));
    let mut cursor = start(&local, fetched(0..5, &[batch(0..5, "a")])).unwrap().cursor;
    cursor.locate(Offset(0)..Offset(5), Offset(0)..Offset(5)).unwrap();
    assert!(cursor.accept(&local, fetched(0..5, &[batch(0..5, "x")])).unwrap().needs_verification);
}

/// Copies a remote log with a batch for each character, three to a fetch. A lower-case letter is a record of that
/// producer's transaction, an upper-case one its marker, and `.` a plain record. `_` is a batch without records.
fn copy_remote_log(log: &str, aborted: &str) -> (String, usize) {
    let source = Vec::from_iter((0..).zip(log.chars()).map(|(offset, letter)| {
        let producer = i64::from(letter.to_ascii_lowercase() as u8);
        if letter.is_uppercase() {
            return batches::abort(&open(producer), Offset(offset)).bytes;
        }
        let builder = BatchBuilder::new().base_offset(Offset(offset)).leader_epoch(LeaderEpoch::NONE);
        let builder = if letter == '.' { builder } else { builder.transactional() };
        let mut builder = builder.producer(ProducerId(producer), ProducerEpoch(0), Sequence(0));
        builder.append(TimestampMs(1), None, Some(b"value"), &[]);
        builder.build()
    }));
    let end = Offset(source.len() as i64);
    let mut cursor = Cursor { lookahead: Some(Lookahead::new(end, &(Offset(0)..end))), ..Cursor::default() };
    cursor.locate(Offset(0)..Offset(0), Offset(0)..end).unwrap();
    let mut copy = Vec::<u8>::new();
    let mut read = 0;
    while cursor.caught_up_at.is_none() {
        let lookahead = cursor.lookahead.as_mut().unwrap();
        if let Some((producer, first)) = lookahead.undecided() {
            lookahead.decide((producer, first), aborted.contains(producer.0 as u8 as char));
            continue;
        }
        let local = local(copy.clone().into(), None);
        let response =
            Vec::from_iter(source[cursor.fetch_offset(local.log_end_offset).0 as usize..].iter().take(3).cloned());
        read += response.len();
        let accepted = cursor.accept(&local, fetched(0..end.0, &response)).unwrap();
        copy.extend(accepted.append);
        cursor = accepted.cursor;
    }
    let shown =
        batches::split(copy.into()).unwrap().into_iter().zip(log.chars()).map(|(Batch { header, .. }, letter)| {
            if header.record_count == 0 {
                '_'
            } else if header.is_transactional() {
                letter
            } else {
                '.'
            }
        });
    (shown.collect(), read)
}

#[test]
fn a_transaction_without_a_marker_is_stored_with_its_outcome() {
    for (log, aborted, expected) in [
        ("aaAbB..", "", "aaAbB.."),
        ("abababAB.", "a", "abababAB."),
        ("aAaa....", "", "aA......"),
        ("aAaa....", "a", "aA__...."),
        (".abab.cC", "b", ".._._.cC"),
        ("a", "a", "_"),
    ] {
        let (copy, read) = copy_remote_log(log, aborted);
        assert_eq!(copy, expected);
        assert!(read <= 3 * log.len(), "{log}: {read} batches were read");
    }
}
