//! Text files as editors and spreadsheets save them: UTF-8 with or without a byte order mark, or UTF-16 with one.

use std::io::Read as _;

use vltava_host::fs;

pub const UTF8_BOM: &[u8] = b"\xef\xbb\xbf";

#[derive(Debug, thiserror::Error)]
#[error("cannot read {file}: {problem}")]
pub struct ReadError {
    file: String,
    problem: String,
}

/// Reads a file or a pipe of at most `max_bytes`.
pub fn read(file: &str, max_bytes: u64) -> Result<String, ReadError> {
    let mut bytes = vec![];
    let opened = fs::OpenOptions::new().read(true).open(file);
    let text = match opened.and_then(|opened| opened.take(max_bytes + 1).read_to_end(&mut bytes)) {
        Err(error) => Err(error.to_string()),
        Ok(length) if length as u64 > max_bytes => Err(format!("it is larger than {max_bytes} bytes")),
        Ok(_) => decode(&bytes),
    };
    text.map_err(|problem| ReadError { file: file.to_owned(), problem })
}

/// Replaces CRLF and CR by LF.
pub fn normalize_line_endings(text: &str) -> String {
    text.replace("\r\n", "\n").replace('\r', "\n")
}

/// Decodes by the byte order mark, and removes it. An error names the first invalid line.
pub fn decode(bytes: &[u8]) -> Result<String, String> {
    match bytes {
        [0xff, 0xfe, rest @ ..] => decode_utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => decode_utf16(rest, u16::from_be_bytes),
        _ => match bytes.strip_prefix(UTF8_BOM).unwrap_or(bytes).utf8_chunks().next() {
            None => Ok(String::new()),
            Some(chunk) if chunk.invalid().is_empty() => Ok(chunk.valid().to_owned()),
            Some(chunk) => Err(invalid_after(chunk.valid(), "UTF-8")),
        },
    }
}

fn decode_utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<String, String> {
    let (units, odd_byte) = bytes.as_chunks();
    let mut text = String::new();
    for character in char::decode_utf16(units.iter().copied().map(unit)) {
        text.push(character.map_err(|_| invalid_after(&text, "UTF-16"))?);
    }
    if odd_byte.is_empty() { Ok(text) } else { Err(invalid_after(&text, "UTF-16")) }
}

fn invalid_after(valid: &str, encoding: &str) -> String {
    let line = normalize_line_endings(valid).split('\n').count();
    format!("line {line} is not valid {encoding}; save the file as UTF-8")
}

#[cfg(test)]
mod tests {
    use super::{decode, read};

    #[test]
    fn the_byte_order_mark_selects_the_encoding() {
        for bytes in [&b"a\xc5\xbe"[..], b"\xef\xbb\xbfa\xc5\xbe", b"\xff\xfea\0\x7e\x01", b"\xfe\xff\0a\x01\x7e"] {
            assert_eq!(decode(bytes).as_deref(), Ok("až"));
        }
        assert_eq!(decode(b"").as_deref(), Ok(""));
    }

    #[test]
    fn invalid_bytes_are_reported_with_their_line() {
        assert_eq!(decode(b"a\r\nb\rcaf\xe9").unwrap_err(), "line 3 is not valid UTF-8; save the file as UTF-8");
        for bytes in [&b"\xff\xfe\n\0a"[..], b"\xff\xfe\n\0\0\xd8"] {
            assert_eq!(decode(bytes).unwrap_err(), "line 2 is not valid UTF-16; save the file as UTF-8");
        }
    }

    #[test]
    fn the_limit_applies_to_files_without_a_length() {
        assert_eq!(read("/dev/zero", 9).unwrap_err().to_string(), "cannot read /dev/zero: it is larger than 9 bytes");
    }
}
