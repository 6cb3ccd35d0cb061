//! Searches the fields of decoded records.

use std::str::FromStr;

use crate::{DataError, Decimal, Json};

/// `PATH=VALUE` or `PATH~TEXT`. The path is dotted. It selects one item of an array by its index, and else every item.
#[derive(Clone, Debug)]
pub struct FieldFilter {
    path: String,
    operand: String,
    number: Option<Decimal>,
    is_substring: bool,
}

impl FieldFilter {
    #[must_use]
    pub fn new(path: &str, operand: &str, is_substring: bool) -> Self {
        Self { path: path.to_owned(), operand: operand.to_owned(), number: operand.parse().ok(), is_substring }
    }

    #[must_use]
    pub fn matches(&self, record: &Json) -> bool {
        any_at(record, &self.path, &|value| self.accepts(value))
    }

    #[must_use]
    pub fn path(&self) -> &str {
        &self.path
    }

    #[must_use]
    pub fn has_path(&self, record: &Json) -> bool {
        self.any_field(record, &|_| true)
    }

    /// Whether a field at the path passes another test than the filter's own.
    #[must_use]
    pub fn any_field(&self, record: &Json, test: &dyn Fn(&Json) -> bool) -> bool {
        any_at(record, &self.path, test)
    }

    fn accepts(&self, value: &Json) -> bool {
        let test = |text: &str| if self.is_substring { text.contains(&self.operand) } else { text == self.operand };
        match (value, &self.number) {
            (Json::Number(text), Some(number)) if !self.is_substring => text.parse().as_ref() == Ok(number),
            // Decimals are shown as strings.
            (Json::String(text), Some(number)) if !self.is_substring && text.contains('.') => {
                text.parse().as_ref() == Ok(number)
            }
            // An Avro union wraps its value.
            (Json::Object(members), _)
                if members.len() == 1 && members[0].as_object().is_none() && self.accepts(&members[0]) =>
            {
                true
            }
            (Json::String(text), _) => test(text),
            _ => test(&value.to_string()),
        }
    }
}

impl FromStr for FieldFilter {
    type Err = DataError;

    fn from_str(text: &str) -> Result<Self, DataError> {
        let parts =
            text.split_once(['=', '~']).filter(|(path, _)| !path.is_empty() && !path.ends_with(['!', '<', '>']));
        let (path, operand) =
            parts.ok_or_else(|| DataError::new("expected PATH=VALUE or PATH~TEXT, such as customer.name=Ann"))?;
        let is_substring = text[path.len()..].starts_with('~');
        let operand = operand.strip_prefix('=').filter(|_| !is_substring).unwrap_or(operand);
        let operand = if path.ends_with(' ') { operand.trim_start() } else { operand };
        Ok(Self::new(path.trim().trim_start_matches("$.").trim_start_matches('.'), operand, is_substring))
    }
}

fn any_at(value: &Json, path: &str, test: &dyn Fn(&Json) -> bool) -> bool {
    match value {
        Json::Array(items) => {
            let (first, rest) = path.split_once('.').unwrap_or((path, ""));
            match first.parse::<usize>() {
                Ok(index) => items.get(index).is_some_and(|item| any_at(item, rest, test)),
                Err(_) => items.iter().any(|item| any_at(item, path, test)),
            }
        }
        _ if path.is_empty() => test(value),
        // A member's name may itself have dots, as the branches of Avro unions do.
        Json::Object(members) => members.iter().any(|(name, member)| match path.strip_prefix(name.as_str()) {
            Some("") => any_at(member, "", test),
            Some(rest) => rest.strip_prefix('.').is_some_and(|rest| any_at(member, rest, test)),
            None => false,
        }),
        _ => false,
    }
}
