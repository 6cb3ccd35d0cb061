//! Lines of the worker's standard input, for a file source without a file. They have no offsets and cannot be read again.

use std::io::{self, BufRead as _, Read as _};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::Duration;

use parking_lot::Mutex;
use serde_json::{Value, json};

use super::reader::MAX_LINE_BYTES;
use crate::{Offsets, Position, Record, SourceBatch};

const MAX_QUEUED_LINES: usize = 16;

/// A batch ends when no line has arrived for so long.
const LINGER: Duration = Duration::from_millis(5);

/// One thread reads for the life of the process, since a blocked read cannot be cancelled when a task stops.
static LINES: Mutex<Option<Receiver<Line>>> = Mutex::new(None);

/// A line's number, and its text or why it has none.
type Line = (u64, Result<String, String>);

/// Up to `limit` lines that have arrived.
pub(super) fn poll(limit: usize, record: impl Fn(String) -> Record) -> io::Result<SourceBatch> {
    let mut lines = LINES.lock();
    let receiver = match &mut *lines {
        Some(receiver) => receiver,
        empty => {
            let (sender, receiver) = sync_channel(MAX_QUEUED_LINES);
            std::thread::Builder::new().name("stdin".to_owned()).spawn(move || read(&sender))?;
            empty.insert(receiver)
        }
    };
    let (mut batch, mut bytes, mut first) = (SourceBatch::default(), 0, None);
    for (number, line) in std::iter::from_fn(|| receiver.recv_timeout(LINGER).ok()).take(limit) {
        first.get_or_insert(number);
        match line {
            Ok(text) => {
                bytes += text.len();
                batch.records.push(record(text));
            }
            // If it stops the task, the next lines stay in the queue for the restart.
            Err(cause) => {
                batch.reject(position(number), cause);
                break;
            }
        }
        if bytes >= SourceBatch::MAX_BYTES {
            break;
        }
    }
    if let Some(first) = first {
        batch.offsets = no_offset();
        batch.set_positions(move |index| position(first + index as u64));
    }
    Ok(batch)
}

fn position(number: u64) -> Position {
    Position::new(format!("line {number} of the standard input"), Some(no_offset()))
}

/// Stores nothing. The worker flushes and commits records only with a change of offsets.
fn no_offset() -> Offsets {
    let mut offsets = Offsets::default();
    offsets.insert(json!({"filename": null}), Value::Null);
    offsets
}

fn read(sender: &SyncSender<Line>) {
    let mut input = io::stdin().lock();
    for number in 1.. {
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
        if sender.send((number, line)).is_err() || outcome.is_err() {
            return;
        }
    }
}
