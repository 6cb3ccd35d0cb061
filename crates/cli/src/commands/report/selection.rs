//! `--sort` and `--filter`. They compare the values of a report, and not their text in a table.

use std::cmp::Ordering;

use anyhow::{Context as _, anyhow};
use clap::Args;
use serde_json::Value;

use super::{Report, cell, heading, unit};

/// Which rows to show, and in which order.
#[derive(Debug, Default, Args)]
pub struct Selection {
    /// Sort by these columns. A minus puts the largest first, as in `--sort -size`.
    #[arg(long, value_name = "COLUMN", value_delimiter = ',', allow_hyphen_values = true, value_parser = key)]
    sort: Vec<Key>,
    /// Show only the rows that contain this text, or that meet a condition such as 'size>1GB', state=empty or
    /// topic~orders (contains). Also !=, <, <= and >=. May be repeated.
    #[arg(long, value_name = "CONDITION", value_parser = condition)]
    filter: Vec<Condition>,
}

#[derive(Clone, Debug)]
struct Key {
    column: String,
    is_descending: bool,
}

#[derive(Clone, Debug)]
struct Condition {
    /// `None` is any column.
    column: Option<String>,
    operator: Operator,
    /// As it was typed.
    operand: String,
}

#[derive(Clone, Copy, Debug)]
enum Operator {
    Contains,
    Equal,
    NotEqual,
    Order(fn(Ordering) -> bool),
}

/// An operator precedes those that it starts with.
const OPERATORS: [(&str, Operator); 8] = [
    ("!=", Operator::NotEqual),
    ("==", Operator::Equal),
    ("<=", Operator::Order(Ordering::is_le)),
    (">=", Operator::Order(Ordering::is_ge)),
    ("=", Operator::Equal),
    ("<", Operator::Order(Ordering::is_lt)),
    (">", Operator::Order(Ordering::is_gt)),
    ("~", Operator::Contains),
];

/// The order of values: numbers, and then text in which runs of digits count as numbers.
#[derive(Debug, PartialEq, PartialOrd)]
enum Rank {
    /// The whole part keeps all 64 bits of an offset or an id.
    Number(i128, f64),
    Text(Vec<(String, u128)>),
    List(Vec<Rank>),
}

impl Selection {
    /// The chosen rows. Fails if the report lacks a column that is named.
    pub fn apply(&self, report: &Report) -> anyhow::Result<Report> {
        self.check(&[report])?;
        self.select(report)
    }

    /// For several tables. A sort or a condition applies to those that have its column.
    pub(in crate::commands) fn apply_each(&self, reports: &[&Report]) -> anyhow::Result<Vec<Report>> {
        self.check(reports)?;
        reports.iter().map(|report| self.select(report)).collect()
    }

    /// The indexes of the rows of [`Selection::apply`].
    pub(in crate::commands) fn indexes(&self, report: &Report) -> anyhow::Result<Vec<usize>> {
        self.check(&[report])?;
        self.order(report)
    }

    pub(in crate::commands) fn names(&self, column: &str) -> bool {
        self.columns().any(|name| name == column)
    }

    pub(in crate::commands) const fn sorts(&self) -> bool {
        !self.sort.is_empty()
    }

    pub(in crate::commands) const fn is_empty(&self) -> bool {
        self.sort.is_empty() && self.filter.is_empty()
    }

    fn columns(&self) -> impl Iterator<Item = &String> {
        self.sort.iter().map(|key| &key.column).chain(self.filter.iter().flat_map(|condition| &condition.column))
    }

    fn check(&self, reports: &[&Report]) -> anyhow::Result<()> {
        let Some(name) = self.columns().find(|name| reports.iter().all(|report| find(report, name).is_none())) else {
            return Ok(());
        };
        let mut known = Vec::from_iter(reports.iter().flat_map(|report| &report.columns).map(|name| heading(name)));
        known.sort();
        known.dedup();
        Err(anyhow!("there is no column {name:?}; the columns are {}", known.join(", ")))
    }

    fn select(&self, report: &Report) -> anyhow::Result<Report> {
        let rows = self.order(report)?.into_iter().map(|index| report.rows[index].clone()).collect();
        Ok(Report { columns: report.columns.clone(), rows, ..*report })
    }

