//! Stateless operators whose functions can fail. [`Topology::on_error`](crate::Topology::on_error) decides what then
//! happens to the input record.

use crate::{CodecError, Error, Stream};

impl<K: Clone + 'static, V: Clone + 'static> Stream<K, V> {
    /// As [`Stream::filter`], but an error fails the input record.
    #[must_use]
    pub fn try_filter<E: Into<CodecError>>(
        &self,
        keep: impl Fn(&K, &V) -> Result<bool, E> + Send + Sync + 'static,
    ) -> Self {
        self.then(move |task, key, value, time, next| match keep(&key, &value).map_err(Error::operator)? {
            true => next.forward(task, key, value, time),
            false => Ok(()),
        })
    }

    /// As [`Stream::map`], but an error fails the input record.
    #[must_use]
    pub fn try_map<L: Clone + 'static, W: Clone + 'static, E: Into<CodecError>>(
        &self,
        map: impl Fn(K, V) -> Result<(L, W), E> + Send + Sync + 'static,
    ) -> Stream<L, W> {
        self.try_flat_map(move |key, value| map(key, value).map(|record| [record]))
    }

    /// As [`Stream::map_values`], but an error fails the input record.
    #[must_use]
    pub fn try_map_values<W: Clone + 'static, E: Into<CodecError>>(
        &self,
        map: impl Fn(V) -> Result<W, E> + Send + Sync + 'static,
    ) -> Stream<K, W> {
        self.then(move |task, key, value, time, next| {
            next.forward(task, key, map(value).map_err(Error::operator)?, time)
        })
    }

    /// As [`Stream::flat_map`], but an error fails the input record.
    #[must_use]
    pub fn try_flat_map<L: Clone + 'static, W: Clone + 'static, I: IntoIterator<Item = (L, W)>, E: Into<CodecError>>(
        &self,
        map: impl Fn(K, V) -> Result<I, E> + Send + Sync + 'static,
    ) -> Stream<L, W> {
        let stream = self.then(move |task, key, value, time, next| {
            let mut records = map(key, value).map_err(Error::operator)?.into_iter();
            records.try_for_each(|(key, value)| next.forward(task, key, value, time))
        });
        Stream { is_rekeyed: true, ..stream }
    }

    /// As [`Stream::flat_map_values`], but an error fails the input record.
    #[must_use]
    pub fn try_flat_map_values<W: Clone + 'static, I: IntoIterator<Item = W>, E: Into<CodecError>>(
        &self,
        map: impl Fn(V) -> Result<I, E> + Send + Sync + 'static,
    ) -> Stream<K, W> {
        self.then(move |task, key: K, value, time, next| {
            let mut values = map(value).map_err(Error::operator)?.into_iter();
            values.try_for_each(|value| next.forward(task, key.clone(), value, time))
        })
    }

    /// As [`Stream::for_each`], but an error fails the input record.
    pub fn try_for_each<E: Into<CodecError>>(&self, action: impl Fn(K, V) -> Result<(), E> + Send + Sync + 'static) {
        self.attach(move |_, key, value, _| action(key, value).map_err(Error::operator));
    }
}
