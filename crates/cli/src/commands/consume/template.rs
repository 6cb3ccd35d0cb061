//! The format strings of `--format`, with the placeholders of kcat and the common ones of rpk.

use std::io::Write as _;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use vltava_client::ConsumerRecord;

use super::encoding::{hex, iso_8601};
use crate::console::printable_lines;

pub const HELP: &str = r"Placeholders of --format:
  %v, %s  value           %V, %S  its length, or -1 for null    %R  the same in 4 bytes
  %k      key             %K      its length, or -1 for null
  %h      headers         %H      their number
  %t      topic           %p      partition    %o  offset    %e  leader epoch
  %d, %T  timestamp in milliseconds            %d{iso}  in ISO 8601
  %v{hex}, %v{base64}, %k{hex}, %k{base64}     %%, %{, %}, \n, \r, \t, \\, \xNN";

#[derive(Clone, Debug)]
pub struct Template(Vec<Part>);

#[derive(Clone, Copy, Debug)]
enum Part {
    Byte(u8),
    Topic,
    Partition,
    Offset,
    LeaderEpoch,
    Timestamp,
    IsoTime,
    Key(Encoding),
    KeyLength,
    Value(Encoding),
    ValueLength,
    BinaryValueLength,
    Headers,
    HeaderCount,
}

#[derive(Clone, Copy, Debug)]
enum Encoding {
    Raw,
    Hex,
    Base64,
}

impl Template {
    /// Each value on a line.
    pub fn values() -> Self {
        Self(vec![Part::Value(Encoding::Raw), Part::Byte(b'\n')])
    }

    pub fn parse(text: &str) -> Result<Self, String> {
        if ["json", "yaml", "table"].contains(&text) {
            return Err(format!("use --output {text}"));
        }
        let mut parts = vec![];
        let mut rest = text;
        while let Some(position) = rest.find(['%', '\\']) {
            parts.extend(rest[..position].bytes().map(Part::Byte));
            let is_placeholder = rest[position..].starts_with('%');
            rest = &rest[position + 1..];
            parts.push(if is_placeholder { placeholder(&mut rest)? } else { Part::Byte(escape(&mut rest)?) });
        }
        parts.extend(rest.bytes().map(Part::Byte));
        Ok(Self(parts))
    }

    /// For a terminal, it escapes the record's data, but not the format's own bytes.
    pub fn write(&self, record: &ConsumerRecord, is_terminal: bool, out: &mut Vec<u8>) {
        for part in &self.0 {
            let start = out.len();
            match *part {
                Part::Byte(byte) => out.push(byte),
                Part::Topic => out.extend(record.topic.as_bytes()),
                Part::Partition => write_number(record.partition.into(), out),
                Part::Offset => write_number(record.offset.0, out),
                Part::LeaderEpoch => write_number(record.leader_epoch.0.into(), out),
                Part::Timestamp => write_number(record.timestamp.0, out),
                Part::IsoTime => out.extend(iso_8601(record.timestamp).unwrap_or_default().as_bytes()),
                Part::Key(encoding) => encoding.write(record.key.as_ref(), out),
                Part::KeyLength => write_number(length(record.key.as_ref()).into(), out),
                Part::Value(encoding) => encoding.write(record.value.as_ref(), out),
                Part::ValueLength => write_number(length(record.value.as_ref()).into(), out),
                Part::BinaryValueLength => out.extend(length(record.value.as_ref()).to_be_bytes()),
                Part::Headers => write_headers(record, out),
                Part::HeaderCount => write_number(record.headers.len() as i64, out),
            }
            if is_terminal && !matches!(part, Part::Byte(_)) {
                let data = out.split_off(start);
                out.extend(printable_lines(&String::from_utf8_lossy(&data)).as_bytes());
            }
        }
    }
}

