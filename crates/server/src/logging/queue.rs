//! A bounded queue of lines, and the thread that writes them.
//!
//! Only that thread touches the output, so an output that fails or blocks costs lines and nothing else. Unlike
//! `tracing-appender`, the queue also counts failed writes, keeps the newest lines, and can be flushed within a deadline.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

/// Beyond this, the oldest waiting lines are dropped.
const MAX_QUEUED_BYTES: usize = 4 << 20;

/// How often an output that has failed is tried while there is nothing new to write.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Where lines go. Its methods may block.
pub trait Output: Send + 'static {
    fn write_line(&mut self, line: &[u8]) -> io::Result<()>;

    /// Formats a warning as a line of this output.
    fn warning(&self, message: &str) -> String;

    /// Receives a line that could not be written.
    fn fall_back(&mut self, _line: &[u8], _error: &io::Error) {}
}

/// A bounded queue of lines that a dedicated thread writes to an [`Output`].
pub struct LineQueue {
    state: Mutex<State>,
    has_lines: Condvar,
    has_progress: Condvar,
    dropped: &'static AtomicU64,
}

/// A position in a queue: the number of lines pushed so far.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position(u64);

#[derive(Default)]
struct State {
    lines: VecDeque<Vec<u8>>,
    bytes: usize,
    pushed: Position,
    /// Every line up to here has been written or dropped.
    finished: Position,
    /// Lines that were dropped from the queue since the writer last took a line.
    overflowed: u64,
    /// A wait has timed out, and the queue has not been empty since.
    is_behind: bool,
}

impl LineQueue {
    /// Starts the thread, which lives as long as the process. `dropped` counts the lines that never reach the output.
    pub fn start(thread_name: &str, output: impl Output, dropped: &'static AtomicU64) -> io::Result<Arc<Self>> {
        let has_lines = Condvar::new();
        let has_progress = Condvar::new();
        let queue = Arc::new(Self { state: Mutex::default(), has_lines, has_progress, dropped });
        let writer = Arc::clone(&queue);
        std::thread::Builder::new().name(thread_name.to_owned()).spawn(move || writer.write_all(output))?;
        Ok(queue)
    }

    /// Never waits for the output.
    pub fn push(&self, line: Vec<u8>) -> Position {
        let mut state = self.state.lock();
        while state.bytes + line.len() > MAX_QUEUED_BYTES
            && let Some(oldest) = state.lines.pop_front()
        {
            state.bytes -= oldest.len();
            state.overflowed += 1;
            self.dropped.fetch_add(1, Ordering::Relaxed);
        }
        state.bytes += line.len();
        state.lines.push_back(line);
        state.pushed.0 += 1;
        self.has_lines.notify_one();
        state.pushed
    }

    /// Waits until the lines up to `position` are written or dropped. Returns false after `timeout`.
    pub fn wait(&self, position: Position, timeout: Duration) -> bool {
        let mut state = self.state.lock();
        self.has_progress.wait_while_for(&mut state, |state| state.finished < position, timeout);
        state.finished >= position
    }

    /// Like [`LineQueue::wait`]. After a timeout, later calls return at once until the output has caught up.
    pub fn wait_unless_behind(&self, position: Position, timeout: Duration) {
        if !self.is_behind() && !self.wait(position, timeout) {
            let mut state = self.state.lock();
            state.is_behind = state.finished < state.pushed;
        }
    }

    pub fn is_behind(&self) -> bool {
        self.state.lock().is_behind
    }

    /// Waits for all lines that have been pushed, at most for `timeout`.
    pub fn flush(&self, timeout: Duration) {
        let end = self.state.lock().pushed;
        self.wait(end, timeout);
    }

