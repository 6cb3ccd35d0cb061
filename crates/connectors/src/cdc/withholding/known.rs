//! The names that one table and its columns have had, and what the rules say about all of them.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::CatalogTable;
use super::rules::Rules;
use super::treatment::Treatment;
use crate::cdc::records::definition::TableName;

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct KnownTable {
    /// The last name under which it was seen, as `schema.table`.
    pub(super) name: String,
    /// Its own, those of its ancestors, and those of a table that it has replaced.
    pub(super) names: BTreeSet<TableName>,
    /// Those of its bases, and of its partitions that have stricter rules. Only their rules for columns apply to it.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub(super) related_names: BTreeSet<TableName>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_partitioned: bool,
    /// Whether it has ever been a partition, or has inherited from a table.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_child: bool,
    /// By number. Dropped ones stay, since the stream may still have their values.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) columns: BTreeMap<i16, KnownColumn>,
}

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct KnownColumn {
    /// The last name under which it was seen.
    pub(super) name: String,
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    other_names: BTreeSet<String>,
    /// Whether the include list left it out when it was first seen, or when the list was last edited.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_omitted: bool,
}

impl KnownTable {
    pub(super) const UNKNOWN: &Self = &Self {
        name: String::new(),
        names: BTreeSet::new(),
        related_names: BTreeSet::new(),
        is_partitioned: false,
        is_child: false,
        columns: BTreeMap::new(),
    };

    /// `sources` are the tables whose rules it inherits: its parent, and the last table that had its name.
    pub(super) fn observe(&mut self, rules: &Rules, table: &CatalogTable, sources: &[&Self], bases: &[&Self]) {
        self.name = table.name.to_string();
        self.is_partitioned |= table.is_partitioned;
        self.is_child |= table.parent.is_some() || !bases.is_empty();
        self.names.insert(table.name.clone());
        self.names.extend(sources.iter().flat_map(|source| &source.names).cloned());
        self.related_names.extend(bases.iter().flat_map(|base| &base.names).cloned());
        let is_dropped = |number: &i16| table.columns.iter().any(|it| it.number == *number && it.name.is_none());
        let dropped = self.columns.iter().filter(|(number, _)| is_dropped(number)).map(|(_, column)| column.clone());
        let mut namesakes = BTreeMap::<_, Vec<_>>::new();
        for column in dropped {
            namesakes.entry(column.name.clone()).or_default().push(column);
        }
        for source in sources.iter().chain(bases) {
            for column in source.columns.values() {
                // The include list may name a partition's column, and not that of its root.
                let is_omitted = column.is_omitted && source.includes(rules, &column.name);
                namesakes.entry(column.name.clone()).or_default().push(KnownColumn { is_omitted, ..column.clone() });
            }
        }
        for (number, name) in table.live_columns() {
            let mut column = self.columns.remove(&number).unwrap_or_else(|| KnownColumn {
                name: name.to_owned(),
                other_names: BTreeSet::new(),
                is_omitted: !self.includes(rules, name),
            });
            column.other_names.insert(std::mem::replace(&mut column.name, name.to_owned()));
            for namesake in namesakes.remove(name).unwrap_or_default() {
                column.other_names.extend(namesake.other_names);
                column.is_omitted |= namesake.is_omitted;
            }
            column.other_names.remove(name);
            self.columns.insert(number, column);
        }
    }

    /// Whether a table with its last names, as from a dump, would escape a rule that applies to it.
    pub(super) fn relies_on_earlier_names(&self, rules: &Rules) -> bool {
        let Some(name) = self.names.iter().find(|name| name.to_string() == self.name) else { return false };
        let is_stricter = |(number, column): (&i16, &KnownColumn)| {
            self.treatment(rules, name, Some(*number), &column.name)
                < Self::UNKNOWN.treatment(rules, name, None, &column.name)
        };
        rules.allow(name) && (self.is_excluded(rules) || self.columns.iter().any(is_stricter))
    }

    pub(super) fn is_excluded(&self, rules: &Rules) -> bool {
        self.names.iter().any(|name| rules.exclude(name))
    }

    /// Whether the include list has a column of this name.
    pub(super) fn includes(&self, rules: &Rules, column: &str) -> bool {
        self.names.iter().any(|table| rules.include_column(table, column))
    }

    /// Each of its names, with each name of a column.
    pub(super) fn column_names(&self) -> impl Iterator<Item = (&TableName, &str)> {
        let names = self.columns.values().flat_map(KnownColumn::names);
        names.flat_map(|name| self.names.iter().chain(&self.related_names).map(move |table| (table, name)))
    }

    /// For the column with this `number`, at a time when it was called `name` and its table `table`.
    pub(super) fn treatment(&self, rules: &Rules, table: &TableName, number: Option<i16>, name: &str) -> Treatment {
        let column = number.and_then(|number| self.columns.get(&number));
        let mut treatment = Treatment::Published;
        for name in column.into_iter().flat_map(KnownColumn::names).chain([name]) {
            for table in self.names.iter().chain(&self.related_names).chain([table]) {
                treatment = treatment.min(rules.treatment(table, name));
            }
        }
        let is_included = rules.include_column(table, name) || self.includes(rules, name);
        if !is_included || column.is_some_and(|column| column.is_omitted) {
            treatment = treatment.min(Treatment::Omitted);
        }
        treatment
    }
}

impl KnownColumn {
    pub(super) fn names(&self) -> impl Iterator<Item = &str> {
        self.other_names.iter().chain([&self.name]).map(String::as_str)
    }
}
