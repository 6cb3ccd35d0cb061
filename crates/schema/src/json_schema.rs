//! JSON Schema, drafts 4 to 2020-12, as one graph that validation and comparison share.
//!
//! `format` is an annotation. `$dynamicRef` and `$recursiveRef` resolve like `$ref`.

mod compare;
mod compile;
mod meta_schema;
mod resolve;
mod validate;

use std::collections::HashMap;
use std::ops::Index;
use std::sync::OnceLock;

use indexmap::{IndexMap, IndexSet};
use vltava_pattern::{PatternError, SearchPattern};

use crate::limits::MAX_PATTERN_BYTES;
use crate::{DataError, Decimal, Json, Members, SchemaError};
pub(crate) use compare::compare;

#[derive(Debug)]
pub struct Schema {
    document: Box<Json>,
    nodes: Vec<Node>,
    root: NodeId,
    /// Compiled at first use.
    patterns: HashMap<String, OnceLock<Result<SearchPattern, PatternError>>>,
}

/// An index into a [`Schema`]. The default is the schema `true`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct NodeId(usize);

/// One subschema. Every default accepts all values.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Node {
    pub types: Types,
    /// `enum` and `const`, by a text that equal values share.
    pub values: Option<IndexMap<String, Json>>,
    pub prefix_items: Vec<NodeId>,
    pub items: NodeId,
    pub properties: IndexMap<String, NodeId>,
    pub additional_properties: NodeId,
    pub required: IndexSet<String>,
    /// `allOf`, and the target of `$ref`.
    pub all_of: Vec<NodeId>,
    pub any_of: Vec<NodeId>,
    pub one_of: Vec<NodeId>,
    /// `title`, `description`, `default` and Kafka Connect's keywords.
    pub annotations: Members,
    minimum: Option<Bound>,
    maximum: Option<Bound>,
    multiple_of: Option<Decimal>,
    length: Count,
    pattern: Option<String>,
    item_count: Count,
    unique_items: bool,
    contains: Option<(NodeId, Count)>,
    unevaluated_items: Option<NodeId>,
    property_count: Count,
    pattern_properties: IndexMap<String, NodeId>,
    property_names: NodeId,
    /// What an object must satisfy if it has the property.
    dependencies: Vec<(String, NodeId)>,
    unevaluated_properties: Option<NodeId>,
    /// Whether `items` or `additionalProperties` is present, even as `true`. Nothing is then left unevaluated.
    evaluates_items: bool,
    evaluates_properties: bool,
    not: Option<NodeId>,
    /// `if`, `then` and `else`.
    condition: Option<[NodeId; 3]>,
}

/// A set of JSON types.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Types(u8);

#[derive(Debug)]
struct Bound {
    limit: Decimal,
    is_exclusive: bool,
}

#[derive(Clone, Copy, Debug, Default)]
struct Count {
    min: u64,
    max: Option<u64>,
}

impl Schema {
    #[must_use]
    pub const fn root(&self) -> NodeId {
        self.root
    }

    pub(crate) fn document(&self) -> &Json {
        &self.document
    }

    pub(crate) fn check_patterns(&self) -> Result<(), SchemaError> {
        Ok(self.patterns.keys().try_for_each(|pattern| self.compiled(pattern).map(drop))?)
    }

    fn compiled(&self, pattern: &str) -> Result<&SearchPattern, DataError> {
        let compiled = self.patterns[pattern].get_or_init(|| {
            // A Unicode class is far larger than an ASCII one, so plain patterns must not reduce its share.
            let has_class = |text: &str| text.contains(r"\p") || text.contains(r"\P");
            let group = has_class(pattern);
            let sharing = self.patterns.keys().filter(|other| has_class(other) == group).count();
            SearchPattern::new(pattern, MAX_PATTERN_BYTES / sharing)
        });
        compiled.as_ref().map_err(|error| DataError::limit(format!("invalid pattern {pattern:?}: {error}")))
    }
}

impl Index<NodeId> for Schema {
    type Output = Node;

