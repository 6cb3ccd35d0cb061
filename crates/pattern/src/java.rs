//! Patterns and replacements in settings and arguments, as `java.util.regex` reads them.

use std::fmt;

use fancy_regex::Regex;

use crate::PatternError;
use crate::translation::{Target, translate};

/// A pattern in Java's syntax.
///
/// Matching takes linear time unless the pattern has look-around, backreferences, atomic groups or possessive
/// quantifiers. With those it gives up after a million backtracking steps.
#[derive(Clone)]
pub struct Pattern {
    source: String,
    whole: Box<Regex>,
    anywhere: Box<Regex>,
    /// The name of each group, from group 1.
    groups: Vec<Option<String>>,
}

/// The replacement text of `Matcher.replaceAll`, with `$1` and `${name}` for the groups of one pattern.
#[derive(Clone, Debug)]
pub struct Replacement {
    parts: Vec<Part>,
    unknown_group: Option<String>,
}

#[derive(Clone, Debug)]
enum Part {
    Literal(char),
    Group(usize),
}

impl Pattern {
    pub fn new(pattern: &str) -> Result<Self, PatternError> {
        let translation = translate(pattern, Target::Java)?;
        let compile = |text: &str| Regex::new(text).map(Box::new).map_err(PatternError::of_engine);
        let whole = compile(&translation.anchored())?;
        let anywhere = compile(&translation.text)?;
        Ok(Self { source: pattern.to_owned(), whole, anywhere, groups: translation.groups })
    }

    /// Whether the pattern matches the whole text. Giving up is logged and counts as no match.
    #[must_use]
    pub fn is_match(&self, text: &str) -> bool {
        self.try_match(text).unwrap_or_else(|error| {
            tracing::warn!("cannot match {text:?} against the pattern {:?}: {error}", self.source);
            false
        })
    }

    /// Whether the pattern matches the whole text.
    pub fn try_match(&self, text: &str) -> Result<bool, PatternError> {
        self.whole.is_match(text).map_err(PatternError::of_engine)
    }

    /// Parses a replacement. A reference to a group that this pattern lacks stays literal text.
    #[must_use]
    pub fn replacement(&self, text: &str) -> Replacement {
        let mut replacement = Replacement { parts: Vec::new(), unknown_group: None };
        let mut characters = text.chars();
        while let Some(character) = characters.next() {
            match (character == '$').then(|| self.group_reference(characters.as_str())).flatten() {
                Some(Ok((index, rest))) => {
                    replacement.parts.push(Part::Group(index));
                    characters = rest.chars();
                }
                Some(Err(name)) => {
                    replacement.parts.push(Part::Literal(character));
                    replacement.unknown_group = Some(name.to_owned());
                }
                None if character == '\\' => replacement.parts.extend(characters.next().map(Part::Literal)),
                None => replacement.parts.push(Part::Literal(character)),
            }
        }
        replacement
    }

    /// Replaces the first match anywhere in the text.
    pub fn replace_first(&self, text: &str, replacement: &Replacement) -> Result<String, PatternError> {
        self.replace(text, replacement, 1)
    }

    /// Replaces every match. As in Java, an empty match may directly follow another match.
    pub fn replace_all(&self, text: &str, replacement: &Replacement) -> Result<String, PatternError> {
        self.replace(text, replacement, usize::MAX)
    }

    fn replace(&self, text: &str, replacement: &Replacement, limit: usize) -> Result<String, PatternError> {
        let mut replaced = String::new();
        let mut copied = 0;
        let mut position = 0;
        for _ in 0..limit {
            let groups = self.anywhere.captures_from_pos(text, position).map_err(PatternError::of_engine)?;
            let Some(groups) = groups else { break };
            let found = groups.get(0).expect("group 0 is the match").range();
            replaced.push_str(&text[copied..found.start]);
            for part in &replacement.parts {
                match *part {
                    Part::Literal(character) => replaced.push(character),
                    Part::Group(index) => replaced.extend(groups.get(index).map(|group| group.as_str())),
                }
            }
            (copied, position) = (found.end, found.end);
            if found.is_empty() {
                let Some(next) = text[position..].chars().next() else { break };
                position += next.len_utf8();
            }
        }
        Ok(replaced + &text[copied..])
    }

    /// The group that `text` starts with, as `{name}` or as the longest number of an existing group, and the text after
    /// it. The error is the name or number of a group that does not exist.
    fn group_reference<'a>(&self, text: &'a str) -> Option<Result<(usize, &'a str), &'a str>> {
        let numbered = |digits: &str| digits.parse().ok().filter(|index| *index <= self.groups.len());
        if let Some((name, rest)) = text.strip_prefix('{').and_then(|named| named.split_once('}')) {
            let named = self.groups.iter().position(|group| group.as_deref() == Some(name)).map(|index| index + 1);
            return Some(named.or_else(|| numbered(name)).map(|index| (index, rest)).ok_or(name));
        }
        let digits = text.bytes().take_while(u8::is_ascii_digit).count();
        let longest = (1..=digits).rev().find_map(|length| Some((numbered(&text[..length])?, &text[length..])));
        (digits > 0).then(|| longest.ok_or(&text[..digits]))
    }
}

impl fmt::Debug for Pattern {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_tuple("Pattern").field(&self.source).finish()
    }
}

impl Replacement {
    /// The name or number of a group that the text refers to and the pattern lacks.
    #[must_use]
    pub fn unknown_group(&self) -> Option<&str> {
        self.unknown_group.as_deref()
    }
}

/// A Java pattern as a [`regex::Regex`] that matches whole strings. Constructs that need backtracking are errors.
pub fn linear_regex(pattern: &str) -> Result<regex::Regex, PatternError> {
    regex::Regex::new(&translate(pattern, Target::JavaLinear)?.anchored()).map_err(PatternError::of_engine)
}

/// A Java pattern that finds separators in bytes. Constructs that need backtracking are errors.
pub fn separator_regex(pattern: &str) -> Result<regex::bytes::Regex, PatternError> {
    regex::bytes::Regex::new(&translate(pattern, Target::JavaLinear)?.text).map_err(PatternError::of_engine)
}
