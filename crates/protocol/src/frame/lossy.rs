//! Requests with strings that are not UTF-8.
//!
//! Clients written in C or Go send whatever bytes they are given, for example as offset metadata. Kafka replaces invalid
//! sequences with U+FFFD. The generated decoders refuse them, so the body is rewritten and decoded again.

use std::ops::Range;

use bytes::{Bytes, BytesMut};
use kafka_wire_core::{DecodeError, Decoder, Encoder};

use super::limits;

/// Each invalid string costs another pass over the body. A request is refused when these add up to more than this.
const MAX_REWRITTEN_BYTES: usize = 4 << 20;

/// Runs `decode`, replacing invalid UTF-8 in each string that it fails on.
pub(super) fn decode<T>(
    mut body: Bytes,
    is_flexible: bool,
    decode: impl Fn(Bytes) -> Result<T, DecodeError>,
) -> Result<T, DecodeError> {
    let mut rewritten_bytes = 0;
    loop {
        let decoded = decode(body.clone());
        let Err(DecodeError::InvalidUtf8 { offset, .. }) = decoded else { return decoded };
        rewritten_bytes += body.len();
        if rewritten_bytes > MAX_REWRITTEN_BYTES {
            return decoded;
        }
        let start = if is_flexible { varint_start(&body, offset, &decode) } else { offset.checked_sub(2) };
        match start.and_then(|start| rewrite(&body, start..offset, is_flexible)) {
            Some(rewritten) => body = rewritten,
            None => return decoded,
        }
    }
}

/// Where the varint that ends at `end` begins. A varint cannot be read backwards, but the decoder reports the start of
/// one that is too long.
fn varint_start<T>(body: &[u8], end: usize, decode: impl Fn(Bytes) -> Result<T, DecodeError>) -> Option<usize> {
    let (before, after) = body.split_at_checked(end.checked_sub(1)?)?;
    match decode([before, &[0xff; 5], after].concat().into()) {
        Err(DecodeError::MalformedVarint { offset }) => Some(offset),
        _ => None,
    }
}

/// The body with valid UTF-8 in the string whose length is at `prefix`.
fn rewrite(body: &Bytes, prefix: Range<usize>, is_flexible: bool) -> Option<Bytes> {
    let mut decoder = Decoder::new(body.slice_ref(body.get(prefix.clone())?), limits(body.len())).ok()?;
    let length = if is_flexible {
        usize::try_from(decoder.read_unsigned_varint().ok()?).ok()?.checked_sub(1)?
    } else {
        usize::try_from(decoder.read_i16().ok()?).ok()?
    };
    let (invalid, rest) = body[prefix.end..].split_at_checked(length)?;
    let text = String::from_utf8_lossy(invalid).into_owned().into();

    let mut rewritten = BytesMut::from(&body[..prefix.start]);
    let mut encoder = Encoder::new(&mut rewritten);
    if is_flexible { encoder.write_compact_string(&text) } else { encoder.write_string(&text) }.ok()?;
    rewritten.extend_from_slice(rest);
    Some(rewritten.freeze())
}
