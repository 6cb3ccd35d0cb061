//! How keys and values become bytes, in topics and in state.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use vltava_schema::wire::Part;

use crate::{CodecError, Error, Result};

/// A type that can be a key or value in a topic or in state.
///
/// `String`, [`Bytes`] and numbers have the encodings of Kafka's serializers. `Option<T>` admits null. `()` ignores what
/// it reads and writes null. For a serde type, implement [`Json`]. Keys are equal if their encodings are.
pub trait Codec: Clone + Send + 'static {
    /// Whether the encoding starts with a schema id, which a record may instead have in a header.
    #[doc(hidden)]
    const NAMES_SCHEMA: bool = false;

    /// Appends the encoding to `out`.
    fn encode(&self, out: &mut Vec<u8>) -> Result<(), CodecError>;

    fn decode(bytes: &[u8]) -> Result<Self, CodecError>;

    /// As [`Codec::decode`], with a schema id that is read in the context of this subject.
    #[doc(hidden)]
    fn decode_for_subject(bytes: &[u8], _subject: &str) -> Result<Self, CodecError> {
        Self::decode(bytes)
    }

    /// Fails if the readers of this subject would take the encoding's schema id for another schema.
    #[doc(hidden)]
    fn check_readers(_subject: &str) -> Result<(), CodecError> {
        Ok(())
    }

    /// What null decodes to. By default null is an error.
    #[must_use]
    fn null() -> Option<Self> {
        None
    }

    /// Whether this is written as null.
    fn is_null(&self) -> bool {
        false
    }
}

/// Makes a serde type a [`Codec`] with JSON as its encoding: `impl Json for Order {}`. NaN and the infinities
/// cannot be encoded.
pub trait Json: Serialize + DeserializeOwned + Clone + Send + 'static {}

impl<T: Json> Codec for T {
    fn encode(&self, out: &mut Vec<u8>) -> Result<(), CodecError> {
        Ok(crate::json::encode(self, out)?)
    }

    fn decode(bytes: &[u8]) -> Result<Self, CodecError> {
        // Console producers pass on the byte order mark of the file that they read.
        Ok(vltava_json::from_slice(bytes.strip_prefix(b"\xef\xbb\xbf").unwrap_or(bytes))?)
    }
}

impl Json for serde_json::Value {}
impl<T: Serialize + DeserializeOwned + Clone + Send + 'static> Json for Vec<T> {}
impl<T: Serialize + DeserializeOwned + Clone + Send + Ord + 'static> Json for BTreeSet<T> {}
impl<K, V> Json for BTreeMap<K, V> where Self: Serialize + DeserializeOwned + Clone + Send + 'static {}
impl<A, B> Json for (A, B) where Self: Serialize + DeserializeOwned + Clone + Send + 'static {}
impl<A, B, C> Json for (A, B, C) where Self: Serialize + DeserializeOwned + Clone + Send + 'static {}

impl Codec for String {
    fn encode(&self, out: &mut Vec<u8>) -> Result<(), CodecError> {
        out.extend_from_slice(self.as_bytes());
        Ok(())
    }

    fn decode(bytes: &[u8]) -> Result<Self, CodecError> {
        Ok(std::str::from_utf8(bytes)?.to_owned())
    }
}

impl Codec for Bytes {
    fn encode(&self, out: &mut Vec<u8>) -> Result<(), CodecError> {
        out.extend_from_slice(self);
        Ok(())
    }

    fn decode(bytes: &[u8]) -> Result<Self, CodecError> {
        Ok(Self::copy_from_slice(bytes))
    }
}

macro_rules! big_endian {
    ($($number:ty),*) => {$(
        impl Codec for $number {
            fn encode(&self, out: &mut Vec<u8>) -> Result<(), CodecError> {
                out.extend_from_slice(&self.to_be_bytes());
                Ok(())
            }

            fn decode(bytes: &[u8]) -> Result<Self, CodecError> {
                let wrong = |_| format!("{} takes {} bytes, not {}", stringify!($number), size_of::<Self>(), bytes.len());
                Ok(Self::from_be_bytes(bytes.try_into().map_err(wrong)?))
            }
        }
    )*};
}

big_endian!(i16, u16, i32, u32, i64, u64, f32, f64);

