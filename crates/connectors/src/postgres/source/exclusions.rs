//! Keeps the tables that `table.blacklist` and `table.exclude.list` have matched out of the topics, also after a rename.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, ensure};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use vltava_connect_api::{Config, ConfigError, Offsets, SourceBatch};
use vltava_pattern::Pattern;

use super::table::Table;

const NAMES: &str = "table.blacklist";
const PATTERNS: &str = "table.exclude.list";

pub(crate) struct Exclusions {
    rules: Vec<Rule>,
    memory: Memory,
    /// Whether the connector has offsets and no memory. The table of a rule that matches nothing may have been dropped.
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
    /// By each rule that has matched, the OIDs of its tables with a checksum of their last names.
    tables: BTreeMap<String, BTreeMap<u32, u32>>,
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

    pub(crate) const fn is_empty(&self) -> bool {
        self.rules.is_empty()
    }

    pub(crate) fn resume(&mut self, offsets: &Offsets) -> anyhow::Result<()> {
        match offsets.get(&partition()) {
            Some(offset) => {
                let text = offset["memory"].as_str().unwrap_or_default();
                self.memory = vltava_json::from_str(text).context("the memory of excluded tables is malformed")?;
            }
            None => self.has_unknown_past = !offsets.is_empty(),
        }
        Ok(())
    }

    /// Returns the OIDs of the excluded `tables`. The batch commits the memory if that has changed.
    pub(crate) fn observe(
        &mut self,
        cluster: i64,
        tables: &[(u32, Table)],
        batch: &mut SourceBatch,
    ) -> anyhow::Result<BTreeSet<u32>> {
        let mut memory = Memory { cluster, tables: BTreeMap::new() };
        for rule in &self.rules {
            let earlier = self.memory.tables.get(&rule.text);
            let last_names = BTreeSet::from_iter(earlier.into_iter().flat_map(BTreeMap::values));
            let mut excluded = BTreeMap::new();
            for (oid, table) in tables {
                let name = crc32c::crc32c(table.relation.as_bytes());
                let has_oid = cluster == self.memory.cluster && earlier.is_some_and(|it| it.contains_key(oid));
                if has_oid || last_names.contains(&name) || rule.matches(table) {
                    excluded.insert(*oid, name);
                }
            }
            ensure!(
                !excluded.is_empty() || earlier.is_some() || self.has_unknown_past,
                "{} in {} matches no table, so the task might publish what it should withhold; correct or remove it",
                rule.text,
                if rule.pattern.is_some() { PATTERNS } else { NAMES }
            );
            memory.tables.insert(rule.text.clone(), excluded);
        }
        let excluded = BTreeSet::from_iter(memory.tables.values().flat_map(BTreeMap::keys).copied());
        for (oid, table) in tables {
            if excluded.contains(oid) && !self.rules.iter().any(|rule| rule.matches(table)) {
                batch.warn(format!(
                    "{} stays withheld, because a rule has matched an earlier name; add its present name, or remove \
                     that rule to read it",
                    table.description()
                ));
            }
        }
        if memory != self.memory {
            batch.offsets.insert(partition(), json!({"memory": json!(memory).to_string()}));
            batch.needs_commit = true;
            self.memory = memory;
        }
        Ok(excluded)
    }
}

impl Rule {
    fn matches(&self, table: &Table) -> bool {
        match &self.pattern {
            Some(pattern) => table.matches(pattern),
            None => table.is_named(&self.text),
        }
    }
}
