//! Finds literal text in bytes, ignoring case, also where JSON's escapes disguise it.

use std::borrow::Cow;

use regex::bytes::{Regex, RegexBuilder};

/// A JSON document within a JSON string is escaped twice.
const ESCAPE_LEVELS: usize = 2;

#[derive(Clone, Debug)]
pub struct Search(Regex);

impl Search {
    pub fn new(text: &str) -> Result<Self, regex::Error> {
        RegexBuilder::new(&regex::escape(text)).case_insensitive(true).build().map(Self)
    }

    pub fn is_in(&self, bytes: &[u8]) -> bool {
        let mut bytes = Cow::Borrowed(bytes);
        for _ in 0..ESCAPE_LEVELS {
            if self.0.is_match(&bytes) {
                return true;
            }
            if !bytes.contains(&b'\\') {
                return false;
            }
            bytes = unescape(&bytes).into();
        }
        self.0.is_match(&bytes)
    }
}

/// Replaces JSON's escapes with their characters. The bytes need not be JSON: all else stays, half a surrogate pair too.
pub fn unescape(mut bytes: &[u8]) -> Vec<u8> {
    let mut plain = Vec::with_capacity(bytes.len());
    while let Some(backslash) = bytes.iter().position(|byte| *byte == b'\\') {
        plain.extend_from_slice(&bytes[..backslash]);
        let (character, length) = escaped(&bytes[backslash..]).unwrap_or(('\\', 1));
        plain.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
        bytes = &bytes[backslash + length..];
    }
    plain.extend_from_slice(bytes);
    plain
}

/// The character of the escape at the start of `bytes`, and the escape's length.
fn escaped(bytes: &[u8]) -> Option<(char, usize)> {
    let character = match bytes.get(1)? {
        b'u' => {
            let units = [0, 6].into_iter().map_while(|start| code_unit(bytes.get(start..start + 6)?));
            let character = char::decode_utf16(units).next()?.ok()?;
            return Some((character, 6 * character.len_utf16()));
        }
        byte @ (b'"' | b'\\' | b'/') => char::from(*byte),
        b'b' => '\u{8}',
        b'f' => '\u{c}',
        b'n' => '\n',
        b'r' => '\r',
        b't' => '\t',
        _ => return None,
    };
    Some((character, 2))
}

fn code_unit(escape: &[u8]) -> Option<u16> {
    let mut digits = escape.strip_prefix(b"\\u")?.iter();
    digits.try_fold(0, |unit: u16, digit| Some(unit * 16 + char::from(*digit).to_digit(16)? as u16))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    #[test]
    fn text_is_found_as_written_and_behind_escapes() {
        for (text, bytes, expected) in [
            ("ŽLUŤ", r#"{"a":"\u017elu\u0165"}"#, true),
            ("😀", r#""\uD83D\uDE00""#, true),
            ("a/b \"c\"", r#""a\/b \"c\"""#, true),
            ("ž", r#"{"payload":"{\"a\":\"\\u017e\"}"}"#, true),
            (r"\u017e", r#""\u017e""#, true),
            (r"c:\new", r"C:\new", true),
            ("ž", r"\ud83d\u017e", true),
            ("ž", r"\u+17e \u017 \", false),
        ] {
            assert_eq!(Search::new(text).unwrap().is_in(bytes.as_bytes()), expected, "{text} in {bytes}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..Default::default() })]

        #[test]
        fn unescaping_undoes_what_json_encoders_do(characters: Vec<char>) {
            let text = String::from_iter(characters);
            let in_units: String = text.encode_utf16().map(|unit| format!("\\u{unit:04x}")).collect();
            prop_assert_eq!(unescape(in_units.as_bytes()), text.as_bytes());
            prop_assert_eq!(unescape(&serde_json::to_vec(&text).unwrap()), format!("\"{text}\"").into_bytes());
        }
    }
}