/// Takes what follows a `%`.
fn placeholder(rest: &mut &str) -> Result<Part, String> {
    let letter = take_char(rest).ok_or("the format ends in %; a percent sign is written %%")?;
    if let '%' | '{' | '}' = letter {
        return Ok(Part::Byte(letter as u8));
    }
    let whole = *rest;
    let mut modifier = None;
    if let Some(inside) = rest.strip_prefix('{') {
        let (name, after) = inside.split_once('}').ok_or("a { is not closed; after a placeholder, write it %{")?;
        (modifier, *rest) = (Some(name), after);
    }
    Ok(match (letter, modifier) {
        ('t', None) => Part::Topic,
        ('p', None) => Part::Partition,
        ('o', None) => Part::Offset,
        ('e', None) => Part::LeaderEpoch,
        ('d' | 'T', None) => Part::Timestamp,
        ('d' | 'T', Some("iso")) => Part::IsoTime,
        ('k', None) => Part::Key(Encoding::Raw),
        ('k', Some("hex")) => Part::Key(Encoding::Hex),
        ('k', Some("base64")) => Part::Key(Encoding::Base64),
        ('K', None) => Part::KeyLength,
        ('v' | 's', None) => Part::Value(Encoding::Raw),
        ('v' | 's', Some("hex")) => Part::Value(Encoding::Hex),
        ('v' | 's', Some("base64")) => Part::Value(Encoding::Base64),
        ('V' | 'S', None) => Part::ValueLength,
        ('R', None) => Part::BinaryValueLength,
        ('h', None) => Part::Headers,
        ('H', None) => Part::HeaderCount,
        _ => return Err(format!("%{letter}{} is not a placeholder", &whole[..whole.len() - rest.len()])),
    })
}

/// Takes what follows a backslash.
fn escape(rest: &mut &str) -> Result<u8, String> {
    match take_char(rest) {
        Some('n') => Ok(b'\n'),
        Some('r') => Ok(b'\r'),
        Some('t') => Ok(b'\t'),
        Some('\\') => Ok(b'\\'),
        Some('x') => {
            let mut digit = || take_char(rest).and_then(|digit| digit.to_digit(16)).ok_or(r"\x needs two hex digits");
            Ok((digit()? * 16 + digit()?) as u8)
        }
        _ => Err(r"a backslash must begin \n, \r, \t, \\ or \xNN".to_owned()),
    }
}

fn take_char(rest: &mut &str) -> Option<char> {
    let first = rest.chars().next()?;
    *rest = &rest[first.len_utf8()..];
    Some(first)
}

impl Encoding {
    /// Null is written as nothing.
    fn write(self, bytes: Option<&Bytes>, out: &mut Vec<u8>) {
        let Some(bytes) = bytes else { return };
        match self {
            Self::Raw => out.extend_from_slice(bytes),
            Self::Hex => out.extend(hex(bytes).as_bytes()),
            Self::Base64 => out.extend(BASE64_STANDARD.encode(bytes).as_bytes()),
        }
    }
}

fn length(bytes: Option<&Bytes>) -> i32 {
    bytes.map_or(-1, |bytes| i32::try_from(bytes.len()).expect("a record's lengths are 32-bit numbers"))
}

fn write_number(number: i64, out: &mut Vec<u8>) {
    write!(out, "{number}").expect("a vector takes every write");
}

/// `name=value,other=NULL`, as kcat writes them.
fn write_headers(record: &ConsumerRecord, out: &mut Vec<u8>) {
    for (index, header) in record.headers.iter().enumerate() {
        if index > 0 {
            out.push(b',');
        }
        out.extend_from_slice(&header.key);
        out.push(b'=');
        out.extend_from_slice(header.value.as_deref().unwrap_or(b"NULL"));
    }
}

#[cfg(test)]
mod tests {
    use expect_test::{Expect, expect};

    use super::super::output::tests::record;
    use super::Template;

    fn check(format: &str, expected: Expect) {
        let written = Template::parse(format).map(|template| {
            let mut out = vec![];
            template.write(&record(), false, &mut out);
            out.escape_ascii().to_string()
        });
        expected.assert_eq(&written.unwrap_or_else(|error| error));
    }

    #[test]
    fn placeholders_and_escapes() {
        check(r"%t/%p:%o@%e %d %T{iso}\n", expect![[r"t/2:7@0 1700000000123 2023-11-14T22:13:20.123Z\n"]]);
        check("%k %K %k{hex} %k{base64} %H %h", expect![[r"\xff\x01 2 ff01 /wE= 1 h=NULL"]]);
        check(r"{%V%{%}%%\x00\\%R}", expect![[r"{6{}%\x00\\\x00\x00\x00\x06}"]]);
    }

    #[test]
    fn mistakes_are_named() {
        check("%ž", expect!["%ž is not a placeholder"]);
        check("%d{go[2006]} %v", expect!["%d{go[2006]} is not a placeholder"]);
        check("%v{", expect!["a { is not closed; after a placeholder, write it %{"]);
        check("100%", expect!["the format ends in %; a percent sign is written %%"]);
        check(r"\xž", expect![[r"\x needs two hex digits"]]);
        check("json", expect!["use --output json"]);
    }
}
