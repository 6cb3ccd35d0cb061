//! What a `read_committed` consumer sees after compaction, recovery, truncation, retention and a move.

use std::collections::BTreeSet;

use proptest::test_runner::RngSeed;
use vltava_storage::{PartitionName, ReadLimits};
use vltava_types::{DirectoryId, PartitionIndex, TopicId, Uuid};

use super::*;
use crate::snapshots;

fn append_transactional(log: &mut Log, producer_id: i64, words: &str) {
    append_with(log, words, |batch| {
        batch.producer(ProducerId(producer_id), ProducerEpoch(0), Sequence(0)).transactional()
    });
}

fn last_stable_offset(log: &Log) -> Offset {
    log.producers().open_transactions().next().map_or(log.log_end_offset(), |(first_offset, _)| first_offset)
}

fn compact_stable(log: &mut Log, day: i64, replicated_offset: Offset) {
    let stable = last_stable_offset(log);
    let now = TimestampMs(NOW.value() + day * DAY);
    let range = cleanable_range(&log.cleaning_facts(stable, None).expect("readable"), None, now);
    let pass = log.begin_cleaning(range, stable, options(1000), now).keep_deletions_from(replicated_offset);
    run(log, pass, now).expect("cleaned");
}

/// The base offsets of the batches that pass the filter of Kafka's consumer, in small fetches.
fn read_committed(log: &Log) -> Vec<i64> {
    let reader = log.reader();
    let mut offset = log.log_start_offset();
    let mut visible = vec![];
    let limits = ReadLimits { max_bytes: 300, end_offset: last_stable_offset(log), at_least_one_batch: true };
    loop {
        let bytes = reader.read(offset, limits).expect("readable");
        let fetched: Vec<_> = batches(&bytes).map(|batch| batch.expect("a whole batch")).collect();
        let Some(end) = fetched.last().map(|batch| batch.header.next_offset()) else { return visible };
        let mut aborted = reader.aborted_transactions(offset..end).expect("not truncated");
        let mut aborting = BTreeSet::new();
        for batch in fetched.iter().filter(|batch| batch.header.record_count > 0) {
            let begun = aborted.extract_if(.., |aborted| aborted.first_offset <= batch.header.last_offset());
            aborting.extend(begun.map(|aborted| aborted.producer_id));
            let record = records(&bytes.slice_ref(batch.bytes), 1024).expect("readable").next();
            let key = record.expect("a record").expect("readable").key.expect("a key");
            if batch.header.is_control() && ControlKind::from_key(&key) == Some(ControlKind::Abort) {
                aborting.remove(&batch.header.producer_id);
            } else if !batch.header.is_control() && !aborting.contains(&batch.header.producer_id) {
                visible.push(batch.header.base_offset.value());
            }
        }
        offset = end;
    }
}

fn files(log: &Log, part_of_name: &str) -> Vec<std::path::PathBuf> {
    let names =
        list(log.directory()).into_iter().filter(|name| name.contains(part_of_name) && !name.ends_with("deleted"));
    names.map(|name| log.directory().join(name)).collect()
}

fn reopen(log: &Log) -> Log {
    open(log.directory(), log.recovery_point())
}

/// Offset 0 is aborted by the marker at 2, in the next segment. 3 is committed; 1 and 5 are plain.
fn with_an_abort() -> Fixture {
    let Fixture { directory, mut log } = fixture();
    append_transactional(&mut log, 1, "a=aborted");
    roll(&mut log);
    append_marker(&mut log, 1, ControlKind::Abort);
    append_transactional(&mut log, 1, "b=committed");
    append_marker(&mut log, 1, ControlKind::Commit);
    roll(&mut log);
    assert_eq!(read_committed(&log), [1, 3, 5]);
    Fixture { directory, log }
}

#[test]
fn lost_or_corrupt_transaction_index_is_rebuilt_in_kafkas_format() {
    let Fixture { directory: _directory, mut log } = with_an_abort();
    log.close().expect("closed");
    let index = log.directory().join("00000000000000000001.txnindex");
    let entry = [&[0, 0], [1_i64, 0, 2, 3].map(i64::to_be_bytes).as_flattened()].concat();
    assert_eq!(files(&log, "txnindex").len(), 2);
    for path in files(&log, "txnindex") {
        for contents in [None, Some(&[][..]), Some(&[0; 34][..])] {
            contents.map_or_else(|| fs::remove_file(&path), |contents| fs::write(&path, contents)).expect("corrupted");
            assert_eq!(read_committed(&reopen(&log)), [1, 3, 5]);
            assert_eq!(fs::read(&index).expect("rebuilt"), entry);
        }
    }
}

