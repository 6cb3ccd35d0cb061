//! Formats the lines that do not pass through `tracing-subscriber`'s formatter, so that they look like the others.

use std::fmt::Write as _;

use serde_json::{Map, Value};
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::{FormatTime as _, SystemTime};

const TARGET: &str = "vltava_server::logging";

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Format {
    Human,
    Json,
}

impl Format {
    /// A message from logging itself.
    pub fn line(self, level: &str, message: &str) -> String {
        match self {
            Self::Human => format!("{} {level:>5} {TARGET}: {message}\n", timestamp()),
            Self::Json => json(level, TARGET, &Map::from_iter([("message".to_owned(), message.into())])),
        }
    }
}

pub fn json(level: &str, target: &str, fields: &Map<String, Value>) -> String {
    let mut line = format!(r#"{{"timestamp":"{}","level":"{level}","#, timestamp());
    let written = fields.iter().try_for_each(|(name, value)| write!(line, r#""{name}":{value},"#));
    written.and_then(|()| writeln!(line, r#""target":"{target}"}}"#)).expect("writing to a string does not fail");
    line
}

fn timestamp() -> String {
    let mut text = String::new();
    SystemTime.format_time(&mut Writer::new(&mut text)).expect("writing to a string does not fail");
    text
}
