//! Recognizes misspelt names of fields.

use vltava_types::spelling::distance;

use crate::Fields;

/// The field that is not listed, and that `name` most likely stands for. Case and underscores add no distance.
pub fn nearest_field<'a>(name: &str, fields: &'a Fields, listed: &[String]) -> Option<(usize, &'a str)> {
    let fold = |name: &str| name.to_lowercase().replace('_', "");
    let name = fold(name);
    let fields = fields.keys().map(|field| &**field);
    let unlisted = fields.filter(|field| listed.iter().all(|listed| listed != field));
    unlisted.filter_map(|field| Some((distance(&name, &fold(field))?, field))).min()
}
