//! Requests that name a group more than once. Kafka describes the group each time. The coordinator is asked only once, and
//! the copies are charged before they are made.

use std::collections::BTreeMap;

use vltava_protocol::messages::{RetainedSize, StrBytes};

use crate::api::admission::Budget;

/// How often a request names each id.
pub struct Repeats<'a> {
    counts: BTreeMap<&'a StrBytes, usize>,
    /// In the order of their first appearance.
    distinct: Vec<&'a StrBytes>,
}

impl<'a> Repeats<'a> {
    pub fn count(ids: &'a [StrBytes]) -> Self {
        let mut counts = BTreeMap::new();
        let is_first = |id: &&'a StrBytes| *counts.entry(*id).and_modify(|count| *count += 1).or_insert(1) == 1;
        let distinct = ids.iter().filter(is_first).collect();
        Self { counts, distinct }
    }

    pub fn distinct(&self) -> impl Iterator<Item = String> {
        self.distinct.iter().map(|id| id.as_str().to_owned())
    }

    /// Each result as often as its id was named. Empty if the budget does not allow it.
    pub fn expand<T: Clone + RetainedSize>(
        &self,
        budget: &Budget<'_>,
        results: Vec<T>,
        id_of: impl Fn(&T) -> &StrBytes,
    ) -> Vec<T> {
        let count = |result: &T| self.counts.get(id_of(result)).copied().unwrap_or(1);
        if !results.iter().all(|result| budget.charge_for(result, count(result))) {
            return Vec::new();
        }
        let copies = |result| {
            let count = count(&result);
            std::iter::repeat_n(result, count)
        };
        results.into_iter().flat_map(copies).collect()
    }
}
