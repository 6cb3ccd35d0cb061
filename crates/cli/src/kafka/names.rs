//! Names of topics, and patterns for them.

use vltava_pattern::Pattern;

use crate::error::Failure;

/// The topics that Kafka keeps its own state in.
const INTERNAL_TOPICS: &[&str] = &["__consumer_offsets", "__transaction_state", "__share_group_state"];

pub fn is_internal(topic: &str) -> bool {
    INTERNAL_TOPICS.contains(&topic)
}

/// A regular expression that must match a whole name; a comma stands for "or".
pub struct Filter(Option<Pattern>);

impl Filter {
    /// Without a pattern every name passes.
    pub fn new(pattern: Option<&str>) -> Result<Self, Failure> {
        let Some(pattern) = pattern else { return Ok(Self(None)) };
        let alternatives = pattern.trim().replace(',', "|").replace(' ', "");
        let alternatives = alternatives.trim_matches(|character| character == '"' || character == '\'');
        parse_pattern(alternatives).map(|pattern| Self(Some(pattern)))
    }

    pub fn allows(&self, name: &str) -> bool {
        self.0.as_ref().is_none_or(|pattern| pattern.is_match(name))
    }
}

/// A Java regular expression, or the error of Kafka's tools.
pub fn parse_pattern(pattern: &str) -> Result<Pattern, Failure> {
    Pattern::new(pattern).map_err(|_| Failure::Message(format!("{pattern} is an invalid regex.")))
}

/// The values that appear more than once.
pub fn repeated<T: Clone + Ord>(values: &[T]) -> Vec<T> {
    let mut sorted = values.to_vec();
    sorted.sort();
    let mut repeated: Vec<T> =
        sorted.windows(2).filter(|pair| pair[0] == pair[1]).map(|pair| pair[0].clone()).collect();
    repeated.dedup();
    repeated
}

/// Numbers, separated by commas.
pub fn join(numbers: &[i32]) -> String {
    numbers.iter().map(ToString::to_string).collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use super::{Filter, repeated};

    #[test]
    fn patterns_match_whole_names() {
        let allows = |pattern: &str, name: &str| Filter::new(Some(pattern)).expect("a pattern").allows(name);
        assert!(allows("a.*", "abc"));
        assert!(!allows("a", "abc"));
        assert!(allows("a,b", "b"));
        assert!(allows("'a, b'", "b"));
        assert!(Filter::new(None).expect("nothing").allows("x"));
        assert_eq!(Filter::new(Some("(")).err().map(|e| e.to_string()), Some("( is an invalid regex.".to_owned()));
    }

    #[test]
    fn repeated_values_are_named_once() {
        assert_eq!(repeated(&[3, 1, 3, 2, 1, 3]), [1, 3]);
    }
}
