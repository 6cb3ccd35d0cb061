//! Avro schemas and values, after the Avro 1.12 specification.

mod binary;
mod compare;
mod from_json;
mod logical;
mod parse;
mod print;
mod to_json;

use std::ops::Index;

use indexmap::{IndexMap, IndexSet};

use crate::{Json, Members};
pub(crate) use compare::compare;
pub use logical::{Logical, Unit};

/// A graph of types, which is cyclic if a record contains itself.
#[derive(Debug)]
pub struct Schema {
    types: Vec<Type>,
    /// The types before this one come from references.
    first_own: TypeId,
    root: TypeId,
}

/// An index into a [`Schema`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TypeId(usize);

#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Type {
    pub kind: Kind,
    /// The full name of a record, an enum or a fixed type.
    pub name: Option<String>,
    pub doc: Option<String>,
    pub logical: Option<Logical>,
    /// The attributes that the specification does not define for this kind, and those of logical types.
    pub properties: Members,
    aliases: IndexSet<String>,
    is_error: bool,
}

#[derive(Debug, Default)]
pub enum Kind {
    #[default]
    Null,
    Boolean,
    Int,
    Long,
    Float,
    Double,
    Bytes,
    String,
    Fixed(usize),
    Enum {
        symbols: IndexSet<String>,
        default: Option<String>,
    },
    Array(TypeId),
    Map(TypeId),
    Union(Vec<TypeId>),
    Record(IndexMap<String, Field>),
}

#[derive(Debug)]
#[non_exhaustive]
pub struct Field {
    pub type_id: TypeId,
    pub doc: Option<String>,
    default: Option<Json>,
    order: Option<String>,
    aliases: IndexSet<String>,
    properties: Members,
}

/// A value as it is encoded. Names and logical types are in the schema.
#[derive(Clone, Debug, PartialEq)]
pub enum Value {
    Null,
    Boolean(bool),
    /// An `int` or a `long`.
    Integer(i64),
    Float(f32),
    Double(f64),
    /// `bytes` or a fixed type.
    Bytes(Vec<u8>),
    String(String),
    /// The index of the symbol.
    Enum(usize),
    Array(Vec<Value>),
    Map(Vec<(String, Value)>),
    /// The index of the branch, and its value.
    Union(usize, Box<Value>),
    Record(Vec<Value>),
}

/// How a value is written in JSON.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Notation {
    /// Logical types are text, and an optional value is not wrapped.
    Readable,
    /// The JSON encoding of the specification: no logical types, and every union but a null is wrapped.
    Specified,
    /// The default of a field: no logical types and no wrapped unions. Unknown fields are ignored.
    Default,
}

impl Schema {
    #[must_use]
    pub const fn root(&self) -> TypeId {
        self.root
    }

    /// Whether a union has at most one branch besides `null`.
    #[must_use]
    pub fn is_simple_union(&self, branches: &[TypeId]) -> bool {
        branches.iter().filter(|branch| !matches!(self[**branch].kind, Kind::Null)).nth(1).is_none()
    }
}

impl Index<TypeId> for Schema {
    type Output = Type;

    fn index(&self, id: TypeId) -> &Type {
        &self.types[id.0]
    }
}

impl Type {
    /// What identifies it among the branches of a union: its full name, or else its kind.
    #[must_use]
    pub fn label(&self) -> &str {
        self.name.as_deref().unwrap_or(self.kind.name())
    }

    /// The label without a namespace.
    #[must_use]
    pub fn short_label(&self) -> &str {
        split_name(self.label()).1
    }
}

impl Kind {
    const fn name(&self) -> &'static str {
        match self {
            Self::Null => "null",
            Self::Boolean => "boolean",
            Self::Int => "int",
            Self::Long => "long",
            Self::Float => "float",
            Self::Double => "double",
            Self::Bytes => "bytes",
            Self::String => "string",
            Self::Fixed(_) => "fixed",
            Self::Enum { .. } => "enum",
            Self::Array(_) => "array",
            Self::Map(_) => "map",
            Self::Union(_) => "union",
            Self::Record(_) => "record",
        }
    }

    fn primitive(name: &str) -> Option<Self> {
        [Self::Null, Self::Boolean, Self::Int, Self::Long, Self::Float, Self::Double, Self::Bytes, Self::String]
            .into_iter()
            .find(|kind| kind.name() == name)
    }
}

/// The namespace, which may be empty, and the simple name.
fn split_name(full_name: &str) -> (&str, &str) {
    full_name.rsplit_once('.').unwrap_or(("", full_name))
}
