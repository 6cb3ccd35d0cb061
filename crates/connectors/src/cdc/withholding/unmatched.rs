//! Finds a rule that has never matched. What it was meant to withhold would be published.
//!
//! An include list needs no such check, since a mistake in it withholds more.

use vltava_pattern::Pattern;

use super::memory::Memory;
use super::rules::{Level, Rule, Rules};
use super::{CatalogTable, Past};

#[derive(Debug, thiserror::Error)]
#[error(
    "{pattern} in {setting} matches nothing, so the task might publish what it should withhold; a pattern must match \
     all of {form}; correct or remove it"
)]
pub(crate) struct UnmatchedRule {
    setting: String,
    pattern: String,
    form: &'static str,
}

pub(super) fn check(
    rules: &Rules,
    memory: &Memory,
    past: &Past,
    schemas: &[String],
    tables: &[CatalogTable],
) -> Result<(), UnmatchedRule> {
    for (rule, _) in &rules.withholding {
        let has_matched = memory.matched.contains(&rule.key())
            || schemas.iter().any(|schema| rule.matches(Level::Schema, schema))
            || tables.iter().any(|table| matches(rule, table))
            || matches_memory(rule, memory);
        if has_matched || may_have_matched(rule, rules, past, tables) {
            continue;
        }
        let form = match rule.level {
            Level::Schema => "a schema's name",
            Level::Table => "schema.table",
            Level::Column => "schema.table.column",
        };
        return Err(UnmatchedRule { setting: rule.setting.clone(), pattern: rule.text.clone(), form });
    }
    Ok(())
}

fn matches(rule: &Rule, table: &CatalogTable) -> bool {
    rule.matches_table(&table.name) || table.live_columns().any(|(_, name)| rule.matches_column(&table.name, name))
}

fn matches_memory(rule: &Rule, memory: &Memory) -> bool {
    memory.tables.values().any(|known| {
        known.names.iter().any(|name| rule.matches_table(name))
            || known.column_names().any(|(table, name)| rule.matches_column(table, name))
    })
}

/// An offset without a memory does not say whether a rule's subject was dropped. That is assumed, unless the captured
/// tables suggest that the subject has another name.
fn may_have_matched(rule: &Rule, rules: &Rules, past: &Past, tables: &[CatalogTable]) -> bool {
    let Past::Unrecorded(earlier) = past else { return false };
    let captured: Vec<_> = tables.iter().filter(|table| rules.allow(&table.name)).collect();
    let [qualifier, last_part] = split(&rule.text).map(|part| Pattern::new(&format!("(?i){part}")).ok());
    let is_match = |part: &Option<Pattern>, name: &str| part.as_ref().is_some_and(|part| part.is_match(name));
    if rule.level != Level::Column {
        let is_new = |table: &CatalogTable| earlier.as_ref().is_some_and(|earlier| !earlier.contains(&table.oid));
        let is_suspect = |table: &&CatalogTable| {
            (table.parent.is_none() && is_new(table))
                || (rule.level == Level::Table && is_match(&last_part, &table.name.name))
        };
        return !captured.iter().any(is_suspect);
    }
    let has_column = |table: &&CatalogTable| table.live_columns().any(|(_, name)| is_match(&last_part, name));
    let is_named = |table: &&CatalogTable| is_match(&qualifier, &table.name.to_string());
    let named: Vec<_> = tables.iter().filter(is_named).collect();
    if named.is_empty() {
        return !captured.iter().any(has_column);
    }
    named.iter().any(|table| table.columns.iter().any(|column| column.name.is_none()))
        || !named.iter().any(|table| rules.allow(&table.name))
}

/// Divides a pattern at the last dot that separates names. One that is followed by a quantifier does not.
fn split(text: &str) -> [&str; 2] {
    let is_separator = |(index, _): &(usize, &str)| !text[index + 1..].starts_with(['*', '+', '?', '{', ']']);
    match text.rmatch_indices('.').find(is_separator) {
        Some((index, _)) => [text[..index].trim_end_matches('\\'), &text[index + 1..]],
        None => ["", text],
    }
}
