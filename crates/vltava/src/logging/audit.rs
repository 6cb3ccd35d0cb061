//! Stores the events of the `audit` target as JSON lines, at a bounded rate and size.
//!
//! Each line is written before the request is answered, so it survives a killed process. It is not flushed to disk.

use std::fmt::{self, Write as _};
use std::fs::{self, File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context as _;
use parking_lot::Mutex;
use serde_json::{Map, Value};
use tracing::field::{Field, Visit};
use tracing::{Event, Subscriber};
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::{FormatTime as _, SystemTime};
use tracing_subscriber::layer::{Context, Layer};
use vltava_broker::config::BrokerConfig;
use vltava_security::AUDIT;

use super::rate_limit::{Rate, RateLimits};

const RATE: Rate = Rate { burst: 20_000, interval: Duration::from_millis(10) };

/// A longer value is cut, and ends in an ellipsis.
const MAX_VALUE_BYTES: usize = 1024;

static FILE: Mutex<Option<RotatingFile>> = Mutex::new(None);

/// Sends audit events to `vltava.audit.log.file` from now on, if it is set.
pub fn open_file(config: &BrokerConfig) -> anyhow::Result<()> {
    let values = config.values();
    let Some(path) = values.text("vltava.audit.log.file") else { return Ok(()) };
    let (max_bytes, max_files) =
        (values.unsigned("vltava.audit.log.max.bytes"), values.size("vltava.audit.log.max.files"));
    let mut file = RotatingFile { path: PathBuf::from(&path), max_bytes, max_files, current: None };
    file.append(b"").with_context(|| format!("vltava.audit.log.file: cannot write to {path}"))?;
    *FILE.lock() = Some(file);
    Ok(())
}

/// Takes audit events away from the layers below it.
pub struct AuditLayer {
    /// Whether the log level lets them go to standard error while there is no file.
    uses_stderr: bool,
    limits: RateLimits,
}

impl AuditLayer {
    pub fn new(uses_stderr: bool) -> Self {
        Self { uses_stderr, limits: RateLimits::new(RATE) }
    }

    fn store(&self, line: &str) {
        let written = FILE.lock().as_mut().map(|file| file.append(line.as_bytes()));
        // Standard error is the last resort, so its own failure cannot be reported.
        let _ = match written {
            Some(Ok(())) => Ok(()),
            Some(Err(error)) => {
                let message = format!("cannot write to the audit log file, so the next event is here: {error}");
                write!(
                    io::stderr().lock(),
                    "{}{line}",
                    json_line("ERROR", module_path!(), fields([("message", message.into())]))
                )
            }
            None if self.uses_stderr => io::stderr().write_all(line.as_bytes()),
            None => Ok(()),
        };
    }
}

impl<S: Subscriber> Layer<S> for AuditLayer {
    fn event_enabled(&self, event: &Event<'_>, _: Context<'_, S>) -> bool {
        let metadata = event.metadata();
        if metadata.target() != AUDIT {
            return true;
        }
        if let Some(dropped) = self.limits.admit(metadata) {
            let mut fields = fields((dropped > 0).then(|| ("dropped", dropped.into())));
            event.record(&mut fields);
            self.store(&json_line(metadata.level().as_str(), AUDIT, fields));
        }
        false
    }
}

/// The file `path`, and its predecessors `path.1`, `path.2` and so on.
struct RotatingFile {
    path: PathBuf,
    max_bytes: u64,
    max_files: usize,
    /// The open file and its size. After an error it is opened again.
    current: Option<(File, u64)>,
}

impl RotatingFile {
    fn append(&mut self, line: &[u8]) -> io::Result<()> {
        let (mut file, mut size) = self.current.take().map_or_else(|| self.open(), Ok)?;
        if size + line.len() as u64 > self.max_bytes {
            self.rotate()?;
            (file, size) = self.open()?;
        }
        if let Err(error) = file.write_all(line) {
            // A full disk may have taken half of the line.
            let _ = file.set_len(size);
            return Err(error);
        }
        self.current = Some((file, size + line.len() as u64));
        Ok(())
    }

    fn open(&self) -> io::Result<(File, u64)> {
        let file = OpenOptions::new().create(true).append(true).mode(0o640).open(&self.path)?;
        let metadata = file.metadata()?;
        if !metadata.is_file() {
            return Err(io::Error::other("it is not a regular file"));
        }
        Ok((file, metadata.len()))
    }

    #[expect(clippy::disallowed_methods, reason = "the simulator does not run the binary's logging")]
    fn rotate(&self) -> io::Result<()> {
        let numbered = |number: usize| match number {
            0 => self.path.clone(),
            _ => self.path.with_added_extension(number.to_string()),
        };
        let kept = (0..self.max_files - 1).take_while(|number| numbered(*number).exists()).count();
        (0..kept).rev().try_for_each(|number| fs::rename(numbered(number), numbered(number + 1)))
    }
}

/// An event's fields. JSON escapes whatever users put into them.
struct Fields(Map<String, Value>);

impl Visit for Fields {
    fn record_str(&mut self, field: &Field, value: &str) {
        let kept = &value[..value.floor_char_boundary(MAX_VALUE_BYTES)];
        let ellipsis = if kept.len() < value.len() { "…" } else { "" };
        self.0.insert(field.name().to_owned(), format!("{kept}{ellipsis}").into());
    }

    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.record_str(field, &format!("{value:?}"));
    }

    fn record_i64(&mut self, field: &Field, value: i64) {
        self.0.insert(field.name().to_owned(), value.into());
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        self.0.insert(field.name().to_owned(), value.into());
    }

    fn record_bool(&mut self, field: &Field, value: bool) {
        self.0.insert(field.name().to_owned(), value.into());
    }
}

fn fields(initial: impl IntoIterator<Item = (&'static str, Value)>) -> Fields {
    Fields(initial.into_iter().map(|(name, value)| (name.to_owned(), value)).collect())
}

/// A line in the format of the JSON log.
fn json_line(level: &str, target: &str, fields: Fields) -> String {
    let mut line = String::from(r#"{"timestamp":""#);
    let written = SystemTime.format_time(&mut Writer::new(&mut line)).and_then(|()| {
        write!(line, r#"","level":"{level}","#)?;
        fields.0.iter().try_for_each(|(name, value)| write!(line, r#""{name}":{value},"#))?;
        writeln!(line, r#""target":"{target}"}}"#)
    });
    written.expect("writing to a string does not fail");
    line
}

#[cfg(test)]
#[allow(clippy::disallowed_methods)]
mod tests {
    use super::*;

    #[test]
    fn rotation_keeps_the_newest_files() {
        let directory = tempfile::tempdir().unwrap();
        let open =
            || RotatingFile { path: directory.path().join("audit.log"), max_bytes: 4, max_files: 3, current: None };
        let mut file = open();
        for line in ["1\n", "2\n", "3\n", "4\n", "5\n", "6\n", "7\n"] {
            file.append(line.as_bytes()).unwrap();
        }
        open().append(b"8\n").unwrap();
        let read = |name| fs::read_to_string(directory.path().join(name)).unwrap();
        assert_eq!(["audit.log.2", "audit.log.1", "audit.log"].map(read), ["3\n4\n", "5\n6\n", "7\n8\n"]);
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 3);
    }
}
