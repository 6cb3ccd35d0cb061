//! One test of one field. A field stays the text that the record holds, so no number is rounded.

use std::borrow::Cow;
use std::cell::OnceCell;
use std::cmp::Ordering;
use std::collections::BTreeMap;

use serde_json::value::RawValue;
use vltava_client::ConsumerRecord;
use vltava_schema::wire::Part;
use vltava_schema::{FieldFilter, Json};

use super::decimal::Decimal;
use crate::records::decoding::bytes;
use crate::records::search::{Search, unescape};

#[derive(Clone, Debug)]
pub struct Condition {
    /// The field as the user wrote it.
    pub name: String,
    pub root: Root,
    pub path: Vec<Step>,
    pub test: Test,
    /// The field as a short path, with the operand's text. It applies to the records that have such a field.
    pub short: Option<FieldFilter>,
}

/// A record under test.
pub struct Subject<'a> {
    record: &'a ConsumerRecord,
    /// Where short paths begin.
    part: Part,
    json: OnceCell<Option<Json>>,
}

#[derive(Clone, Debug)]
pub enum Root {
    Part(Part),
    /// Any header of this name, which the first members of the path may continue: names often contain dots.
    Header(String),
}

#[derive(Clone, Debug)]
pub enum Step {
    Member(String),
    Index(usize),
    /// Any element of an array.
    Each,
}

#[derive(Clone, Debug)]
pub enum Test {
    Exists,
    Contains(Search),
    /// `~`, which respects case.
    Substring(String),
    Compare(Operator, Literal),
}

pub type Operator = fn(Ordering) -> bool;

#[derive(Clone, Debug)]
pub enum Literal {
    Null,
    /// Also compares with a number in a string, which is how many producers write 64-bit ids.
    Number(Decimal),
    Text(String),
}

impl<'a> Subject<'a> {
    pub const fn new(record: &'a ConsumerRecord, part: Part) -> Self {
        Self { record, part, json: OnceCell::new() }
    }

    /// Text that is not JSON is one string. `None` for binary data.
    pub fn json(&self) -> Option<&Json> {
        let parse = || {
            let Some(bytes) = bytes(self.record, self.part) else { return Some(Json::Null) };
            let text = str::from_utf8(without_byte_order_mark(bytes)).ok()?;
            Some(Json::parse(text).unwrap_or_else(|_| text.into()))
        };
        self.json.get_or_init(parse).as_ref()
    }
}

impl Condition {
    pub fn holds(&self, subject: &Subject<'_>) -> bool {
        let Some((short, json)) = self.short_in(subject) else { return self.holds_exactly(&self.test, subject.record) };
        let any = |expected: bool| short.any_field(json, &|field| self.test.holds_for(field) == expected);
        let wants_any = self.path.iter().any(|step| matches!(step, Step::Each));
        match &self.test {
            Test::Compare(operator, _) if wants_any && !operator(Ordering::Equal) => any(true),
            Test::Substring(_) => short.matches(json),
            // `=` and `!=`. Without `[*]`, the latter holds if no element is equal.
            Test::Compare(operator, literal) if operator(Ordering::Less) == operator(Ordering::Greater) => {
                let wants_equal = operator(Ordering::Equal);
                let is_equal = if matches!(literal, Literal::Text(_)) { any(wants_equal) } else { short.matches(json) };
                is_equal == wants_equal
            }
            _ => any(true),
        }
    }

    pub fn has_field(&self, subject: &Subject<'_>) -> bool {
        self.short_in(subject).is_some() || self.holds_exactly(&Test::Exists, subject.record)
    }

    fn short_in<'a>(&'a self, subject: &'a Subject<'_>) -> Option<(&'a FieldFilter, &'a Json)> {
        Some((self.short.as_ref()?, subject.json()?)).filter(|(short, json)| short.has_path(json))
    }

    fn holds_exactly(&self, test: &Test, record: &ConsumerRecord) -> bool {
        let holds = |bytes: Option<&[u8]>, path: &[Step]| match bytes {
            Some(bytes) => test.holds_at(without_byte_order_mark(bytes), path),
            None => path.is_empty() && test.holds(None),
        };
        match &self.root {
            Root::Part(part) => holds(bytes(record, *part), &self.path),
            Root::Header(name) => record.headers.iter().any(|header| {
                path_within(&header.key, name, &self.path).is_some_and(|path| holds(header.value.as_deref(), path))
            }),
        }
    }
}

fn without_byte_order_mark(bytes: &[u8]) -> &[u8] {
    bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(bytes)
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
    fn holds_for(&self, field: &Json) -> bool {
        match (self, field) {
            // An Avro union wraps its value.
            (Self::Compare(..), Json::Object(members))
                if members.len() == 1 && !matches!(members[0], Json::Object(_)) =>
            {
                self.holds_for(&members[0])
            }
            _ => self.holds_at(field.to_string().as_bytes(), &[]),
        }
    }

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
            Self::Substring(text) => {
                return content.is_some_and(|content| String::from_utf8_lossy(content).contains(text));
            }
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