    fn write_all(&self, mut output: impl Output) {
        let mut gap = Gap::default();
        loop {
            let mut state = self.state.lock();
            if state.lines.is_empty() && gap.lines > 0 {
                self.has_lines.wait_for(&mut state, RETRY_INTERVAL);
            } else {
                self.has_lines.wait_while(&mut state, |state| state.lines.is_empty());
            }
            let line = state.lines.pop_front();
            state.bytes -= line.as_ref().map_or(0, Vec::len);
            let position = Position(state.pushed.0 - state.lines.len() as u64);
            gap.lines += std::mem::take(&mut state.overflowed);
            drop(state);

            gap.report(&mut output);
            if let Some(line) = line
                && let Err(error) = output.write_line(&line)
            {
                output.fall_back(&line, &error);
                gap = Gap { lines: gap.lines + 1, error: Some(error) };
                self.dropped.fetch_add(1, Ordering::Relaxed);
            }

            let mut state = self.state.lock();
            state.finished = position;
            state.is_behind &= !state.lines.is_empty();
            self.has_progress.notify_all();
        }
    }
}

/// Dropped lines that have not been reported in the output yet.
#[derive(Default)]
struct Gap {
    lines: u64,
    /// The error of the last write that failed.
    error: Option<io::Error>,
}

impl Gap {
    fn report(&mut self, output: &mut impl Output) {
        if self.lines == 0 {
            return;
        }
        let cause = self.error.as_ref().map_or_else(|| "the output was too slow".to_owned(), ToString::to_string);
        let warning = output.warning(&format!("dropped {} log lines: {cause}", self.lines));
        if output.write_line(warning.as_bytes()).is_ok() {
            *self = Self::default();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{Receiver, Sender, channel};

    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(60);

    /// Shows each line to the test, and blocks until the test gives the outcome of the write.
    struct Scripted(Sender<String>, Receiver<io::Result<()>>);

    impl Output for Scripted {
        fn write_line(&mut self, line: &[u8]) -> io::Result<()> {
            let _ = self.0.send(String::from_utf8_lossy(line).trim_end().to_owned());
            self.1.recv().unwrap_or(Ok(()))
        }

        fn warning(&self, message: &str) -> String {
            message.to_owned()
        }
    }

    fn start(dropped: &'static AtomicU64) -> (Arc<LineQueue>, impl Fn() -> String, Sender<io::Result<()>>) {
        let (shown, lines) = channel();
        let (outcomes, script) = channel();
        let queue = LineQueue::start("test", Scripted(shown, script), dropped).unwrap();
        (queue, move || lines.recv_timeout(TIMEOUT).unwrap(), outcomes)
    }

    #[test]
    fn a_blocked_output_loses_the_oldest_lines_and_is_waited_for_once() {
        static DROPPED: AtomicU64 = AtomicU64::new(0);
        let (queue, next_line, outcomes) = start(&DROPPED);
        let first = queue.push(b"first".to_vec());
        assert_eq!(next_line(), "first");
        queue.wait_unless_behind(first, Duration::from_millis(1));
        assert!(queue.is_behind());
        for digit in b'1'..=b'5' {
            let mut line = vec![b' '; MAX_QUEUED_BYTES / 2];
            line[0] = digit;
            queue.wait_unless_behind(queue.push(line), Duration::MAX);
        }
        assert_eq!(DROPPED.load(Ordering::Relaxed), 3);
        drop(outcomes);
        queue.flush(TIMEOUT);
        assert!(!queue.is_behind());
        assert_eq!([(); 3].map(|()| next_line()), ["dropped 3 log lines: the output was too slow", "4", "5"]);
    }

    #[test]
    fn failed_writes_are_reported_without_waiting_for_another_line() {
        static DROPPED: AtomicU64 = AtomicU64::new(0);
        let (queue, next_line, outcomes) = start(&DROPPED);
        outcomes.send(Err(io::Error::other("no space"))).unwrap();
        drop(outcomes);
        queue.push(b"lost".to_vec());
        assert_eq!([(); 2].map(|()| next_line()), ["lost", "dropped 1 log lines: no space"]);
        assert_eq!(DROPPED.load(Ordering::Relaxed), 1);
    }
}
