//! Record headers. Operators pass the headers of an input record on to the records that result from it.

use bytes::Bytes;
use vltava_client::RecordHeader;

use crate::Stream;

/// The headers of a record, in order. A name can occur several times, and a value can be null.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Headers(pub(crate) Vec<RecordHeader>);

impl Headers {
    /// The value of the last header with this name. `None` if there is no such header or its value is null.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&[u8]> {
        self.0.iter().rev().find(|header| header.key == name)?.value.as_deref()
    }

    /// All names and values.
    pub fn iter(&self) -> impl Iterator<Item = (&[u8], Option<&[u8]>)> {
        self.0.iter().map(|header| (&header.key[..], header.value.as_deref()))
    }

    /// Replaces all headers with this name.
    pub fn insert(&mut self, name: &str, value: impl Into<Bytes>) {
        self.remove(name);
        self.append(name, Some(value.into()));
    }

    /// Adds a header, and keeps those with the same name.
    pub fn append(&mut self, name: &str, value: Option<Bytes>) {
        self.0.push(RecordHeader { key: Bytes::copy_from_slice(name.as_bytes()), value });
    }

    /// Removes all headers with this name.
    pub fn remove(&mut self, name: &str) {
        self.0.retain(|header| header.key != name);
    }
}

impl<'a, V: Into<Bytes>> FromIterator<(&'a str, V)> for Headers {
    fn from_iter<I: IntoIterator<Item = (&'a str, V)>>(pairs: I) -> Self {
        let mut headers = Self::default();
        pairs.into_iter().for_each(|(name, value)| headers.append(name, Some(value.into())));
        headers
    }
}

impl<K: Clone + 'static, V: Clone + 'static> Stream<K, V> {
    /// As [`Stream::map_values`], with the record's headers to read and change. Only the returned stream sees a change.
    #[must_use]
    pub fn map_values_with_headers<W: Clone + 'static>(
        &self,
        map: impl Fn(V, &mut Headers) -> W + Send + Sync + 'static,
    ) -> Stream<K, W> {
        self.then(move |task, key, value, time, next| {
            let original = task.headers.clone();
            let value = map(value, &mut task.headers);
            let outcome = next.forward(task, key, value, time);
            task.headers = original;
            outcome
        })
    }
}
