//! `ssl.principal.mapping.rules`: from a certificate's subject to a principal (KIP-371).

use vltava_pattern::{Pattern, PatternError, Replacement};

use super::ConfigError;
use crate::Principal;

/// The peer's certificate is trusted, but it has no principal.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("no rule of ssl.principal.mapping.rules matches the certificate's subject {subject:?}")]
pub struct NoMatchingRule {
    pub subject: String,
}

pub(super) struct MappingRules(Vec<Rule>);

impl MappingRules {
    /// Parses a comma-separated list of `DEFAULT` and `RULE:pattern/replacement/`, which may end in `L` or `U`.
    pub fn parse(text: &str) -> Result<Self, ConfigError> {
        let mut rules = Vec::new();
        let mut rest = text;
        loop {
            rest = rest.trim_start_matches(|character: char| character == ',' || character.is_whitespace());
            if rest.is_empty() {
                return Ok(Self(rules));
            }
            let invalid =
                |cause| ConfigError(format!("ssl.principal.mapping.rules, rule {}: {cause}", rules.len() + 1));
            let (rule, after) = Rule::parse(rest).map_err(invalid)?;
            rest = after.trim_start();
            if !rest.is_empty() && !rest.starts_with(',') {
                return Err(invalid(format!("expected a comma before {rest:?}; write a slash in a pattern as \\/")));
            }
            rules.push(rule);
        }
    }

    /// Applies the first rule that matches the whole subject.
    pub fn principal(&self, subject: &str) -> Result<Principal, NoMatchingRule> {
        // A rule that cannot be evaluated refuses the peer: a later rule might give it another user's name.
        let name = self.0.iter().find_map(|rule| rule.apply(subject).transpose()).and_then(|name| {
            name.inspect_err(|error| tracing::warn!("ssl.principal.mapping.rules fails on {subject:?}: {error}")).ok()
        });
        name.map(|name| Principal::user(&name)).ok_or_else(|| NoMatchingRule { subject: subject.to_owned() })
    }
}

enum Rule {
    Default,
    Replace { pattern: Pattern, replacement: Replacement, change_case: fn(&str) -> String },
}

impl Rule {
    /// The rule at the start of `text`, and what follows it.
    fn parse(text: &str) -> Result<(Self, &str), String> {
        const FORM: &str = "expected DEFAULT or RULE:pattern/replacement/ with an optional L or U";
        if let Some(rest) = text.strip_prefix("DEFAULT") {
            return Ok((Self::Default, rest));
        }
        let (pattern, rest) = text.strip_prefix("RULE:").and_then(split_at_slash).ok_or(FORM)?;
        let (replacement, rest) = split_at_slash(rest).ok_or(FORM)?;
        let (change_case, rest): (fn(&str) -> String, _) = match rest.split_at_checked(1) {
            Some(("L", rest)) => (str::to_lowercase, rest),
            Some(("U", rest)) => (str::to_uppercase, rest),
            _ => (str::to_owned, rest),
        };
        let pattern = Pattern::new(pattern).map_err(|error| error.to_string())?;
        Ok((Self::Replace { replacement: pattern.replacement(replacement), pattern, change_case }, rest))
    }

    fn apply(&self, subject: &str) -> Result<Option<String>, PatternError> {
        Ok(match self {
            Self::Default => Some(subject.to_owned()),
            // Kafka tests the whole subject, then replaces with the unanchored pattern.
            Self::Replace { pattern, replacement, change_case } if pattern.try_match(subject)? => {
                Some(change_case(&pattern.replace_all(subject, replacement)?))
            }
            Self::Replace { .. } => None,
        })
    }
}

/// Splits at the first slash that no backslash escapes.
fn split_at_slash(text: &str) -> Option<(&str, &str)> {
    let mut characters = text.char_indices();
    while let Some((position, character)) = characters.next() {
        match character {
            '/' => return Some((&text[..position], &text[position + 1..])),
            '\\' => _ = characters.next(),
            _ => {}
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(rules: &str, subject: &str) -> Option<String> {
        MappingRules::parse(rules).unwrap().principal(subject).ok().map(|principal| principal.name().to_owned())
    }

    #[test]
    fn the_first_rule_that_matches_the_whole_subject_wins() {
        let rules =
            r"RULE:^CN=(.*?),OU=Services.*$/$1/, RULE:CN=(\w+),OU=(\w+)/$1_$2@x/L,RULE:O=(a\/b)/$1\/$7/U , DEFAULT";
        assert_eq!(check(rules, "CN=Billing,OU=Services,O=Shop").unwrap(), "Billing");
        assert_eq!(check(rules, "CN=Ann,OU=People").unwrap(), "ann_people@x");
        assert_eq!(check(rules, "CN=Ann,OU=People,O=Shop").unwrap(), "CN=Ann,OU=People,O=Shop");
        assert_eq!(check(rules, "O=a/b").unwrap(), "A/B/$7");
        assert_eq!(check("RULE:CN=(?<name>.)(.)/${name}$20/", "CN=ab").unwrap(), "ab0");
    }

    #[test]
    fn a_subject_without_a_rule_has_no_principal() {
        assert_eq!(check("RULE:CN=a|CN=b/x/", "CN=a,O=c"), None);
    }

    #[test]
    fn patterns_have_javas_syntax() {
        assert_eq!(check(r"RULE:^CN=(?!admin)([\w-.]+)$/$1/,DEFAULT", "CN=a-b.c").unwrap(), "a-b.c");
        assert_eq!(check(r"RULE:^CN=(?!admin)([\w-.]+)$/$1/,DEFAULT", "CN=admin").unwrap(), "CN=admin");
        assert_eq!(check(r"RULE:(a|aa)+\1(?=c)/x/,DEFAULT", &"a".repeat(60)), None);
    }

    #[test]
    fn malformed_rules_are_refused() {
        for rules in ["default", "DEFAULT DEFAULT", "RULE:a/b", "RULE:a/b/X", "RULE:(/b/", "RULE:a)(b/c/"] {
            let error = MappingRules::parse(rules).err().unwrap().to_string();
            assert!(error.starts_with("ssl.principal.mapping.rules, rule 1: "), "{error}");
        }
    }
}
