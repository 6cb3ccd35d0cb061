//! Parses untrusted JSON within `serde_json`'s limit on depth.
//!
//! With the feature `raw_value`, a `serde_json::Value` parses the string under one reserved key as JSON, and starts its
//! count of levels again. Nested strings of that kind overflow the stack, so this crate refuses them.

use memchr::{memchr, memchr2};
use serde::Deserialize;
use serde::de::Error as _;
use serde_json::{Error, Result};

const RESERVED_KEY: &str = "$serde_json::private::RawValue";

pub fn from_slice<'a, T: Deserialize<'a>>(json: &'a [u8]) -> Result<T> {
    check(json)?;
    serde_json::from_slice(json)
}

pub fn from_str<'a, T: Deserialize<'a>>(json: &'a str) -> Result<T> {
    check(json.as_bytes())?;
    serde_json::from_str(json)
}

/// For JSON that a library parses. Syntax errors are left to that parser, which stops at the first one.
pub fn check(mut json: &[u8]) -> Result<()> {
    if memchr2(b'$', b'\\', json).is_none() {
        return Ok(());
    }
    while let Some((literal, rest)) = next_string(json) {
        let value = rest.trim_ascii_start().strip_prefix(b":").unwrap_or_default();
        // Any of the key's characters may be escaped.
        if matches!(literal[1], b'$' | b'\\')
            && value.trim_ascii_start().starts_with(b"\"")
            && serde_json::from_slice::<String>(literal).is_ok_and(|key| key == RESERVED_KEY)
        {
            return Err(Error::custom(format_args!("the key {RESERVED_KEY} is reserved")));
        }
        json = rest;
    }
    Ok(())
}

/// The first string with its quotes, and what follows it.
fn next_string(json: &[u8]) -> Option<(&[u8], &[u8])> {
    let json = &json[memchr(b'"', json)?..];
    let mut position = 1;
    loop {
        position += memchr2(b'"', b'\\', json.get(position..)?)?;
        if json[position] == b'"' {
            return Some(json.split_at(position + 1));
        }
        position += 2;
    }
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    #[test]
    fn the_reserved_name_is_refused_only_as_a_key() {
        for name in
            [RESERVED_KEY.to_owned(), RESERVED_KEY.replace('$', r"\u0024"), RESERVED_KEY.replace(':', r"\u003A")]
        {
            let parse = |json: &str| from_str::<Value>(&json.replace('@', &name));
            for json in [r#"{"@":"1"}"#, "{ \"@\"\r\n:\t\"1\"}", r#"["", "\\", "\"", {"a":{"b":1,"@":"1"}}]"#] {
                assert!(parse(json).unwrap_err().to_string().ends_with("is reserved"), "{json}");
            }
            for json in [r#"["@","@"]"#, r#"{"$ref":"@","@s":"1"}"#, r#""{\"@\":\"1\"}""#] {
                assert!(parse(json).is_ok(), "{json}");
            }
            assert!(parse(r#"{"@\"#).unwrap_err().is_eof());
        }
    }
}
