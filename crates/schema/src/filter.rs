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
    pub fn matches(&self, record: &Json) -> bool {
        self.matches_at(record, &self.path)
    }

    fn matches_at(&self, value: &Json, path: &str) -> bool {
        match value {
            Json::Array(items) => {
                let (first, rest) = path.split_once('.').unwrap_or((path, ""));
                match first.parse::<usize>() {
                    Ok(index) => items.get(index).is_some_and(|item| self.matches_at(item, rest)),
                    Err(_) => items.iter().any(|item| self.matches_at(item, path)),
                }
            }
            _ if path.is_empty() => self.accepts(value),
            // A member's name may itself have dots, as the branches of Avro unions do.
            Json::Object(members) => members.iter().any(|(name, member)| match path.strip_prefix(name.as_str()) {
                Some("") => self.matches_at(member, ""),
                Some(rest) => rest.strip_prefix('.').is_some_and(|rest| self.matches_at(member, rest)),
                None => false,
            }),
            _ => false,
        }
    }

    fn accepts(&self, value: &Json) -> bool {
        let test = |text: &str| if self.is_substring { text.contains(&self.operand) } else { text == self.operand };
        match (value, &self.number) {
            (Json::Number(text), Some(number)) if !self.is_substring => text.parse().as_ref() == Ok(number),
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
        Ok(Self {
            path: path.trim().trim_start_matches('.').to_owned(),
            operand: operand.to_owned(),
            number: operand.parse().ok(),
            is_substring: text[path.len()..].starts_with('~'),
        })
    }
}
