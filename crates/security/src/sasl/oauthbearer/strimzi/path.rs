//! The path to a claim, in JSONPath's two notations: `.realm_access.roles` and `['realm_access'].['roles']`.

use serde_json::Value;

use crate::sasl::oauthbearer::Claims;

/// The names of the members, from the outermost. There is at least one.
pub(super) struct ClaimPath(Vec<String>);

impl ClaimPath {
    /// `name` may contain dots.
    pub fn top_level(name: &str) -> Self {
        Self(vec![name.to_owned()])
    }

    /// Parses a whole path, with or without the root `$`.
    pub fn parse(text: &str) -> Option<Self> {
        let text = text.strip_prefix('$').map_or_else(|| format!(".{text}"), str::to_owned);
        let (path, rest) = Self::split(&text)?;
        rest.is_empty().then_some(path)
    }

    /// The path with which `text` begins, and the rest.
    pub fn split(mut text: &str) -> Option<(Self, &str)> {
        let mut names = Vec::new();
        loop {
            if let Some(bracketed) = text.strip_prefix(".[").or_else(|| text.strip_prefix('[')) {
                let (name, rest) = split_quoted(bracketed)?;
                names.push(name.to_owned());
                text = rest.strip_prefix(']')?;
            } else if let Some(dotted) = text.strip_prefix('.') {
                let rest = dotted.trim_start_matches(|it: char| it.is_alphanumeric() || "_-:".contains(it));
                if rest.len() == dotted.len() {
                    return None;
                }
                names.push(dotted[..dotted.len() - rest.len()].to_owned());
                text = rest;
            } else {
                return (!names.is_empty()).then_some((Self(names), text));
            }
        }
    }

    pub fn find<'a>(&self, claims: &'a Claims) -> Option<&'a Value> {
        let (first, others) = self.0.split_first()?;
        others.iter().try_fold(claims.get(first)?, |value, name| value.get(name))
    }
}

/// The quoted string with which `text` begins, and the rest. Escapes are not supported.
pub(super) fn split_quoted(text: &str) -> Option<(&str, &str)> {
    let quote = text.chars().next().filter(|first| matches!(first, '\'' | '"'))?;
    text[1..].split_once(quote).filter(|(content, _)| !content.contains('\\'))
}
