//! Keeps the tables that `table.blacklist` and `table.exclude.list` have matched out of the topics, also after a rename.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, ensure};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use vltava_connect_api::{Config, ConfigError, Offsets, SourceBatch};
use vltava_pattern::Pattern;

use super::select::stored_format;
use super::table::Name;
use crate::cdc::withholding::MAX_DROPPED_TABLES;
use crate::compressed;

const NAMES: &str = "table.blacklist";
const PATTERNS: &str = "table.exclude.list";

pub(crate) struct Exclusions {
    rules: Vec<Rule>,
    memory: Memory,
    /// Whether the offsets were written without a memory, as by an earlier release.
    /// A rule that matches nothing may then be one for a table that was dropped.
    has_unknown_past: bool,
}

struct Rule {
    text: String,
    /// `None` for a name.
    pattern: Option<Pattern>,
}

#[derive(Default, PartialEq, Serialize, Deserialize)]
struct Memory {
    /// The system identifier. In another cluster, the OIDs are those of other tables.
    cluster: i64,
    /// The rules that have matched.
    matched: BTreeSet<String>,
    /// The excluded ones, by OID.
    tables: BTreeMap<u32, Known>,
    /// Those that the catalog lacks, as during a restore or in a wrong database.
    absent: Vec<Known>,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
struct Known {
    last_name: Name,
    is_partition: bool,
    /// Its own and its ancestors' names that a rule has matched.
    names: BTreeSet<Name>,
}

/// A table of the catalog.
pub(crate) struct Listed {
    pub(crate) oid: u32,
    /// The table of which it is a partition.
    pub(crate) parent: Option<u32>,
    pub(crate) name: Name,
}

/// The source partition of the memory. A table's has a dot.
pub(crate) fn partition() -> Value {
    json!({"table": "__vltava_withheld"})
}

/// Whether any of these offsets is a table's or a query's.
pub(crate) fn has_positions(offsets: &Offsets) -> bool {
    offsets.iter().any(|(each, _)| *each != partition())
}

impl Exclusions {
    pub(crate) fn new(config: &Config) -> Result<Self, ConfigError> {
        if let Some(name) = config.values().keys().find(|name| name.to_ascii_lowercase().starts_with("column.")) {
            return Err(config.invalid(name, "only change capture withholds columns; select the others in a query"));
        }
        let mut rules = Vec::from_iter(config.list(NAMES).into_iter().map(|text| Rule { text, pattern: None }));
        for text in config.list(PATTERNS) {
            let pattern = Pattern::new(&text).map_err(|error| config.invalid(PATTERNS, error))?;
            rules.push(Rule { text, pattern: Some(pattern) });
        }
        Ok(Self { rules, memory: Memory::default(), has_unknown_past: false })
    }

    /// Whether there is no rule, and no table that a removed rule must release.
    pub(crate) fn is_empty(&self) -> bool {
        self.rules.is_empty() && self.memory.known().next().is_none()
    }

    pub(crate) fn resume(&mut self, offsets: &Offsets) -> anyhow::Result<()> {
        match offsets.get(&partition()) {
            Some(offset) => {
                let text = offset["memory"].as_str().unwrap_or_default();
                self.memory = compressed::decode(text).context("the memory of excluded tables is malformed")?;
            }
            None => {
                let has_format = offsets.iter().any(|(_, offset)| stored_format(offset).is_some());
                self.has_unknown_past = !offsets.is_empty() && !has_format;
            }
        }
        Ok(())
    }

