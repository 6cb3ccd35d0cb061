//! Compact arrays and tagged fields of flexible schemas (KIP-482).

use bytes::BufMut;

use super::RecordError;
use super::codec::{Reader, put_varint};

pub fn read_array<'a, T, C: FromIterator<T>>(
    reader: &mut Reader<'a>,
    mut element: impl FnMut(&mut Reader<'a>) -> Result<T, RecordError>,
) -> Result<C, RecordError> {
    // Collecting into a `Result` reserves nothing, so a corrupt length cannot exhaust memory.
    (0..reader.array_length(true)?).map(|_| element(reader)).collect()
}

/// Reads the tagged fields of a struct whose only known tag is 0.
pub fn read_tag_zero<'a, T>(
    reader: &mut Reader<'a>,
    read: impl Fn(&mut Reader<'a>) -> Result<T, RecordError>,
) -> Result<Option<T>, RecordError> {
    let mut value = None;
    reader.tagged_fields(|tag, mut field| {
        if tag == 0 {
            value = Some(read(&mut field)?);
        }
        Ok(())
    })?;
    Ok(value)
}

pub fn skip_tags(reader: &mut Reader<'_>) -> Result<(), RecordError> {
    reader.tagged_fields(|_, _| Ok(()))
}

pub fn put_array<T>(
    bytes: &mut Vec<u8>,
    elements: impl IntoIterator<Item = T, IntoIter: ExactSizeIterator>,
    mut put: impl FnMut(&mut Vec<u8>, T),
) {
    let elements = elements.into_iter();
    put_varint(bytes, elements.len() as u64 + 1);
    elements.for_each(|element| put(bytes, element));
}

pub fn put_compact_bytes(bytes: &mut Vec<u8>, content: &[u8]) {
    put_varint(bytes, content.len() as u64 + 1);
    bytes.put_slice(content);
}

pub fn put_text(bytes: &mut Vec<u8>, text: Option<&String>) {
    match text {
        Some(text) => put_compact_bytes(bytes, text.as_bytes()),
        None => put_varint(bytes, 0),
    }
}

pub fn put_no_tags(bytes: &mut Vec<u8>) {
    put_varint(bytes, 0);
}

/// Ends a struct with one tagged field, of tag 0.
pub fn put_tag_zero(bytes: &mut Vec<u8>, put: impl FnOnce(&mut Vec<u8>)) {
    let mut field = Vec::new();
    put(&mut field);
    put_tags(bytes, &[&field]);
}

/// Ends a struct with tagged fields, of tags 0 and up.
pub fn put_tags(bytes: &mut Vec<u8>, fields: &[&[u8]]) {
    put_varint(bytes, fields.len() as u64);
    for (tag, field) in fields.iter().enumerate() {
        put_varint(bytes, tag as u64);
        put_varint(bytes, field.len() as u64);
        bytes.put_slice(field);
    }
}

/// As [`put_tag_zero`], but the default value 0 is left out.
pub fn put_tagged_i64(bytes: &mut Vec<u8>, value: i64) {
    match value {
        0 => put_no_tags(bytes),
        value => put_tag_zero(bytes, |field| field.put_i64(value)),
    }
}
