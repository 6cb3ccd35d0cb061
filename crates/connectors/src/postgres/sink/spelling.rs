//! Decides whether a column would respell the content of a source's text column.
//!
//! A column of another type keeps only the meaning of a string, so `1.10` comes back as `1.1`. But change capture also
//! sends other types as strings, and their schema may not say so. A string therefore passes if the column prints it
//! back, or if it is in the form that a connector writes for the column's type.

use std::fmt::{Display, LowerExp};
use std::str::FromStr;

use anyhow::Context as _;
use vltava_connect_api::{Schema, Type, Value};

use super::destination::{Column, Scalar, Shape};
use super::statement::{Cell, StringKind};
use crate::postgres::sender::Sender;
use crate::postgres::values::calendar::{Moment, TimeOfDay};
use crate::postgres::values::{literal, logical};

/// As PostgreSQL prints them, and as Debezium writes them.
pub(super) const SPECIAL_NUMBERS: [&str; 6] =
    ["NaN", "Infinity", "-Infinity", "NAN", "POSITIVE_INFINITY", "NEGATIVE_INFINITY"];

pub(crate) fn is_respelled(cell: &Cell<'_>, column: &Column) -> bool {
    let is_changed = |value: &Value, schema: Option<&Schema>| match value {
        Value::String(text) => {
            let has_other_type = |schema: &Schema| schema.name.is_some() || logical::sql_type(schema, value).is_some();
            (cell.string_kind == StringKind::Text || !schema.is_some_and(has_other_type)) && !passes(text, column, cell)
        }
        _ => false,
    };
    match (&*cell.value, column.shape, cell.schema.map(|schema| &schema.kind)) {
        _ if cell.string_kind == StringKind::Literal => false,
        (value, Shape::Single, _) => is_changed(value, cell.schema),
        (Value::Array(items), Shape::Array, Some(Type::Array(schema))) => {
            items.iter().any(|item| is_changed(item, Some(schema)))
        }
        (Value::String(text), Shape::Array, _) => {
            let check = |item: &str| passes(item, column, cell).then(String::new).context("it is respelled");
            literal::map_array(text, &check).is_err()
        }
        (Value::Array(items), Shape::Array, _) => items.iter().any(|item| is_changed(item, None)),
        _ => false,
    }
}

fn passes(text: &str, column: &Column, cell: &Cell<'_>) -> bool {
    use Scalar::{Double, Integer, Money, Numeric, ObjectId, Real};
    let is_text = cell.string_kind == StringKind::Text;
    // Other databases have other forms, such as a UUID in upper case, or an instant with its offset.
    let has_own_forms = cell.sender == Sender::OtherDatabase;
    let is_lower_hex = |group: &str| group.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
    match column.scalar {
        Scalar::Boolean => matches!(text, "true" | "false"),
        Numeric { .. } | Real | Double if SPECIAL_NUMBERS.contains(&text) => true,
        Integer | ObjectId | Real | Double if !is_text && decimal_places(text).is_some() => true,
        Integer | ObjectId => decimal_places(text) == Some(0),
        Real => is_printed_float::<f32>(text, f32::DIGITS),
        Double => is_printed_float::<f64>(text, f64::DIGITS),
        Numeric { scale: Some(scale) } if is_text => decimal_places(text) == Some(usize::try_from(scale).unwrap_or(0)),
        Numeric { .. } => decimal_places(text).is_some(),
        Money { .. } => !is_text || decimal_places(text).is_none(),
        Scalar::Date | Scalar::Timestamp { .. } if matches!(text, "infinity" | "-infinity") => true,
        Scalar::Date => Moment::parse(text).is_some_and(|date| date.date_text() == text),
        // Converters differ in the separator, in the zeros of a fraction and in how they write UTC.
        Scalar::Timestamp { .. } => Moment::parse(text).is_some_and(|moment| {
            has_own_forms || text.replacen(' ', "T", 1).starts_with(moment.plain_text().trim_end_matches(" BC"))
        }),
        Scalar::Time { .. } => TimeOfDay::parse(text).is_some_and(|time| text.starts_with(&time.to_string())),
        Scalar::Interval { .. } => logical::iso_interval(text).is_some() || is_printed_interval(text),
        _ if has_own_forms => true,
        _ => match column.type_name.as_str() {
            "uuid" => text.split('-').map(str::len).eq([8, 4, 4, 4, 12]) && text.split('-').all(is_lower_hex),
            "macaddr" | "macaddr8" => text.split(':').all(|group| group.len() == 2 && is_lower_hex(group)),
            "inet" | "cidr" => text
                .split([':', '.', '/'])
                .all(|group| is_lower_hex(group) && (group == "0" || !group.starts_with('0'))),
            _ => true,
        },
    }
}

/// `None` unless a `numeric` column prints the number like this.
fn decimal_places(text: &str) -> Option<usize> {
    let unsigned = text.strip_prefix('-').unwrap_or(text);
    let (whole, fraction) = unsigned.split_once('.').map_or((unsigned, None), |(whole, rest)| (whole, Some(rest)));
    let is_digits = |part: &str| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit());
    let is_negative_zero = text.starts_with('-') && unsigned.trim_matches(['0', '.']).is_empty();
    let is_plain = is_digits(whole) && (whole == "0" || !whole.starts_with('0')) && fraction.is_none_or(is_digits);
    (is_plain && !is_negative_zero).then(|| fraction.map_or(0, str::len))
}

/// PostgreSQL prints the shortest digits, with an exponent if that is below -4 or at least the type's `digits`.
fn is_printed_float<F: FromStr + Display + LowerExp>(text: &str, digits: u32) -> bool {
    let printed = |number: F| {
        let scientific = format!("{number:e}");
        let (mantissa, exponent) = scientific.split_once('e')?;
        let exponent: i64 = exponent.parse().ok()?;
        let is_fixed = (-4..i64::from(digits)).contains(&exponent);
        Some(if is_fixed { number.to_string() } else { format!("{mantissa}e{exponent:+03}") })
    };
    text.parse().ok().and_then(printed).is_some_and(|printed| printed == text)
}

/// Whether it has the form of `1 year 2 mons 3 days 04:05:06.7`.
fn is_printed_interval(text: &str) -> bool {
    let mut rest = text;
    for (unit, end) in [("year", u64::MAX), ("mon", 12), ("day", u64::MAX)] {
        let mut words = rest.splitn(3, ' ');
        if let Some(count) = words.next().and_then(|word| word.parse::<i64>().ok())
            && (1..end).contains(&count.unsigned_abs())
            && words.next().and_then(|word| word.strip_prefix(unit)) == Some(if count == 1 { "" } else { "s" })
        {
            let Some(next) = words.next() else { return true };
            rest = next;
        }
    }
    let Some((hours, minutes)) = rest.trim_start_matches(['-', '+']).split_once(':') else { return false };
    let within_hour = format!("00:{minutes}");
    hours.parse::<u64>().is_ok_and(|count| format!("{count:02}") == hours)
        && TimeOfDay::parse(&within_hour).is_some_and(|time| time.to_string() == within_hour)
}
