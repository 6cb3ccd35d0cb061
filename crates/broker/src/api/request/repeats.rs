//! Requests that name a resource more than once.

use std::collections::{BTreeMap, BTreeSet};

use vltava_acl::{Operation, Resource};
use vltava_protocol::messages::{RetainedSize, StrBytes};

use crate::api::request::access::AccessContext;
use crate::api::request::memory::Budget;

/// How often a request names each group. Kafka describes the group each time. The coordinator is asked only once, and the
/// copies are charged before they are made.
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

    /// The distinct groups that the client may describe, and those that it may not.
    pub fn authorize_describe(&self, context: &AccessContext<'_>) -> (Vec<String>, Vec<String>) {
        self.distinct().partition(|id| context.authorize(Operation::Describe, Resource::group(id)).is_ok())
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

/// Names that appear more than once.
pub fn duplicates<T: Copy + Ord>(names: impl Iterator<Item = T>) -> BTreeSet<T> {
    let mut seen = BTreeSet::new();
    names.filter(|name| !seen.insert(*name)).collect()
}
