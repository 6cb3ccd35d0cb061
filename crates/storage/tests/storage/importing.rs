//! Directories in the states that Apache Kafka leaves, and what later changes do to its files.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use vltava_host::fs;
use vltava_storage::import::{Gap, GapKind, KafkaDirectory, LinkPlan};
use vltava_storage::{LoadedLog, LogDir};
use vltava_types::{BrokerEpoch, Offset, TimestampMs};

use crate::batch::{append, batch, config, create, edit, everything, list, read_all, show, show_batches, show_epochs};
use crate::compacting;

/// Writes `orders-0` with batches of two records, each segment as its base offset and those of its batches.
fn write_kafka(root: &Path, segments: &[(i64, &[i64])], is_clean: bool) {
    let write = |name: &str, contents: &[u8]| fs::write(root.join(name), contents).expect("written");
    fs::create_dir(root.join("orders-0")).expect("created");
    write("meta.properties", b"#\nversion=1\nnode.id=1\ncluster.id=c\ndirectory.id=4L6g3nShT-eMCtK--X86sw\n");
    write("orders-0/partition.metadata", b"version: 0\ntopic_id: 4L6g3nShT-eMCtK--X86sw");
    write("orders-0/leader-epoch-checkpoint", format!("0\n1\n1 {}\n", segments[0].0).as_bytes());
    if is_clean {
        write(".kafka_cleanshutdown", br#"{"version":0,"brokerEpoch":5}"#);
    }
    for (base_offset, batches) in segments {
        let bytes = Vec::from_iter(batches.iter().flat_map(|offset| batch(*offset, 2, 1)));
        write(&format!("orders-0/{base_offset:020}.log"), &bytes);
    }
}

async fn import(root: &Path, is_clean: bool) -> LoadedLog {
    import_and_append(root, is_clean, &[]).await
}

async fn import_and_append(root: &Path, is_clean: bool, batches: &[u8]) -> LoadedLog {
    let appends = [("orders-0".parse().expect("a partition's name"), batches.to_vec().into())].into();
    let plan = LinkPlan { broker_epoch: BrokerEpoch(5), is_left_out: &|_| false, is_tiered: &|_| false };
    let mut directory = KafkaDirectory::new(root, true).expect("readable");
    directory.move_originals().expect("moved");
    directory.link_and_append(&plan, &appends).expect("linked");
    directory.complete().expect("completed");
    let log_dir = Arc::new(LogDir::open(root).expect("opened"));
    let (mut loaded, failures) = log_dir.load(1, is_clean, |_| Arc::new(config())).await.expect("readable");
    assert!(failures.is_empty(), "{failures:?}");
    let loaded = loaded.remove(0);
    assert_eq!((loaded.recovery.hole_from, loaded.recovery.lost_below), (None, None));
    loaded
}

fn files(directory: &Path) -> BTreeMap<String, Vec<u8>> {
    list(directory).into_iter().map(|name| (name.clone(), fs::read(directory.join(name)).expect("readable"))).collect()
}

#[tokio::test]
async fn gaps_and_empty_segments_of_compaction_are_no_damage() {
    for is_clean in [true, false] {
        let root = tempfile::tempdir().expect("a temporary directory");
        write_kafka(root.path(), &[(0, &[]), (4, &[6]), (10, &[]), (20, &[20]), (30, &[30, 32])], is_clean);
        let loaded = import(root.path(), is_clean).await;
        assert_eq!(show(&loaded.log), "3..=3@1 6..=7@1 9..=9@1 19..=19@1 20..=21@1 29..=29@1 30..=31@1 32..=33@1");
    }
}

#[tokio::test]
async fn appended_batches_continue_a_log_and_leave_kafkas_files_unchanged() {
    for (is_clean, segments) in [(true, 1), (true, 2), (false, 1), (false, 2)] {
        let root = tempfile::tempdir().expect("a temporary directory");
        write_kafka(root.path(), &[(0, &[0][..]), (2, &[])][..segments], is_clean);
        let originals = files(&root.path().join("orders-0"));
        let loaded = import_and_append(root.path(), is_clean, &batch(2, 2, 7)).await;
        assert_eq!(show(&loaded.log), "0..=1@1 2..=3@7");
        assert_eq!(files(&root.path().join("vltava-kafka/orders-0")), originals);
    }
}

#[test]
fn a_log_with_a_torn_or_lost_end_cannot_be_continued() {
    let has_intact_end = |damage: &dyn Fn(&mut Vec<u8>), high_watermark: i64| {
        let root = tempfile::tempdir().expect("a temporary directory");
        write_kafka(root.path(), &[(0, &[0, 2])], false);
        let segment = root.path().join(format!("orders-0/{:020}.log", 0));
        let mut bytes = fs::read(&segment).expect("readable");
        damage(&mut bytes);
        fs::write(&segment, bytes).expect("written");
        let checkpoint = format!("0\n1\norders 0 {high_watermark}\n");
        fs::write(root.path().join("replication-offset-checkpoint"), checkpoint).expect("written");
        let contents = KafkaDirectory::new(root.path(), true).expect("readable").examine().expect("valid");
        contents.logs[0].has_intact_end().expect("readable")
    };
    assert!(has_intact_end(&|_| {}, 4));
    assert!(!has_intact_end(&|_| {}, 5));
    assert!(!has_intact_end(&|bytes| _ = bytes.pop(), 0));
    assert!(!has_intact_end(&|bytes| *bytes.last_mut().expect("not empty") ^= 1, 0));
}

/// The operator has replaced the log with a longer copy, which has no snapshot at its end.
#[tokio::test]
async fn a_gap_at_a_recovery_point_that_is_too_low_does_not_end_the_log() {
    let root = tempfile::tempdir().expect("a temporary directory");
    write_kafka(root.path(), &[(0, &[0]), (6, &[6])], true);
    fs::write(root.path().join("recovery-point-offset-checkpoint"), "0\n1\norders 0 2\n").expect("written");
    assert_eq!(show(&import(root.path(), true).await.log), "0..=1@1 5..=5@1 6..=7@1");
}

/// Kafka's cleaner does not keep the last batch of an epoch.
#[tokio::test]
async fn epochs_that_begin_in_a_gap_keep_their_start_also_in_a_copy() {
    for (is_clean, segments) in [true, false].into_iter().flat_map(|is_clean| [(is_clean, 1), (is_clean, 2)]) {
        let root = tempfile::tempdir().expect("a temporary directory");
        write_kafka(root.path(), &[(0, &[0][..]), (10, &[])][..segments], is_clean);
        let write =
            |name: &str, bytes: &[u8]| fs::write(root.path().join("orders-0").join(name), bytes).expect("written");
        write("leader-epoch-checkpoint", b"0\n3\n1 0\n2 4\n3 8\n");
        edit(&root.path().join(format!("orders-0/{:020}.log", (segments - 1) * 10)), |it| it.extend(&batch(10, 2, 3)));
        let mut log = import(root.path(), is_clean).await.log;
        assert_eq!(show_epochs(&log), "1@0 2@4 3@8");
        compacting::roll(&mut log);
        for pass in 0..2 {
            compacting::compact(&mut log, None, TimestampMs(0));
            let mut copy = create(&root.path().join(format!("copy-{pass}")), config());
            copy.append_as_follower(&read_all(&log.reader(), Offset(0))).expect("appended");
            assert_eq!(show_epochs(&copy), "1@0 2@4 3@8");
        }
    }
}

#[tokio::test]
async fn recovery_truncation_and_appends_leave_kafkas_files_unchanged() {
    for (is_clean, offset) in [true, false].into_iter().flat_map(|is_clean| [0, 2, 4, 6, 8].map(|it| (is_clean, it))) {
        let root = tempfile::tempdir().expect("a temporary directory");
        write_kafka(root.path(), &[(0, &[0, 2]), (4, &[4, 6])], is_clean);
        if !is_clean {
            edit(&root.path().join(format!("orders-0/{:020}.log", 4)), |bytes| bytes.extend(&batch(8, 2, 1)[..70]));
        }
        let originals = files(&root.path().join("orders-0"));
        let mut log = import(root.path(), is_clean).await.log;
        assert_eq!(log.truncate_to(Offset(offset)).expect("truncated"), Offset(offset));
        append(&mut log, 3, 2);
        log.close().expect("closed");
        assert!(show(&log).ends_with(&format!("{offset}..={}@2", offset + 2)));
        assert_eq!(files(&root.path().join("vltava-kafka/orders-0")), originals);
    }
}

#[test]
fn a_gap_is_explained_by_the_cleaners_checkpoint_or_the_log_start_offset() {
    for (checkpoint, offset, expected) in [
        ("other", 6, "4..6"),
        ("cleaner-offset", 6, "4..6c"),
        ("cleaner-offset", 4, "4..6"),
        ("log-start-offset", 6, ""),
    ] {
        let root = tempfile::tempdir().expect("a temporary directory");
        write_kafka(root.path(), &[(2, &[2]), (6, &[6]), (8, &[])], true);
        let text = format!("0\n1\norders 0 {offset}\n");
        fs::write(root.path().join(format!("{checkpoint}-checkpoint")), text).expect("written");
        let originals = files(&root.path().join("orders-0"));
        assert_eq!(gaps(root.path(), false), expected);
        assert_eq!(files(&root.path().join("orders-0")), originals);
    }
}

/// An exclamation mark follows those of a lost segment, and a `c` the cleaned ones.
fn gaps(root: &Path, is_tiered: bool) -> String {
    let contents = KafkaDirectory::new(root, true).expect("readable").examine().expect("examined");
    let gaps = contents.logs[0].gaps(is_tiered).expect("readable");
    let mark = |gap: &Gap| match gap.kind {
        GapKind::LostSegment => "!",
        GapKind::Cleaned => "c",
        GapKind::LateStart | GapKind::BetweenSegments => "",
    };
    Vec::from_iter(gaps.iter().map(|gap| format!("{}..{}{}", gap.offsets.start, gap.offsets.end, mark(gap)))).join(" ")
}

#[test]
fn leftover_files_tell_a_compacted_segment_from_a_lost_one() {
    for (cleaned_below, files, expected) in [
        (12, &[][..], "2..6c 8..12c"),
        (12, &[(8, "index")], "2..6c 8..12!"),
        (12, &[(8, "timeindex"), (8, "log.deleted")], "2..6c 8..12c"),
        (6, &[], "2..6c 8..12"),
        (0, &[(8, "index")], "2..6 8..12!"),
    ] {
        let root = tempfile::tempdir().expect("a temporary directory");
        write_kafka(root.path(), &[(0, &[0]), (6, &[6]), (12, &[12])], true);
        let write = |name: String, text: String| fs::write(root.path().join(name), text).expect("written");
        write("cleaner-offset-checkpoint".to_owned(), format!("0\n1\norders 0 {cleaned_below}\n"));
        for (offset, suffix) in files {
            write(format!("orders-0/{offset:020}.{suffix}"), String::new());
        }
        assert_eq!(gaps(root.path(), false), expected, "{files:?}");
    }
}

#[test]
fn a_log_is_read_up_to_damage_that_kafka_had_not_flushed() {
    let size = batch(0, 2, 1).len();
    for (is_clean, is_torn, expected) in [
        (true, false, (8, 8, vec![0, 4, 6])),
        (false, false, (8, 2, vec![0])),
        (true, true, (8, 8, vec![0, 4, 6])),
        (false, true, (2, 2, vec![0])),
    ] {
        let root = tempfile::tempdir().expect("a temporary directory");
        write_kafka(root.path(), &[(0, &[0, 2]), (4, &[4, 6])], is_clean);
        edit(&root.path().join(format!("orders-0/{:020}.log", 0)), |bytes| match is_torn {
            true => bytes[size..].fill(0),
            false => bytes[2 * size - 1] ^= 1,
        });
        let contents = KafkaDirectory::new(root.path(), true).expect("readable").examine().expect("examined");
        let log = &contents.logs[0];
        let mut offsets = vec![];
        let reached = log.read(Offset(0), |header, _| {
            offsets.push(header.base_offset.value());
            std::ops::ControlFlow::Continue(())
        });
        assert_eq!(
            (log.end_offset().expect("readable").value(), reached.expect("readable").value(), offsets),
            expected
        );
        let positions = [0, 1, 2, 4, 7, 8, 9].map(|offset| log.position_of(Offset(offset)).expect("readable") as usize);
        assert_eq!(positions, [0, 0, 1, 2, 3, 4, 4].map(|batches| batches * size));
    }
}

#[tokio::test]
async fn a_lost_first_segment_does_not_pass_for_a_deletion() {
    for (is_clean, checkpointed) in [(true, None), (false, None), (true, Some(3)), (false, Some(1))] {
        let root = tempfile::tempdir().expect("a temporary directory");
        write_kafka(root.path(), &[(2, &[2]), (4, &[4])], is_clean);
        fs::remove_file(root.path().join(format!("orders-0/{:020}.log", 2))).expect("removed");
        if let Some(offset) = checkpointed {
            let text = format!("0\n1\norders 0 {offset}\n");
            fs::write(root.path().join("log-start-offset-checkpoint"), text).expect("written");
        }
        let start = checkpointed.unwrap_or(0).max(2);
        assert_eq!(gaps(root.path(), false), format!("{start}..4{}", if is_clean { "!" } else { "" }));
        assert_eq!(gaps(root.path(), true), "");
        assert_eq!(import(root.path(), is_clean).await.log.missing_from(), Some(Offset(start)));
    }
}

#[tokio::test]
async fn a_revert_keeps_the_later_records_and_shares_no_file_with_kafka() {
    let root = tempfile::tempdir().expect("a directory");
    let backup = tempfile::tempdir().expect("a directory");
    write_kafka(root.path(), &[(0, &[0]), (4, &[4])], true);
    let originals = files(&root.path().join("orders-0"));
    let mut log = import(root.path(), true).await.log;
    append(&mut log, 3, 2);
    log.close().expect("closed");
    drop(log);
    // A second name alone does not make a file Kafka's.
    fs::hard_link(root.path().join(format!("orders-0/{:020}.log", 6)), backup.path().join("log")).expect("linked");
    let mut directory = KafkaDirectory::new(root.path(), true).expect("readable");
    directory.begin_revert().expect("begun");
    let kept = directory.revert().expect("reverted").expect("kept");
    assert_eq!(files(&root.path().join("orders-0")), originals);

    let kept_files = files(&kept.join("orders-0"));
    edit(&root.path().join(format!("orders-0/{:020}.log", 4)), |bytes| bytes.extend(batch(6, 2, 1)));
    assert_eq!(files(&kept.join("orders-0")), kept_files);
    let log_dir = Arc::new(LogDir::open(&kept).expect("opened"));
    let (loaded, _) = log_dir.load(1, false, |_| Arc::new(config())).await.expect("readable");
    assert_eq!((loaded[0].recovery.hole_from, loaded[0].recovery.lost_below), (None, None));
    assert_eq!(show(&loaded[0].log), "6..=8@2");
}

#[tokio::test]
async fn an_index_entry_for_an_append_of_several_batches_is_accepted() {
    let root = tempfile::tempdir().expect("a temporary directory");
    write_kafka(root.path(), &[(0, &[0, 2, 4, 6]), (8, &[8])], true);
    // The position of the second batch, with the last offset of the third.
    let entry = [5, batch(0, 2, 1).len() as u32].map(u32::to_be_bytes).concat();
    fs::write(root.path().join(format!("orders-0/{:020}.index", 0)), entry).expect("written");
    let reader = import(root.path(), true).await.log.reader();
    for offset in 0..8 {
        let first = format!("{}..=", offset / 2 * 2);
        assert!(show_batches(&reader.read(Offset(offset), everything()).expect("in range")).starts_with(&first));
    }
}
