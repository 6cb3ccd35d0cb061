//! Lines of the worker's standard input, for a file source without a file. The process keeps the latest ones, so that a
//! task that restarts continues at its offset.

use std::collections::VecDeque;
use std::io::{self, BufRead as _, Read as _};
use std::sync::LazyLock;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::Duration;

use parking_lot::Mutex;
use serde_json::json;
use vltava_connect_api::{Offsets, Position, Record, SourceBatch};
use vltava_host::clock;

use super::offset::partition;
use super::reader::MAX_LINE_BYTES;

pub(super) const NAME: &str = "/dev/stdin";

const MAX_QUEUED_LINES: usize = 16;

/// Several times the producer's default buffer.
const MAX_KEPT_BYTES: usize = 16 * 1024 * 1024;

/// What a kept line takes besides its text.
const LINE_OVERHEAD_BYTES: usize = 48;

/// A batch ends when no line has arrived for so long.
const LINGER: Duration = Duration::from_millis(5);

/// One thread reads for the life of the process, since a blocked read cannot be cancelled when a task stops.
static INPUT: Mutex<Option<Input>> = Mutex::new(None);

/// Tells this process's offsets from those of an earlier one, which had another input.
static STARTED_MS: LazyLock<i64> = LazyLock::new(|| clock::now().0);

/// A line's text, or why it has none.
type Line = Result<String, String>;

struct Input {
    receiver: Receiver<Line>,
    /// `None` for a line that was rejected, which a restart passes.
    kept: VecDeque<Option<Line>>,
    kept_bytes: usize,
    /// How many lines precede `kept`.
    dropped: u64,
}

/// How many lines of this process's input the offsets cover. `None` if their position is malformed.
pub(super) fn covered_lines(offsets: &Offsets) -> Option<u64> {
    let offset = offsets.get(&partition(NAME)).filter(|offset| offset["started_ms"] == *STARTED_MS);
    offset.map_or(Some(0), |offset| offset["position"].as_u64())
}

/// Up to `limit` lines that have arrived after the first `start`, and where the next poll starts.
pub(super) fn poll(start: u64, limit: usize, record: impl Fn(String) -> Record) -> io::Result<(SourceBatch, u64)> {
    let mut input = INPUT.lock();
    let input = match &mut *input {
        Some(input) => input,
        empty => {
            let (sender, receiver) = sync_channel(MAX_QUEUED_LINES);
            std::thread::Builder::new().name("stdin".to_owned()).spawn(move || read(&sender))?;
            empty.insert(Input { receiver, kept: VecDeque::new(), kept_bytes: 0, dropped: 0 })
        }
    };
    Ok(input.poll(start, limit, record))
}

impl Input {
    fn poll(&mut self, start: u64, limit: usize, record: impl Fn(String) -> Record) -> (SourceBatch, u64) {
        let mut batch = SourceBatch::default();
        let mut bytes = 0;
        if start < self.dropped {
            let first = start + 1;
            let last = self.dropped;
            batch.report_gap(format!(
                "lines {first} to {last} of the standard input were not committed, and may be lost"
            ));
        }
        let first = start.clamp(self.dropped, self.dropped + self.kept.len() as u64);
        let mut end = first;
        while batch.records.len() < limit && bytes < SourceBatch::MAX_BYTES {
            let index = (end - self.dropped) as usize;
            if index == self.kept.len() {
                let Ok(line) = self.receiver.recv_timeout(LINGER) else { break };
                self.kept_bytes += size(Some(&line));
                self.kept.push_back(Some(line));
            }
            if let Some(Ok(text)) = &self.kept[index] {
                bytes += text.len();
                batch.records.push(record(text.clone()));
                end += 1;
                continue;
            }
            // It gets a batch of its own, so that no other record can stop the task before it is reported.
            if batch.records.is_empty() {
                if let Some(Err(cause)) = self.kept[index].take() {
                    batch.reject(position(end), cause);
                }
                end += 1;
            }
            break;
        }
        while self.kept_bytes > MAX_KEPT_BYTES && self.dropped < first {
            self.kept_bytes -= size(self.kept.pop_front().flatten().as_ref());
            self.dropped += 1;
        }
        if end != start {
            batch.offsets = offsets(end);
            batch.set_positions(move |index| position(first + index as u64));
        }
        (batch, end)
    }
}

fn size(line: Option<&Line>) -> usize {
    LINE_OVERHEAD_BYTES + line.and_then(|line| line.as_ref().ok()).map_or(0, String::len)
}

/// Of the line that follows `preceding` others.
fn position(preceding: u64) -> Position {
    Position::new(format!("line {} of the standard input", preceding + 1), Some(offsets(preceding)))
}

fn offsets(lines: u64) -> Offsets {
    let mut offsets = Offsets::default();
    offsets.insert(partition(NAME), json!({"position": lines, "started_ms": *STARTED_MS}));
    offsets
}

fn read(sender: &SyncSender<Line>) {
    let mut input = io::stdin().lock();
    loop {
        let mut bytes = Vec::new();
        let outcome = input.by_ref().take(MAX_LINE_BYTES as u64).read_until(b'\n', &mut bytes);
        let line = match outcome {
            Ok(0) => return,
            Ok(MAX_LINE_BYTES) if !bytes.ends_with(b"\n") && input.skip_until(b'\n').is_ok() => {
                Err(format!("it is longer than {MAX_LINE_BYTES} bytes"))
            }
            Ok(_) => {
                bytes.pop_if(|last| *last == b'\n');
                bytes.pop_if(|last| *last == b'\r');
                String::from_utf8(bytes).map_err(|_| "it is not UTF-8".to_owned())
            }
            Err(ref error) => Err(format!("it cannot be read: {error}")),
        };
        if sender.send(line).is_err() || outcome.is_err() {
            return;
        }
    }
}
