//! DeleteTopics: deletes topics by name, or from version 6 on by name or id.
//!
//! The broker resolves names to ids before it calls the controller. The call may be retried after a lost response, and
//! by then the name may belong to a new topic.

use std::collections::BTreeMap;

use vltava_acl::{Operation, Resource, ResourceType};
use vltava_metadata::ClusterImage;
use vltava_metadata::controller::{
    ControllerError, ControllerRequest, ControllerResponse, DeletedTopics, TopicSelector,
};
use vltava_protocol::make;
use vltava_protocol::messages::delete_topics_response::DeletableTopicResult;
use vltava_protocol::messages::{DeleteTopicsRequest, DeleteTopicsResponse, WireId as _};
use vltava_types::{ErrorCode, TopicId};

use crate::api::RequestContext;
use crate::api::request::access::{Access, AccessContext};
use crate::api::request::audit::changes;
use crate::api::request::mutation_quota;
use crate::api::request::refused::{ControllerTimeout, denied, error_fields, mismatched, refuse, unanswered};
use crate::schemas::protection;

pub const ACCESS: Access<DeleteTopicsRequest> = Access::per_resource(&[
    (Operation::Delete, ResourceType::Cluster),
    (Operation::Delete, ResourceType::Topic),
    (Operation::Describe, ResourceType::Topic),
])
.audited(changes::delete_topics);

pub async fn handle(context: &AccessContext<'_>, request: DeleteTopicsRequest) -> DeleteTopicsResponse {
    let timeout = ControllerTimeout::start(request.timeout_ms);
    let mut results = vec![];
    let mut wanted = vec![];
    let mut selected = Selected::new();
    for ((name, topic_id), count) in selections(context, &request) {
        match select(context, name.as_deref(), topic_id, count > 1, &mut selected) {
            Ok(selector) => wanted.push(selector),
            Err(refused) => {
                // A caller that gave an id learns the name only if it may describe the topic.
                let known = context.image.topic_name(topic_id).filter(|name| {
                    refused.code == ErrorCode::TopicAuthorizationFailed
                        && context.allows(Operation::Describe, Resource::topic(name))
                });
                results.push(describe::<()>(context, name.as_deref().or(known), topic_id, &Err(refused)));
            }
        }
    }
    if wanted.is_empty() {
        return make!(DeleteTopicsResponse { responses: results });
    }

    let asked = ControllerRequest::DeleteTopics { topics: wanted.clone() };
    let outcomes: DeletedTopics = match timeout.call(context.broker, asked).await {
        Ok(ControllerResponse::DeleteTopics(deleted)) => deleted,
        Ok(other) => {
            let failure = mismatched(&other);
            wanted.into_iter().map(|selector| (selector, Err(failure.clone()))).collect()
        }
        Err(_unavailable) => {
            let failure = unanswered(ErrorCode::RequestTimedOut);
            wanted.into_iter().map(|selector| (selector, Err(failure.clone()))).collect()
        }
    };
    let deleted: Vec<TopicId> = outcomes.iter().filter_map(|(_, outcome)| Some(outcome.as_ref().ok()?.0)).collect();
    let is_gone = |image: &ClusterImage| deleted.iter().all(|id| image.topic(*id).is_none());
    context.broker.wait_for_image(timeout.deadline, is_gone).await;

    results.extend(outcomes.iter().map(|(selector, outcome)| match (outcome, selector) {
        (Ok((topic_id, name)), _) => describe(context, Some(name), *topic_id, outcome),
        (Err(_), TopicSelector::Name(name)) => describe(context, Some(name), TopicId::ZERO, outcome),
        (Err(refused), TopicSelector::Id(topic_id)) => match selected.get(topic_id) {
            Some(Some(name)) => describe::<()>(context, Some(name), TopicId::ZERO, &Err(error_for_name(refused))),
            _ => describe(context, None, *topic_id, outcome),
        },
    }));
    make!(DeleteTopicsResponse { responses: results })
}

/// The known topics to delete, each with its name if the request used the name.
type Selected = BTreeMap<TopicId, Option<String>>;

