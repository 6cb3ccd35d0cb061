//! The header that marks the rows of Vltava's change capture, and lists their text columns.
//!
//! A schema cannot do that: a converter may omit it, a transform may rename it, and a decimal may be a string in it.
//!
//! The header is a string with a token for each field: `#` and the CRC-32C of the name, in eight hexadecimal digits.
//! No header converter escapes a token, so tokens can be read and edited without knowing the converter.

use std::collections::BTreeMap;
use std::sync::Arc;

use vltava_protocol::batch::RecordHeader;

use crate::Record;

pub const HEADER: &str = "__vltava.textFields";

const TOKEN_BYTES: usize = 9;

/// The checksums in a header, each with the position of its token.
pub struct TextFields(BTreeMap<u32, usize>);

impl TextFields {
    pub fn of(record: &Record) -> Self {
        let header = record.headers.iter().find(|header| is_list(header));
        Self::parse(header.and_then(|header| header.value.as_deref()).unwrap_or_default())
    }

    pub fn contains(&self, field: &str) -> bool {
        self.position(field).is_some()
    }

    fn parse(value: &[u8]) -> Self {
        let checksum = |token: &[u8]| u32::from_str_radix(str::from_utf8(token.strip_prefix(b"#")?).ok()?, 16).ok();
        Self(value.windows(TOKEN_BYTES).zip(0..).filter_map(|(token, at)| Some((checksum(token)?, at))).collect())
    }

    fn position(&self, field: &str) -> Option<usize> {
        self.0.get(&crc32c::crc32c(field.as_bytes())).copied()
    }
}

pub fn is_captured(headers: &[RecordHeader]) -> bool {
    headers.iter().any(is_list)
}

/// For a transform whose result is no row.
pub fn remove(record: &mut Record) {
    record.headers.retain(|header| !is_list(header));
}

pub fn token(field: &str) -> String {
    format!("#{:08x}", crc32c::crc32c(field.as_bytes()))
}

/// Gives each new name the kind of its old one. An old name stays listed, because the key may still have it.
pub fn rename(record: &mut Record, renames: &[(Arc<str>, Arc<str>)]) {
    let header = record.headers.iter_mut().find(|header| is_list(header));
    let Some(value) = header.and_then(|header| header.value.as_mut()) else { return };
    let listed = TextFields::parse(value);
    let mut renamed = value.to_vec();
    let Some(&start) = listed.0.values().next() else { return };
    for at in renames.iter().filter_map(|(_, new)| listed.position(new)) {
        renamed[at..at + TOKEN_BYTES].fill(b'-');
    }
    let added: String = renames.iter().filter(|(old, _)| listed.contains(old)).map(|(_, new)| token(new)).collect();
    renamed.splice(start..start, added.bytes());
    *value = renamed.into();
}

fn is_list(header: &RecordHeader) -> bool {
    header.key == HEADER.as_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Data;

    #[test]
    fn stored_tokens_keep_their_form() {
        assert_eq!(token("123456789"), "#e3069283");
    }

    #[test]
    fn fields_are_found_and_renamed_in_the_bytes_of_any_converter() {
        let tokens = ["a", "\"#č"].map(token).concat();
        for value in [format!(r#"{{"schema":{{"type":"string"}},"payload":"{tokens}"}}"#), tokens] {
            let headers = vec![RecordHeader { key: HEADER.into(), value: Some(value.into()) }];
            let mut record = Record::new("t".into(), Data::default()).with_headers(headers);
            let listed = |record: &Record| ["a", "b", "\"#č"].map(|field| TextFields::of(record).contains(field));
            assert_eq!(listed(&record), [true, false, true]);
            rename(&mut record, &[("a".into(), "b".into()), ("b".into(), "a".into())]);
            assert_eq!(listed(&record), [false, true, true]);
            rename(&mut record, &[("b".into(), "a".into())]);
            assert_eq!(listed(&record), [true, true, true]);
            rename(&mut record, &[("c".into(), "b".into())]);
            assert_eq!(listed(&record), [true, false, true]);
        }
    }
}
