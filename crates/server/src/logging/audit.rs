//! Stores the events of the `audit` target as JSON lines, at a bounded rate and size.
//!
//! Each line is written before the request is answered, so it survives a killed process. It is not flushed to disk.
//! A request waits only briefly for that, and not at all while the output is known to be behind.

use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use std::{fmt, io};

use anyhow::Context as _;
use serde_json::{Map, Value};
use tracing::field::{Field, Visit};
use tracing::{Event, Subscriber};
use tracing_subscriber::layer::{Context, Layer};
use vltava_broker::config::BrokerConfig;
use vltava_host::output::DROPPED_AUDIT_LINES;
use vltava_host::task;
use vltava_security::AUDIT;

use super::line::{self, Format};
use super::queue::{LineQueue, Output};
use super::rate_limit::{Rate, RateLimits};
use super::rotating_file::RotatingFile;
use super::{LINE_TIMEOUT, main_log};

const RATE: Rate = Rate { burst: 20_000, interval: Duration::from_millis(10) };

/// A longer value is truncated, and ends in an ellipsis.
const MAX_VALUE_BYTES: usize = 1024;

/// After waiting this long for a line, a worker of the runtime hands its other tasks to another thread.
const HAND_OVER_AFTER: Duration = Duration::from_millis(1);

static FILE: OnceLock<Arc<LineQueue>> = OnceLock::new();

/// Sends audit events to `vltava.audit.log.file` from now on, if it is set.
pub fn open_file(config: &BrokerConfig) -> anyhow::Result<()> {
    let values = config.values();
    let Some(path) = values.text("vltava.audit.log.file") else { return Ok(()) };
    let max_bytes = values.unsigned("vltava.audit.log.max.bytes");
    let max_files = values.size("vltava.audit.log.max.files");
    let mut file = RotatingFile::new(path.clone().into(), max_bytes, max_files, |_| {});
    file.append(b"").with_context(|| format!("vltava.audit.log.file: cannot write to {path}"))?;
    let queue = LineQueue::start("audit-log", AuditFile(file), &DROPPED_AUDIT_LINES)?;
    assert!(FILE.set(queue).is_ok(), "the audit log is opened once");
    Ok(())
}

pub(super) fn file_queue() -> Option<&'static LineQueue> {
    FILE.get().map(|queue| &**queue)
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

    fn store(&self, line: String) {
        let Some(queue) = file_queue().or(main_log::queue().filter(|_| self.uses_stderr)) else { return };
        let position = queue.push(line.into());
        if !queue.is_behind() && !queue.wait(position, HAND_OVER_AFTER) {
            task::block_in_place(|| queue.wait_unless_behind(position, LINE_TIMEOUT));
        }
    }
}

impl<S: Subscriber> Layer<S> for AuditLayer {
    fn event_enabled(&self, event: &Event<'_>, _: Context<'_, S>) -> bool {
        let metadata = event.metadata();
        if metadata.target() != AUDIT {
            return true;
        }
        if let Some(dropped) = self.limits.admit(metadata) {
            let mut fields =
                Fields((dropped > 0).then(|| ("dropped".to_owned(), dropped.into())).into_iter().collect());
            event.record(&mut fields);
            self.store(line::json(metadata.level().as_str(), AUDIT, &fields.0));
        } else {
            DROPPED_AUDIT_LINES.fetch_add(1, Ordering::Relaxed);
        }
        false
    }
}

struct AuditFile(RotatingFile);

impl Output for AuditFile {
    fn write_line(&mut self, line: &[u8]) -> io::Result<()> {
        self.0.append(line)
    }

    fn warning(&self, message: &str) -> String {
        Format::Json.line("WARN", message)
    }

    fn fall_back(&mut self, line: &[u8], error: &io::Error) {
        let message = format!("cannot write to the audit log file, so the next event is here: {error}");
        main_log::write([Format::Json.line("ERROR", &message).as_bytes(), line].concat());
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
