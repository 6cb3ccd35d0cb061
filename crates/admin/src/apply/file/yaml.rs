//! YAML as a tree in which each node knows its line, and each scalar is the text that was written.

use std::collections::BTreeMap;
use std::str::FromStr;
use std::sync::Arc;

use saphyr_parser::{Event, Parser, ScalarStyle, StrInput, Tag};

use crate::apply::desired::{FileError, Place};

pub const MAX_DEPTH: usize = 32;

/// Bounds a file's tree with its aliases expanded. A node counts as its text and [`NODE_BYTES`].
const MAX_BYTES: usize = 256 << 20;
const NODE_BYTES: usize = 128;

const MERGE_KEY: &str = "<<";

#[derive(Clone)]
pub struct Node {
    /// For a value in a mapping, the line of its key.
    pub place: Place,
    pub value: Value,
}

#[derive(Clone)]
pub enum Value {
    Null,
    Text(String),
    List(Vec<Node>),
    Map(BTreeMap<String, Node>),
}

/// The documents that are not empty.
pub fn parse(file: &str, text: &str) -> Result<Vec<Node>, FileError> {
    let mut reader =
        Reader { parser: Parser::new_from_str(text), file: file.into(), anchors: BTreeMap::new(), bytes: 0 };
    let mut documents = vec![];
    loop {
        match reader.next_event()? {
            (Event::StreamEnd, _) => return Ok(documents),
            (Event::StreamStart | Event::DocumentStart(_) | Event::DocumentEnd | Event::Nothing, _) => {}
            (event, place) => {
                let document = reader.node(event, place, 0)?;
                if !document.is_null() {
                    documents.push(document);
                }
            }
        }
    }
}

struct Reader<'a> {
    parser: Parser<'a, StrInput<'a>>,
    file: Arc<str>,
    /// Each with its size.
    anchors: BTreeMap<usize, (Node, usize)>,
    bytes: usize,
}

impl<'a> Reader<'a> {
    fn next_event(&mut self) -> Result<(Event<'a>, Place), FileError> {
        let event = self.parser.next_event();
        let place = |line| Place { file: Arc::clone(&self.file), line };
        match event {
            Some(Ok((event, span))) => Ok((event, place(span.start.line()))),
            Some(Err(error)) => Err(place(error.marker().line()).error(format!("invalid YAML: {}", error.info()))),
            None => Ok((Event::StreamEnd, place(1))),
        }
    }

    fn node(&mut self, event: Event<'a>, place: Place, depth: usize) -> Result<Node, FileError> {
        if depth > MAX_DEPTH {
            return Err(place.error(format!("this is nested more than {MAX_DEPTH} levels deep")));
        }
        let before = self.bytes;
        self.charge(NODE_BYTES, &place)?;
        let (value, anchor) = match event {
            Event::Alias(anchor) => {
                let Some(size) = self.anchors.get(&anchor).map(|(_, size)| *size) else {
                    return Err(place.error("an alias cannot be inside its own anchor"));
                };
                self.charge(size, &place)?;
                (self.anchors[&anchor].0.value.clone(), 0)
            }
            Event::Scalar(text, style, anchor, tag) => {
                check_tag(tag.as_deref(), &place)?;
                self.charge(text.len(), &place)?;
                let is_null = style == ScalarStyle::Plain && tag.is_none() && matches!(&*text, "" | "~" | "null");
                (if is_null { Value::Null } else { Value::Text(text.into_owned()) }, anchor)
            }
            Event::SequenceStart(anchor, tag) => {
                check_tag(tag.as_deref(), &place)?;
                (Value::List(self.items(depth + 1)?), anchor)
            }
            Event::MappingStart(anchor, tag) => {
                check_tag(tag.as_deref(), &place)?;
                (Value::Map(self.entries(depth + 1)?), anchor)
            }
            _ => return Err(place.error("invalid YAML: a value is missing")),
        };
        let node = Node { place, value };
        if anchor != 0 {
            let size = self.bytes - before;
            self.charge(size, &node.place)?;
            self.anchors.insert(anchor, (node.clone(), size));
        }
        Ok(node)
    }

    fn items(&mut self, depth: usize) -> Result<Vec<Node>, FileError> {
        let mut items = vec![];
        loop {
            match self.next_event()? {
                (Event::SequenceEnd, _) => return Ok(items),
                (event, place) => items.push(self.node(event, place, depth)?),
            }
        }
    }

