//! StreamsGroupHeartbeat: a member of a streams group joins, learns its tasks or leaves (KIP-1071).

use vltava_acl::{Operation, Resource, ResourceType};
use vltava_coordinator::group::MISSING_INTERNAL_TOPICS;
use vltava_coordinator::records::streams_group::InternalTopic;
use vltava_protocol::make;
use vltava_protocol::messages::{StreamsGroupHeartbeatRequest as Request, StreamsGroupHeartbeatResponse as Response};
use vltava_types::ErrorCode;

use super::create_topics::authorize_creation;
use super::heartbeat::unless_replaced;
use super::join_group::caller;
use crate::api::request::access::{Access, AccessContext};
use crate::api::request::audit::changes;
use crate::groups::settings::check_streams_protocol;
use crate::topic_creation::{self, is_internal, is_valid_name};

pub const ACCESS: Access<Request> = Access::checked(|context, request: &Request| {
    context.authorize(Operation::Read, Resource::group(&request.group_id))
})
.and_per_resource(&[
    (Operation::Describe, ResourceType::Topic),
    (Operation::Create, ResourceType::Cluster),
    (Operation::Create, ResourceType::Topic),
]);

pub async fn handle(context: &AccessContext<'_>, request: Request) -> Response {
    if let Err((error, message)) = check(context, &request) {
        return make!(Response { error_code: error.code(), error_message: message.map(Into::into) });
    }
    let group_id = request.group_id.clone();
    let outcome = context.broker.groups.streams_group_heartbeat(caller(context), request).await;
    let mut result = match unless_replaced(context, &group_id, outcome) {
        Ok(result) => *result,
        Err(error) => return make!(Response { error_code: error.code() }),
    };
    let mut statuses = result.response.status.iter_mut().flatten();
    if let Some(status) = statuses.find(|status| status.status_code == MISSING_INTERNAL_TOPICS)
        && let Err(cause) = create(context, &result.missing_topics)
    {
        status.status_detail = format!("{}; {cause}", status.status_detail).into();
    }
    result.response
}

fn check(context: &AccessContext<'_>, request: &Request) -> Result<(), (ErrorCode, Option<String>)> {
    check_streams_protocol(&context.broker.config, &context.image)
        .map_err(|message| (ErrorCode::UnsupportedVersion, Some(message.to_owned())))?;
    let prohibited = |kind, name: &str| {
        let message = format!("Use of {kind} {name:.1000} in a Kafka Streams topology is prohibited.");
        Err((ErrorCode::StreamsInvalidTopology, Some(message)))
    };
    if let Some(name) = topics(request).find(|name| is_internal(name)) {
        return prohibited("Kafka internal topics", name);
    }
    if let Some(name) = topics(request).find(|name| !is_valid_name(name)) {
        return prohibited("invalid topic names", name);
    }
    topics(request)
        .try_for_each(|name| context.authorize(Operation::Describe, Resource::topic(name)))
        .map_err(|error| (error, None))
}

/// Only a joining member sends its topology.
fn topics(request: &Request) -> impl Iterator<Item = &str> {
    request.topology.iter().flat_map(|topology| &topology.subtopologies).flat_map(|subtopology| {
        let internal = subtopology.repartition_source_topics.iter().chain(&subtopology.state_changelog_topics);
        let others = subtopology.source_topics.iter().chain(&subtopology.repartition_sink_topics);
        others.chain(internal.map(|topic| &topic.name)).map(|name| name.as_str())
    })
}

/// Creates the topics with the sender's permissions: all of them or none. Fails with the text for its status.
fn create(context: &AccessContext<'_>, topics: &[InternalTopic]) -> Result<(), String> {
    let denied = topics.iter().filter(|topic| authorize_creation(context, &topic.name).is_err());
    let denied: Vec<String> = denied.map(|topic| topic.name.clone()).collect();
    if !denied.is_empty() {
        return Err(format!("Unauthorized to CREATE on topics {}.", first_few(&denied)));
    }
    let admit = |topic: &InternalTopic| {
        let is_admitted = context.meter.admit_automatic_creation(usize::try_from(topic.partitions).unwrap_or(0));
        if is_admitted {
            context.record_changes(&[changes::create_streams_topic(&topic.name)]);
        }
        is_admitted
    };
    let failures = topic_creation::streams::start(context.broker, topics, admit);
    if failures.is_empty() { Ok(()) } else { Err(format!("Creation failed: {}.", first_few(&failures))) }
}

fn first_few(texts: &[String]) -> String {
    match texts.split_at(texts.len().min(3)) {
        (shown, []) => shown.join(", "),
        (shown, others) => format!("{} and {} more", shown.join(", "), others.len()),
    }
}
