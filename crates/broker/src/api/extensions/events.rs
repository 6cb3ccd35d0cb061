//! The request for a node's events, which arrives in a tagged field of IncrementalAlterConfigs.

use std::sync::Arc;

use bytes::Bytes;
use vltava_acl::{Operation, Requester, Resource};
use vltava_admin_messages::events::{EVENTS, Page, Record, Request};
use vltava_admin_messages::rpc::{Failure, to_json};
use vltava_host::task;
use vltava_peer::client::{FIRST_CALL_TIMEOUT, NodeAddress};
use vltava_protocol::messages::TaggedFields;
use vltava_types::BrokerId;

use crate::api::request::access::AccessContext;

/// Anyone may send the request, and decoded JSON is many times larger.
const MAX_REQUEST_BYTES: usize = 8 << 10;

pub async fn handle(context: &AccessContext<'_>, fields: &TaggedFields) -> TaggedFields {
    respond(context, fields).await.unwrap_or_else(|failure| EVENTS.encode(&Err::<(), _>(failure)))
}

async fn respond(context: &AccessContext<'_>, fields: &TaggedFields) -> Result<TaggedFields, Failure> {
    if fields.iter().any(|field| field.data().len() > MAX_REQUEST_BYTES) {
        return Err(Failure::new(format!("the request is larger than {MAX_REQUEST_BYTES} bytes")));
    }
    let request: Request = EVENTS.decode(fields)?;
    let relayed = match request.node.map(BrokerId).filter(|id| *id != context.broker.node_id) {
        Some(id) => Some(relay(context, id, &request).await?),
        None => None,
    };
    // Limits how many of these requests compute at once.
    context.budget.take_thread().await;
    let (broker, principal) = (Arc::clone(context.broker), context.principal.clone());
    let address = context.connection.peer.ip();
    task::blocking(move || {
        let json = relayed.or_else(|| broker.reporter.get()?.events(&to_json(&request)));
        let mut page = EVENTS.decode::<Result<Page, Failure>>(&EVENTS.wrap(json.ok_or(EVENTS.unsupported())?))??;
        let image = broker.image();
        if let Some(authorizer) = &broker.authorizer {
            let allows = |operation, resource: Resource<'_>| {
                let requester = Requester { principal: principal.as_str(), address };
                authorizer.decide(&image.acls, requester, operation, resource).is_allowed()
            };
            let shown = page.events.into_iter().filter_map(|record| visible(record, allows));
            // A hidden topic must not be found by its name either.
            page.events = shown.filter(|record| request.filter.matches(record)).collect();
        }
        let voters = broker.controller.voters().endpoints.into_keys();
        page.nodes = voters.chain(image.brokers.keys().copied()).map(BrokerId::value).collect();
        Ok(EVENTS.encode(&Ok::<_, Failure>(page)))
    })
    .await
}

async fn relay(context: &AccessContext<'_>, id: BrokerId, request: &Request) -> Result<Bytes, Failure> {
    let voter = context.broker.controller.voters().endpoints.remove(&id);
    let endpoint = voter.or_else(|| Some(context.image.broker(id)?.peer.clone()));
    let address = NodeAddress::new(id, &endpoint.ok_or_else(|| Failure::new(format!("there is no node {id}")))?);
    let answer = vltava_peer::reports::read_events(&address, to_json(request), FIRST_CALL_TIMEOUT).await;
    answer.map_err(|error| Failure::new(error.to_string()))?.ok_or(EVENTS.unsupported())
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
    is_visible.then_some(record)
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
        let (kind, cluster) = (EventKind::info("tested", Category::Change), Resource::CLUSTER.name);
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
