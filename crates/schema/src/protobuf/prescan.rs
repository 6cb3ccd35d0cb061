//! Refuses source text that would multiply in the parser's memory.
//!
//! The parser copies the name after `extend` to each of its fields, and the options after `extensions` to each range.
//! Every occurrence of these words is checked, also in comments and strings, so that nothing here must agree with the lexer
//! about where those begin.

use crate::SchemaError;
use crate::error::invalid;
use crate::limits::{MAX_NAME_BYTES, MAX_TOTAL_BYTES};

const MAX_RANGES_WITH_OPTIONS: usize = 4;

pub(super) fn check(text: &str) -> Result<(), SchemaError> {
    let mut scanned = 0;
    for (keyword, separator) in [("extend", '.'), ("extensions", ',')] {
        for (start, _) in text.match_indices(keyword) {
            let after = &text[start + keyword.len()..];
            let (list, rest) = words(after, separator);
            scanned += after.len() - rest.len();
            if scanned > MAX_TOTAL_BYTES {
                invalid!("the schema has the word {keyword:?} too often");
            }
            if separator == '.' && rest.starts_with('{') && list.len() > MAX_NAME_BYTES {
                invalid!("a full name has more than {MAX_NAME_BYTES} bytes");
            }
            let is_prose = list.starts_with(char::is_alphabetic);
            if !is_prose && rest.starts_with('[') && list.matches(',').count() >= MAX_RANGES_WITH_OPTIONS {
                invalid!("more than {MAX_RANGES_WITH_OPTIONS} extension ranges share their options");
            }
        }
    }
    Ok(())
}

/// The leading words, numbers and separators without spaces and comments, and the text after them.
fn words(mut rest: &str, separator: char) -> (String, &str) {
    let mut words = String::new();
    loop {
        rest = rest.trim_start();
        rest = match rest.as_bytes() {
            [b'/', b'/', ..] => rest.split_once('\n').map_or("", |(_, after)| after),
            [b'/', b'*', ..] => rest[2..].split_once("*/").map_or("", |(_, after)| after),
            &[byte, ..] if byte.is_ascii_alphanumeric() || ['_', '-', '+', separator].contains(&byte.into()) => {
                words.push(byte.into());
                &rest[1..]
            }
            _ => return (words, rest),
        };
    }
}