/// An older release rolls segments without updating the list.
#[test]
fn an_outdated_segment_list_removes_none_of_the_topics_own_records() {
    let root = tempfile::tempdir().expect("a temporary directory");
    let log_dir = LogDir::open(root.path()).expect("opened");
    let name = PartitionName::new("orders", PartitionIndex(0));
    let [own, other] = [1, 2].map(|id| TopicId::from_random([id; 16]));
    let mut log = log_dir.create(&name, own, Arc::new(config())).expect("created");
    let [own, other] = [own, other].map(|id| log.directory().join(format!("vltava-segments-{id}")));
    let outdated = vltava_host::fs::read(&own).expect("read");
    for _ in 0..5 {
        append_transactional(&mut log, 1, "key=value");
        append_marker(&mut log, 1, ControlKind::Commit);
    }
    log.close().expect("closed");
    // The deleted topic had segments at the same offsets.
    vltava_host::fs::rename(&own, &other).expect("renamed");
    vltava_host::fs::write(&own, &outdated).expect("written");
    let options = LogOptions { clean_shutdown: true, recovery_point: log.log_end_offset(), ..LogOptions::default() };
    let (opened, _) = Log::open(log.directory(), Arc::new(config()), options).expect("opened");
    assert_eq!(read_committed(&opened), read_committed(&log));
}

/// The same producer aborted its transactions in the deleted topic, and commits them in the new one.
#[test]
fn a_copy_without_deletions_keeps_nothing_of_a_deleted_topic() {
    for (count, is_clean, is_trimmed) in
        (0..8).flat_map(|it| [(it, true, false), (it, false, false), (it, false, true)])
    {
        let root = tempfile::tempdir().expect("a temporary directory");
        let write = |id: u8, count, kind| {
            let log_dir = LogDir::open(&root.path().join(id.to_string())).expect("opened");
            let name = PartitionName::new("orders", PartitionIndex(0));
            let mut log = log_dir.create(&name, TopicId::from_random([id; 16]), Arc::new(config())).expect("created");
            for _ in 0..count {
                append_transactional(&mut log, 1, &format!("topic={id}"));
                append_marker(&mut log, 1, kind);
            }
            (log_dir, log)
        };
        let (_old_dir, mut old) = write(1, 5, ControlKind::Abort);
        let (_new_dir, mut new) = write(2, count, ControlKind::Commit);
        append_transactional(&mut old, 2, "left=open");
        old.flush().expect("flushed");
        // An earlier pass of the copy keeps the segments that the deleted topic removes afterwards.
        let copy = root.path().join("orders-0");
        copy_directory(old.directory(), &copy);
        if count % 3 == 2 {
            old.advance_log_start_offset(old.active_base_offset()).expect("in range");
            old.delete_old_segments(NOW, old.log_end_offset()).expect("deleted");
        }
        old.close().expect("closed");
        copy_directory(old.directory(), &copy);
        if is_trimmed {
            new.advance_log_start_offset(new.active_base_offset()).expect("in range");
            new.delete_old_segments(NOW, new.log_end_offset()).expect("deleted");
        }
        if is_clean { new.close() } else { new.flush() }.expect("flushed");
        copy_directory(new.directory(), &copy);

        let contents = |log: &Log| (show(log), read_committed(log), last_stable_offset(log));
        for _ in 0..2 {
            let options = LogOptions { clean_shutdown: is_clean, ..LogOptions::default() };
            let (copy, report) = Log::open(&copy, Arc::new(config()), options).expect("opened");
            assert_eq!((contents(&copy), report.hole_from), (contents(&new), None), "{count} {is_clean} {is_trimmed}");
        }
    }
}

#[test]
fn an_adopted_log_keeps_no_abort_of_a_deleted_topic() {
    let root = tempfile::tempdir().expect("a temporary directory");
    let name = PartitionName::new("orders", PartitionIndex(0));
    let [(log_dir, old), (_new_dir, new)] = [(1, ControlKind::Abort), (2, ControlKind::Commit)].map(|(id, kind)| {
        let log_dir = LogDir::open(&root.path().join(id.to_string())).expect("opened");
        let config = Arc::new(LogConfig::default());
        let mut log = log_dir.create(&name, TopicId::from_random([id; 16]), config).expect("created");
        append_transactional(&mut log, 1, "key=value");
        append_marker(&mut log, 1, kind);
        append_with(&mut log, "plain=value", |batch| batch.leader_epoch(LeaderEpoch(9)));
        log.close().expect("closed");
        (Arc::new(log_dir), log)
    });
    fs::remove_file(new.directory().join(format!("vltava-segments-{}", new.topic_id()))).expect("removed");
    copy_directory(new.directory(), old.directory());
    let adopt = |epoch| log_dir.adopt(&name, new.topic_id(), epoch, Arc::new(config()));
    assert!(adopt(LeaderEpoch(8)).is_err());
    assert!(Log::open(old.directory(), Arc::new(config()), LogOptions::default()).is_err(), "the log is still refused");
    assert_eq!(read_committed(&adopt(LeaderEpoch(9)).expect("adopted").log), [0, 2]);
}

