//! Remembers the registry's positive answers for as long as they are valid, so that most batches need not ask.

use std::collections::BTreeSet;

use tokio::time::Instant;
use vltava_types::TopicId;

use super::SchemaUse;

/// The uses that were approved within one lease, which is short enough to bound their number.
#[derive(Default)]
pub(super) struct Approvals {
    lease_end: Option<Instant>,
    uses: BTreeSet<(TopicId, SchemaUse)>,
}

impl Approvals {
    pub(super) fn contains(&self, topic_id: TopicId, schema: SchemaUse, now: Instant) -> bool {
        Some(now) < self.lease_end && self.uses.contains(&(topic_id, schema))
    }

    pub(super) fn insert(&mut self, topic_id: TopicId, uses: &[SchemaUse], lease_end: Instant) {
        if self.lease_end < Some(lease_end) {
            *self = Self { lease_end: Some(lease_end), uses: BTreeSet::new() };
        }
        if self.lease_end == Some(lease_end) {
            self.uses.extend(uses.iter().map(|schema| (topic_id, *schema)));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::schemas::{Part, SchemaId, Strategy};

    #[test]
    fn a_new_lease_does_not_extend_the_approvals_of_an_older_one() {
        let [old, new] =
            [1, 2].map(|id| SchemaUse { id: SchemaId::Id(id), part: Part::Value, strategy: Strategy::Topic });
        let mut approvals = Approvals::default();
        let topic = TopicId::ZERO;
        let now = Instant::now();
        let [first_end, second_end] = [1, 2].map(|seconds| now + Duration::from_secs(seconds));
        approvals.insert(topic, &[old], first_end);
        approvals.insert(topic, &[new], second_end);
        approvals.insert(topic, &[old], first_end);
        assert!(!approvals.contains(topic, old, first_end));
        assert!(approvals.contains(topic, new, first_end));
        assert!(!approvals.contains(topic, new, second_end));
    }
}
