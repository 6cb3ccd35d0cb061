//! Merges the events of all nodes into one timeline.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::join_all;
use tokio::time::timeout;
use vltava_client::{Admin, ClientError};

pub use vltava_admin_messages::events::{EVENTS, Filter, Page, Record, Request, printable, rounded_duration};

use crate::rpc::{Failure, LOCAL_TIMEOUT, VERSION};

const UNSUPPORTED: &str =
    "this cluster records no events: Apache Kafka has none, and neither have earlier releases of Vltava";

/// Reads a cluster's events, and on each further call those that are new.
pub struct Reader {
    admin: Admin,
    filter: Filter,
    is_verbatim: bool,
    nodes: BTreeMap<i32, Node>,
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

#[derive(Default)]
struct Node {
    /// Kept while it works, so that following opens no new connections.
    route: Option<Route>,
    /// The last sequence number that was read.
    read: u64,
}

struct Route {
    admin: Admin,
    /// Whether another broker relays the requests.
    is_relayed: bool,
}

impl Reader {
    /// For people: repeated failures are folded, and an event lists only the topic that the filter names.
    #[must_use]
    pub const fn new(admin: Admin, filter: Filter) -> Self {
        Self { admin, filter, is_verbatim: false, nodes: BTreeMap::new() }
    }

    /// For scripts: each event as it was recorded.
    #[must_use]
    pub const fn verbatim(admin: Admin, filter: Filter) -> Self {
        Self { admin, filter, is_verbatim: true, nodes: BTreeMap::new() }
    }

    /// The latest `limit` events that no earlier call has covered. Fails if no node has answered.
    pub async fn read(&mut self, limit: usize) -> Result<Timeline, Failure> {
        let metadata = timeout(LOCAL_TIMEOUT, self.admin.client().metadata(Some(&[]), false)).await;
        let metadata =
            metadata.unwrap_or(Err(ClientError::TimedOut)).inspect_err(|_| self.admin.client().ask_another());
        let live: BTreeSet<i32> = metadata?.brokers.iter().map(|broker| broker.node_id).collect();
        let (mut answers, mut unasked) = (BTreeMap::new(), live.clone());
        let request =
            Request { filter: self.filter.clone(), limit, folds_repeats: !self.is_verbatim, ..Request::default() };
        // The brokers name the controllers, and the brokers that are down.
        while !unasked.is_empty() {
            unasked.iter().for_each(|id| _ = self.nodes.entry(*id).or_default());
            let nodes = self.nodes.iter_mut().filter(|(id, _)| unasked.contains(*id));
            let reads = nodes.map(|(id, node)| node.read(*id, live.contains(id), self.admin.fork(), &request));
            answers.extend(unasked.iter().copied().zip(join_all(reads.collect::<Vec<_>>()).await));
            let named = answers.values().flatten().flat_map(|page: &Page| &page.nodes);
            unasked = named.copied().filter(|id| !answers.contains_key(id)).collect();
        }
        let mut timeline = merge(answers, &self.filter, limit)?;
        if let Some(topic) = self.filter.topic.as_ref().filter(|_| !self.is_verbatim) {
            for event in &mut timeline.events {
                (event.topics, event.omitted_topics) = (event.topics.filtered(|name| name == topic), 0);
            }
        }
        Ok(timeline)
    }
}

impl Node {
    /// Asks a live broker itself, and otherwise through a relay, which also works if its advertised address is wrong.
    async fn read(&mut self, id: i32, is_live: bool, admin: Admin, request: &Request) -> Result<Page, Failure> {
        let request = Request { node: Some(id), after: self.read, ..request.clone() };
        let mut route = self.route.take().unwrap_or_else(|| Route { admin: admin.fork(), is_relayed: !is_live });
        let mut result = route.read(id, request.clone()).await;
        if !route.is_relayed && result.as_ref().is_err_and(|failure| *failure != EVENTS.unsupported()) {
            route = Route { admin, is_relayed: true };
            result = route.read(id, request).await;
        }
        if let Ok(page) = &result {
            (self.read, self.route) = (page.latest, Some(route));
        }
        result
    }
}

impl Route {
    /// Joins pages until they have `limit` events.
    async fn read(&mut self, id: i32, mut request: Request) -> Result<Page, Failure> {
        let mut all = self.call(id, &request).await?;
        while all.next.is_some() && all.events.len() < request.limit {
            request.before = all.next;
            let page = self.call(id, &request).await?;
            all.events.extend(page.events);
            all.next = page.next;
        }
        Ok(all)
    }

    async fn call(&mut self, id: i32, request: &Request) -> Result<Page, Failure> {
        let (request, is_relayed, client) = (EVENTS.request(request), self.is_relayed, self.admin.client());
        let call = async {
            if is_relayed {
                client.call_any(VERSION, &request).await
            } else {
                client.call_broker(id, VERSION, &request).await
            }
        };
        let response = timeout(LOCAL_TIMEOUT, call).await.unwrap_or(Err(ClientError::TimedOut))?;
        EVENTS.decode(&response.unknown_tagged_fields)?
    }
}

fn merge(answers: BTreeMap<i32, Result<Page, Failure>>, filter: &Filter, limit: usize) -> Result<Timeline, Failure> {
    if answers.values().all(Result::is_err) {
        let mut failures = answers.into_values().filter_map(Result::err);
        return Err(failures.find(|it| *it != EVENTS.unsupported()).unwrap_or_else(|| Failure::new(UNSUPPORTED)));
    }
    let mut timeline = Timeline::default();
    for (id, answer) in answers {
        match answer {
            Ok(page) => {
                timeline.has_earlier |= page.next.is_some();
                timeline.events.extend(page.events);
                for (category, time_ms) in page.dropped_until_ms {
                    let latest = timeline.dropped_until_ms.entry(category).or_insert(time_ms);
                    *latest = time_ms.max(*latest);
                }
            }
            Err(failure) if failure == EVENTS.unsupported() => {
                timeline.missing.insert(id, "it, or the broker that relays to it, runs an earlier release".to_owned());
            }
            Err(failure) => _ = timeline.missing.insert(id, format!("it did not answer ({failure})")),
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
