//! Conditions on the JSON fields of a record, such as `value.items[*].price > 10 and headers.region = eu`.
//!
//! A field stays the text that the record holds, so no number is rounded. A condition on a missing field is false.

mod decimal;
mod parse;

use std::borrow::Cow;
use std::cmp::Ordering;
use std::collections::BTreeMap;

use serde_json::value::RawValue;
use vltava_client::ConsumerRecord;

use super::search::{Search, unescape};
use decimal::Decimal;
pub use parse::parse;

const BYTE_ORDER_MARK: &[u8] = "\u{feff}".as_bytes();

pub enum Filter {
    Any(Vec<Filter>),
    All(Vec<Filter>),
    Not(Box<Filter>),
    Condition { part: Part, path: Vec<Step>, test: Test },
}

pub enum Part {
    Key,
    Value,
    /// Any header of this name, which the first members of the path may continue: names often contain dots.
    Header(String),
}

pub enum Step {
    Member(String),
    Index(usize),
    /// Any element of an array.
    Each,
}

pub enum Test {
    Exists,
    Contains(Search),
    Compare(Operator, Literal),
}

type Operator = fn(Ordering) -> bool;

pub enum Literal {
    Null,
    /// Also compares with a number in a string, which is how many producers write 64-bit ids.
    Number(Decimal),
    Text(String),
}

impl Filter {
    pub fn matches(&self, record: &ConsumerRecord) -> bool {
        match self {
            Self::Any(filters) => filters.iter().any(|filter| filter.matches(record)),
            Self::All(filters) => filters.iter().all(|filter| filter.matches(record)),
            Self::Not(filter) => !filter.matches(record),
            Self::Condition { part, path, test } => {
                let holds = |bytes: Option<&[u8]>, path: &[Step]| match bytes {
                    Some(bytes) => test.holds_at(bytes.strip_prefix(BYTE_ORDER_MARK).unwrap_or(bytes), path),
                    None => path.is_empty() && test.holds(None),
                };
                match part {
                    Part::Key => holds(record.key.as_deref(), path),
                    Part::Value => holds(record.value.as_deref(), path),
                    Part::Header(name) => record.headers.iter().any(|header| {
                        path_within(&header.key, name, path).is_some_and(|path| holds(header.value.as_deref(), path))
                    }),
                }
            }
        }
    }
}

/// What is left of `path` after the name of a header, or `None` if `first` and `path` do not begin with that name.
fn path_within<'a>(header: &[u8], first: &str, mut path: &'a [Step]) -> Option<&'a [Step]> {
    let mut rest = header.strip_prefix(first.as_bytes())?;
    while !rest.is_empty() {
        let (Step::Member(name), after) = path.split_first()? else { return None };
        (rest, path) = (rest.strip_prefix(b".")?.strip_prefix(name.as_bytes())?, after);
    }
    Some(path)
}

impl Test {
    fn holds_at(&self, json: &[u8], path: &[Step]) -> bool {
        let Some((step, rest)) = path.split_first() else { return self.holds(content(json).as_deref()) };
        let holds = |field: &&RawValue| self.holds_at(field.get().as_bytes(), rest);
        let elements = || serde_json::from_slice::<Vec<&RawValue>>(json).unwrap_or_default();
        match step {
            Step::Member(name) => {
                let members = serde_json::from_slice::<BTreeMap<String, &RawValue>>(json);
                members.is_ok_and(|members| members.get(name).is_some_and(holds))
            }
            Step::Index(index) => elements().get(*index).is_some_and(holds),
            Step::Each => elements().iter().any(holds),
        }
    }

    /// `None` is null.
    fn holds(&self, content: Option<&[u8]>) -> bool {
        let (operator, literal) = match self {
            Self::Exists => return true,
            Self::Contains(search) => return content.is_some_and(|content| search.is_in(content)),
            Self::Compare(operator, literal) => (operator, literal),
        };
        let order = match (content, literal) {
            (None, Literal::Null) => Some(Ordering::Equal),
            (Some(content), Literal::Text(text)) => Some(content.cmp(text.as_bytes())),
            (Some(content), Literal::Number(number)) => {
                str::from_utf8(content).ok().and_then(Decimal::parse).map(|found| found.compare(number))
            }
            (None, _) | (_, Literal::Null) => None,
        };
        // Values of different kinds are unequal, and neither is the greater one.
        order.map_or_else(|| operator(Ordering::Less) && operator(Ordering::Greater), operator)
    }
}

