//! Counts a store's requests and bytes.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;

use super::{Listing, Response, Store};
use crate::status::{Counters, RequestCounters};

pub struct Metered {
    store: Arc<dyn Store>,
    counters: Arc<Counters>,
}

impl Metered {
    pub fn new(store: Arc<dyn Store>, counters: Arc<Counters>) -> Self {
        Self { store, counters }
    }
}

impl Store for Metered {
    fn put<'a>(&'a self, key: &'a str, parts: Vec<Bytes>) -> Response<'a, ()> {
        let size = parts.iter().map(Bytes::len).sum();
        count(&self.counters.put, self.store.put(key, parts), move |()| size)
    }

    fn get<'a>(&'a self, key: &'a str, range: Option<Range<u64>>) -> Response<'a, Bytes> {
        count(&self.counters.get, self.store.get(key, range), Bytes::len)
    }

    fn list<'a>(&'a self, directory: &'a str) -> Response<'a, Listing> {
        count(&self.counters.list, self.store.list(directory), |_| 0)
    }

    fn list_after<'a>(&'a self, directory: &'a str, start: &'a str) -> Response<'a, Vec<String>> {
        count(&self.counters.list, self.store.list_after(directory, start), |_| 0)
    }

    fn delete(&self, keys: Vec<String>) -> Response<'_, ()> {
        if keys.is_empty() {
            return Box::pin(std::future::ready(Ok(())));
        }
        count(&self.counters.delete, self.store.delete(keys), |()| 0)
    }
}

fn count<'a, T: 'a>(
    counters: &'a RequestCounters,
    request: Response<'a, T>,
    size: impl FnOnce(&T) -> usize + Send + 'a,
) -> Response<'a, T> {
    Box::pin(async move {
        counters.requests.fetch_add(1, Relaxed);
        let result = request.await;
        match &result {
            Ok(value) => counters.bytes.fetch_add(size(value) as u64, Relaxed),
            Err(_) => counters.errors.fetch_add(1, Relaxed),
        };
        result
    })
}
