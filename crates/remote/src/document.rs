//! The JSON objects in the store, which carry their own checksum.
//!
//! ```text
//! {"version":1,"crc32c":"<8 hex digits>","content":<JSON>}
//! ```
//!
//! The checksum covers the object's key and then the bytes of the content, so an object under another's key is corrupt.

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::store::{Store, StoreError};

/// Stores a document and reads it back.
pub async fn write(store: &dyn Store, key: &str, content: &(impl Serialize + Sync)) -> Result<(), StoreError> {
    let bytes = encode(key, content);
    store.put(key, vec![bytes.clone()]).await?;
    if store.get(key, None).await? == bytes { Ok(()) } else { Err(StoreError::Corrupt(key.to_owned())) }
}

pub async fn read<T: DeserializeOwned>(store: &dyn Store, key: &str) -> Result<T, StoreError> {
    decode(key, &store.get(key, None).await?).ok_or_else(|| StoreError::Corrupt(key.to_owned()))
}

fn encode(key: &str, content: &impl Serialize) -> Bytes {
    let content = serde_json::to_vec(content).expect("a document has only text keys");
    [header(key, &content).as_bytes(), &content, b"}\n"].concat().into()
}

fn decode<T: DeserializeOwned>(key: &str, bytes: &[u8]) -> Option<T> {
    let (found, content) = bytes.trim_ascii_end().strip_suffix(b"}")?.split_at_checked(header(key, b"").len())?;
    (found == header(key, content).as_bytes()).then(|| vltava_json::from_slice(content).ok())?
}

fn header(key: &str, content: &[u8]) -> String {
    let crc = crc32c::crc32c_append(crc32c::crc32c(key.as_bytes()), content);
    format!(r#"{{"version":1,"crc32c":"{crc:08x}","content":"#)
}

#[cfg(test)]
mod tests;