/// Counts how often the request lists each name and id. A topic listed once by name and once by id gets one entry with
/// both.
fn selections(
    context: &AccessContext<'_>,
    request: &DeleteTopicsRequest,
) -> BTreeMap<(Option<String>, TopicId), usize> {
    let named = request.topic_names.iter().map(|name| (Some(name.to_string()), TopicId::ZERO));
    let selected = request.topics.iter().map(|topic| {
        let name = topic.name.as_ref().map(ToString::to_string);
        (name, TopicId::from_wire(topic.topic_id))
    });
    let mut counts = BTreeMap::new();
    for selection in named.chain(selected) {
        *counts.entry(selection).or_default() += 1;
    }
    let identified = request.topics.iter().filter_map(|topic| context.image.topic(TopicId::from_wire(topic.topic_id)));
    let may_delete = |name: &str| {
        may_delete_all(context)
            || [Operation::Describe, Operation::Delete]
                .into_iter()
                .all(|operation| context.allows(operation, Resource::topic(name)))
    };
    for topic in identified.filter(|topic| may_delete(&topic.name)) {
        let by_name = (Some(topic.name.clone()), TopicId::ZERO);
        if counts.contains_key(&by_name) && counts.remove(&(None, topic.topic_id)).is_some() {
            counts.remove(&by_name);
            counts.insert((by_name.0, topic.topic_id), 2);
        }
    }
    counts
}

/// Validates, authorizes and resolves one entry. A topic that the request lists more than once is not deleted.
fn select(
    context: &AccessContext<'_>,
    name: Option<&str>,
    topic_id: TopicId,
    is_repeated: bool,
    selected: &mut Selected,
) -> Result<TopicSelector, ControllerError> {
    if !context.broker.config.topics.delete_enabled {
        let code = if context.version < 3 { ErrorCode::InvalidRequest } else { ErrorCode::TopicDeletionDisabled };
        return Err(refuse(code, "Topic deletion is disabled."));
    }
    let topic_id = match (name, topic_id.is_zero()) {
        (Some(_), false) => {
            return Err(refuse(ErrorCode::InvalidRequest, "You may not specify both topic name and topic id."));
        }
        (None, true) => {
            return Err(refuse(ErrorCode::InvalidRequest, "Neither topic name nor id were specified."));
        }
        _ if is_repeated => return Err(refuse(ErrorCode::InvalidRequest, "Duplicate topic name or id.")),
        (Some(name), true) => {
            authorize_by_name(context, name)?;
            match context.image.topic_by_name(name) {
                Some(topic) => topic.topic_id,
                // The controller may know a topic that this image does not have yet.
                None => return Ok(TopicSelector::Name(name.to_owned())),
            }
        }
        (None, false) => authorize_by_id(context, topic_id).map(|()| topic_id)?,
    };
    protection::check_deletion(context.broker, &context.image, topic_id)?;
    if let Some(topic) = context.image.topic(topic_id) {
        mutation_quota::admit(context, topic.partitions.len())?;
    }
    selected.insert(topic_id, name.map(str::to_owned));
    Ok(TopicSelector::Id(topic_id))
}

fn may_delete_all(context: &AccessContext<'_>) -> bool {
    context.allows(Operation::Delete, Resource::CLUSTER)
}

/// A caller that may describe a topic learns that it is missing, even if it may not delete it.
fn authorize_by_name(context: &AccessContext<'_>, name: &str) -> Result<(), ControllerError> {
    if may_delete_all(context) {
        return Ok(());
    }
    context.authorize(Operation::Describe, Resource::topic(name)).map_err(denied)?;
    context.authorize(Operation::Delete, Resource::topic(name)).map_err(|error| match context.image.topic_id(name) {
        Some(_) => denied(error),
        None => refuse(ErrorCode::UnknownTopicOrPartition, "This server does not host this topic-partition."),
    })
}

/// An id that this broker does not know cannot be authorized, so it must not reach the controller, which may know it.
fn authorize_by_id(context: &AccessContext<'_>, topic_id: TopicId) -> Result<(), ControllerError> {
    if may_delete_all(context) {
        return Ok(());
    }
    let name = context.image.topic_name(topic_id);
    let name = name.ok_or_else(|| refuse(ErrorCode::UnknownTopicId, "This server does not host this topic ID."))?;
    context.authorize(Operation::Delete, Resource::topic(name)).map_err(denied)
}

/// Converts an error about a topic id for a client that sent a name.
fn error_for_name(refused: &ControllerError) -> ControllerError {
    match refused.code {
        ErrorCode::UnknownTopicId => {
            refuse(ErrorCode::UnknownTopicOrPartition, "This server does not host this topic-partition.")
        }
        _ => refused.clone(),
    }
}

fn describe<T>(
    context: &RequestContext<'_>,
    name: Option<&str>,
    topic_id: TopicId,
    outcome: &Result<T, ControllerError>,
) -> DeletableTopicResult {
    let (error_code, error_message) = error_fields(outcome);
    let mut result = make!(DeletableTopicResult { name: name.map(Into::into), error_code });
    if context.version >= 5 {
        result.error_message = error_message;
    }
    if context.version >= 6 {
        result.topic_id = topic_id.to_wire();
    } else {
        result.name.get_or_insert_default();
    }
    result
}
