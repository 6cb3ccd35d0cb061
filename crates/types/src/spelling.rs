//! Recognizes misspelt names.

/// How many edits turn `name` into `meant`, if they are few enough for a misspelling.
#[must_use]
pub fn distance(name: &str, meant: &str) -> Option<usize> {
    let distance = (name.len().abs_diff(meant.len()) <= 2).then(|| strsim::damerau_levenshtein(name, meant))?;
    (distance <= if meant.len() < 8 { 1 } else { 2 }).then_some(distance)
}
