//! Merges the events of all nodes into one timeline.

use std::collections::BTreeMap;

use vltava_admin_messages::rpc::Service;
use vltava_client::Admin;

pub use vltava_admin_messages::events::{
    EVENTS, Filter, Page, Record, Request, is_unprintable, printable, rounded_duration,
};

use crate::every_node::{self, Call, Nodes, Question};
use crate::rpc::Failure;

const UNSUPPORTED: &str =
    "this cluster records no events: Apache Kafka has none, and neither have earlier releases of Vltava";

/// Reads a cluster's events, and on each further call those that are new.
pub struct Reader {
    nodes: Nodes,
    filter: Filter,
    is_verbatim: bool,
    /// By node, the last sequence number that was read.
    read: BTreeMap<i32, u64>,
}

#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Timeline {
    /// The oldest first, by the clocks of their nodes.
    pub events: Vec<Record>,
    /// Whether the limit has left out earlier events.
    pub has_earlier: bool,
    /// The nodes whose events are missing, each with the reason.
    pub missing: BTreeMap<i32, String>,
    /// By category, the time until which some node has dropped events that the filter might match.
    pub dropped_until_ms: BTreeMap<String, i64>,
}

/// Asks each node for the events that follow those that were read.
struct Unread {
    request: Request,
    read: BTreeMap<i32, u64>,
}

impl Reader {
    /// For people: repeated failures are folded, and an event lists only the topic that the filter names.
    #[must_use]
    pub const fn new(admin: Admin, filter: Filter) -> Self {
        Self { nodes: Nodes::new(admin), filter, is_verbatim: false, read: BTreeMap::new() }
    }

    /// For scripts: each event as it was recorded.
    #[must_use]
    pub const fn verbatim(admin: Admin, filter: Filter) -> Self {
        Self { nodes: Nodes::new(admin), filter, is_verbatim: true, read: BTreeMap::new() }
    }

    /// The latest `limit` events that no earlier call has covered. Fails if no node has answered.
    pub async fn read(&mut self, limit: usize) -> Result<Timeline, Failure> {
        let request =
            Request { filter: self.filter.clone(), limit, folds_repeats: !self.is_verbatim, ..Request::default() };
        let answers = self.nodes.ask(&Unread { request, read: self.read.clone() }).await?;
        self.read.extend(answers.iter().filter_map(|(id, answer)| Some((*id, answer.as_ref().ok()?.latest))));
        let mut timeline = merge(answers, &self.filter, limit)?;
        if !self.is_verbatim {
            timeline.keep_topic_of(&self.filter);
        }
        Ok(timeline)
    }
}

impl Timeline {
    /// Makes each event list only the topic that the filter names, if it names one.
    pub fn keep_topic_of(&mut self, filter: &Filter) {
        let Some(topic) = &filter.topic else { return };
        for event in &mut self.events {
            (event.topics, event.omitted_topics) = (event.topics.filtered(|name| name == topic), 0);
        }
    }
}

impl Question for Unread {
    type Page = Page;
    const SERVICE: Service = EVENTS;

    async fn ask(&self, id: i32, route: &mut impl Call) -> Result<Page, Failure> {
        let after = self.read.get(&id).copied().unwrap_or(0);
        Request { after, ..self.request.clone() }.ask(id, route).await
    }

    fn nodes(page: &Page) -> &[i32] {
        &page.nodes
    }
}

impl Question for Request {
    type Page = Page;
    const SERVICE: Service = EVENTS;

    /// Joins pages until they have `limit` events.
    async fn ask(&self, id: i32, route: &mut impl Call) -> Result<Page, Failure> {
        let mut request = Self { node: Some(id), ..self.clone() };
        let mut all: Page = route.call(id, EVENTS, &request).await?;
        while all.next.is_some() && all.events.len() < request.limit {
            request.before = all.next;
            let page: Page = route.call(id, EVENTS, &request).await?;
            all.events.extend(page.events);
            all.next = page.next;
        }
        Ok(all)
    }

    fn nodes(page: &Page) -> &[i32] {
        &page.nodes
    }
}

/// The latest `limit` events of the nodes' pages. Fails if no node has answered.
pub fn merge(
    answers: BTreeMap<i32, Result<Page, Failure>>,
    filter: &Filter,
    limit: usize,
) -> Result<Timeline, Failure> {
    let (pages, missing) = every_node::split(answers, EVENTS, UNSUPPORTED)?;
    let mut timeline = Timeline { missing, ..Timeline::default() };
    for page in pages {
        timeline.has_earlier |= page.next.is_some();
        timeline.events.extend(page.events);
        for (category, time_ms) in page.dropped_until_ms {
            let latest = timeline.dropped_until_ms.entry(category).or_insert(time_ms);
            *latest = time_ms.max(*latest);
        }
    }
    timeline.events.sort_by_key(|event| (event.time_ms, event.node, event.sequence));
    let excess = timeline.events.len().saturating_sub(limit);
    timeline.events.drain(..excess);
    timeline.has_earlier |= excess > 0;
    let shown_since_ms = timeline.events.first().filter(|_| timeline.has_earlier).map(|first| first.time_ms);
    timeline.dropped_until_ms.retain(|_, until_ms| filter.since_ms.max(shown_since_ms) <= Some(*until_ms));
    Ok(timeline)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn page(times: &[i64], dropped_until_ms: i64) -> Result<Page, Failure> {
        let events = times.iter().map(|time_ms| Record { time_ms: *time_ms, ..Record::default() }).collect();
        Ok(Page { events, dropped_until_ms: [("group".to_owned(), dropped_until_ms)].into(), ..Page::default() })
    }

    #[test]
    fn the_latest_events_of_all_nodes_are_shown_and_each_gap_is_named() {
        let answers = || [(1, page(&[9, 5], 1)), (2, page(&[7, 3], 2)), (3, Err(EVENTS.unsupported()))].into();
        let all = merge(answers(), &Filter::default(), 4).unwrap();
        assert_eq!((all.has_earlier, all.dropped_until_ms["group"]), (false, 2));
        assert!(all.missing[&3].contains("earlier release"));
        let latest = merge(answers(), &Filter::default(), 3).unwrap();
        assert_eq!(Vec::from_iter(latest.events.iter().map(|event| event.time_ms)), [5, 7, 9]);
        assert_eq!((latest.has_earlier, latest.dropped_until_ms.len()), (true, 0));
    }

    #[test]
    fn kafka_is_named() {
        let failure = merge([(1, Err(EVENTS.unsupported()))].into(), &Filter::default(), 1).unwrap_err();
        assert_eq!(failure.message, UNSUPPORTED);
    }
}