    fn index(&self, id: NodeId) -> &Node {
        &self.nodes[id.0]
    }
}

impl NodeId {
    /// The schema `true`.
    pub const ANY: Self = Self(0);
    /// The schema `false`.
    pub const NEVER: Self = Self(1);
}

impl Node {
    /// The subschemas that may apply to the same value as this one, and evaluate parts of it.
    fn in_place(&self) -> impl Iterator<Item = NodeId> {
        let combined = self.all_of.iter().chain(&self.any_of).chain(&self.one_of);
        combined.chain(self.condition.iter().flatten()).chain(self.dependencies.iter().map(|(_, id)| id)).copied()
    }

    fn item(&self, index: usize) -> NodeId {
        self.prefix_items.get(index).copied().unwrap_or(self.items)
    }
}

impl Types {
    pub const NONE: Self = Self(0);
    pub const NULL: Self = Self(1);
    pub const BOOLEAN: Self = Self(2);
    pub const INTEGER: Self = Self(4);
    /// Includes the integers.
    pub const NUMBER: Self = Self(4 | 8);
    pub const STRING: Self = Self(16);
    pub const ARRAY: Self = Self(32);
    pub const OBJECT: Self = Self(64);
    pub const ALL: Self = Self(127);

    const NAMES: [(&str, Self); 7] = [
        ("null", Self::NULL),
        ("boolean", Self::BOOLEAN),
        ("integer", Self::INTEGER),
        ("number", Self::NUMBER),
        ("string", Self::STRING),
        ("array", Self::ARRAY),
        ("object", Self::OBJECT),
    ];

    #[must_use]
    pub fn of(value: &Json) -> Self {
        match value {
            Json::Null => Self::NULL,
            Json::Bool(_) => Self::BOOLEAN,
            Json::Number(text) if !text.contains(['.', 'e', 'E']) => Self::INTEGER,
            Json::Number(_) if value.to_decimal().is_ok_and(|number| number.is_integer()) => Self::INTEGER,
            Json::Number(_) => Self::NUMBER,
            Json::String(_) => Self::STRING,
            Json::Array(_) => Self::ARRAY,
            Json::Object(_) => Self::OBJECT,
        }
    }

    #[must_use]
    pub const fn contains(self, other: Self) -> bool {
        self.0 & other.0 == other.0
    }

    #[must_use]
    pub const fn with(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    #[must_use]
    pub const fn without(self, other: Self) -> Self {
        Self(self.0 & !other.0)
    }

    const fn common(self, other: Self) -> Self {
        Self(self.0 & other.0)
    }

    /// The named types that make up the set.
    fn members(self) -> impl Iterator<Item = (&'static str, Self)> {
        let is_implied = move |types| types == Self::INTEGER && self.contains(Self::NUMBER);
        Self::NAMES.into_iter().filter(move |(_, types)| self.contains(*types) && !is_implied(*types))
    }

    fn describe(self) -> String {
        match self {
            Self::NONE => "nothing".to_owned(),
            Self::ALL => "any".to_owned(),
            _ => self.members().map(|(name, _)| name).collect::<Vec<_>>().join(" or "),
        }
    }
}

impl Default for Types {
    fn default() -> Self {
        Self::ALL
    }
}

/// A text that two values share exactly if JSON Schema calls them equal.
fn identity(value: &Json) -> String {
    fn normalize(value: &mut Json) {
        match value {
            Json::Number(text) => {
                if let Ok(number) = text.parse::<Decimal>() {
                    *text = number.to_shortest();
                }
            }
            Json::Array(items) => items.iter_mut().for_each(normalize),
            Json::Object(members) => members.values_mut().for_each(normalize),
            _ => {}
        }
    }
    let mut value = value.sorted();
    normalize(&mut value);
    value.to_string()
}

impl Node {
    /// `then`, `else` and dependent schemas, which apply to some values only.
    pub fn conditional(&self) -> impl Iterator<Item = NodeId> {
        self.condition.iter().flatten().skip(1).chain(self.dependencies.iter().map(|(_, id)| id)).copied()
    }
}
