//! What a command found, shown as a table, as JSON or as YAML.

mod selection;
mod table;

use std::fmt::Write as _;

use clap::ValueEnum;
use serde_json::Value;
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
            Format::Table => table::draw(self, colours),
            Format::Json => self.json(),
            Format::Yaml => self.yaml(),
        }
    }

    /// The rows as an array of objects, for output that nests several reports.
    pub(super) fn to_value(&self) -> Value {
        self.rows.iter().map(|row| Value::from_iter(self.columns.iter().copied().zip(row.iter().cloned()))).collect()
    }

    fn text_of(&self, row: &[Value], column: usize) -> String {
        let name = self.columns[column];
        let value = &row[column];
        let with_unit = || Some(unit(name)?.show(value.as_u64()?));
        (self.text)(name, row).or_else(with_unit).unwrap_or_else(|| cell(value))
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
    fn a_table_escapes_what_would_control_a_terminal() {
        let mut report = Report::new(&["group", "lag"]);
        report.push(vec![json!("a\n\u{1b}[2J\u{200f}"), json!(1)]);
        assert_eq!(report.show(Format::Table, false).lines().nth(1), Some(r"a\n\u{1b}[2J\u{200f}    1"));
    }

    #[test]
    fn a_long_cell_widens_only_its_own_row_and_only_a_name_is_cut() {
        let long = "ž".repeat(30_000);
        let mut report = Report::new(&["group", "value", "lag"]);
        report.push(vec![json!(long), json!(long), json!(1)]);
        report.push(vec![json!("g"), json!("v"), json!(2)]);
        let expected = format!("GROUP  VALUE  LAG\n{}…  {long}    1\ng      v        2\n", "ž".repeat(255));
        assert_eq!(report.show(Format::Table, false), expected);
    }

    #[test]
    fn wide_characters_take_two_columns() {
        let mut report = Report::new(&["group", "lag"]);
        assert_eq!(report.show(Format::Table, false), "GROUP  LAG\n");
        report.push(vec![json!("注文"), json!(1)]);
        assert_eq!(report.show(Format::Table, false), "GROUP  LAG\n注文     1\n");
    }
}