    fn entries(&mut self, depth: usize) -> Result<BTreeMap<String, Node>, FileError> {
        let mut entries = BTreeMap::<String, Node>::new();
        loop {
            let key = match self.next_event()? {
                (Event::MappingEnd, _) => break,
                (event, place) => self.node(event, place, depth)?,
            };
            let name = key.text()?.to_owned();
            if let Some(first) = entries.get(&name) {
                return Err(key.place.error(format!("the key {name:?} is already on line {}", first.place.line)));
            }
            let (event, _) = self.next_event()?;
            entries.insert(name, self.node(event, key.place, depth)?);
        }
        if let Some(merged) = entries.remove(MERGE_KEY) {
            for source in merged.one_or_many() {
                for (name, node) in source.map()? {
                    entries.entry(name.clone()).or_insert_with(|| node.clone());
                }
            }
        }
        Ok(entries)
    }

    fn charge(&mut self, bytes: usize, place: &Place) -> Result<(), FileError> {
        self.bytes += bytes;
        if self.bytes > MAX_BYTES {
            return Err(place.error(format!("with its aliases expanded, the file exceeds {} MiB", MAX_BYTES >> 20)));
        }
        Ok(())
    }
}

/// Another tool would have replaced a value such as `!env NAME`.
fn check_tag(tag: Option<&Tag>, place: &Place) -> Result<(), FileError> {
    match tag {
        Some(tag) if !tag.is_yaml_core_schema() => Err(place.error("custom tags are not supported")),
        _ => Ok(()),
    }
}

impl Node {
    pub const fn is_null(&self) -> bool {
        matches!(self.value, Value::Null)
    }

    pub fn text(&self) -> Result<&str, FileError> {
        match &self.value {
            Value::Text(text) => Ok(text),
            Value::Null => Err(self.place.error("the value is missing")),
            _ => Err(self.place.error("expected a single value")),
        }
    }

    pub fn name(&self) -> Result<&str, FileError> {
        Some(self.text()?).filter(|text| !text.is_empty()).ok_or_else(|| self.place.error("the name is empty"))
    }

    /// `expected` completes "is not".
    pub fn parse<T: FromStr>(&self, expected: &str) -> Result<T, FileError> {
        let text = self.text()?;
        text.parse().map_err(|_| self.place.error(format!("{text:?} is not {expected}")))
    }

    pub fn positive<T: FromStr + PartialOrd + Default>(&self) -> Result<T, FileError> {
        let number: T = self.parse("a whole number in range")?;
        if number > T::default() { Ok(number) } else { Err(self.place.error("the number must be at least 1")) }
    }

    /// The value of the choice whose name is the text, in any case.
    pub fn choice<T: Copy>(&self, choices: &[(&str, T)]) -> Result<T, FileError> {
        let text = self.text()?;
        let found = choices.iter().find(|(name, _)| name.eq_ignore_ascii_case(text));
        found.map(|(_, value)| *value).ok_or_else(|| {
            let names = Vec::from_iter(choices.iter().map(|(name, _)| *name));
            self.place.error(format!("{text:?} is unknown; {}", advice(text, &names)))
        })
    }

    pub fn boolean(&self) -> Result<bool, FileError> {
        self.choice(&[("true", true), ("false", false)])
    }

    pub fn list(&self) -> Result<&[Self], FileError> {
        match &self.value {
            Value::List(items) => Ok(items),
            _ => Err(self.place.error("expected a list, whose items begin with \"- \"")),
        }
    }

    pub fn one_or_many(&self) -> &[Self] {
        self.list().unwrap_or(std::slice::from_ref(self))
    }

    pub fn map(&self) -> Result<&BTreeMap<String, Self>, FileError> {
        match &self.value {
            Value::Map(entries) => Ok(entries),
            _ => Err(self.place.error("expected keys and values, written \"key: value\"")),
        }
    }

    /// Fails unless this is a mapping with only these keys.
    pub fn check_keys(&self, known: &[&str]) -> Result<(), FileError> {
        self.map()?.iter().try_for_each(|(key, node)| node.check_key(key, known))
    }

    pub fn check_key(&self, key: &str, known: &[&str]) -> Result<(), FileError> {
        if known.contains(&key) {
            return Ok(());
        }
        Err(self.place.error(format!("the key {key:?} is unknown; {}", advice(key, known))))
    }

    /// A key without a value counts as absent.
    pub fn get(&self, key: &str) -> Option<&Self> {
        self.map().ok()?.get(key).filter(|node| !node.is_null())
    }

    pub fn require(&self, key: &str) -> Result<&Self, FileError> {
        self.get(key).ok_or_else(|| self.place.error(format!("{key:?} is missing")))
    }
}

fn advice(wrong: &str, known: &[&str]) -> String {
    let wrong = wrong.to_lowercase();
    let nearest = known.iter().map(|name| (strsim::damerau_levenshtein(&name.to_lowercase(), &wrong), *name)).min();
    match nearest {
        Some((distance, name)) if distance <= name.len().div_ceil(3) => format!("did you mean {name:?}?"),
        _ => format!("use one of {}", known.join(", ")),
    }
}
