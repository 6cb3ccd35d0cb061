//! The settings that withhold schemas, tables and columns, and what they say about a name.

use vltava_connect_api::{Config, ConfigError};
use vltava_pattern::Pattern;

use super::treatment::{Mask, Treatment};
use crate::cdc::records::definition::TableName;
use crate::cdc::records::filter::{chosen_list, pattern, split};

/// The most asterisks of a mask.
const MAX_MASK_CHARACTERS: usize = 65_536;

const COLUMN_SETTINGS: &str = "use column.exclude.list, column.include.list, column.mask.with.N.chars or \
    column.truncate.to.N.chars";

pub(crate) struct Rules {
    /// The patterns of the exclude lists and the masks.
    pub(super) withholding: Vec<(Rule, Treatment)>,
    /// The patterns of the include lists.
    pub(super) including: Vec<Rule>,
}

/// One pattern of a list.
pub(super) struct Rule {
    pub(super) level: Level,
    pub(super) setting: String,
    pub(super) text: String,
    pub(super) pattern: Pattern,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Level {
    Schema,
    Table,
    Column,
}

impl Rules {
    pub(crate) fn new(config: &Config) -> Result<Self, ConfigError> {
        let mut rules = Self { withholding: Vec::new(), including: Vec::new() };
        for (level, subject) in [(Level::Schema, "schema"), (Level::Table, "table"), (Level::Column, "column")] {
            for (old, new) in [("blacklist", "exclude.list"), ("whitelist", "include.list")] {
                let old = format!("{subject}.{old}");
                if config.get(&old).is_some() {
                    return Err(config.invalid(&old, format!("not supported; use {subject}.{new}")));
                }
            }
            let (setting, includes) = chosen_list(config, subject)?;
            for rule in Rule::list(config, level, &setting)? {
                if includes {
                    rules.including.push(rule);
                } else {
                    rules.withholding.push((rule, Treatment::Excluded));
                }
            }
        }
        let is_other = |name: &&String| {
            let known = ["column.include.list", "column.exclude.list", "column.propagate.source.type"];
            name.to_ascii_lowercase().starts_with("column.") && !known.contains(&name.as_str())
        };
        for setting in config.values().keys().filter(is_other).filter(|name| config.get(name).is_some()) {
            let unknown = || config.invalid(setting, format!("not supported; {COLUMN_SETTINGS}"));
            let treatment = Treatment::Masked(Mask::of(setting).ok_or_else(unknown)?);
            let list = Rule::list(config, Level::Column, setting)?;
            rules.withholding.extend(list.into_iter().map(|rule| (rule, treatment)));
        }
        Ok(rules)
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.withholding.is_empty() && self.including.is_empty()
    }

    pub(crate) fn concern_columns(&self) -> bool {
        self.has_include_list(Level::Column) || self.withholding.iter().any(|(rule, _)| rule.level == Level::Column)
    }

    /// Whether the lists of schemas and tables let this name pass.
    pub(crate) fn allow(&self, table: &TableName) -> bool {
        self.include(table) && !self.exclude(table)
    }

    pub(super) fn exclude(&self, table: &TableName) -> bool {
        self.withholding.iter().any(|(rule, _)| rule.matches_table(table))
    }

    pub(super) fn include(&self, table: &TableName) -> bool {
        self.admit(Level::Schema, &table.schema) && self.admit(Level::Table, &table.to_string())
    }

    pub(super) fn include_column(&self, table: &TableName, column: &str) -> bool {
        self.admit(Level::Column, &format!("{table}.{column}"))
    }

    /// By the exclude list and the masks.
    pub(super) fn treatment(&self, table: &TableName, column: &str) -> Treatment {
        let name = format!("{table}.{column}");
        let matching = self.withholding.iter().filter(|(rule, _)| rule.matches(Level::Column, &name));
        matching.map(|(_, treatment)| *treatment).min().unwrap_or(Treatment::Published)
    }

    pub(super) fn has_include_list(&self, level: Level) -> bool {
        self.including.iter().any(|rule| rule.level == level)
    }

    /// Whether an include list has this very name, and not only a pattern for it.
    pub(super) fn spell_out(&self, level: Level, name: &str) -> bool {
        self.including.iter().any(|it| it.level == level && it.text.replace('\\', "").eq_ignore_ascii_case(name))
    }

    fn admit(&self, level: Level, name: &str) -> bool {
        !self.has_include_list(level) || self.including.iter().any(|rule| rule.matches(level, name))
    }
}

impl Rule {
    fn list(config: &Config, level: Level, setting: &str) -> Result<Vec<Self>, ConfigError> {
        let rule = |text: &str| {
            let pattern = pattern(config, setting, text)?;
            Ok(Self { level, setting: setting.to_owned(), text: text.trim().to_owned(), pattern })
        };
        let Some(list) = config.get(setting) else { return Ok(Vec::new()) };
        let rules: Vec<_> = split(list).into_iter().map(rule).collect::<Result<_, ConfigError>>()?;
        if rules.is_empty() && setting.ends_with(".include.list") {
            return Err(config.invalid(setting, "the list is empty"));
        }
        Ok(rules)
    }

    /// Identifies it in the offset. A pattern stays the same rule when its mask changes.
    pub(super) fn key(&self) -> (Level, String) {
        (self.level, self.text.clone())
    }

    pub(super) fn matches(&self, level: Level, name: &str) -> bool {
        self.level == level && self.pattern.is_match(name)
    }

    pub(super) fn matches_table(&self, table: &TableName) -> bool {
        match self.level {
            Level::Schema => self.pattern.is_match(&table.schema),
            Level::Table => self.pattern.is_match(&table.to_string()),
            Level::Column => false,
        }
    }

    pub(super) fn matches_column(&self, table: &TableName, column: &str) -> bool {
        self.level == Level::Column && self.pattern.is_match(&format!("{table}.{column}"))
    }
}

impl Mask {
    fn of(setting: &str) -> Option<Self> {
        let length = |prefix| setting.strip_prefix(prefix)?.strip_suffix(".chars")?.parse::<usize>().ok();
        let asterisks = length("column.mask.with.").filter(|count| *count <= MAX_MASK_CHARACTERS).map(Self::Asterisks);
        asterisks.or_else(|| length("column.truncate.to.").map(Self::Truncate))
    }
}
