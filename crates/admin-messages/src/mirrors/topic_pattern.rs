//! Selects topics as MirrorMaker's `topics` setting does.

use vltava_pattern::Pattern;

use crate::mirrors::Failure;

/// Names or Java regular expressions, separated by commas. Each must match a whole name.
pub struct TopicPattern(Vec<(String, Pattern)>);

impl TopicPattern {
    pub const ALL: &str = ".*";

    pub fn new(text: &str) -> Result<Self, Failure> {
        // A comma within brackets belongs to its expression, as in `x{1,3}`.
        let mut depth = 0;
        let parts = text.split(|character| {
            depth += i32::from("([{".contains(character)) - i32::from(")]}".contains(character));
            character == ',' && depth <= 0
        });
        let parse = |part: &str| match Pattern::new(part) {
            Ok(pattern) => Ok((part.to_owned(), pattern)),
            Err(error) => {
                Err(Failure::new(format!("{part:?} is not a regular expression such as 'orders.*': {error}")))
            }
        };
        parts.map(str::trim).filter(|part| !part.is_empty()).map(parse).collect::<Result<_, _>>().map(Self)
    }

    #[must_use]
    pub fn matches(&self, topic: &str) -> bool {
        self.0.iter().any(|(_, pattern)| pattern.is_match(topic))
    }

    /// The first expression that matches none of these topics, which is usually a typing error.
    pub fn unmatched<'a>(&self, topics: impl Iterator<Item = &'a String> + Clone) -> Option<&str> {
        let unmatched = self.0.iter().find(|(_, pattern)| !topics.clone().any(|topic| pattern.is_match(topic)));
        unmatched.map(|(text, _)| text.as_str())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commas_separate_expressions_except_within_brackets() {
        let pattern = TopicPattern::new("orders, log-[0-9]{1,2},").unwrap();
        assert_eq!(
            ["orders", "log-12", "orders2", "log-123"].map(|name| pattern.matches(name)),
            [true, true, false, false]
        );
        assert_eq!(pattern.unmatched(["log-1".to_owned()].iter()), Some("orders"));
        assert!(!TopicPattern::new("").unwrap().matches("orders"));
        assert!(TopicPattern::new("*").is_err());
    }
}
