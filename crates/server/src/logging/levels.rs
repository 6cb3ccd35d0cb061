//! The levels of a node's log: those that it started with, and the changes made at run time.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use parking_lot::Mutex;
use tracing::Level;
use tracing::error;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::{EnvFilter, Registry, reload};
use vltava_broker::loggers::{AUTHORIZER, LogFilter, REQUESTS};
use vltava_security::AUDIT;

type Changes = BTreeMap<&'static str, Level>;

pub struct Levels {
    initial: String,
    changes: Mutex<Changes>,
    handle: reload::Handle<EnvFilter, Registry>,
}

impl Levels {
    /// Also returns the layer that applies the levels. `initial` is in the syntax of `VLTAVA_LOG`.
    pub fn new(initial: String) -> (Self, reload::Layer<EnvFilter, Registry>) {
        let (layer, handle) = reload::Layer::new(EnvFilter::new(directives(&initial, &Changes::new())));
        (Self { initial, changes: Mutex::default(), handle }, layer)
    }
}

impl LogFilter for Levels {
    fn level(&self, target: &str) -> Level {
        let targets: Targets = directives(&self.initial, &self.changes.lock()).parse().unwrap_or_default();
        let levels = [Level::TRACE, Level::DEBUG, Level::INFO, Level::WARN];
        levels.into_iter().find(|level| targets.would_enable(target, level)).unwrap_or(Level::ERROR)
    }

    fn change(&self, changes: &[(&'static str, Option<Level>)]) {
        let mut all = self.changes.lock();
        for (target, level) in changes {
            match level {
                Some(level) => all.insert(target, *level),
                None => all.remove(target),
            };
        }
        if let Err(error) = self.handle.reload(EnvFilter::new(directives(&self.initial, &all))) {
            error!(%error, "cannot change the log levels");
        }
    }
}

/// Of two directives for one target, the later counts. The doctor needs the errors of the modules that `initial` leaves
/// out, and the audit log its events. A line for each request is too much for a mere default level of DEBUG.
fn directives(initial: &str, changes: &Changes) -> String {
    let mut text = format!("error,{REQUESTS}=warn,{AUTHORIZER}=info,{initial}");
    for (target, level) in changes {
        let _ = if target.is_empty() { write!(text, ",{level}") } else { write!(text, ",{target}={level}") };
    }
    format!("{text},{AUDIT}=info")
}
