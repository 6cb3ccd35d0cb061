//! Log lines on standard error: for people on a terminal, JSON otherwise.

pub mod audit;
mod raft_warnings;
mod rate_limit;

use std::io::IsTerminal as _;

use tracing::Level;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;
use vltava_security::AUDIT;

use audit::AuditLayer;
use raft_warnings::RaftWarningLimit;

/// `VLTAVA_LOG` or `RUST_LOG` selects levels (`info` by default), `VLTAVA_LOG_FORMAT` may force `human` or `json`.
pub fn init() {
    let directives = directives();
    // The levels apply to standard error. An audit log file gets its events regardless.
    let is_hidden = directives.parse::<Targets>().is_ok_and(|targets| !targets.would_enable(AUDIT, &Level::INFO));
    let audit = AuditLayer::new(!is_hidden);
    let filter = EnvFilter::new(directives).add_directive(format!("{AUDIT}=info").parse().expect("a valid directive"));
    let is_debugging = filter.max_level_hint().is_none_or(|level| level >= LevelFilter::DEBUG);
    let raft_limit = (!is_debugging).then(RaftWarningLimit::new);
    let is_terminal = std::io::stderr().is_terminal();
    let human = is_human(is_terminal);
    let builder = tracing_subscriber::fmt().with_env_filter(filter).with_writer(std::io::stderr);
    if human {
        builder.with_ansi(is_terminal).finish().with(audit).with(raft_limit).init();
    } else {
        builder.json().flatten_event(true).finish().with(audit).with(raft_limit).init();
    }
}

/// As [`init`], without the audit log. The result replaces the levels.
pub fn init_adjustable() -> vltava_connect::rest::SetLogFilter {
    let (filter, handle) = tracing_subscriber::reload::Layer::new(EnvFilter::new(directives()));
    let registry = tracing_subscriber::registry().with(filter);
    let layer = tracing_subscriber::fmt::layer().with_writer(std::io::stderr);
    let is_terminal = std::io::stderr().is_terminal();
    if is_human(is_terminal) {
        registry.with(layer.with_ansi(is_terminal)).init();
    } else {
        registry.with(layer.json().flatten_event(true).with_span_list(false)).init();
    }
    Box::new(move |directives| Ok(handle.reload(EnvFilter::try_new(directives)?)?))
}

fn directives() -> String {
    std::env::var("VLTAVA_LOG")
        .or_else(|_| std::env::var("RUST_LOG"))
        .ok()
        .filter(|directives| EnvFilter::try_new(directives).is_ok())
        .unwrap_or_else(|| "info,openraft=warn".to_owned())
}

fn is_human(is_terminal: bool) -> bool {
    match std::env::var("VLTAVA_LOG_FORMAT").as_deref() {
        Ok("human") => true,
        Ok("json") => false,
        _ => is_terminal,
    }
}
