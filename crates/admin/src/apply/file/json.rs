//! JSON as a tree of [`Node`]s. The YAML parser refuses some valid JSON, such as escaped surrogate pairs.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use serde::de::{Deserialize, Deserializer, MapAccess, Visitor};
use serde_json::value::RawValue;

use super::yaml::{MAX_DEPTH, Node, Value};
use crate::apply::desired::{FileError, Place};

struct Reader<'a> {
    file: Arc<str>,
    text: &'a str,
    line_ends: Vec<usize>,
}

/// An object's members in their order, with repeated names.
struct Members<'a>(Vec<(&'a RawValue, &'a RawValue)>);

/// `root` must borrow from `text`.
pub fn read(file: &str, text: &str, root: &RawValue) -> Result<Node, FileError> {
    let line_ends = text.match_indices('\n').map(|(index, _)| index).collect();
    let reader = Reader { file: file.into(), text, line_ends };
    reader.node(root, reader.place(root), 0)
}

impl Reader<'_> {
    fn place(&self, raw: &RawValue) -> Place {
        let start = raw.get().as_ptr().addr() - self.text.as_ptr().addr();
        Place { file: Arc::clone(&self.file), line: self.line_ends.partition_point(|end| *end < start) + 1 }
    }

    fn node(&self, raw: &RawValue, place: Place, depth: usize) -> Result<Node, FileError> {
        if depth > MAX_DEPTH {
            return Err(place.error(format!("this is nested more than {MAX_DEPTH} levels deep")));
        }
        let value = match raw.get().as_bytes()[0] {
            b'{' => Value::Map(self.entries(raw, depth + 1)?),
            b'[' => {
                let items: Vec<&RawValue> = self.parse(raw)?;
                let nodes = items.into_iter().map(|item| self.node(item, self.place(item), depth + 1));
                Value::List(nodes.collect::<Result<_, _>>()?)
            }
            b'"' => Value::Text(self.parse(raw)?),
            b'n' => Value::Null,
            _ => Value::Text(raw.get().to_owned()),
        };
        Ok(Node { place, value })
    }

    fn entries(&self, object: &RawValue, depth: usize) -> Result<BTreeMap<String, Node>, FileError> {
        let mut entries = BTreeMap::<String, Node>::new();
        for (key, value) in self.parse::<Members<'_>>(object)?.0 {
            let name: String = self.parse(key)?;
            let place = self.place(key);
            if let Some(first) = entries.get(&name) {
                return Err(place.error(format!("the key {name:?} is already on line {}", first.place.line)));
            }
            entries.insert(name, self.node(value, place, depth)?);
        }
        Ok(entries)
    }

    fn parse<'r, T: Deserialize<'r>>(&self, raw: &'r RawValue) -> Result<T, FileError> {
        vltava_json::from_str(raw.get()).map_err(|error| self.place(raw).error(format!("invalid JSON: {error}")))
    }
}

impl<'de> Deserialize<'de> for Members<'de> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Self(Vec::new()))
    }
}

impl<'de> Visitor<'de> for Members<'de> {
    type Value = Self;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<Self, A::Error> {
        while let Some(member) = map.next_entry()? {
            self.0.push(member);
        }
        Ok(self)
    }
}