/// What a JSON string contains, `None` for null, and anything else as it is.
fn content(bytes: &[u8]) -> Option<Cow<'_, [u8]>> {
    match bytes {
        b"null" => None,
        [b'"', escaped @ .., b'"'] => Some(unescape(escaped).into()),
        _ => Some(bytes.into()),
    }
}

#[cfg(test)]
mod tests {
    use vltava_protocol::batch::RecordHeader;

    use super::super::selection::tests::record;
    use super::*;

    const ORDER: &str = r#" {"id": 9007199254740993, "ref": "18446744073709551617", "price": 0.10000000000000000001,
        "paid": true, "note": null, "m\u011bsto": "Plze\u0148", "a.b": 1, "at": "2026-01-31T12:00:00Z", "half": "\ud83d",
        "items": [{"sku": "A-1", "count": 2}, {"sku": "B-2", "count": 1e1}]}"#;

    fn check(value: Option<&str>, holding: &[&str], failing: &[&str]) {
        let header = |key: &'static str, value: Option<&'static str>| RecordHeader {
            key: key.into(),
            value: value.map(Into::into),
        };
        let headers = vec![header("trace-id", Some("a")), header("trace-id", Some("b")), header("empty", None)];
        let value = value.map(|value| value.to_owned().into());
        let record = ConsumerRecord { key: Some("42".into()), value, headers, ..record(0, 0, 0, "") };
        for (filters, expected) in [(holding, true), (failing, false)] {
            for filter in filters {
                assert_eq!(parse(filter).unwrap().matches(&record), expected, "{filter}");
            }
        }
    }

    #[test]
    fn numbers_are_compared_exactly() {
        check(
            Some(ORDER),
            &["value.id = 9007199254740993", "value.id>9007199254740992", "value.ref > 18446744073709551616"],
            &["value.id == 9007199254740992", "value.ref = 18446744073709551616", "value.price <= 0.1"],
        );
    }

    #[test]
    fn paths_reach_members_elements_keys_and_headers() {
        check(
            Some(ORDER),
            &[
                "value.město = “Plzeň”",
                r#"value["a.b"] === 1"#,
                "value.items[1].count = 10",
                "value.items[*].sku = 'B-2'",
                "value.items contains a-1",
                "value.at >= 2026-01-31",
                "value.paid = true",
                "value.half exists",
                r#"key = 42 and key = "42""#,
                "headers.trace-id = b and headers['empty'] = null",
            ],
            &["value.město = plzeň", "value.items[2] exists", "value.items.sku exists", "headers.other exists"],
        );
    }

    #[test]
    fn a_missing_field_fails_every_condition_and_null_only_differs() {
        check(
            Some(ORDER),
            &["value.note = null", "value.note != 1", "value.paid != null", "value.paid != 1", "not value.gone = 1"],
            &["value.gone != 1", "value.gone = null", "value.note < 1", "value.paid >= 1", "value.note = 'null'"],
        );
        check(None, &["value = null"], &["value.id = null", "value contains null"]);
        check(Some("{\"id\": 1"), &["value contains id"], &["value.id = 1", "value.id != 1"]);
        check(Some("\u{feff}{\"id\": 1}"), &["value.id = 1"], &[]);
    }

    #[test]
    fn and_binds_more_tightly_than_or() {
        check(
            None,
            &["key = 42 OR key = 1 AND key = 2", "!(key = 1||key = 2) && key != 3"],
            &["(key = 42 or key = 1) and key = 2", "not key = 1 and key = 2"],
        );
    }

    #[test]
    fn a_mistake_is_located() {
        for (filter, expected) in [
            ("status = 1", "needs a field such as value.status, key or headers.trace at character 1"),
            ("value.ž", r#"needs =, !=, <, <=, >, >=, "contains" or "exists" at its end"#),
            ("value.ž = New York", r#"needs "and" or "or" at character 15"#),
            ("value.a = value.b", "needs a number, null, or text in quotes at character 11"),
            ("value.a <> 1", "needs a number, null, or text in quotes at character 10"),
            ("value.a = 'x", "needs a string with a closing quote at character 11"),
            ("value[-1] exists", "needs an index, * or a name in quotes at character 7"),
            ("(key exists", "needs a closing parenthesis at its end"),
            (&"(".repeat(1000), "has more than 64 conditions, parentheses and path steps"),
        ] {
            assert_eq!(parse(filter).err().unwrap(), format!("the filter {expected}"));
        }
    }
}
