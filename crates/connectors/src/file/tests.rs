//! Particular histories of a file, with and without restarts.

use std::io::Write as _;
use std::os::unix::fs::{MetadataExt as _, symlink};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use serde_json::json;
use tokio::time::Instant;
use vltava_connect_api::{Data, FileAccess, Offsets, Record, Schema, SourceBatch, Type, Value};
use vltava_host::fs;

use super::follower::Follower;
use super::offset::partition;

pub(super) fn poll(follower: &mut Follower, now: Instant) -> anyhow::Result<(Vec<String>, SourceBatch)> {
    let schema = Arc::new(Schema::new(Type::String));
    let batch = follower.poll(now, |line| Record::new("lines".into(), Data::new(&schema, Value::String(line))))?;
    Ok((batch.records.iter().map(|record| record.value.to_string()).collect(), batch))
}

struct Story {
    directory: tempfile::TempDir,
    pattern: &'static str,
    follower: Option<Follower>,
    offsets: Offsets,
    now: Instant,
    written_at: SystemTime,
    gaps: Vec<String>,
}

impl Story {
    fn new(pattern: &'static str) -> Self {
        Self {
            directory: tempfile::tempdir().unwrap(),
            pattern,
            follower: None,
            offsets: Offsets::default(),
            now: Instant::now(),
            written_at: SystemTime::UNIX_EPOCH,
            gaps: Vec::new(),
        }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// Each write is a second later than the last, whatever the resolution of the file system's clock.
    fn append(&mut self, name: &str, bytes: impl AsRef<[u8]>) {
        let mut file = fs::OpenOptions::new().create(true).append(true).open(self.path(name)).unwrap();
        file.write_all(bytes.as_ref()).unwrap();
        self.written_at += Duration::from_secs(1);
        file.set_modified(self.written_at).unwrap();
    }

    fn rename(&self, from: &str, to: &str) {
        fs::rename(self.path(from), self.path(to)).unwrap();
    }

    /// The lines of the next ten seconds.
    fn read(&mut self) -> anyhow::Result<String> {
        let pattern = self.path(self.pattern);
        let follower = self.follower.get_or_insert_with(|| {
            let mut follower = Follower::new(pattern.to_str().unwrap(), None, FileAccess::default(), 2).unwrap();
            follower.resume(&self.offsets).unwrap();
            follower
        });
        let mut all = Vec::new();
        for _ in 0..20 {
            self.now += Duration::from_millis(500);
            let (lines, batch) = poll(follower, self.now)?;
            all.extend(lines);
            all.extend(batch.rejections.iter().map(|rejection| format!("<{}>", rejection.cause)));
            self.gaps.extend(batch.gaps);
            self.offsets.apply(batch.offsets);
        }
        Ok(all.join("|"))
    }

    #[track_caller]
    fn expect(&mut self, lines: &str, restarts: bool) {
        assert_eq!(self.read().unwrap(), lines);
        self.follower.take_if(|_| restarts);
    }

    #[track_caller]
    fn expect_gap(&mut self, text: &str) {
        let gaps = std::mem::take(&mut self.gaps);
        assert!(matches!(&gaps[..], [gap] if gap.contains(text)), "{gaps:?}");
    }
}

/// Each story has the same result whether or not the follower is down while the files change.
fn check(pattern: &'static str, story: impl Fn(&mut Story, bool)) {
    for restarts in [false, true] {
        let mut fixture = Story::new(pattern);
        story(&mut fixture, restarts);
        assert_eq!(fixture.gaps, [""; 0], "restarts: {restarts}");
    }
}

#[test]
fn lines_are_read_once_they_are_complete() {
    check("a", |story, restarts| {
        story.expect("", restarts);
        story.append("a", b"\xef\xbb\xbf1\r\n\n2\r3\r");
        story.expect("1||2", restarts);
        story.append("a", b"\n4\xff\n5");
        story.expect("3|4\u{fffd}", restarts);
        story.expect_gap("not valid UTF-8 at byte 13");
        story.append("a", "5".repeat(600_000) + "\n");
        story.expect(&"5".repeat(600_001), restarts);
    });
}

#[test]
fn a_rotated_file_is_finished_before_its_successor() {
    check("a", |story, restarts| {
        story.append("a", "1\n");
        story.expect("1", restarts);
        story.rename("a", "a.1");
        story.append("a", "");
        story.append("a.1", "2\n");
        story.expect("2", restarts);
        story.append("a.1", "3\n4");
        story.append("a", "5\n");
        story.expect("3|4|5", restarts);
        story.expect("", restarts);
    });
}

#[test]
fn files_renamed_within_the_glob_are_not_read_again() {
    check("a*", |story, restarts| {
        story.append("a", "1\n");
        story.append("b", "other\n");
        story.expect("1", restarts);
        story.rename("a", "a.1");
        story.append("a", "2\n");
        story.expect("2", restarts);
        story.rename("a.1", "a.2");
        story.rename("a", "a.1");
        story.append("a.1", "3\n");
        story.append("a", "4\n");
        story.expect("3|4", restarts);
        story.expect("", restarts);
        assert_eq!(story.offsets.iter().count(), 3);
    });
}

#[test]
fn truncation_is_noticed_even_if_the_file_has_grown_again() {
    check("a", |story, restarts| {
        for lines in ["one", "2", "longer|than|before"] {
            fs::write(story.path("a"), lines.replace('|', "\n") + "\n").unwrap();
            story.expect(lines, restarts);
            if lines != "one" {
                story.expect_gap("no rotated file holds it");
            }
        }
    });
}

#[test]
fn what_is_not_utf8_text_is_an_error_that_a_restart_cannot_fix() {
    for (bytes, cause) in [(&b"\xff\xfea\0\n\0"[..], "UTF-16"), (b"\x1f\x8b\x08", "compressed")] {
        let mut story = Story::new("a");
        story.append("a", bytes);
        let error = story.read().unwrap_err();
        assert!(error.is::<vltava_connect_api::InvalidRecord>() && format!("{error:#}").contains(cause), "{error:#}");
    }
}

#[test]
fn a_line_above_the_limit_is_rejected_and_the_next_one_is_read() {
    check("a", |story, restarts| {
        story.append("a", "1\n".to_owned() + &"x".repeat(17 << 20));
        story.expect("1", restarts);
        story.append("a", "\r\n2\n");
        story.expect("<it is longer than 16777216 bytes>|2", restarts);
    });
}

#[test]
fn the_position_of_a_line_resumes_at_that_line() {
    let mut story = Story::new("a");
    story.append("a", "\u{feff}one\r\ntwo\nthree\n");
    let mut follower = Follower::new(story.path("a").to_str().unwrap(), None, FileAccess::default(), 3).unwrap();
    poll(&mut follower, story.now).unwrap();
    let (_, batch) = poll(&mut follower, story.now).unwrap();
    for (index, (byte, rest)) in [(0, "one|two|three"), (8, "two|three"), (12, "three")].into_iter().enumerate() {
        let position = batch.positions.get(index).unwrap();
        assert_eq!(position.description, format!("the line at byte {byte} of {}", story.path("a").display()));
        story.offsets = position.resume.unwrap();
        story.expect(rest, true);
    }
}

#[test]
fn every_new_file_is_committed_before_any_line_is_read() {
    let mut story = Story::new("?.log");
    story.append("a.log", "1\n");
    story.append("b.log", "2\n");
    let mut follower = Follower::new(story.path("?.log").to_str().unwrap(), None, FileAccess::default(), 3).unwrap();
    let (lines, batch) = poll(&mut follower, story.now).unwrap();
    assert!(lines.is_empty() && batch.needs_commit);
    story.offsets = batch.offsets;
    story.rename("b.log", "b.log.1");
    story.append("b.log", "3\n");
    story.expect("1|2|3", true);
    assert_eq!(story.gaps, [""; 0]);
}

#[test]
fn lines_appended_to_a_finished_file_are_read() {
    check("a", |story, restarts| {
        story.append("a", "1\n");
        story.expect("1", restarts);
        story.rename("a", "a.1");
        story.append("a", "2\n");
        story.expect("2", restarts);
        story.append("a.1", "late\n");
        story.expect("late", restarts);
        story.rename("a.1", "a.2");
        story.rename("a", "a.1");
        story.append("a", "3\n");
        story.expect("3", restarts);
    });
}

#[test]
fn another_log_with_a_similar_name_is_not_read() {
    check("worker.log", |story, restarts| {
        story.append("worker.log", "1\n");
        story.expect("1", restarts);
        story.rename("worker.log", "worker.log.1");
        story.append("worker-2.log", "foreign\n");
        story.append("worker.log", "2\n");
        story.expect("2", restarts);
    });
}

#[test]
fn files_that_were_rotated_before_the_first_start_are_not_read() {
    check("a", |story, restarts| {
        story.append("a.1", "old\n");
        story.append("a", "");
        story.expect("", restarts);
        story.append("a", "1\n");
        story.rename("a.1", "a.2");
        story.rename("a", "a.1");
        story.append("a", "2\n");
        story.expect("1|2", restarts);
    });
}

#[test]
fn a_linked_log_is_rotated_where_the_link_leads() {
    check("link.log", |story, restarts| {
        fs::create_dir(story.path("pod")).unwrap();
        symlink(story.path("pod/0.log"), story.path("link.log")).unwrap();
        story.append("pod/0.log", "1\n");
        story.expect("1", restarts);
        for line in [2, 3] {
            story.rename("pod/0.log", &format!("pod/0.log.20260101-00000{line}"));
            story.append("pod/0.log", format!("{line}\n"));
        }
        story.expect("2|3", restarts);
    });
}

#[test]
fn a_compressed_file_without_lines_is_passed_once() {
    for empty in ["", "\u{feff}"] {
        check("a", |story, restarts| {
            story.append("a", "1\n");
            story.expect("1", restarts);
            story.rename("a", "a.2");
            story.append("a.1.zst", zstd::encode_all(empty.as_bytes(), 1).unwrap());
            story.append("a", "2\n");
            story.expect("2", restarts);
        });
    }
}

#[test]
fn a_writer_that_keeps_a_deleted_file_is_followed_through_a_second_rotation() {
    let mut story = Story::new("a");
    story.append("a", "1\n");
    story.expect("1", false);
    let mut writer = fs::OpenOptions::new().append(true).open(story.path("a")).unwrap();
    for _ in 0..2 {
        story.rename("a", "a.1");
        story.append("a", "");
        story.expect("", false);
    }
    writer.write_all(b"2\n").unwrap();
    story.expect("2", false);
}

#[test]
fn a_second_rotation_that_deletes_the_last_file_is_a_gap() {
    let mut story = Story::new("a.log");
    story.append("a.log", "1\n");
    story.expect("1", false);
    story.rename("a.log", "a.1.log");
    story.append("a.log", "");
    story.expect("", false);
    story.append("a.log", "2\n");
    story.rename("a.log", "a.1.log");
    story.append("a.log", "3\n");
    story.expect("3", false);
    story.expect_gap("whole files may be lost");
}

#[test]
fn another_log_with_a_similar_name_causes_no_gap() {
    let mut story = Story::new("a.log");
    story.append("a.log", "");
    story.expect("", false);
    story.append("a-2.log", "foreign\n");
    story.append("a.log", "1\n");
    story.expect("1", false);
    story.append("a-2.log", "foreign\n");
    story.append("saved", "2\n");
    story.rename("saved", "a.log");
    story.expect("2", false);
    assert_eq!(story.gaps, [""; 0]);
}

#[test]
fn an_archive_that_cannot_be_decompressed_is_a_gap() {
    check("a", |story, restarts| {
        story.append("a", "1\n");
        story.expect("1", restarts);
        story.rename("a", "a.2");
        story.append("a.1.xz", b"\xfd7zXZ");
        story.append("a", "3\n");
        story.expect("3", restarts);
        story.expect_gap("a.1.xz is not read");
    });
}

#[test]
fn a_file_that_was_missing_at_start_up_continues_where_it_was() {
    let mut story = Story::new("a");
    story.append("a", "1\n");
    story.expect("1", true);
    fs::create_dir(story.path("away")).unwrap();
    story.rename("a", "away/a");
    story.expect("", true);
    story.expect("", false);
    story.expect_gap("after byte 2");
    story.rename("away/a", "a");
    story.append("a", "2\n");
    story.expect("2", true);
}

#[test]
fn an_empty_file_whose_inode_was_reused_is_a_gap() {
    let mut story = Story::new("a");
    story.append("a", "");
    story.expect("", true);
    let name = partition(story.path("a").to_str().unwrap());
    let mut offset = story.offsets.get(&name).unwrap().clone();
    offset["created"] = json!(1);
    story.offsets.insert(name, offset);
    story.append("a", "1\n");
    story.expect("1", true);
    story.expect_gap("whole files may be lost");
}

#[test]
fn an_offset_of_format_version_2_finds_the_files_in_between() {
    let mut story = Story::new("a");
    story.append("a.3", "old\n");
    story.append("a.2", "1\n2\n");
    story.append("a.1", "3\n");
    story.append("a", "4\n");
    let inode = fs::metadata(story.path("a.2")).unwrap().ino();
    let offset = json!({"position": 2, "inode": inode, "checksum": crc32c::crc32c(b"1\n")});
    story.offsets.insert(partition(story.path("a").to_str().unwrap()), offset);
    story.expect("2|3|4", true);
    assert_eq!(story.gaps, [""; 0]);
}

#[test]
fn files_whose_lines_end_alike_are_told_apart() {
    let line = |number: u8| format!("{number:<400}");
    check("a", |story, restarts| {
        story.append("a", line(1) + "\n");
        story.expect(&line(1), restarts);
        story.append("a.1", line(1) + "\n");
        fs::write(story.path("a"), "").unwrap();
        story.append("a", line(2) + "\n");
        story.expect(&line(2), restarts);
    });
}

#[test]
fn a_writer_that_never_reopens_causes_a_gap_and_no_repeats() {
    let mut story = Story::new("a");
    for number in 1..=3 {
        story.append("a", format!("{number}\n"));
        story.expect(&number.to_string(), true);
        story.rename("a", &format!("a-2026010{number}"));
    }
    // The files may have been created within one tick of the file system's clock.
    let name = partition(story.path("a").to_str().unwrap());
    let mut offset = story.offsets.get(&name).unwrap().clone();
    offset["created"] = json!(offset["created"].as_u64().unwrap() + 1);
    story.offsets.insert(name, offset);
    story.append("a-20260101", "late\n");
    story.append("a", "4\n");
    story.expect("4", true);
    story.expect_gap("a-20260101 was modified");
}
