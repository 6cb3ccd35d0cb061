//! Names for Avro and Protobuf, which allow fewer characters than Connect.

use std::borrow::Cow;

use anyhow::ensure;
use vltava_schema::Format;

use super::Mapping;

/// The name of a struct that has none.
pub(super) const UNNAMED: &str = "ConnectDefault";
pub(super) const AVRO_NAMESPACE: &str = "io.confluent.connect.avro";
/// The Avro record for an entry of a map whose keys are not strings.
pub(super) const MAP_ENTRY: &str = "io.confluent.connect.avro.MapEntry";

/// A name without dots. Scrubbing gives Confluent's result: the URL encoding, with underscores for its punctuation.
pub(super) fn simple<'a>(name: &'a str, mapping: &Mapping) -> anyhow::Result<Cow<'a, str>> {
    let allows_unicode = mapping.format == Format::Avro && !mapping.scrubs_names;
    let is_legal = |c: char| c == '_' || c.is_ascii_alphanumeric() || (allows_unicode && c.is_alphanumeric());
    let starts_well = |name: &str| name.starts_with(|first: char| is_legal(first) && !first.is_numeric());
    if mapping.format == Format::Json || (starts_well(name) && name.chars().all(is_legal)) {
        return Ok(name.into());
    }
    ensure!(
        mapping.scrubs_names,
        "{name:?} is not a valid name in {}; rename it, or set scrub.invalid.names=true",
        mapping.format
    );
    let encoded: String = form_urlencoded::byte_serialize(name.as_bytes()).collect();
    Ok(format!("{}{}", if starts_well(&encoded) { "" } else { "x" }, encoded.replace(|c| !is_legal(c), "_")).into())
}

pub(super) fn dotted(name: &str, mapping: &Mapping) -> anyhow::Result<String> {
    Ok(name.split('.').map(|part| simple(part, mapping)).collect::<Result<Vec<_>, _>>()?.join("."))
}
