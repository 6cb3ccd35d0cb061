//! What a command found, shown as a table, as JSON or as YAML.

mod selection;

use std::fmt::Write as _;

use anstyle::{AnsiColor, Style};
use clap::ValueEnum;
use serde_json::Value;
use tabled::builder::Builder;
use tabled::settings::object::{Columns, Rows};
use tabled::settings::{Alignment, Color, Padding, Style as Borders};
use vltava_admin::units::Unit;

pub use selection::Selection;

/// How results are shown.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum Format {
    /// A human-readable table.
    #[default]
    Table,
    Json,
    Yaml,
}

/// Rows under named columns. A row has a value for each column.
///
/// Values are exact, and are what JSON, YAML and a [`Selection`] see. A table adds the unit that a column's name implies.
pub struct Report {
    columns: Vec<&'static str>,
    rows: Vec<Vec<Value>>,
    /// Whether a cell of this column deserves attention.
    alarm: fn(&str, &Value) -> bool,
    /// A table's text for this column of a row, if it is not the usual one.
    text: fn(&str, &[Value]) -> Option<String>,
}

impl Report {
    /// Columns are named in `snake_case`; tables show them in capitals.
    #[must_use]
    pub fn new(columns: &[&'static str]) -> Self {
        Self { columns: columns.to_vec(), rows: vec![], alarm: |_, _| false, text: |_, _| None }
    }

    /// Which cells a terminal shows in red.
    #[must_use]
    pub fn with_alarm(mut self, alarm: fn(&str, &Value) -> bool) -> Self {
        self.alarm = alarm;
        self
    }

    pub(super) fn with_text(mut self, text: fn(&str, &[Value]) -> Option<String>) -> Self {
        self.text = text;
        self
    }

    pub fn push(&mut self, row: Vec<Value>) {
        assert_eq!(row.len(), self.columns.len(), "a row has a value for each column");
        self.rows.push(row);
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    #[must_use]
    pub fn show(&self, format: Format, colours: bool) -> String {
        match format {
            Format::Table => self.table(colours),
            Format::Json => self.json(),
            Format::Yaml => self.yaml(),
        }
    }

    /// The rows as an array of objects, for output that nests several reports.
    pub(super) fn to_value(&self) -> Value {
        self.rows.iter().map(|row| Value::from_iter(self.columns.iter().copied().zip(row.iter().cloned()))).collect()
    }

    fn text_of(&self, row: &[Value], column: usize) -> String {
        let (name, value) = (self.columns[column], &row[column]);
        let with_unit = || Some(unit(name)?.show(value.as_u64()?));
        (self.text)(name, row).or_else(with_unit).unwrap_or_else(|| cell(value))
    }

    fn table(&self, colours: bool) -> String {
        let mut builder = Builder::new();
        builder.push_record(self.columns.iter().map(|name| heading(name).to_uppercase().replace('_', " ")));
        for row in &self.rows {
            builder.push_record((0..row.len()).map(|column| self.text_of(row, column)));
        }
        let mut table = builder.build();
        table.with(Borders::empty()).with(Padding::new(0, 2, 0, 0));
        let colour = |style: Style| Color::new(style.to_string(), format!("{style:#}"));
        if colours {
            table.modify(Rows::first(), colour(Style::new().bold()));
        }
        for (column, name) in self.columns.iter().enumerate() {
            if self.rows.iter().all(|row| row[column].is_number() || row[column].is_null()) {
                table.modify(Columns::one(column), Alignment::right());
            }
            for (index, row) in self.rows.iter().enumerate() {
                if colours && (self.alarm)(name, &row[column]) {
                    table.modify((index + 1, column), colour(AnsiColor::Red.on_default()));
                }
            }
        }
        table.to_string().lines().flat_map(|line| [line.trim_end(), "\n"]).collect()
    }

    fn json(&self) -> String {
        let fields = |row: &Vec<Value>| {
            let pairs = self.columns.iter().zip(row).map(|(name, value)| format!("\"{name}\": {value}"));
            format!("  {{{}}}", pairs.collect::<Vec<_>>().join(", "))
        };
        match self.rows.is_empty() {
            true => "[]\n".to_owned(),
            false => format!("[\n{}\n]\n", self.rows.iter().map(fields).collect::<Vec<_>>().join(",\n")),
        }
    }

    fn yaml(&self) -> String {
        if self.rows.is_empty() {
            return "[]\n".to_owned();
        }
        let mut text = String::new();
        for row in &self.rows {
            for (index, (name, value)) in self.columns.iter().zip(row).enumerate() {
                let lead = if index == 0 { "- " } else { "  " };
                let _ = writeln!(text, "{lead}{name}: {}", yaml_value(value));
            }
        }
        text
    }
}

/// The value as JSON, which YAML contains, except for the characters that YAML forbids or takes for line breaks.
pub(super) fn yaml_value(value: &impl ToString) -> String {
    let mut text = String::new();
    for character in value.to_string().chars() {
        match character {
            '\u{7f}'..='\u{9f}' | '\u{2028}' | '\u{2029}' | '\u{feff}' | '\u{fffe}' | '\u{ffff}' => {
                let _ = write!(text, "\\u{:04x}", u32::from(character));
            }
            _ => text.push(character),
        }
    }
    text
}

fn unit(column: &str) -> Option<Unit> {
    let has_word = |word| column.split('_').any(|part| part == word);
    match column {
        "size" | "in/s" | "out/s" | "peak/s" | "cross_rack/s" => Some(Unit::Bytes),
        "throttle" => Some(Unit::BytesPerSecond),
        _ if has_word("bytes") => Some(Unit::Bytes),
        _ if has_word("ms") => Some(Unit::MILLISECONDS),
        _ if has_word("seconds") => Some(Unit::SECONDS),
        _ => None,
    }
}

/// Without the unit of time, which a table shows in its cells.
fn heading(column: &str) -> String {
    column.replace("_ms", "").replace("_seconds", "")
}

fn cell(value: &Value) -> String {
    match value {
        Value::Null => "-".to_owned(),
        Value::String(text) => text.clone(),
        Value::Array(values) if values.is_empty() => "-".to_owned(),
        Value::Array(values) => values.iter().map(cell).collect::<Vec<_>>().join(","),
        Value::Bool(true) => "yes".to_owned(),
        Value::Bool(false) => "no".to_owned(),
        other => other.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use expect_test::expect;
    use serde_json::json;

    use super::{Format, Report};

    fn report() -> Report {
        let mut report =
            Report::new(&["topic", "leader", "isr"]).with_alarm(|name, value| name == "leader" && value.is_null());
        report.push(vec![json!("long-name"), json!(12), json!([1, 2])]);
        report.push(vec![json!("t"), json!(null), json!([])]);
        report
    }

    #[test]
    fn table_columns_are_aligned() {
        expect![[r#"
            TOPIC      LEADER  ISR
            long-name      12  1,2
            t               -  -
        "#]]
        .assert_eq(&report().show(Format::Table, false));
        assert!(report().show(Format::Table, true).contains("\u{1b}[31m-\u{1b}[0m"));
    }

    #[test]
    fn json_and_yaml_have_names_and_values() {
        expect![[r#"
            [
              {"topic": "long-name", "leader": 12, "isr": [1,2]},
              {"topic": "t", "leader": null, "isr": []}
            ]
        "#]]
        .assert_eq(&report().show(Format::Json, true));
        expect![[r#"
            - topic: "long-name"
              leader: 12
              isr: [1,2]
            - topic: "t"
              leader: null
              isr: []
        "#]]
        .assert_eq(&report().show(Format::Yaml, true));
        assert_eq!(Report::new(&["a"]).show(Format::Yaml, false), "[]\n");
    }

    #[test]
    fn wide_characters_take_two_columns() {
        let mut report = Report::new(&["group", "lag"]);
        assert_eq!(report.show(Format::Table, false), "GROUP  LAG\n");
        report.push(vec![json!("注文"), json!(1)]);
        assert_eq!(report.show(Format::Table, false), "GROUP  LAG\n注文     1\n");
    }
}
