//! Keys and values in Avro, Protobuf or JSON Schema, with a schema registry and Confluent's wire format.
//!
//! Implement [`Registered`] for a serde type, use [`Framed`] of it in a topology, and call [`use_registry`] first:
//!
//! ```no_run
#![doc = include_str!("../examples/schemas.rs")]
//! ```

mod registry;

use std::ops::{Deref, DerefMut};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
pub use vltava_schema::Format;
use vltava_schema::{Json, wire};

use crate::{Codec, CodecError};
pub use registry::use_registry;

/// A serde type whose records have a schema in the registry.
///
/// A record is decoded with the schema that wrote it, and then read as this type from the JSON that `vltava consume`
/// shows. So serde's `default` and `alias` attributes decide how other versions are read. The constants apply to writing.
pub trait Registered: Serialize + DeserializeOwned + Clone + Send + 'static {
    /// Such as `orders-value`. State and internal topics use it too.
    const SUBJECT: &str;

    /// The schema to register at the first write. Without it, the subject's latest version at that time applies.
    const SCHEMA: Option<(Format, &str)> = None;

    /// The name, subject and version of each schema that [`Self::SCHEMA`] uses.
    const REFERENCES: &[(&str, &str, i32)] = &[];

    /// A Protobuf message other than the schema's first.
    const MESSAGE: Option<&str> = None;
}

/// The [`Codec`] of a [`Registered`] type. Its bytes hold the schema's id, so a new version of a key's schema changes
/// every key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Framed<T>(pub T);

impl<T: Registered> Codec for Framed<T> {
    const NAMES_SCHEMA: bool = true;

    fn encode(&self, out: &mut Vec<u8>) -> Result<(), CodecError> {
        let mut text = Vec::new();
        crate::json::encode(&self.0, &mut text)?;
        out.extend(registry::current()?.serializer::<T>()?.serialize(&Json::parse(str::from_utf8(&text)?)?)?);
        Ok(())
    }

    fn decode(bytes: &[u8]) -> Result<Self, CodecError> {
        Self::decode_for_subject(bytes, T::SUBJECT)
    }

    fn decode_for_subject(bytes: &[u8], subject: &str) -> Result<Self, CodecError> {
        let (id, payload) = wire::split(bytes, None).ok_or("it does not start with a schema id")?;
        let json = registry::current()?.decode(subject, id, &payload)?;
        Ok(Self(vltava_json::from_str(&json.to_string())?))
    }

    fn check_readers(subject: &str) -> Result<(), CodecError> {
        Ok(registry::current()?.check_readers::<T>(subject)?)
    }
}

impl<T> Deref for Framed<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}

impl<T> DerefMut for Framed<T> {
    fn deref_mut(&mut self) -> &mut T {
        &mut self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Settings;

    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    struct Count<const FORMAT: usize> {
        n: i64,
    }

    impl<const FORMAT: usize> Registered for Count<FORMAT> {
        const SUBJECT: &str = "counts-value";
        const SCHEMA: Option<(Format, &str)> = [
            Some((Format::Avro, r#"{"type":"record","name":"C","fields":[{"name":"n","type":"long"}]}"#)),
            Some((Format::Protobuf, "syntax = 'proto3'; message C { int64 n = 1; }")),
            Some((Format::Json, r#"{"properties":{"n":{"minimum":0}}}"#)),
        ][FORMAT];
    }

    fn copy<const FORMAT: usize>(n: i64) -> Result<i64, CodecError> {
        use_registry(&mut Settings::from_iter([("schema.registry.url", "mock://")]))?;
        let mut bytes = Vec::new();
        Framed(Count::<FORMAT> { n }).encode(&mut bytes)?;
        Ok(Framed::<Count<0>>::decode(&bytes)?.n)
    }

    #[test]
    fn every_format_keeps_64_bits_and_checks_its_schema() {
        assert_eq!([copy::<0>, copy::<1>, copy::<2>].map(|copy| copy(i64::MAX).unwrap()), [i64::MAX; 3]);
        assert!(copy::<2>(-1).unwrap_err().to_string().ends_with("field n: expected at least 0"));
    }
}
