//! What the offset remembers of withheld tables and columns, and how the catalog and edited rules change that.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::known::KnownTable;
use super::rules::{Level, Rules};
use super::treatment::Treatment;
use super::{CatalogTable, alignment};
use crate::cdc::machine::position::Lsn;
use crate::cdc::records::definition::TableName;

/// How many dropped tables are remembered for a restore. Partitions may be dropped every hour, so they are forgotten first.
pub(crate) const MAX_DROPPED_TABLES: usize = 1000;

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Memory {
    /// The last run's patterns in exclude lists and masks. Each has matched.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub(super) matched: BTreeSet<(Level, String)>,
    /// The last run's patterns in include lists.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    including: BTreeSet<(Level, String)>,
    /// By OID, the tables that are excluded or have rules for their columns.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) tables: BTreeMap<u32, KnownTable>,
    /// The tables that the include lists have always left out.
    #[serde(skip_serializing_if = "BTreeSet::is_empty", with = "differences")]
    omitted: BTreeSet<u32>,
    /// Those of them whose last name is included, each with its checksum. A restored table has only its name.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    omitted_names: BTreeMap<u32, u32>,
    /// The other tables if there are such lists, each with a checksum of its last included name.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    included: BTreeMap<u32, u32>,
    /// The tables above that were dropped, each with a later position.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    dropped: BTreeMap<u32, Lsn>,
}

impl Memory {
    pub(super) fn table(&self, oid: u32) -> &KnownTable {
        self.tables.get(&oid).unwrap_or(KnownTable::UNKNOWN)
    }

    pub(super) fn captures(&self, rules: &Rules, oid: u32, name: &TableName) -> bool {
        rules.allow(name) && !self.omitted.contains(&oid) && !self.table(oid).is_excluded(rules)
    }

    /// `None` if the table is withheld.
    pub(super) fn judge(
        &self,
        rules: &Rules,
        oid: u32,
        name: &TableName,
        columns: &[&str],
        table: Option<&CatalogTable>,
    ) -> Option<Vec<Treatment>> {
        if !self.captures(rules, oid, name) {
            return None;
        }
        let known = self.table(oid);
        let judge = |(column, candidates): (&&str, Vec<i16>)| {
            let by_name = known.treatment(rules, name, None, column);
            let treatment = |number| known.treatment(rules, name, Some(number), column);
            let mut treatments = candidates.into_iter().map(treatment);
            let first = treatments.next().unwrap_or(by_name);
            match treatments.all(|other| other == first) {
                true => first,
                false if by_name.is_captured() => Treatment::Unidentified,
                false => by_name,
            }
        };
        Some(columns.iter().zip(alignment::candidates(table, known, columns)).map(judge).collect())
    }

    /// For a table that the catalog lacks. Nothing says whose partition it was, so a table that was never seen is judged
    /// as the partitioned table that has its columns.
    pub(super) fn stand_in(&self, oid: u32, columns: &[&str]) -> u32 {
        if self.tables.contains_key(&oid) || self.omitted.contains(&oid) {
            return oid;
        }
        let has_columns = |known: &KnownTable| {
            columns.iter().all(|name| known.columns.values().any(|column| column.names().any(|it| it == *name)))
        };
        let root = self.tables.iter().find(|(_, known)| known.is_partitioned && has_columns(known));
        root.map_or(oid, |(root, _)| *root)
    }

    /// Partitions must follow their parents in `tables`. Returns whether anything has changed.
    pub(super) fn observe(&mut self, rules: &Rules, tables: &[CatalogTable]) -> bool {
        let mut has_changed = self.observe_inclusion(rules, tables);
        let mut observed = self.observe_names(rules, tables);
        for table in tables {
            let mut known = observed.remove(&table.oid).expect("each table was observed");
            let is_excluded = known.is_excluded(rules);
            let is_captured = !is_excluded && rules.include(&table.name);
            let has_column_rules = (is_captured && rules.has_include_list(Level::Column))
                || known.column_names().any(|(table, name)| rules.treatment(table, name) != Treatment::Published);
            if !has_column_rules && !is_excluded {
                has_changed |= self.tables.remove(&table.oid).is_some();
                continue;
            }
            if !has_column_rules && !known.is_partitioned {
                known.columns.clear();
            }
            has_changed |= self.tables.get(&table.oid) != Some(&known);
            self.tables.insert(table.oid, known);
        }
        has_changed
    }

    /// From now on, these rules do not count as edited.
    pub(super) fn adopt(&mut self, rules: &Rules) {
        self.matched = rules.withholding.iter().map(|(rule, _)| rule.key()).collect();
        self.including = rules.including.iter().map(|rule| rule.key()).collect();
    }

