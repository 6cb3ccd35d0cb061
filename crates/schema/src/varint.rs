//! The zigzag integers of Avro and of Protobuf's message indexes.

use prost_reflect::prost::encoding::{decode_varint, encode_varint};

use crate::DataError;

pub(crate) fn read(input: &mut &[u8]) -> Result<i64, DataError> {
    if input.is_empty() {
        return Err(DataError::truncated());
    }
    let bits = decode_varint(input).map_err(|_| DataError::new("malformed integer"))?;
    Ok((bits >> 1) as i64 ^ -((bits & 1) as i64))
}

/// A length, a count or an index.
pub(crate) fn read_size(input: &mut &[u8]) -> Result<usize, DataError> {
    usize::try_from(read(input)?).map_err(|_| DataError::new("negative length or index"))
}

pub(crate) fn write(out: &mut Vec<u8>, number: i64) {
    encode_varint(((number << 1) ^ (number >> 63)) as u64, out);
}

pub(crate) fn write_size(out: &mut Vec<u8>, size: usize) {
    write(out, size as i64);
}
