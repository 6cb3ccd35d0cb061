//! The request for a node's events, which arrives in a tagged field of IncrementalAlterConfigs.

use vltava_acl::{Operation, Resource};
use vltava_admin_messages::events::{EVENTS, Page, Record, Request};
use vltava_admin_messages::rpc::Service;
use vltava_history::findings::without_writers;
use vltava_peer::reports::Memory;

use super::any_node::{NodeRequest, User};

impl NodeRequest for Request {
    type Page = Page;
    const SERVICE: Service = EVENTS;
    const MEMORY: Memory = Memory::Events;

    fn node(&self) -> Option<i32> {
        self.node
    }

    fn finish(&self, mut page: Page, user: &User, nodes: Vec<i32>) -> Page {
        if user.is_restricted() {
            let allows = |operation, resource: Resource<'_>| user.may(operation, resource);
            let shown = page.events.into_iter().filter_map(|record| visible(record, allows));
            // A hidden topic must not be found by its name either.
            page.events = shown.filter(|record| self.filter.matches(record)).collect();
        }
        Page { nodes, ..page }
    }
}

/// What a user may see of an event.
fn visible(mut record: Record, allows: impl Fn(Operation, Resource<'_>) -> bool) -> Option<Record> {
    let operation = if record.shows_configs { Operation::DescribeConfigs } else { Operation::Describe };
    // The message may name the topic if there is just one.
    let has_one_topic = record.topics.iter().take(2).count() == 1;
    // The permission on the cluster does not reveal the configs of topics.
    let has_topic_configs = record.shows_configs && !record.topics.is_empty();
    record.topics = record.topics.filtered(|name| allows(operation, Resource::topic(name)));
    let group = record.group.as_deref().map(Resource::group);
    let subjects =
        Vec::from_iter(group.into_iter().chain(record.transactional_id.as_deref().map(Resource::transactional_id)));
    let is_visible = if has_one_topic && record.topics.is_empty() {
        false
    } else if subjects.is_empty() {
        !record.topics.is_empty() || (!has_topic_configs && allows(operation, Resource::CLUSTER))
    } else {
        subjects.into_iter().all(|subject| allows(operation, subject))
    };
    let record = is_visible.then_some(record)?;
    if allows(Operation::Describe, Resource::CLUSTER) { Some(record) } else { without_writers(record) }
}

#[cfg(test)]
mod tests {
    use vltava_types::event::{Category, Event, EventKind};

    use super::*;

    /// The topics that a user sees who may describe these names, and nothing's configs.
    fn seen(kind: EventKind, group: Option<&str>, topics: &[&str], names: &[&str]) -> Option<Vec<String>> {
        let mut event = topics.iter().fold(Event::new(kind, String::new()), |event, name| event.with_topic(name, []));
        event.group = group.map(str::to_owned);
        let allows = |operation, it: Resource<'_>| operation == Operation::Describe && names.contains(&it.name);
        visible(Record::new(&event, 1, 0), allows).map(|record| record.topics.iter().map(|(name, _)| name).collect())
    }

    #[test]
    fn a_user_sees_only_what_they_may_describe() {
        let kind = EventKind::info("tested", Category::Change);
        let cluster = Resource::CLUSTER.name;
        assert_eq!(seen(kind, None, &[], &["a"]), None);
        assert_eq!(seen(kind, None, &[], &[cluster]), Some(vec![]));
        assert_eq!(seen(kind, None, &["a", "b"], &["b"]), Some(vec!["b".to_owned()]));
        assert_eq!(seen(kind, None, &["a", "b"], &[cluster]), Some(vec![]));
        assert_eq!(seen(kind, None, &["a"], &[cluster]), None);
        assert_eq!(seen(kind, Some("g"), &["a"], &["a", cluster]), None);
        assert_eq!(seen(kind, Some("g"), &["a"], &["g"]), None);
        assert_eq!(seen(kind, Some("g"), &["a", "b"], &["g"]), Some(vec![]));
        assert_eq!(seen(kind.showing_configs(), None, &["a"], &["a"]), None);
    }
}