#[test]
fn retention_deletes_an_index_with_its_segment() {
    let Fixture { directory: _directory, mut log } = with_an_abort();
    log.advance_log_start_offset(Offset(5)).expect("in range");
    log.delete_old_segments(NOW, Offset(6)).expect("deleted");
    assert!(files(&log, ".txnindex").is_empty());
    assert_eq!(read_committed(&reopen(&log)), [5]);
}

#[test]
fn a_move_keeps_aborted_and_open_transactions() {
    let Fixture { directory, mut log } = with_an_abort();
    append_transactional(&mut log, 2, "c=open");
    let target = LogDir::open(&directory.path().join("target")).expect("opened");
    let name = PartitionName::new("orders", PartitionIndex(0));
    let mut future = target.create_future(&name, &log).expect("created");
    while !future.copy(&log.reader(), 0, 500).expect("copied").is_everything {}
    let moved = target.take_over(future, &name, &log, DirectoryId(Uuid([1; 16])), Offset(7)).expect("moved");
    assert_eq!((read_committed(&moved), last_stable_offset(&moved)), (vec![1, 3, 5], Offset(6)));
}

#[test]
fn transaction_marker_is_kept_until_every_replica_has_it() {
    let Fixture { directory: _directory, mut log } = with_an_abort();
    (0..4).for_each(|day| compact_stable(&mut log, day, Offset(2)));
    assert!(show(&log).contains("2!") && !show(&log).contains("aborted"), "{}", show(&log));
    compact_stable(&mut log, 4, Offset(3));
    assert!(!show(&log).contains("2!"), "{}", show(&log));
    assert_eq!(read_committed(&log), [1, 3, 5]);
    // An older snapshot must not bring back the transaction whose marker is gone.
    fs::remove_file(files(&log, "snapshot").pop().expect("a snapshot")).expect("removed");
    assert_eq!(read_committed(&reopen(&log)), [1, 3, 5]);
}

#[test]
fn abort_marker_past_the_last_stable_offset_applies_to_earlier_data() {
    let Fixture { directory: _directory, mut log } = fixture();
    append(&mut log, "a=committed");
    append_transactional(&mut log, 1, "a=aborted");
    roll(&mut log);
    append_transactional(&mut log, 2, "a=open");
    append_marker(&mut log, 1, ControlKind::Abort);
    roll(&mut log);
    compact_stable(&mut log, 0, Offset(6));
    assert_eq!(show(&log), "0:a=committed [1..=1] 2:~=end 3:a=open 4! 5:~=end");
}

/// The producer of each offset, and its kind of marker if it is one. Every record has its own key.
type History = [(i64, Option<ControlKind>)];

fn committed_in(history: &History) -> Vec<i64> {
    let outcome = |at: usize| history[at..].iter().find_map(|(id, marker)| marker.filter(|_| *id == history[at].0));
    let stable = (0..history.len()).take_while(|at| outcome(*at).is_some());
    stable
        .filter(|at| history[*at].1.is_none() && outcome(*at) == Some(ControlKind::Commit))
        .map(|at| at as i64)
        .collect()
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(98), ..ProptestConfig::with_cases(8) })]

    #[test]
    fn exactly_the_committed_records_are_visible(steps in prop::collection::vec((0..16, 1..4_i64), 60..120)) {
        let Fixture { directory: _directory, mut log } = fixture();
        let mut history = Vec::new();
        let mut high_watermark = Offset(0);
        let mut snapshot = None;
        for (day, (step, producer_id)) in (0..).zip(steps) {
            // A snapshot is in progress during most steps.
            snapshot = snapshots::step(&mut log, snapshot).or_else(|| snapshots::begin(&mut log));
            match step {
                0..5 => {
                    append_transactional(&mut log, producer_id, &format!("{day}=v"));
                    history.push((producer_id, None));
                }
                5..10 => {
                    let kind = if step < 8 { ControlKind::Abort } else { ControlKind::Commit };
                    append_marker(&mut log, producer_id, kind);
                    history.push((producer_id, Some(kind)));
                }
                10 | 11 => {
                    high_watermark = log.log_end_offset();
                    log.flush().expect("flushed");
                    compact_stable(&mut log, day, high_watermark);
                }
                12 => {
                    let end = log.truncate_to(log.log_end_offset().plus(-3).max(high_watermark)).expect("truncated");
                    history.truncate(end.value() as usize);
                }
                13 => log.close().expect("closed"),
                14 => log = reopen(&log),
                _ => {
                    for snapshot in files(&log, "snapshot").iter().rev().take(producer_id as usize) {
                        fs::write(snapshot, b"torn").expect("written");
                    }
                    log = reopen(&log);
                }
            }
            prop_assert_eq!(read_committed(&log), committed_in(&history), "{}", show(&log));
        }
    }
}
