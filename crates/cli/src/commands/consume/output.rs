//! Records as table rows, JSON, YAML or in a format string.

use anstyle::{AnsiColor, Style};
use bytes::Bytes;
use serde_json::{Value, json};
use vltava_admin::events::printable;
use vltava_admin::records::decoding::Decoded;
use vltava_client::ConsumerRecord;
use vltava_schema::wire::SchemaId;

use super::encoding::{hex, iso_8601};
use super::schemas::Contents;
use super::template::Template;
use crate::commands::report::{Format, yaml_value};
use crate::console::{Console, printable_lines};

pub struct Output {
    layout: Layout,
    /// A terminal gets no unprintable character of a record, in any layout.
    is_terminal: bool,
}

enum Layout {
    /// The topic's column is left out if its width is `None`.
    Table {
        topic_width: Option<usize>,
        colours: bool,
    },
    Json,
    Yaml,
    Template(Template),
}

impl Output {
    pub fn new(template: Option<Template>, format: Format, topics: &[String], console: &Console<'_>) -> Self {
        let layout = match (template, format) {
            (Some(template), _) => Layout::Template(template),
            (None, Format::Table) => {
                let topic_width = if topics.len() > 1 { topics.iter().map(String::len).max() } else { None };
                Layout::Table { topic_width, colours: console.colours }
            }
            (None, Format::Json) => Layout::Json,
            (None, Format::Yaml) => Layout::Yaml,
        };
        Self { layout, is_terminal: console.is_terminal }
    }

    pub fn write(&self, record: &ConsumerRecord, contents: &Contents, out: &mut Vec<u8>) {
        let document = |text: String| if self.is_terminal { printable_lines(&text) } else { text };
        let line = match &self.layout {
            Layout::Template(template) => return template.write(&contents.apply(record), self.is_terminal, out),
            Layout::Table { topic_width, colours } => row(&contents.apply(record), *topic_width, *colours),
            Layout::Json => {
                let fields: Vec<_> =
                    fields(record, contents).map(|(name, value)| format!("\"{name}\": {value}")).collect();
                document(format!("{{{}}}", fields.join(", ")))
            }
            Layout::Yaml => {
                let fields = fields(record, contents).map(|(name, value)| format!("{name}: {}", yaml_value(&value)));
                document(format!("- {}", fields.collect::<Vec<_>>().join("\n  ")))
            }
        };
        out.extend(line.as_bytes());
        out.push(b'\n');
    }
}

/// Each field as JSON text, which keeps the digits of decoded numbers.
fn fields(record: &ConsumerRecord, contents: &Contents) -> impl Iterator<Item = (&'static str, String)> {
    let Contents { key, value } = contents;
    let fields = raw_fields(record).map(|(name, raw)| match (name, key, value) {
        ("key", Some(decoded), _) | ("value", _, Some(decoded)) => (name, decoded.json.clone()),
        ("key_encoding", Some(decoded), _) | ("value_encoding", _, Some(decoded)) => {
            let encoding = decoded.schema.map_or("group", |(_, format)| format.name());
            (name, json!(encoding.to_lowercase()).to_string())
        }
        _ => (name, raw.to_string()),
    });
    let id = |name, decoded: &Option<Decoded>| match decoded.as_ref()?.schema?.0 {
        SchemaId::Id(id) => Some((name, id.to_string())),
        SchemaId::Guid(guid) => Some((name, format!("\"{guid}\""))),
    };
    fields.into_iter().chain(id("key_schema_id", key)).chain(id("value_schema_id", value))
}