    fn order(&self, report: &Report) -> anyhow::Result<Vec<usize>> {
        let mut indexes = Vec::from_iter(0..report.rows.len());
        for condition in &self.filter {
            condition.retain(report, &mut indexes)?;
        }
        // The sort is stable, so the first key is applied last.
        for key in self.sort.iter().rev() {
            let Some(column) = find(report, &key.column) else { continue };
            let ranks = Vec::from_iter(report.rows.iter().map(|row| known_rank(report.columns[column], &row[column])));
            indexes.sort_by(|one, other| match (&ranks[*one], &ranks[*other]) {
                (Some(one), Some(other)) if key.is_descending => other.compare(one),
                (Some(one), Some(other)) => one.compare(other),
                (one, other) => one.is_none().cmp(&other.is_none()),
            });
        }
        Ok(indexes)
    }
}

impl Condition {
    fn retain(&self, report: &Report, indexes: &mut Vec<usize>) -> anyhow::Result<()> {
        let text = self.operand.to_lowercase();
        let shown = |row: &[Value], column| report.text_of(row, column).to_lowercase();
        let Some(name) = &self.column else {
            let columns = 0..report.columns.len();
            indexes.retain(|index| columns.clone().any(|column| shown(&report.rows[*index], column).contains(&text)));
            return Ok(());
        };
        let Some(column) = find(report, name) else { return Ok(()) };
        let wanted = match self.operator {
            Operator::Contains => Rank::of_text(&text),
            _ => self.rank(report, column).with_context(|| format!("cannot compare {name} with {:?}", self.operand))?,
        };
        indexes.retain(|index| {
            let row = &report.rows[*index];
            let value = &report.rows[*index][column];
            // A list equals each of its items, so that `replicas=3` finds the partitions of a broker.
            let items = || std::iter::once(value).chain(value.as_array().into_iter().flatten());
            let is_equal = || {
                items().any(|item| cell(item).to_lowercase() == text || item.is_number() && Rank::of(item) == wanted)
            };
            match self.operator {
                Operator::Contains => shown(row, column).contains(&text),
                Operator::Equal => is_equal(),
                Operator::NotEqual => !is_equal(),
                Operator::Order(holds) => items()
                    .filter(|item| !item.is_array())
                    .filter_map(|item| known_rank(report.columns[column], item))
                    .any(|rank| rank.is_number() == wanted.is_number() && holds(rank.compare(&wanted))),
            }
        });
        Ok(())
    }

    /// The operand, in the unit of the column. `-` stands for null, as in a table.
    fn rank(&self, report: &Report, column: usize) -> anyhow::Result<Rank> {
        let plain = Rank::of_text(&self.operand);
        if plain.is_number() || self.operand == "-" {
            return Ok(plain);
        }
        if let Some(unit) = unit(report.columns[column]) {
            return Ok(Rank::Number(unit.parse(&self.operand)?.into(), 0.0));
        }
        anyhow::ensure!(!report.rows.iter().any(|row| row[column].is_number()), "expected a number");
        Ok(plain)
    }
}

impl Rank {
    fn of(value: &Value) -> Self {
        match value {
            Value::Array(items) => Self::List(items.iter().map(Self::of).collect()),
            _ => Self::of_text(&cell(value)),
        }
    }

    fn of_text(text: &str) -> Self {
        match (text.parse(), text.parse::<f64>()) {
            (Ok(whole), _) => return Self::Number(whole, 0.0),
            (_, Ok(number)) if number.is_finite() => {
                return Self::Number(number.floor() as i128, number - number.floor());
            }
            _ => {}
        }
        let mut runs = Vec::new();
        let mut rest = text;
        while !rest.is_empty() {
            let (letters, tail) = rest.split_at(rest.find(|it: char| it.is_ascii_digit()).unwrap_or(rest.len()));
            let (digits, tail) = tail.split_at(tail.bytes().take_while(u8::is_ascii_digit).count());
            let number = if digits.is_empty() { 0 } else { digits.parse().unwrap_or(u128::MAX) };
            runs.push((letters.to_lowercase(), number));
            rest = tail;
        }
        Self::Text(runs)
    }

