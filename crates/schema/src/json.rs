//! A JSON tree that keeps the digits of its numbers and the order of its members. `serde_json` does the parsing.

use std::fmt::{self, Write as _};
use std::str::FromStr;

use indexmap::IndexMap;
use serde::Deserializer as _;
use serde::de::{MapAccess, SeqAccess, Visitor};
use serde_json::value::RawValue;

use crate::limits::Budget;
use crate::{DataError, Decimal};

/// The members of an object, in order.
pub type Members = IndexMap<String, Json>;

/// A JSON value. `Display` writes it on one line.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Json {
    #[default]
    Null,
    Bool(bool),
    /// The text of a JSON number.
    Number(String),
    String(String),
    Array(Vec<Json>),
    Object(Members),
}

impl Json {
    pub fn parse(text: &str) -> Result<Self, DataError> {
        let raw = serde_json::from_str(text)
            .map_err(|error| trailing_comma(text, &error).unwrap_or_else(|| syntax(error)))?;
        read(raw, &mut Budget::default(), 0)
    }

    pub fn object<K: Into<String>>(members: impl IntoIterator<Item = (K, Self)>) -> Self {
        Self::Object(members.into_iter().map(|(name, value)| (name.into(), value)).collect())
    }

    pub fn integer(number: impl Into<i128>) -> Self {
        Self::Number(number.into().to_string())
    }

    /// The shortest digits that identify the number, or the string `NaN`, `Infinity` or `-Infinity`.
    pub fn float(number: impl Into<f64> + fmt::Debug + Copy) -> Self {
        match number.into() {
            f64::INFINITY => "Infinity".into(),
            f64::NEG_INFINITY => "-Infinity".into(),
            wide if wide.is_nan() => "NaN".into(),
            _ => Self::Number(format!("{number:?}")),
        }
    }

    #[must_use]
    pub fn get(&self, name: &str) -> Option<&Self> {
        self.as_object()?.get(name)
    }

    #[must_use]
    pub fn as_str(&self) -> Option<&str> {
        if let Self::String(text) = self { Some(text) } else { None }
    }

    #[must_use]
    pub fn as_array(&self) -> Option<&[Self]> {
        if let Self::Array(items) = self { Some(items) } else { None }
    }

    #[must_use]
    pub const fn as_object(&self) -> Option<&Members> {
        if let Self::Object(members) = self { Some(members) } else { None }
    }

    /// A whole number in the range of `T`, also if it is written as `1.0` or `1e3`.
    pub fn to_integer<T: FromStr>(&self) -> Result<T, DataError> {
        let Self::Number(text) = self else { return Err(DataError::expected("an integer", self)) };
        let plain = || text.parse::<Decimal>().ok()?.with_scale(0).ok()?.to_string().parse().ok();
        let unfit =
            || DataError::new(format!("expected a whole number in the range of {}", std::any::type_name::<T>()));
        text.parse().ok().or_else(plain).ok_or_else(unfit)
    }

    /// The nearest floating-point number. Overflow, and underflow to zero, are errors.
    pub fn to_float<T: FromStr + Into<f64> + Copy>(&self) -> Result<T, DataError> {
        let number = match self {
            Self::String(text) if matches!(&**text, "NaN" | "Infinity" | "-Infinity") => text.parse().ok(),
            Self::Number(text) => text.parse().ok().filter(|number: &T| {
                let wide: f64 = (*number).into();
                let mut mantissa = text.chars().take_while(|character| !matches!(character, 'e' | 'E'));
                wide.is_finite() && (wide != 0.0 || !mantissa.any(|digit| matches!(digit, '1'..='9')))
            }),
            _ => return Err(DataError::expected("a number", self)),
        };
        number.ok_or_else(|| DataError::new(format!("outside the range of {}", std::any::type_name::<T>())))
    }

    /// A number, or a string that holds one.
    pub fn to_decimal(&self) -> Result<Decimal, DataError> {
        match self {
            Self::Number(text) | Self::String(text) => text.parse(),
            _ => Err(DataError::expected("a decimal", self)),
        }
    }

    /// Indented text, with one member or item on each line.
    #[must_use]
    pub fn pretty(&self) -> String {
        format!("{self:#}")
    }

    pub(crate) fn to_strings(&self) -> Option<Vec<String>> {
        self.as_array()?.iter().map(|item| item.as_str().map(str::to_owned)).collect()
    }

    /// A copy with the members of every object sorted by name.
    pub(crate) fn sorted(&self) -> Self {
        match self {
            Self::Array(items) => Self::Array(items.iter().map(Self::sorted).collect()),
            Self::Object(members) => Self::Object(sorted_members(members)),
            other => other.clone(),
        }
    }