    /// In another database, each table counts as dropped, so that the one with its name replaces it.
    pub(super) fn forget_oids(&mut self) {
        self.tables = (0..=u32::MAX).rev().zip(std::mem::take(&mut self.tables).into_values()).collect();
        self.omitted_names = (0..=u32::MAX).rev().zip(std::mem::take(&mut self.omitted_names).into_values()).collect();
        self.omitted.clear();
        self.included.clear();
        self.dropped.clear();
    }

    /// A table that relies on earlier names stays until another has inherited them. Returns whether anything has changed.
    pub(super) fn forget_dropped(
        &mut self,
        rules: &Rules,
        existing: &BTreeMap<u32, String>,
        position: Lsn,
        committed: Lsn,
    ) -> bool {
        let present = self.tables.iter().filter(|(oid, _)| existing.contains_key(oid));
        let names: BTreeSet<_> = present.map(|(_, known)| &known.name).collect();
        let stays = |known: &KnownTable| !names.contains(&known.name) && known.relies_on_earlier_names(rules);
        let mut absent =
            Vec::from_iter(self.tables.iter().filter(|(oid, it)| !existing.contains_key(oid) && stays(it)));
        absent.sort_by_key(|(_, known)| !known.is_child);
        let kept: BTreeSet<_> = absent.into_iter().rev().map(|(oid, _)| oid).take(MAX_DROPPED_TABLES).collect();
        let known = self.tables.keys().chain(&self.omitted).chain(self.included.keys());
        let missing = known.filter(|oid| !existing.contains_key(oid) && !kept.contains(oid));
        let mut dropped: BTreeMap<_, _> =
            missing.map(|oid| (*oid, self.dropped.get(oid).copied().unwrap_or(position))).collect();
        let mut has_changed = dropped != self.dropped;
        for (oid, _) in dropped.extract_if(.., |_, position| *position <= committed) {
            self.tables.remove(&oid);
            self.omitted.remove(&oid);
            self.included.remove(&oid);
            has_changed = true;
        }
        self.dropped = dropped;
        has_changed
    }

    /// A column that the include list left out, and that has since taken a name which the list spells out.
    pub(super) fn renamed_into_list(&self, rules: &Rules, table: &CatalogTable) -> Option<String> {
        let known = self.tables.get(&table.oid)?;
        if !self.captures(rules, table.oid, &table.name) {
            return None;
        }
        let is_omitted = |(number, name): &(i16, &str)| {
            known.columns.get(number).is_some_and(|column| column.is_omitted)
                && known.treatment(rules, &table.name, Some(*number), name) == Treatment::Omitted
        };
        let mut omitted = table.live_columns().filter(is_omitted).map(|(_, name)| format!("{}.{name}", table.name));
        omitted.find(|name| rules.spell_out(Level::Column, name))
    }

    /// Warns of what the rules would let pass under its present name.
    pub(super) fn explain(&self, rules: &Rules, table: &CatalogTable) -> Vec<String> {
        const OMITTED: &str = "because the include list left it out under an earlier name; to capture it, add another \
            pattern that matches it";
        const MATCHED: &str = "because a rule matches an earlier name; add its present name to the rule, or remove the \
            earlier one to capture it";
        let name = &table.name;
        let known = self.table(table.oid);
        if !rules.allow(name) {
            return Vec::new();
        }
        if self.omitted.contains(&table.oid) {
            return vec![format!("table {name} stays withheld, {OMITTED}")];
        }
        if table.parent.is_some() || !known.related_names.is_empty() || !self.tables.contains_key(&table.oid) {
            return Vec::new();
        }
        if known.is_excluded(rules) {
            return vec![format!("table {name} stays withheld, {MATCHED}")];
        }
        let explain = |(number, column)| {
            let treatment = known.treatment(rules, name, Some(number), column);
            let cause = if treatment == Treatment::Omitted { OMITTED } else { MATCHED };
            let by_name = KnownTable::UNKNOWN.treatment(rules, name, None, column);
            (treatment < by_name).then(|| format!("column {name}.{column} stays withheld, {cause}"))
        };
        table.live_columns().filter_map(explain).collect()
    }