    const fn is_number(&self) -> bool {
        matches!(self, Self::Number(..))
    }

    fn compare(&self, other: &Self) -> Ordering {
        self.partial_cmp(other).expect("fractions are finite")
    }
}

/// `None` for what a table shows as `-`, and for a word such as `unknown` among durations or sizes.
fn known_rank(column: &str, value: &Value) -> Option<Rank> {
    let is_missing = value.is_null() || value.as_array().is_some_and(Vec::is_empty);
    (!is_missing && (value.is_number() || unit(column).is_none())).then(|| Rank::of(value))
}

/// By its name in JSON or in a table.
fn find(report: &Report, name: &str) -> Option<usize> {
    let exact = report.columns.iter().position(|column| *column == name);
    exact.or_else(|| report.columns.iter().position(|column| heading(column) == name))
}

fn column_name(text: &str) -> Result<String, &'static str> {
    let name = text.trim().to_lowercase().replace([' ', '-'], "_");
    if name.starts_with(char::is_alphabetic) { Ok(name) } else { Err("expected the name of a column") }
}

fn key(text: &str) -> Result<Key, &'static str> {
    let descending = text.strip_prefix('-');
    Ok(Key { column: column_name(descending.unwrap_or(text))?, is_descending: descending.is_some() })
}

fn condition(text: &str) -> Result<Condition, &'static str> {
    let found = OPERATORS.into_iter().filter_map(|(sign, operator)| Some((text.find(sign)?, sign, operator)));
    match found.min_by_key(|(start, ..)| *start) {
        // Text such as `<default>`.
        None | Some((0, ..)) => Ok(Condition { column: None, operator: Operator::Contains, operand: text.to_owned() }),
        Some((start, sign, operator)) => Ok(Condition {
            column: Some(column_name(&text[..start])?),
            operator,
            operand: text[start + sign.len()..].trim().to_owned(),
        }),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::{Report, Selection, cell, condition, key};

    fn check(sort: &[&str], filter: &[&str]) -> String {
        let mut report = Report::new(&["topic", "size", "age_seconds", "replicas", "offset"]);
        report.push(vec![json!("t-10"), json!(2048), json!(60), json!([1, 2]), json!(i64::MAX)]);
        report.push(vec![json!("t-9"), json!(900), json!(7200), json!([12]), json!(i64::MAX - 1)]);
        report.push(vec![json!("u"), json!(null), json!(60), json!([]), json!(-1)]);
        let selection = Selection {
            sort: sort.iter().map(|text| key(text).unwrap()).collect(),
            filter: filter.iter().map(|text| condition(text).unwrap()).collect(),
        };
        match selection.apply(&report) {
            Ok(chosen) => Vec::from_iter(chosen.rows.iter().map(|row| cell(&row[0]))).join(" "),
            Err(error) => format!("{error:#}"),
        }
    }

    #[test]
    fn rows_sort_by_value_with_the_unknown_last() {
        assert_eq!(check(&["size"], &[]), "t-9 t-10 u");
        assert_eq!(check(&["-SIZE"], &[]), "t-10 t-9 u");
        assert_eq!(check(&["topic"], &[]), "t-9 t-10 u");
        assert_eq!(check(&["offset"], &[]), "u t-9 t-10");
        assert_eq!(check(&["age", "-topic"], &[]), "u t-10 t-9");
    }

    #[test]
    fn conditions_take_units_and_look_into_lists() {
        for (filter, rows) in [
            ("size>1kB", "t-10"),
            ("size = 2KiB", "t-10"),
            ("size<=900", "t-9"),
            ("size=-", "u"),
            ("age>=1h", "t-9"),
            ("replicas=2", "t-10"),
            ("replicas!=2", "t-9 u"),
            ("topic~T-", "t-10 t-9"),
            ("t-1", "t-10"),
            ("offset>many", "cannot compare offset with \"many\": expected a number"),
            ("lag>1", "there is no column \"lag\"; the columns are age, offset, replicas, size, topic"),
        ] {
            assert_eq!(check(&[], &[filter]), rows, "{filter}");
        }
    }
}
