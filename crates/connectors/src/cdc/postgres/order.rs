//! The order in which a table is read, which lets the read resume after any row.

use std::cmp::Ordering;
use std::collections::BTreeSet;

use anyhow::Context as _;
use md5::{Digest as _, Md5};
use postgres_protocol::escape::{escape_identifier, escape_literal};

use super::connection::Connection;
use crate::cdc::machine::cursor::Bound;
use crate::cdc::records::definition::{Column, Definition};
use crate::cdc::records::row::Cell;
use crate::cdc::withholding::treatment::Treatment;
use crate::hex::to_hex;

pub(crate) const UUID_OID: u32 = 2950;
pub(crate) const INTEGER_OIDS: [u32; 3] = [20, 21, 23];

pub(crate) struct Order {
    columns: Vec<Column>,
    /// A table without a key is sorted by a digest of its published columns. Equal rows are then neighbours.
    is_digest: bool,
}

impl Order {
    /// `None` for a table that has no published key and is not worth sorting, or that has no columns.
    pub(crate) fn new(definition: &Definition, sorts_keyless: bool) -> Option<Self> {
        let identity = Self::of(definition, &definition.row_identity);
        if identity.as_ref().is_some_and(|order| !order.is_withheld()) {
            return identity;
        }
        // The old row of a change may have only the identity's columns.
        let mut columns = identity.map(|order| order.columns).unwrap_or_default();
        columns.retain(is_published);
        if columns.is_empty() {
            columns.extend(definition.columns.iter().filter(|it| !it.is_generated && is_published(it)).cloned());
        }
        (sorts_keyless && !columns.is_empty()).then_some(Self { columns, is_digest: true })
    }

    /// `None` if there are no names, or one is not that of a column.
    pub(crate) fn of(definition: &Definition, names: &[String]) -> Option<Self> {
        let column = |name: &String| definition.columns.iter().find(|column| column.name == *name);
        let columns: Vec<_> = names.iter().map(|name| column(name).cloned()).collect::<Option<_>>()?;
        (!columns.is_empty()).then_some(Self { columns, is_digest: false })
    }

    /// Whether a row's values in this order must stay out of the offset.
    fn is_withheld(&self) -> bool {
        !self.columns.iter().all(is_published)
    }

    pub(crate) const fn has_ties(&self) -> bool {
        self.is_digest
    }

    /// Changes whenever a stored key would mean something else.
    pub(crate) fn checksum(&self) -> u32 {
        let casts: Vec<_> = self.columns.iter().map(|column| column.cast.as_str()).collect();
        crc32c::crc32c(format!("{} {}", self.expressions_in("'UTF8'"), casts.join(", ")).as_bytes())
    }

    /// What follows `ORDER BY`.
    pub(crate) fn expressions(&self) -> String {
        self.expressions_in("pg_client_encoding()")
    }

    fn expressions_in(&self, encoding: &str) -> String {
        let names = self.columns.iter().map(|column| escape_identifier(&column.name));
        if !self.is_digest {
            return names.collect::<Vec<_>>().join(", ");
        }
        // Unlike a cast, concat prints a value as the protocol does.
        let texts: Vec<_> = names.map(|name| format!("concat({name}, ',')")).collect();
        format!("md5(convert_to({}, {encoding})) COLLATE \"C\"", texts.join(" || "))
    }

    /// The condition for the rows that a snapshot has yet to read.
    pub(crate) fn after(&self, bound: &Bound) -> String {
        let follows = format!("({}) > ({})", self.expressions(), self.literals(&bound.key));
        if bound.moved.is_empty() { follows } else { format!("{follows} OR {}", self.among(&bound.moved)) }
    }

    /// The condition for the rows with one of `keys`, which must not be empty.
    pub(crate) fn among(&self, keys: &BTreeSet<Vec<String>>) -> String {
        let rows: Vec<_> = keys.iter().map(|key| format!("({})", self.literals(key))).collect();
        format!("({}) IN (VALUES {})", self.expressions(), rows.join(", "))
    }

    /// `None` if the row lacks a column of the order.
    pub(crate) fn key(&self, definition: &Definition, row: &[Cell<'_>]) -> Option<Vec<String>> {
        let cells = self.columns.iter().map(|column| row.get(definition.position(&column.name)?));
        if !self.is_digest {
            return cells.map(|cell| cell?.text().map(str::to_owned)).collect();
        }
        let mut digest = Md5::new();
        for cell in cells {
            digest.update(if *cell? == Cell::Null { &[] } else { cell?.bytes()? });
            digest.update(",");
        }
        Some(vec![to_hex(&digest.finalize())])
    }

    pub(crate) fn bound(&self, definition: &Definition, row: &[Cell<'_>]) -> Option<Bound> {
        Some(self.bound_at(self.key(definition, row)?))
    }

    pub(crate) fn bound_at(&self, key: Vec<String>) -> Bound {
        Bound { order: self.checksum(), key, moved: BTreeSet::new(), is_withheld: self.is_withheld() }
    }

    /// Whether `key` follows `bound`. The database compares what depends on a collation or on a type's own rules.
    pub(crate) async fn follows(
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

fn is_published(column: &Column) -> bool {
    column.treatment == Treatment::Published
}