    /// Takes the whole catalog. The batch commits the memory if that has changed.
    pub(crate) fn observe(
        &mut self,
        cluster: i64,
        catalog: &[Listed],
        offsets: &Offsets,
        batch: &mut SourceBatch,
    ) -> anyhow::Result<()> {
        let tables = self.excluded(cluster, catalog);
        let memory = Memory { cluster, matched: self.matched_rules(catalog)?, absent: self.absent(&tables), tables };
        for Listed { oid, parent, name } in catalog {
            if parent.is_some() || !memory.tables.contains_key(oid) || self.matches(name) {
                continue;
            }
            let text = format!(
                "table {} stays withheld, because a rule matches an earlier name or its former root; add its present \
                 name, or change that rule to read it",
                name.relation()?
            );
            let is_renamed = self.memory.tables.get(oid).is_some_and(|known| known.last_name != *name);
            if is_renamed && offsets.get(&name.partition()).is_some() {
                batch.report_gap(format!("it has replaced a table that was read: {text}"));
            }
            batch.warn(text);
        }
        if memory != self.memory {
            batch.offsets.insert(partition(), json!({"memory": compressed::encode(&memory)}));
            batch.needs_commit = true;
            self.memory = memory;
        }
        Ok(())
    }

    /// As of the last observation.
    pub(crate) fn contains(&self, oid: u32) -> bool {
        self.memory.tables.contains_key(&oid)
    }

    fn matched_rules(&self, catalog: &[Listed]) -> anyhow::Result<BTreeSet<String>> {
        for rule in self.rules.iter().filter(|rule| !self.memory.matched.contains(&rule.text)) {
            let remembered = self.memory.known().flat_map(|known| &known.names);
            let mut names = catalog.iter().map(|table| &table.name).chain(remembered);
            ensure!(
                self.has_unknown_past || names.any(|name| rule.matches(name)),
                "{} in {} matches no table, so the task might publish what it should withhold; correct or remove it",
                rule.text,
                if rule.pattern.is_some() { PATTERNS } else { NAMES }
            );
        }
        Ok(self.rules.iter().map(|rule| rule.text.clone()).collect())
    }

    fn excluded(&self, cluster: i64, catalog: &[Listed]) -> BTreeMap<u32, Known> {
        let by_name: BTreeMap<_, _> =
            self.memory.known().map(|it| ((&it.last_name.schema, &it.last_name.table), it)).collect();
        let by_oid: BTreeMap<_, _> = catalog.iter().map(|table| (table.oid, table)).collect();
        let mut excluded = BTreeMap::new();
        for table in catalog {
            let mut names = BTreeSet::new();
            for Listed { oid, name, .. } in std::iter::successors(Some(table), |it| by_oid.get(&it.parent?).copied()) {
                let itself = self.memory.tables.get(oid).filter(|_| cluster == self.memory.cluster);
                let namesake = by_name.get(&(&name.schema, &name.table)).copied();
                let earlier = itself.into_iter().chain(namesake).flat_map(|known| &known.names);
                names.extend(earlier.chain([name]).filter(|name| self.matches(name)).cloned());
            }
            if !names.is_empty() {
                let is_partition = table.parent.is_some();
                excluded.insert(table.oid, Known { last_name: table.name.clone(), is_partition, names });
            }
        }
        excluded
    }

    /// The known tables that only an earlier name excludes, and whose last name no `present` one has.
    fn absent(&self, present: &BTreeMap<u32, Known>) -> Vec<Known> {
        let taken: BTreeSet<_> = present.values().map(|it| (&it.last_name.schema, &it.last_name.table)).collect();
        let is_absent = |known: &&Known| {
            !taken.contains(&(&known.last_name.schema, &known.last_name.table))
                && !self.matches(&known.last_name)
                && known.names.iter().any(|name| self.matches(name))
        };
        let mut absent: Vec<_> = self.memory.known().filter(is_absent).cloned().collect();
        absent.sort_by_key(|known| !known.is_partition);
        absent.split_off(absent.len().saturating_sub(MAX_DROPPED_TABLES))
    }

    fn matches(&self, name: &Name) -> bool {
        self.rules.iter().any(|rule| rule.matches(name))
    }
}

impl Memory {
    fn known(&self) -> impl Iterator<Item = &Known> {
        self.absent.iter().chain(self.tables.values())
    }
}

impl Rule {
    fn matches(&self, name: &Name) -> bool {
        match &self.pattern {
            Some(pattern) => name.matches(pattern),
            None => name.is(&self.text),
        }
    }
}