impl Codec for () {
    fn encode(&self, _: &mut Vec<u8>) -> Result<(), CodecError> {
        Ok(())
    }

    fn decode(_: &[u8]) -> Result<Self, CodecError> {
        Ok(())
    }

    fn null() -> Option<Self> {
        Some(())
    }

    fn is_null(&self) -> bool {
        true
    }
}

impl<T: Codec> Codec for Option<T> {
    const NAMES_SCHEMA: bool = T::NAMES_SCHEMA;

    fn encode(&self, out: &mut Vec<u8>) -> Result<(), CodecError> {
        self.as_ref().map_or(Ok(()), |value| value.encode(out))
    }

    fn decode(bytes: &[u8]) -> Result<Self, CodecError> {
        T::decode(bytes).map(Some)
    }

    fn decode_for_subject(bytes: &[u8], subject: &str) -> Result<Self, CodecError> {
        T::decode_for_subject(bytes, subject).map(Some)
    }

    fn check_readers(subject: &str) -> Result<(), CodecError> {
        T::check_readers(subject)
    }

    fn null() -> Option<Self> {
        Some(None)
    }

    fn is_null(&self) -> bool {
        self.as_ref().is_none_or(T::is_null)
    }
}

/// Calls [`Codec::check_readers`] for the first key or value of an output topic that has a schema id.
pub(crate) struct ReaderCheck {
    subject: String,
    has_passed: AtomicBool,
}

impl ReaderCheck {
    pub(crate) fn new(topic: &str, part: Part) -> Self {
        Self { subject: part.subject(topic), has_passed: AtomicBool::new(false) }
    }

    pub(crate) fn run<T: Codec>(&self, field: &T) -> Result<()> {
        if T::NAMES_SCHEMA && !field.is_null() && !self.has_passed.load(Ordering::Relaxed) {
            T::check_readers(&self.subject).map_err(Error::Encode)?;
            self.has_passed.store(true, Ordering::Relaxed);
        }
        Ok(())
    }
}

/// Decodes a record's key or value.
pub(crate) fn decode_field<T: Codec>(bytes: Option<&[u8]>) -> Result<T, CodecError> {
    match bytes {
        Some(bytes) => T::decode(bytes),
        None => T::null().ok_or_else(|| "it is null, which only an Option or () can hold".into()),
    }
}

/// Appends the form in which state holds a key or value: a byte that is 0 for null, then the encoding.
pub(crate) fn encode_stored<T: Codec>(value: &T, out: &mut Vec<u8>) -> Result<()> {
    out.push(u8::from(!value.is_null()));
    if value.is_null() { Ok(()) } else { value.encode(out).map_err(Error::Encode) }
}

pub(crate) fn decode_stored<T: Codec>(stored: &[u8]) -> Result<T> {
    decode_field(unwrap_stored(stored)).map_err(Error::StoredState)
}

/// The bytes that a record would hold for a stored key or value.
pub(crate) fn unwrap_stored(stored: &[u8]) -> Option<&[u8]> {
    stored.strip_prefix(&[1])
}

/// Appends a time and a value.
pub(crate) fn encode_timed<T: Codec>(time: i64, value: &T, out: &mut Vec<u8>) -> Result<()> {
    out.extend_from_slice(&time.to_be_bytes());
    encode_stored(value, out)
}

pub(crate) fn decode_timed<T: Codec>(stored: &[u8]) -> Result<(i64, T)> {
    let (time, value) = split_time(stored)?;
    Ok((time, decode_stored(value)?))
}

/// The time that `stored` begins with, and the rest.
pub(crate) fn split_time(stored: &[u8]) -> Result<(i64, &[u8])> {
    let (time, rest) = stored.split_first_chunk().ok_or_else(|| Error::StoredState("an entry is too short".into()))?;
    Ok((i64::from_be_bytes(*time), rest))
}

#[cfg(test)]
mod tests {
    use super::Codec as _;

    #[test]
    fn a_string_in_a_record_is_never_parsed_as_json() {
        let error = serde_json::Value::decode(br#"{"$serde_json::private::RawValue":"[]"}"#).unwrap_err();
        assert!(error.to_string().ends_with("is reserved"), "{error}");
    }
}
