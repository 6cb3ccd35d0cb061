//! Avro's schema resolution, with the verdicts of Java's `SchemaCompatibility`.
//!
//! Unlike there, a default must fit its type: Java's reader fails on every record that needs one which does not.
//! A value must also keep its [`Meaning`].

use std::collections::HashMap;
use std::mem::discriminant;

use indexmap::IndexMap;

use super::{Field, Kind, Logical, Schema, Type, TypeId};
use crate::Json;
use crate::compatibility::{Effort, Problems, Roles, TooComplex};
use crate::limits::Budget;
use crate::meaning::{self, Meaning};

pub(crate) fn compare(reader: &Schema, writer: &Schema, roles: Roles) -> Result<Problems, TooComplex> {
    Comparison { reader, writer, roles, known: HashMap::new(), effort: Effort::default(), defaults: Budget::default() }
        .pair(reader.root, writer.root)
}

struct Comparison<'a> {
    reader: &'a Schema,
    writer: &'a Schema,
    roles: Roles,
    /// A pair that is still being compared counts as compatible, which ends recursion.
    known: HashMap<(TypeId, TypeId), Problems>,
    effort: Effort,
    defaults: Budget,
}

impl Comparison<'_> {
    fn pair(&mut self, reader: TypeId, writer: TypeId) -> Result<Problems, TooComplex> {
        self.effort.enter()?;
        if let Some(problems) = self.known.get(&(reader, writer)) {
            return self.effort.leave(problems.clone());
        }
        self.known.insert((reader, writer), Problems::default());
        let problems = self.resolve(reader, writer)?;
        self.known.insert((reader, writer), problems.clone());
        self.effort.leave(problems)
    }

    fn resolve(&mut self, reader_id: TypeId, writer_id: TypeId) -> Result<Problems, TooComplex> {
        let reader = &self.reader[reader_id];
        let writer = &self.writer[writer_id];
        let roles = self.roles;
        let mut problems = Problems::default();
        match (&reader.kind, &writer.kind) {
            (_, Kind::Union(branches)) => {
                for branch in branches {
                    problems.add(self.pair(reader_id, *branch)?);
                }
            }
            (Kind::Union(branches), _) => return self.union(branches, writer_id),
            _ if !corresponds(reader, writer) => {
                let kind = if reader.kind.name() == writer.kind.name() { "NAME_MISMATCH" } else { "TYPE_MISMATCH" };
                problems = Problems::one(kind, roles.differ("the type", describe(reader), describe(writer)));
            }
            (Kind::Array(reader), Kind::Array(writer)) | (Kind::Map(reader), Kind::Map(writer)) => {
                problems = self.pair(*reader, *writer)?.at("[]");
            }
            (Kind::Fixed(reader), Kind::Fixed(writer)) if reader != writer => {
                problems = Problems::one("FIXED_SIZE_MISMATCH", roles.differ("the size", reader, writer));
            }
            (Kind::Enum { symbols: known, default: None }, Kind::Enum { symbols, .. }) => {
                self.effort.spend(symbols.len())?;
                for symbol in symbols.difference(known) {
                    problems.add(Problems::one(
                        "MISSING_ENUM_SYMBOLS",
                        roles.reader_lacks(format_args!("the symbol {symbol}")),
                    ));
                }
            }
            (Kind::Record(fields), Kind::Record(written)) => {
                for (name, field) in fields {
                    problems.add(self.field(name, field, written)?.at(name));
                }
            }
            _ => problems = meaning::compare(meaning_of(reader), meaning_of(writer), roles),
        }
        Ok(problems)
    }

    /// Reports the problems inside a corresponding branch, because they name the field that broke.
    fn union(&mut self, branches: &[TypeId], writer_id: TypeId) -> Result<Problems, TooComplex> {
        let reader = self.reader;
        let writer = &self.writer[writer_id];
        self.effort.spend(branches.len() / 16)?;
        let missing = self.roles.reader_lacks(format_args!("a branch for {}", describe(writer)));
        let mut problems = Problems::one("MISSING_UNION_BRANCH", missing);
        let mut candidates = Vec::from_iter(branches.iter().filter(|branch| corresponds(&reader[**branch], writer)));
        // A reader prefers the writer's own type. It ignores logical types in that choice, so no later branch helps.
        candidates.sort_by_key(|branch| reader[**branch].label() != writer.label());
        for branch in candidates {
            problems = self.pair(*branch, writer_id)?;
            if problems.is_empty() || problems.change_meaning() {
                break;
            }
        }
        Ok(problems)
    }

    fn field(
        &mut self,
        name: &String,
        field: &Field,
        written: &IndexMap<String, Field>,
    ) -> Result<Problems, TooComplex> {
        self.effort.spend(1 + field.aliases.len())?;
        let Roles { reader, writer } = self.roles;
        let names = field.aliases.iter().filter(|alias| *alias != name).chain([name]);
        let mut sources = names.filter_map(|name| written.get(name));
        Ok(match (sources.next(), sources.next()) {
            (Some(source), None) => self.pair(field.type_id, source.type_id)?,
            (Some(_), Some(_)) => {
                Problems::one("AMBIGUOUS_ALIAS", format!("its name and aliases match several fields of {writer}"))
            }
            (None, _) => {
                let fault = match self.reader.default_of(field, &mut self.defaults) {
                    Some(Ok(_)) => return Ok(Problems::default()),
                    Some(Err(error)) if error.is_limit() => return Err(TooComplex),
                    Some(Err(error)) => format!("an invalid default value ({error})"),
                    None => "no default value".to_owned(),
                };
                let description = format!("the field has {fault} in {reader} and is missing in {writer}");
                Problems::one("READER_FIELD_MISSING_DEFAULT_VALUE", description)
            }
        })
    }
}

/// Whether the kinds and names match, or the writer's type is promoted to the reader's.
fn corresponds(reader: &Type, writer: &Type) -> bool {
    match (&reader.kind, &writer.kind) {
        (Kind::Long, Kind::Int)
        | (Kind::Float, Kind::Int | Kind::Long)
        | (Kind::Double, Kind::Int | Kind::Long | Kind::Float)
        | (Kind::Bytes, Kind::String)
        | (Kind::String, Kind::Bytes) => true,
        (read, written) => {
            discriminant(read) == discriminant(written)
                && (reader.short_label() == writer.short_label() || reader.aliases.contains(writer.label()))
        }
    }
}

fn meaning_of(declared: &Type) -> Option<Meaning> {
    let annotated = Meaning::of_annotations(&declared.properties, "connect.name");
    match declared.logical {
        // Connect's converters write this precision if they know none.
        Some(Logical::Decimal { precision: 64, scale }) if annotated.is_some() => {
            return Some(Meaning::Decimal { scale: scale.into(), precision: None });
        }
        Some(logical) => return Meaning::of_logical(logical),
        None => {}
    }
    let logical_type = declared.properties.get("logicalType").and_then(Json::as_str);
    if matches!(declared.kind, Kind::Bytes) && logical_type == Some("big-decimal") {
        return Some(Meaning::BigDecimal);
    }
    annotated
}

fn describe(described: &Type) -> String {
    let kind = described.kind.name();
    described.name.as_ref().map_or_else(|| kind.to_owned(), |name| format!("{kind} {name}"))
}