    pub(crate) const fn type_name(&self) -> &'static str {
        match self {
            Self::Null => "null",
            Self::Bool(_) => "a boolean",
            Self::Number(_) => "a number",
            Self::String(_) => "a string",
            Self::Array(_) => "an array",
            Self::Object(_) => "an object",
        }
    }

    fn write(&self, out: &mut fmt::Formatter<'_>, depth: usize) -> fmt::Result {
        match self {
            Self::Null => out.write_str("null"),
            Self::Bool(value) => write!(out, "{value}"),
            Self::Number(text) => out.write_str(text),
            Self::String(text) => write_string(out, text),
            Self::Array(items) => write_entries(out, ['[', ']'], items.iter().map(|item| (None, item)), depth),
            Self::Object(members) => {
                write_entries(out, ['{', '}'], members.iter().map(|(name, value)| (Some(&**name), value)), depth)
            }
        }
    }
}

impl From<&str> for Json {
    fn from(text: &str) -> Self {
        Self::String(text.to_owned())
    }
}

impl fmt::Display for Json {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.write(formatter, 0)
    }
}

pub(crate) fn sorted_members(members: &Members) -> Members {
    let mut sorted: Members = members.iter().map(|(name, value)| (name.clone(), value.sorted())).collect();
    sorted.sort_unstable_keys();
    sorted
}

fn write_entries<'a>(
    out: &mut fmt::Formatter<'_>,
    [open, close]: [char; 2],
    entries: impl ExactSizeIterator<Item = (Option<&'a str>, &'a Json)>,
    depth: usize,
) -> fmt::Result {
    let is_pretty = out.alternate() && entries.len() > 0;
    out.write_char(open)?;
    for (index, (name, value)) in entries.enumerate() {
        if index > 0 {
            out.write_char(',')?;
        }
        if is_pretty {
            write!(out, "\n{:1$}", "", 2 * depth + 2)?;
        }
        if let Some(name) = name {
            write_string(out, name)?;
            out.write_str(if is_pretty { ": " } else { ":" })?;
        }
        value.write(out, depth + 1)?;
    }
    if is_pretty {
        write!(out, "\n{:1$}", "", 2 * depth)?;
    }
    out.write_char(close)
}

/// Also escapes the control characters above ASCII, which JSON allows and terminals obey.
fn write_string(out: &mut fmt::Formatter<'_>, text: &str) -> fmt::Result {
    out.write_char('"')?;
    let mut written = 0;
    for (index, character) in text.char_indices().filter(|(_, c)| c.is_control() || matches!(c, '"' | '\\')) {
        out.write_str(&text[written..index])?;
        written = index + character.len_utf8();
        match character {
            '"' | '\\' | '\n' | '\r' | '\t' => write!(out, "{}", character.escape_default())?,
            _ => write!(out, "\\u{:04X}", u32::from(character))?,
        }
    }
    out.write_str(&text[written..])?;
    out.write_char('"')
}

/// For a raw value, the parser reports a trailing comma as a bad key or a missing value.
fn trailing_comma(text: &str, error: &serde_json::Error) -> Option<DataError> {
    let line = error.line();
    let column = error.column();
    let start: usize = text.split_inclusive('\n').take(line.checked_sub(1)?).map(str::len).sum();
    let before = text.get(..start + column)?.strip_suffix(['}', ']'])?;
    (error.is_syntax() && before.trim_end().ends_with(','))
        .then(|| DataError::new(format_args!("invalid JSON: trailing comma before line {line} column {column}")))
}

fn syntax(error: serde_json::Error) -> DataError {
    DataError::new(format_args!("invalid JSON: {error}"))
}

fn read(raw: &RawValue, budget: &mut Budget, depth: usize) -> Result<Json, DataError> {
    budget.value(depth)?;
    let text = raw.get();
    Ok(match text.as_bytes().first() {
        Some(b'n') => Json::Null,
        Some(b't' | b'f') => Json::Bool(text == "true"),
        Some(b'"') => Json::String(serde_json::from_str(text).map_err(syntax)?),
        Some(b'[' | b'{') => {
            let mut failure = None;
            let container = Container { budget, depth, failure: &mut failure };
            let result = serde_json::Deserializer::from_str(text).deserialize_any(container);
            result.map_err(|error| failure.unwrap_or_else(|| syntax(error)))?
        }
        _ => Json::Number(text.to_owned()),
    })
}

/// Reads an array or an object, and checks the budget at each entry.
struct Container<'a> {
    budget: &'a mut Budget,
    depth: usize,
    /// An entry's error, which `serde_json` would reduce to text.
    failure: &'a mut Option<DataError>,
}

impl Container<'_> {
    fn entry<E: serde::de::Error>(&mut self, raw: &RawValue) -> Result<Json, E> {
        read(raw, self.budget, self.depth + 1).map_err(|error| E::custom(self.failure.insert(error)))
    }
}

impl<'de> Visitor<'de> for Container<'_> {
    type Value = Json;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an array or an object")
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut entries: A) -> Result<Json, A::Error> {
        let mut items = Vec::new();
        while let Some(raw) = entries.next_element()? {
            items.push(self.entry(raw)?);
        }
        items.shrink_to_fit();
        Ok(Json::Array(items))
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut entries: A) -> Result<Json, A::Error> {
        let mut members = Members::new();
        while let Some((name, raw)) = entries.next_entry()? {
            members.insert(name, self.entry(raw)?);
        }
        members.shrink_to_fit();
        Ok(Json::Object(members))
    }
}
