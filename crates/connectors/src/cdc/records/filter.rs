//! Debezium's lists of patterns. Each matches whole names, in upper or lower case.

use vltava_connect_api::{Config, ConfigError};
use vltava_pattern::Pattern;

pub(crate) struct Patterns(Vec<Pattern>);

/// A pair of `include.list` and `exclude.list`.
pub(crate) struct Filter {
    patterns: Patterns,
    includes: bool,
}

impl Patterns {
    /// Empty if the setting is absent.
    pub(crate) fn new(config: &Config, name: &str) -> Result<Self, ConfigError> {
        let items = split(config.get(name).unwrap_or_default());
        items.iter().map(|item| pattern(config, name, item)).collect::<Result<_, _>>().map(Self)
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn matches(&self, name: &str) -> bool {
        self.0.iter().any(|pattern| pattern.is_match(name))
    }
}

impl Filter {
    pub(crate) fn new(config: &Config, subject: &str) -> Result<Self, ConfigError> {
        let (name, includes) = chosen_list(config, subject)?;
        Ok(Self { patterns: Patterns::new(config, &name)?, includes })
    }

    pub(crate) fn allows(&self, name: &str) -> bool {
        self.patterns.matches(name) == self.includes
    }
}

/// The name of the list that selects `subject`, and whether that is the include list.
pub(crate) fn chosen_list(config: &Config, subject: &str) -> Result<(String, bool), ConfigError> {
    let include = format!("{subject}.include.list");
    let exclude = format!("{subject}.exclude.list");
    match (config.get(&include), config.get(&exclude)) {
        (Some(_), Some(_)) => Err(config.invalid(&exclude, format!("{include} is set too; use only one of them"))),
        (Some(_), None) => Ok((include, true)),
        (None, _) => Ok((exclude, false)),
    }
}

/// One pattern of the setting `name`.
pub(crate) fn pattern(config: &Config, name: &str, text: &str) -> Result<Pattern, ConfigError> {
    Pattern::new(&format!("(?i){}", text.trim())).map_err(|error| config.invalid(name, error))
}

/// Splits at the commas that are neither escaped nor in brackets.
pub(crate) fn split(text: &str) -> Vec<&str> {
    let mut depth = 0_u32;
    let mut is_escaped = false;
    let is_separator = |character| {
        match character {
            _ if std::mem::take(&mut is_escaped) => {}
            '\\' => is_escaped = true,
            '(' | '[' | '{' => depth += 1,
            ')' | ']' | '}' => depth = depth.saturating_sub(1),
            ',' => return depth == 0,
            _ => {}
        }
        false
    };
    text.split(is_separator).filter(|item| !item.trim().is_empty()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_match_whole_names_in_any_case() {
        let filter = Filter::new(&Config::parse(r"table.include.list=a\.b{1,2},c\,d,x|y"), "table").unwrap();
        let allowed = ["A.BB", "c,d", "Y", "a.bbb", "xa.b"].map(|name| filter.allows(name));
        assert_eq!(allowed, [true, true, true, false, false]);
        assert!(Filter::new(&Config::parse(""), "table").unwrap().allows("any"));
    }
}
