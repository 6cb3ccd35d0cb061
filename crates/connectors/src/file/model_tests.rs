//! A model of a writer and of logrotate, against the follower with kills and stalls. Every line must be accounted for: it
//! arrives once and in order, or a gap is reported where it is missing.

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use proptest::prelude::Rng as _;
use proptest::test_runner::{RngAlgorithm, TestRng};
use tokio::time::Instant;
use vltava_connect_api::{FileAccess, Offsets};
use vltava_host::fs;

use super::follower::Follower;
use super::tests::poll;

const SEEDS: u64 = 100;
const LONG_RUN_SEEDS: u64 = 2000;
const STEPS: usize = 40;
const POLL_INTERVAL: Duration = Duration::from_millis(250);
const KEEP_ALL: usize = 100;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Method {
    Create,
    NoCreate,
    RenameCopy,
    Copy,
    CopyTruncate,
    /// With a writer that keeps its file position, as `app > app.log` does.
    CopyTruncateWithHole,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Names {
    Numbered,
    DateExt,
    Extension,
    AddExtension,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum OldDir {
    None,
    Configured,
    Unknown,
}

#[derive(Clone, Copy, Debug)]
struct Style {
    method: Method,
    names: Names,
    /// The extension of compressed files.
    compress: Option<&'static str>,
    delay_compress: bool,
    old_dir: OldDir,
    keep: usize,
    starts_empty: bool,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Event {
    Line(u32),
    Gap,
}

struct Model {
    random: TestRng,
    style: Style,
    directory: tempfile::TempDir,
    started: Instant,
    elapsed: Duration,
    writer: Option<fs::File>,
    /// Every file stays open, so that the run does not depend on which inodes the file system reuses.
    pinned: Vec<fs::File>,
    written: u32,
    /// Newest first, with the number of the rotation that made each.
    archives: Vec<(PathBuf, usize)>,
    rotations: usize,
    follower: Option<Follower>,
    /// False while the worker is down or waits for a broker.
    is_polling: bool,
    committed: (Vec<Event>, Offsets),
    pending: (Vec<Event>, Offsets),
    gaps: Vec<String>,
}

fn pick<T: Copy>(random: &mut TestRng, choices: &[T]) -> T {
    choices[random.next_u32() as usize % choices.len()]
}

fn create(path: &Path) -> fs::File {
    fs::OpenOptions::new().create(true).append(true).open(path).unwrap()
}

impl Model {
    fn new(seed: u64) -> Self {
        let mut random = TestRng::from_seed(RngAlgorithm::ChaCha, &seed.to_le_bytes().repeat(4));
        let draw = &mut random;
        let style = Style {
            method: pick(
                draw,
                &[
                    Method::Create,
                    Method::NoCreate,
                    Method::RenameCopy,
                    Method::Copy,
                    Method::CopyTruncate,
                    Method::CopyTruncateWithHole,
                ],
            ),
            names: pick(draw, &[Names::Numbered, Names::DateExt, Names::Extension, Names::AddExtension]),
            compress: pick(draw, &[None, None, Some("gz"), Some("zst")]),
            delay_compress: pick(draw, &[false, true]),
            old_dir: pick(draw, &[OldDir::None, OldDir::None, OldDir::Configured, OldDir::Unknown]),
            keep: pick(draw, &[0, 1, 2, KEEP_ALL, KEEP_ALL, KEEP_ALL]),
            starts_empty: pick(draw, &[false, false, true]),
        };
        let directory = tempfile::tempdir().unwrap();
        fs::create_dir(directory.path().join("old")).unwrap();
        Self {
            random,
            style,
            directory,
            started: Instant::now(),
            elapsed: Duration::ZERO,
            writer: None,
            pinned: Vec::new(),
            written: 0,
            archives: Vec::new(),
            rotations: 0,
            follower: None,
            is_polling: true,
            committed: Default::default(),
            pending: Default::default(),
            gaps: Vec::new(),
        }
    }

    fn run(&mut self) {
        self.open_writer();
        if !self.style.starts_empty {
            self.write();
        }
        self.pass(2);
        self.commit();
        for _ in 0..STEPS {
            match self.random.next_u32() % 12 {
                0..4 => self.write(),
                4..7 => self.rotate(),
                7 => self.commit(),
                8 => {
                    (self.follower, self.pending) = Default::default();
                    self.is_polling = pick(&mut self.random, &[false, true]);
                }
                9 => self.is_polling = !self.is_polling,
                _ => {
                    let polls = pick(&mut self.random, &[1, 1, 3, 3, 10, 10, 10, 250]);
                    self.pass(polls);
                }
            }
        }
        self.write();
        self.is_polling = true;
        self.pass(20 + 12 * self.rotations + self.written as usize);
        self.commit();
    }

    fn log(&self) -> PathBuf {
        self.directory.path().join("app.log")
    }

    fn pass(&mut self, polls: usize) {
        for _ in 0..polls {
            self.elapsed += POLL_INTERVAL;
            if !self.is_polling {
                continue;
            }
            let log = self.log();
            let follower = self.follower.get_or_insert_with(|| {
                let old_dir = (self.style.old_dir == OldDir::Configured).then(|| "old".into());
                let mut follower = Follower::new(log.to_str().unwrap(), old_dir, FileAccess::default(), 3).unwrap();
                follower.resume(&self.committed.1).unwrap();
                follower
            });
            let (lines, batch) = poll(follower, self.started + self.elapsed).unwrap();
            self.pending.0.extend(batch.gaps.iter().map(|_| Event::Gap));
            self.pending
                .0
                .extend(lines.iter().map(|line| Event::Line(line.split(' ').next().unwrap().parse().unwrap())));
            self.pending.1.extend(batch.offsets);
            self.gaps.extend(batch.gaps);
        }
    }

    /// As with exactly-once delivery: lines and offsets together.
    fn commit(&mut self) {
        let (events, offsets) = std::mem::take(&mut self.pending);
        self.committed.0.extend(events);
        self.committed.1.apply(offsets);
    }

    fn stamp(&mut self, file: &fs::File) {
        self.elapsed += Duration::from_millis(1);
        file.set_modified(SystemTime::UNIX_EPOCH + self.elapsed).unwrap();
    }

    fn open_writer(&mut self) {
        let appends = self.style.method != Method::CopyTruncateWithHole;
        let file = fs::OpenOptions::new().create(true).write(true).append(appends).open(self.log()).unwrap();
        self.stamp(&file);
        self.writer = Some(file);
    }

    fn write(&mut self) {
        if self.writer.is_none() {
            self.open_writer();
        }
        let mut file = self.writer.take().unwrap();
        for _ in 0..pick(&mut self.random, &[1, 2, 7]) {
            let line = format!("{} ", self.written).repeat(pick(&mut self.random, &[1, 4, 100]));
            file.write_all(format!("{line}\n").as_bytes()).unwrap();
            self.written += 1;
        }
        self.stamp(&file);
        self.writer = Some(file);
    }

    /// The follower may look at any moment of a rotation.
    fn interleave(&mut self) {
        let polls = pick(&mut self.random, &[0, 0, 1]);
        self.pass(polls);
    }

    fn rotate(&mut self) {
        let Style { method, keep, .. } = self.style;
        self.pass(16);
        if !self.log().exists() {
            return;
        }
        self.rotations += 1;
        self.pinned.push(create(&self.log()));
        let time_at_start = fs::metadata(self.log()).unwrap().modified().unwrap();
        // Nothing shows that an empty file was filled and removed between two scans.
        let leaves_trace =
            fs::metadata(self.log()).unwrap().len() > 0 || (keep > 0 && self.style.old_dir != OldDir::Unknown);
        if pick(&mut self.random, &[false, false, true]) && leaves_trace {
            self.write();
            self.interleave();
        }
        if self.style.delay_compress {
            self.compress_newest(None);
        }
        for index in (0..self.archives.len()).rev() {
            let (from, rotation) = self.archives[index].clone();
            let mut to = self.archive_path(index + 2, rotation);
            if let Some(extension) = self.style.compress {
                to.add_extension(extension);
            }
            fs::rename(from, &to).unwrap();
            self.archives[index].0 = to;
        }
        self.interleave();
        let newest = self.archive_path(1, self.rotations);
        if matches!(method, Method::Copy | Method::CopyTruncate | Method::CopyTruncateWithHole) {
            self.copy(&self.log(), &newest);
            self.interleave();
            if method != Method::Copy {
                let file = fs::OpenOptions::new().write(true).truncate(true).open(self.log()).unwrap();
                self.stamp(&file);
            }
        } else {
            let temporary = self.log().with_added_extension("tmp");
            fs::rename(self.log(), if method == Method::RenameCopy { &temporary } else { &newest }).unwrap();
            self.interleave();
            if method == Method::Create {
                let file = create(&self.log());
                self.stamp(&file);
                self.interleave();
            }
            // The writer has not yet been told to reopen its log.
            if self.writer.is_some() && pick(&mut self.random, &[false, true]) {
                self.write();
            }
            self.writer = None;
            if method == Method::RenameCopy {
                self.copy(&temporary, &newest);
                self.interleave();
                fs::remove_file(temporary).unwrap();
            }
        }
        self.archives.insert(0, (newest, self.rotations));
        self.interleave();
        if !self.style.delay_compress {
            self.compress_newest(Some(time_at_start));
        }
        for (path, _) in self.archives.split_off(keep.min(self.archives.len())) {
            fs::remove_file(path).unwrap();
        }
    }

    fn archive_path(&self, number: usize, rotation: usize) -> PathBuf {
        let name = match self.style.names {
            Names::Numbered => format!("app.log.{number}"),
            Names::DateExt => format!("app.log-202601{rotation:02}"),
            Names::Extension => format!("app.{number}.log"),
            Names::AddExtension => format!("app.log.{number}.txt"),
        };
        self.directory.path().join(if self.style.old_dir == OldDir::None { "" } else { "old" }).join(name)
    }

    fn copy(&mut self, from: &Path, to: &Path) {
        fs::write(to, fs::read(from).unwrap()).unwrap();
        let file = create(to);
        self.stamp(&file);
        self.pinned.push(file);
    }

    /// Without a `time`, the file keeps its own.
    fn compress_newest(&mut self, time: Option<SystemTime>) {
        let (Some(extension), Some((plain, _))) = (self.style.compress, self.archives.first().cloned()) else { return };
        let bytes = fs::read(&plain).unwrap();
        let path = plain.with_added_extension(extension);
        let mut file = create(&path);
        self.stamp(&file);
        self.interleave();
        if extension == "gz" {
            let mut encoder = flate2::write::GzEncoder::new(&mut file, flate2::Compression::fast());
            encoder.write_all(&bytes).and_then(|()| encoder.try_finish()).unwrap();
        } else {
            zstd::stream::copy_encode(&bytes[..], &mut file, 1).unwrap();
        }
        file.set_modified(time.unwrap_or_else(|| fs::metadata(&plain).unwrap().modified().unwrap())).unwrap();
        fs::remove_file(plain).unwrap();
        self.pinned.push(file);
        self.archives[0].0 = path;
    }

    /// The number of lines that are missing, each after a reported gap.
    fn account(&self) -> Result<u32, String> {
        let Style { method, names, old_dir, keep, starts_empty, .. } = self.style;
        // Without a visible copy, nothing shows that an empty file was filled and truncated.
        let truncates = matches!(method, Method::CopyTruncate | Method::CopyTruncateWithHole);
        let mut is_after_gap = starts_empty && truncates && (keep == 0 || old_dir == OldDir::Unknown);
        let mut next = 0;
        let mut missing = 0;
        for event in &self.committed.0 {
            match *event {
                Event::Gap => is_after_gap = true,
                // A copy of an unread file cannot be distinguished from a rotated file.
                Event::Line(line) if line < next && method == Method::Copy && starts_empty => {}
                Event::Line(line) if line < next => return Err(format!("line {line} is repeated")),
                Event::Line(line) if line > next && !is_after_gap => {
                    return Err(format!("line {next} is lost without a reported gap"));
                }
                Event::Line(line) => (missing, next, is_after_gap) = (missing + line - next, line + 1, false),
            }
        }
        let is_all_on_disk = keep == KEEP_ALL && old_dir != OldDir::Unknown;
        if next != self.written {
            Err(format!("the lines from {next} do not arrive"))
        } else if is_all_on_disk && missing > 0 && !(starts_empty && names == Names::Extension) {
            Err(format!("{missing} lines are on disk and do not arrive"))
        } else if is_all_on_disk && !starts_empty && !self.gaps.is_empty() {
            Err("a gap is reported although nothing was deleted".to_owned())
        } else {
            Ok(missing)
        }
    }
}

#[test]
fn every_line_arrives_once_or_follows_a_reported_gap() {
    check(SEEDS);
}

#[test]
#[ignore = "takes a minute; part of `just test-long`"]
fn every_line_is_accounted_for_in_a_long_run() {
    check(LONG_RUN_SEEDS);
}

fn check(seeds: u64) {
    let mut with_loss = 0;
    let mut failures = Vec::new();
    for seed in 0..seeds {
        let mut model = Model::new(seed);
        model.run();
        match model.account() {
            Ok(missing) => with_loss += u64::from(missing > 0),
            Err(problem) => {
                failures.push(format!("seed {seed}, {:?}: {problem}; gaps: {}", model.style, model.gaps.len()))
            }
        }
    }
    assert!(failures.is_empty(), "{} seeds fail:\n{}", failures.len(), failures.join("\n"));
    assert!(with_loss > seeds / 10, "only {with_loss} seeds lose lines, so the reports of gaps are hardly checked");
}
