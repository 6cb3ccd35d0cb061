//! Log lines on standard error: plain text on a terminal, JSON otherwise.
//!
//! Logging never ends or blocks the process. Lines go through a queue, which drops and counts those that cannot be
//! written.

pub mod audit;
mod lasting;
mod levels;
mod line;
mod main_log;
mod queue;
mod rate_limit;
mod rotating_file;

use std::fmt::Display;
use std::io::IsTerminal as _;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context as _;
use tracing::Level;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;
use vltava_admin::units::{Unit, quantity};
use vltava_node::ErrorRecorder;
use vltava_security::AUDIT;

use audit::AuditLayer;
use lasting::LastingConditions;
pub use lasting::on_shutdown;
use levels::Levels;
use line::Format;
use main_log::EventWriter;

/// How long an audit event or a panic waits for its line to be written.
const LINE_TIMEOUT: Duration = Duration::from_millis(250);

/// How long a process that ends waits for each output.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(3);

/// A file that takes the place of standard error.
pub struct LogFile {
    pub path: PathBuf,
    pub rotation: Rotation,
}

#[derive(Clone, Copy, clap::Args)]
pub struct Rotation {
    /// Rotate a broker's log file before it exceeds this size.
    #[arg(long, value_name = "BYTES", default_value_t = Self::DEFAULT.log_max_bytes)]
    #[arg(value_parser = quantity::<u64>(Unit::Bytes, 4096))]
    pub log_max_bytes: u64,
    /// How many log files a broker keeps, including the current one.
    #[arg(long, value_name = "COUNT", default_value_t = Self::DEFAULT.log_max_files)]
    #[arg(value_parser = clap::value_parser!(u16).range(2..))]
    pub log_max_files: u16,
}

impl Rotation {
    pub const DEFAULT: Self = Self { log_max_bytes: 10 << 20, log_max_files: 5 };
}

/// Calls [`flush`] when it is dropped, also by a panic.
pub struct FlushOnDrop;

impl Drop for FlushOnDrop {
    fn drop(&mut self) {
        flush();
    }
}

/// `VLTAVA_LOG` or `RUST_LOG` selects levels (`info` by default), `VLTAVA_LOG_FORMAT` may force `human` or `json`.
pub fn init(file: Option<LogFile>) -> anyhow::Result<()> {
    let is_terminal = file.is_none() && std::io::stderr().is_terminal();
    let format = format(is_terminal);
    main_log::open(format, file).context("cannot start logging")?;
    let directives = directives();
    // The levels apply to standard error. An audit log file gets its events regardless.
    let is_hidden = directives.parse::<Targets>().is_ok_and(|targets| !targets.would_enable(AUDIT, &Level::INFO));
    let audit = AuditLayer::new(!is_hidden);
    let is_debugging = EnvFilter::new(&directives).max_level_hint().is_none_or(|level| level >= LevelFilter::DEBUG);
    let lasting = (!is_debugging).then(|| LastingConditions::new(ErrorRecorder::default()));
    let errors = ErrorRecorder::default();
    let (levels, filter) = Levels::new(directives);
    let registry = tracing_subscriber::registry().with(filter);
    let layer = tracing_subscriber::fmt::layer().with_writer(|| EventWriter);
    match format {
        Format::Human => registry.with(layer.with_ansi(is_terminal)).with(audit).with(lasting).with(errors).init(),
        Format::Json => registry.with(layer.json().flatten_event(true)).with(audit).with(lasting).with(errors).init(),
    }
    vltava_broker::loggers::install(Box::new(levels));
    Ok(())
}

/// As [`init`], without the audit log. The result replaces the levels.
pub fn init_adjustable() -> anyhow::Result<impl Fn(&str) -> anyhow::Result<()>> {
    let is_terminal = std::io::stderr().is_terminal();
    let format = format(is_terminal);
    main_log::open(format, None).context("cannot start logging")?;
    let (filter, handle) = tracing_subscriber::reload::Layer::new(EnvFilter::new(directives()));
    let registry = tracing_subscriber::registry().with(filter);
    let layer = tracing_subscriber::fmt::layer().with_writer(|| EventWriter);
    match format {
        Format::Human => registry.with(layer.with_ansi(is_terminal)).init(),
        Format::Json => registry.with(layer.json().flatten_event(true).with_span_list(false)).init(),
    }
    Ok(move |directives: &str| Ok(handle.reload(EnvFilter::try_new(directives)?)?))
}

/// Writes a line of plain text on standard error. Unlike `eprintln!`, it does not panic, and it follows the queued lines.
pub fn print(text: impl Display) {
    main_log::write(format!("{text}\n").into());
}

/// Prints the warnings that `work` logs, in a command that has no log.
pub fn printing_warnings<T>(work: impl FnOnce() -> T) -> T {
    let format = tracing_subscriber::fmt().with_max_level(LevelFilter::WARN).without_time().with_target(false);
    tracing::subscriber::with_default(format.with_ansi(false).with_writer(|| EventWriter).finish(), work)
}

/// Waits for the queued lines, within a limit. Call it before the process ends.
pub fn flush() {
    // The audit log first, because it falls back to the main log.
    audit::file_queue().into_iter().chain(main_log::queue()).for_each(|queue| queue.flush(FLUSH_TIMEOUT));
}

fn directives() -> String {
    std::env::var("VLTAVA_LOG")
        .or_else(|_| std::env::var("RUST_LOG"))
        .ok()
        .filter(|directives| EnvFilter::try_new(directives).is_ok())
        .unwrap_or_else(|| "info,openraft=warn,tokio_zookeeper=off".to_owned())
}

fn format(is_terminal: bool) -> Format {
    match std::env::var("VLTAVA_LOG_FORMAT").as_deref() {
        Ok("human") => Format::Human,
        Ok("json") => Format::Json,
        _ if is_terminal => Format::Human,
        _ => Format::Json,
    }
}
