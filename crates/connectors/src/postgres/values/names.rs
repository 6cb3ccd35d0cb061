//! Names from settings and records as SQL identifiers. They are always quoted.

use anyhow::{Context as _, ensure};
use vltava_connect_api::{Config, ConfigError};

use crate::postgres::connection::settings::QUOTING;

pub(crate) const MOVED_ROWS_TABLE: &str = "vltava_moved_rows";
pub(crate) const OFFSETS_TABLE: &str = "vltava_sink_offsets";

/// The sink's own tables, which sources leave out.
pub(crate) const SINK_TABLES: [&str; 2] = [MOVED_ROWS_TABLE, OFFSETS_TABLE];

/// PostgreSQL would cut a longer name short, which could make it name something else.
const MAX_IDENTIFIER_BYTES: usize = 63;

/// What `quote.sql.identifiers` does to the case of a name.
#[derive(Clone, Copy)]
pub(crate) enum Case {
    Kept,
    /// As PostgreSQL treats a name without quotes.
    Folded,
}

impl Case {
    pub(crate) fn new(config: &Config) -> Result<Self, ConfigError> {
        config.choice(QUOTING.name, &[("always", Self::Kept), ("never", Self::Folded)])
    }

    pub(crate) fn apply(self, name: &str) -> String {
        match self {
            Self::Kept => name.to_owned(),
            Self::Folded => name.to_ascii_lowercase(),
        }
    }

    pub(crate) fn quote(self, name: &str) -> anyhow::Result<String> {
        let mut quoted = quote(name)?;
        if matches!(self, Self::Folded) {
            quoted.make_ascii_lowercase();
        }
        Ok(quoted)
    }

    /// Quotes `table`, `schema.table` or `database.schema.table`. A part in double quotes keeps its dots and its case.
    pub(crate) fn quote_table(self, name: &str) -> anyhow::Result<String> {
        let mut parts = Vec::new();
        let mut rest = name;
        loop {
            let (part, after) = match rest.strip_prefix('"') {
                Some(quoted) => {
                    let (part, after) = quoted.split_once('"').context("a closing quote is missing")?;
                    (quote(part)?, after)
                }
                None => {
                    let (part, after) = rest.split_at(rest.find('.').unwrap_or(rest.len()));
                    (self.quote(part)?, after)
                }
            };
            parts.push(part);
            if after.is_empty() {
                ensure!(parts.len() <= 3, "it has more parts than database.schema.table");
                return Ok(parts.join("."));
            }
            rest = after.strip_prefix('.').context("a dot must follow a closing quote")?;
        }
    }
}

/// A name as an SQL identifier.
pub(crate) fn quote(name: &str) -> anyhow::Result<String> {
    let is_valid = (1..=MAX_IDENTIFIER_BYTES).contains(&name.len()) && !name.contains('\0');
    ensure!(is_valid, "{name:?} is not a valid name: it must have 1 to {MAX_IDENTIFIER_BYTES} bytes, and no NUL");
    Ok(format!("\"{}\"", name.replace('"', "\"\"")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dots_separate_names_except_in_quotes() {
        assert_eq!(Case::Kept.quote_table("Sales.orders").unwrap(), r#""Sales"."orders""#);
        assert_eq!(Case::Folded.quote_table(r#"DB.Sales."Shop.Notes""#).unwrap(), r#""db"."sales"."Shop.Notes""#);
        assert_eq!(Case::Kept.quote_table(r#"x"; --"#).unwrap(), r#""x""; --""#);
        for invalid in ["a.", ".a", "a.b.c.d", "\"a", "\"a\"b", ""] {
            assert!(Case::Kept.quote_table(invalid).is_err(), "{invalid}");
        }
    }
}