    /// The names of `tables` and of their columns, added to the known ones.
    fn observe_names(&self, rules: &Rules, tables: &[CatalogTable]) -> BTreeMap<u32, KnownTable> {
        let by_name: BTreeMap<_, _> = self.tables.iter().map(|(oid, known)| (known.name.as_str(), *oid)).collect();
        let parents: BTreeMap<_, _> = tables.iter().filter_map(|table| Some((table.oid, table.parent?))).collect();
        let is_edited = self.is_edited(rules, Level::Column);
        let mut observed = BTreeMap::<u32, KnownTable>::new();
        for table in tables {
            let replaced = by_name.get(table.name.to_string().as_str()).filter(|oid| **oid != table.oid);
            let parent = table.parent.and_then(|parent| observed.get(&parent));
            let sources: Vec<_> = parent.into_iter().chain(replaced.map(|oid| self.table(*oid))).collect();
            let mut known = self.table(table.oid).clone();
            let bases: Vec<_> = table.bases.iter().filter_map(|base| observed.get(base)).collect();
            known.observe(rules, table, &sources, &bases);
            if is_edited {
                self.reconsider_columns(rules, &mut known);
            }
            for oid in std::iter::successors(table.parent, |oid| parents.get(oid).copied()) {
                let Some(ancestor) = observed.get_mut(&oid) else { continue };
                let is_stricter = |(_, name)| {
                    let treatment = rules.treatment(&table.name, name);
                    ancestor.names.iter().all(|other| treatment < rules.treatment(other, name))
                };
                if table.live_columns().any(is_stricter) {
                    ancestor.related_names.insert(table.name.clone());
                }
            }
            observed.insert(table.oid, known);
        }
        observed
    }

    fn reconsider_columns(&self, rules: &Rules, known: &mut KnownTable) {
        let mut columns = std::mem::take(&mut known.columns);
        for column in columns.values_mut() {
            let is_released = |table| self.is_newly_included(rules, Level::Column, &format!("{table}.{}", column.name));
            let stays_omitted = column.is_omitted && !known.names.iter().any(is_released);
            column.is_omitted = stays_omitted || !known.includes(rules, &column.name);
        }
        known.columns = columns;
    }

    /// A table that the include lists left out is captured only after an edit, or as the replacement of an included one.
    fn observe_inclusion(&mut self, rules: &Rules, tables: &[CatalogTable]) -> bool {
        let is_edited = self.is_edited(rules, Level::Schema) || self.is_edited(rules, Level::Table);
        if !rules.has_include_list(Level::Schema) && !rules.has_include_list(Level::Table) {
            self.omitted.clear();
            self.omitted_names.clear();
            self.included.clear();
            return is_edited;
        }
        let mut has_changed = false;
        for CatalogTable { oid, name, .. } in tables {
            let last_name = self.omitted_names.remove(oid);
            if !rules.include(name) {
                has_changed |= last_name.is_some();
                if is_edited || !self.included.contains_key(oid) {
                    self.included.remove(oid);
                    has_changed |= self.omitted.insert(*oid);
                }
                continue;
            }
            let checksum = crc32c::crc32c(name.to_string().as_bytes());
            if !self.included.contains_key(oid)
                && self.omitted_names.extract_if(.., |_, it| *it == checksum).count() > 0
            {
                self.omitted.insert(*oid);
            }
            if !self.omitted.contains(oid)
                || rules.spell_out(Level::Table, &name.to_string())
                || self.included.values().any(|other| *other == checksum)
                || self.is_newly_included(rules, Level::Schema, &name.schema)
                || self.is_newly_included(rules, Level::Table, &name.to_string())
            {
                self.omitted.remove(oid);
                has_changed |= self.included.insert(*oid, checksum) != Some(checksum);
            } else {
                self.omitted_names.insert(*oid, checksum);
                has_changed |= last_name != Some(checksum);
            }
        }
        while self.omitted_names.len() > MAX_DROPPED_TABLES {
            self.omitted_names.pop_first();
        }
        has_changed
    }

    /// Whether the include list differs from the last run's.
    fn is_edited(&self, rules: &Rules, level: Level) -> bool {
        let present = rules.including.iter().filter(|rule| rule.level == level).map(|rule| &rule.text);
        let earlier = self.including.iter().filter(|(it, _)| *it == level).map(|(_, text)| text);
        BTreeSet::from_iter(present) != BTreeSet::from_iter(earlier)
    }

    /// Whether the user has added a pattern for the name, or removed the include list.
    fn is_newly_included(&self, rules: &Rules, level: Level, name: &str) -> bool {
        if !rules.has_include_list(level) {
            return self.is_edited(rules, level);
        }
        rules.including.iter().any(|rule| rule.matches(level, name) && !self.including.contains(&rule.key()))
    }
}

/// Stores each OID as its distance from the one before. Those repeat, so a database of many tables compresses well.
mod differences {
    use std::collections::BTreeSet;

    use serde::{Deserialize as _, Deserializer, Serializer};

    pub(super) fn serialize<S: Serializer>(oids: &BTreeSet<u32>, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(oids.iter().scan(0, |last, oid| Some(oid - std::mem::replace(last, *oid))))
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<BTreeSet<u32>, D::Error> {
        let add = |last: &mut u32, difference| {
            *last = last.wrapping_add(difference);
            Some(*last)
        };
        Ok(Vec::<u32>::deserialize(deserializer)?.into_iter().scan(0, add).collect())
    }
}