fn raw_fields(record: &ConsumerRecord) -> [(&'static str, Value); 11] {
    let headers = |show: fn(&Bytes) -> String| -> Value {
        record.headers.iter().map(|header| json!([show(&header.key), header.value.as_ref().map(show)])).collect()
    };
    [
        ("partition", json!(record.partition)),
        ("offset", json!(record.offset.0)),
        ("timestamp", json!(record.timestamp.0)),
        ("key", json!(record.key.as_ref().map(text))),
        ("value", json!(record.value.as_ref().map(text))),
        ("headers", headers(text)),
        ("topic", json!(&*record.topic)),
        ("time", json!(iso_8601(record.timestamp))),
        ("key_encoding", json!(record.key.as_ref().map(encoding))),
        ("value_encoding", json!(record.value.as_ref().map(encoding))),
        ("header_encodings", headers(encoding)),
    ]
}

fn row(record: &ConsumerRecord, topic_width: Option<usize>, colours: bool) -> String {
    let paint = |style: Style, text: String| if colours { format!("{style}{text}{style:#}") } else { text };
    let topic = topic_width.map(|width| format!("{:<width$}  ", record.topic)).unwrap_or_default();
    let place = format!("{}:{}", record.partition, record.offset);
    let time = iso_8601(record.timestamp).unwrap_or_else(|| record.timestamp.0.to_string());
    let mut line = paint(Style::new().dimmed(), format!("{topic}{place:<10} {time:<24}"));
    if let Some(key) = &record.key {
        line.push_str(&format!("  {}", paint(AnsiColor::Cyan.on_default(), plain(key))));
    }
    let value = record.value.as_ref().map_or_else(|| "(null)".to_owned(), plain);
    line.push_str(&format!("  {value}"));
    for header in &record.headers {
        let value = header.value.as_ref().map_or_else(|| "(null)".to_owned(), plain);
        line.push_str(&paint(Style::new().dimmed(), format!("  {}={value}", plain(&header.key))));
    }
    line
}

/// UTF-8 as it is, and other bytes as `0x` and hexadecimal digits.
fn text(bytes: &Bytes) -> String {
    std::str::from_utf8(bytes).map_or_else(|_| format!("0x{}", hex(bytes)), str::to_owned)
}

/// How [`text`] has written these bytes.
fn encoding(bytes: &Bytes) -> String {
    if std::str::from_utf8(bytes).is_ok() { "utf8" } else { "hex" }.to_owned()
}

/// As [`text`], without what would move the cursor of a terminal.
fn plain(bytes: &Bytes) -> String {
    printable(&text(bytes))
}

#[cfg(test)]
pub(super) mod tests {
    use expect_test::{Expect, expect};
    use vltava_protocol::batch::{RecordHeader, TimestampType};
    use vltava_types::{LeaderEpoch, Offset, TimestampMs};

    use super::*;

    pub fn record() -> ConsumerRecord {
        ConsumerRecord {
            topic: "t".into(),
            partition: 2,
            offset: Offset(7),
            leader_epoch: LeaderEpoch(0),
            timestamp: TimestampMs(1_700_000_000_123),
            timestamp_type: TimestampType::CreateTime,
            key: Some(Bytes::from_static(b"\xff\x01")),
            value: Some(Bytes::from_static(b"a\x1b[31m")),
            headers: vec![RecordHeader { key: "h".into(), value: None }],
        }
    }

    fn check(format: Format, topics: &[&str], expected: Expect) {
        let topics: Vec<String> = topics.iter().map(ToString::to_string).collect();
        let mut out = vec![];
        let output = Output::new(None, format, &topics, &Console::into_buffers(&mut vec![], &mut vec![]));
        output.write(&record(), &Contents::default(), &mut out);
        expected.assert_eq(String::from_utf8(out).unwrap().trim_end());
    }

    #[test]
    fn records_are_shown_in_each_format() {
        check(Format::Table, &["t"], expect![r"2:7        2023-11-14T22:13:20.123Z  0xff01  a\u{1b}[31m  h=(null)"]);
        check(
            Format::Table,
            &["t", "abc"],
            expect![r"t    2:7        2023-11-14T22:13:20.123Z  0xff01  a\u{1b}[31m  h=(null)"],
        );
        check(
            Format::Json,
            &["t"],
            expect![[
                r#"{"partition": 2, "offset": 7, "timestamp": 1700000000123, "key": "0xff01", "value": "a\u001b[31m", "headers": [["h",null]], "topic": "t", "time": "2023-11-14T22:13:20.123Z", "key_encoding": "hex", "value_encoding": "utf8", "header_encodings": [["utf8",null]]}"#
            ]],
        );
    }

    #[test]
    fn missing_and_extreme_timestamps_have_no_time() {
        assert_eq!(iso_8601(TimestampMs(0)).as_deref(), Some("1970-01-01T00:00:00.000Z"));
        assert_eq!(iso_8601(TimestampMs(-1)), None);
        assert_eq!(iso_8601(TimestampMs(i64::MAX)), None);
    }
}
