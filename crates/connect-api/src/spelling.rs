//! Recognizes misspelt names of settings and fields.

use crate::Fields;

/// How many edits turn `name` into `meant`, if they are few enough for a misspelling.
pub fn distance(name: &str, meant: &str) -> Option<usize> {
    let distance = (name.len().abs_diff(meant.len()) <= 2).then(|| strsim::damerau_levenshtein(name, meant))?;
    (distance <= if meant.len() < 8 { 1 } else { 2 }).then_some(distance)
}

/// The field that is not listed, and that `name` most likely stands for. Case and underscores add no distance.
pub fn nearest_field<'a>(name: &str, fields: &'a Fields, listed: &[String]) -> Option<(usize, &'a str)> {
    let fold = |name: &str| name.to_lowercase().replace('_', "");
    let (name, fields) = (fold(name), fields.keys().map(|field| &**field));
    let unlisted = fields.filter(|field| listed.iter().all(|listed| listed != field));
    unlisted.filter_map(|field| Some((distance(&name, &fold(field))?, field))).min()
}
