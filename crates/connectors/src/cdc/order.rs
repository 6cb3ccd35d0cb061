//! The order in which the snapshot reads a table, which lets it resume after any row.

use std::cmp::Ordering;
use std::collections::BTreeSet;

use anyhow::Context as _;
use md5::{Digest as _, Md5};
use postgres_protocol::escape::{escape_identifier, escape_literal};

use super::catalog::{Column, Definition};
use super::connection::Connection;
use super::offset::Bound;
use super::pgoutput::Cell;
use super::values::to_hex;

pub(super) const UUID_OID: u32 = 2950;
pub(super) const INTEGER_OIDS: [u32; 3] = [20, 21, 23];

pub(super) struct Order {
    columns: Vec<Column>,
    /// A table without a key is sorted by a digest of its columns. Equal rows are then neighbours.
    is_digest: bool,
}

impl Order {
    /// `None` for a table that has no key and is not worth sorting, or that has no columns.
    pub(super) fn new(definition: &Definition, sorts_keyless: bool) -> Option<Self> {
        Self::of(definition, &definition.row_identity).or_else(|| {
            let columns: Vec<_> = definition.columns.iter().filter(|column| !column.is_generated).cloned().collect();
            (sorts_keyless && !columns.is_empty()).then_some(Self { columns, is_digest: true })
        })
    }

    /// `None` if there are no names, or one is not that of a stored column.
    pub(super) fn of(definition: &Definition, names: &[String]) -> Option<Self> {
        let stored =
            |name: &String| definition.columns.iter().find(|column| column.name == *name && !column.is_generated);
        let columns: Vec<_> = names.iter().map(|name| stored(name).cloned()).collect::<Option<_>>()?;
        (!columns.is_empty()).then_some(Self { columns, is_digest: false })
    }

    pub(super) const fn has_ties(&self) -> bool {
        self.is_digest
    }

    /// Changes whenever a stored key would mean something else.
    pub(super) fn checksum(&self) -> u32 {
        let casts: Vec<_> = self.columns.iter().map(|column| column.cast.as_str()).collect();
        crc32c::crc32c(format!("{} {}", self.expressions(), casts.join(", ")).as_bytes())
    }

    /// What follows `ORDER BY`.
    pub(super) fn expressions(&self) -> String {
        let names = self.columns.iter().map(|column| escape_identifier(&column.name));
        if !self.is_digest {
            return names.collect::<Vec<_>>().join(", ");
        }
        // Unlike a cast, concat prints a value as the protocol does.
        let texts: Vec<_> = names.map(|name| format!("concat({name}, ',')")).collect();
        format!("md5(convert_to({}, 'UTF8')) COLLATE \"C\"", texts.join(" || "))
    }

    /// The condition for the rows that a snapshot has yet to read.
    pub(super) fn after(&self, bound: &Bound) -> String {
        let follows = format!("({}) > ({})", self.expressions(), self.literals(&bound.key));
        if bound.moved.is_empty() { follows } else { format!("{follows} OR {}", self.among(&bound.moved)) }
    }

    /// The condition for the rows with one of `keys`, which must not be empty.
    pub(super) fn among(&self, keys: &BTreeSet<Vec<String>>) -> String {
        let rows: Vec<_> = keys.iter().map(|key| format!("({})", self.literals(key))).collect();
        format!("({}) IN (VALUES {})", self.expressions(), rows.join(", "))
    }

    /// `None` if the row lacks a column of the order.
    pub(super) fn key(&self, definition: &Definition, row: &[Cell<'_>]) -> Option<Vec<String>> {
        let cells = self.columns.iter().map(|column| row.get(definition.position(&column.name)?));
        if !self.is_digest {
            return cells.map(|cell| cell?.text().map(str::to_owned)).collect();
        }
        let mut digest = Md5::new();
        for cell in cells {
            digest.update(if *cell? == Cell::Null { "" } else { cell?.text()? });
            digest.update(",");
        }
        Some(vec![to_hex(&digest.finalize())])
    }

    pub(super) fn bound(&self, definition: &Definition, row: &[Cell<'_>]) -> Option<Bound> {
        Some(Bound { order: self.checksum(), key: self.key(definition, row)?, moved: BTreeSet::new() })
    }

    /// Whether `key` follows `bound`. The database compares what depends on a collation or on a type's own rules.
    pub(super) async fn follows(
        &self,
        connection: &mut Connection,
        key: &[String],
        bound: &[String],
    ) -> anyhow::Result<bool> {
        if let Some(ordering) = self.compare(key, bound) {
            return Ok(ordering.is_gt());
        }
        let answer =
            connection.value(&format!("SELECT ({}) > ({})", self.literals(key), self.literals(bound)), 0).await;
        Ok(answer.context("cannot compare a key with the snapshot's")? == "t")
    }

    fn compare(&self, key: &[String], bound: &[String]) -> Option<Ordering> {
        let Some(((a, b), column)) = key.iter().zip(bound).zip(&self.columns).find(|((a, b), _)| a != b) else {
            return Some(Ordering::Equal);
        };
        if self.is_digest || column.type_oid == UUID_OID {
            return Some(a.cmp(b));
        }
        let integer = |text: &str| text.parse::<i64>().ok().filter(|_| INTEGER_OIDS.contains(&column.type_oid));
        Some(integer(a)?.cmp(&integer(b)?))
    }

    fn literals(&self, key: &[String]) -> String {
        let literal = |(text, column): (&String, &Column)| {
            format!("{}::{}", escape_literal(text), if self.is_digest { "text" } else { &column.cast })
        };
        key.iter().zip(&self.columns).map(literal).collect::<Vec<_>>().join(", ")
    }
}
