//! The process's main log: standard error, or a rotated file in its place. Once it is open, everything goes through its
//! queue: events, panics and the last error.

use std::backtrace::{Backtrace, BacktraceStatus};
use std::fs::File;
use std::io::{self, Write as _};
use std::os::fd::AsRawFd as _;
use std::panic::PanicHookInfo;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use rustix::io::Errno;
use vltava_host::output;

use super::line::Format;
use super::queue::{LineQueue, Output};
use super::rotating_file::RotatingFile;
use super::{LINE_TIMEOUT, LogFile};

/// The pause before a write to a full, non-blocking pipe is repeated.
const RETRY_INTERVAL: Duration = Duration::from_millis(10);

static LOG: OnceLock<(Arc<LineQueue>, Format)> = OnceLock::new();

pub fn open(format: Format, file: Option<LogFile>) -> io::Result<()> {
    ignore_file_size_signal();
    let destination = match file {
        Some(LogFile { path, rotation }) => {
            let mut file =
                RotatingFile::new(path.clone(), rotation.log_max_bytes, rotation.log_max_files.into(), redirect);
            // A wrong path is a mistake to report now. A full disk is not.
            match file.append(b"") {
                Err(error) if error.kind() != io::ErrorKind::StorageFull => {
                    return Err(io::Error::new(error.kind(), format!("cannot write to {}: {error}", path.display())));
                }
                _ => Destination::File(file),
            }
        }
        None => Destination::Stderr { is_mid_line: false },
    };
    let queue = LineQueue::start("log", MainOutput { destination, format }, &output::DROPPED_LOG_LINES)?;
    assert!(LOG.set((queue, format)).is_ok(), "the log is opened once");
    std::panic::set_hook(Box::new(report_panic));
    output::set_fatal_reporter(|message| {
        error(message);
        super::flush();
    });
    Ok(())
}

/// `None` in a command that does not log.
pub fn queue() -> Option<&'static LineQueue> {
    LOG.get().map(|(queue, _)| &**queue)
}

/// Writes text as it is. It never fails, and never blocks once the log is open.
pub fn write(text: Vec<u8>) {
    match queue() {
        Some(queue) => _ = queue.push(text),
        None => drop(io::stderr().write_all(&text)),
    }
}

/// Logs an error whatever the levels are, without entering `tracing`.
pub fn error(message: &str) {
    if let Some((queue, format)) = LOG.get() {
        queue.push(format.line("ERROR", message).into());
    }
}

/// What `tracing-subscriber` writes to. It passes each event in one call.
pub struct EventWriter;

impl io::Write for EventWriter {
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        write(event.to_vec());
        Ok(event.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Waits for the line, because an abort may follow.
fn report_panic(panic: &PanicHookInfo<'_>) {
    let Some((queue, format)) = LOG.get() else { return };
    let mut message = format!("thread '{}' {panic}", std::thread::current().name().unwrap_or("<unnamed>"));
    let backtrace = Backtrace::capture();
    if backtrace.status() == BacktraceStatus::Captured {
        message = format!("{message}\n{backtrace}");
    }
    queue.wait_unless_behind(queue.push(format.line("ERROR", &message).into()), LINE_TIMEOUT);
}

struct MainOutput {
    destination: Destination,
    format: Format,
}

enum Destination {
    /// `is_mid_line` if a failed write has left the beginning of a line.
    Stderr {
        is_mid_line: bool,
    },
    File(RotatingFile),
}

impl Output for MainOutput {
    fn write_line(&mut self, line: &[u8]) -> io::Result<()> {
        match &mut self.destination {
            Destination::File(file) => file.append(line),
            Destination::Stderr { is_mid_line } => {
                if *is_mid_line {
                    write_to_stderr(b"\n", is_mid_line)?;
                }
                write_to_stderr(line, is_mid_line)
            }
        }
    }

    fn warning(&self, message: &str) -> String {
        self.format.line("WARN", message)
    }
}

/// Does not take the standard library's lock, which a blocked write would keep.
fn write_to_stderr(mut bytes: &[u8], is_mid_line: &mut bool) -> io::Result<()> {
    while !bytes.is_empty() {
        match rustix::io::write(io::stderr(), bytes) {
            Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
            Ok(count) => (*is_mid_line, bytes) = (bytes[count - 1] != b'\n', &bytes[count..]),
            Err(Errno::INTR) => {}
            #[expect(clippy::disallowed_methods, reason = "this is the log's own thread")]
            Err(Errno::AGAIN) => std::thread::sleep(RETRY_INTERVAL),
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}

/// The runtime reports a stack overflow or a failed allocation on standard error, which must follow the rotation.
fn redirect(file: &File) {
    // SAFETY: both descriptors are open, and nothing owns standard error.
    #[allow(unsafe_code, reason = "the standard library does not wrap dup2")]
    let _ = unsafe { libc::dup2(file.as_raw_fd(), libc::STDERR_FILENO) };
}

/// A write beyond `ulimit -f` then fails, instead of ending the process.
fn ignore_file_size_signal() {
    // SAFETY: ignoring a signal installs no handler.
    #[allow(unsafe_code, reason = "neither the standard library nor rustix wraps signal")]
    let _ = unsafe { libc::signal(libc::SIGXFSZ, libc::SIG_IGN) };
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::ExitStatusExt as _;
    use std::process::{Command, Stdio};

    use vltava_host::task::critical;

    use super::*;

    const IS_CHILD: &str = "VLTAVA_TEST_IS_CHILD";

    /// Runs itself as a child that logs more than a pipe holds, and then panics.
    #[test]
    fn a_fatal_panic_is_logged_last_and_ends_the_process_even_if_nobody_reads() {
        if std::env::var_os(IS_CHILD).is_some() {
            open(Format::Json, None).unwrap();
            (0..2000).for_each(|_| error("earlier"));
            let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
            return runtime.block_on(critical("doomed", async { panic!("on purpose") }));
        }
        let mut child = Command::new(std::env::current_exe().unwrap());
        child.arg("a_fatal_panic_is_logged_last").env(IS_CHILD, "1").stdout(Stdio::null()).stderr(Stdio::piped());

        let read = child.output().unwrap();
        assert_eq!(read.status.signal(), Some(libc::SIGABRT));
        let lines = serde_json::Deserializer::from_slice(&read.stderr).into_iter::<serde_json::Value>();
        let messages: Vec<_> = lines.map(|line| line.unwrap()["message"].as_str().unwrap().to_owned()).collect();
        assert_eq!(messages.len(), 2002);
        assert!(messages[2000].contains("panicked at"), "{}", messages[2000]);
        assert_eq!(messages[2001], r#"aborting: critical task "doomed" panicked: on purpose"#);

        assert_eq!(child.spawn().unwrap().wait().unwrap().signal(), Some(libc::SIGABRT));
    }
}
