//! Records denials and administrative changes, as events and in the audit log.
//!
//! The audit log has a line for each single change, which its subscriber writes before the request is answered. It
//! does not pass through the node's history of events, which merges changes and thins out storms.

pub mod change;
pub mod changes;

use vltava_acl::{Decision, Operation, Resource, ResourceType};
use vltava_host::events;
use vltava_protocol::messages::error_name;
use vltava_protocol::versions::ApiKey;
use vltava_security::{AUDIT, Principal};
use vltava_types::ErrorCode;
use vltava_types::event::{Category, Event, EventKind};

use crate::api::ConnectionInfo;
use crate::loggers::abridged;
pub use change::Change;

const ACCESS_DENIED: EventKind = EventKind::info("access-denied", Category::Client);

/// Emits an event about a request. The rate limit is per call site, so one kind of event cannot crowd out another.
macro_rules! event {
    ($origin:expr, $($fields:tt)*) => {
        tracing::info!(
            target: AUDIT,
            principal = $origin.principal.as_str(),
            peer = %$origin.connection.peer,
            listener = $origin.connection.listener.as_str(),
            client_id = $origin.client_id,
            api = $origin.api.name(),
            $($fields)*
        )
    };
}

/// The request that an event is about, and its sender.
#[derive(Clone, Copy)]
pub(crate) struct Origin<'a> {
    pub connection: &'a ConnectionInfo,
    pub client_id: Option<&'a str>,
    pub api: ApiKey,
    pub principal: &'a Principal,
}

impl Origin<'_> {
    /// Puts the sender before the event's message.
    fn emit(self, mut event: Event) {
        let principal = self.principal.as_str();
        let peer = self.connection.peer;
        let client_id = abridged(self.client_id.unwrap_or_default());
        event.message = format!("{principal} at {} (client id {client_id}): {}", peer.ip(), event.message);
        let event = event.with_detail("principal", principal).with_detail("address", peer);
        events::emit(event.with_detail("client_id", client_id).with_detail("api", self.api.name()));
    }
}

/// An administrative request in flight. If its connection breaks first, the change may still take effect.
pub(crate) struct PendingChange<'a> {
    origin: Origin<'a>,
    is_audited: bool,
    is_finished: bool,
}

impl<'a> PendingChange<'a> {
    pub(crate) const fn new(origin: Origin<'a>, is_audited: bool) -> Self {
        Self { origin, is_audited, is_finished: false }
    }

    pub(crate) fn finish(mut self, changes: &[Change]) {
        self.is_finished = true;
        let origin = self.origin;
        change::events(changes).into_iter().for_each(|event| origin.emit(event));
        for change in changes.iter().filter(|_| self.is_audited) {
            let Some(description) = change.description.as_deref() else { continue };
            if change.error_code == ErrorCode::None.code() {
                let [before, after] = change.before_and_after();
                let before = before.as_deref();
                let after = after.as_deref();
                event!(origin, change = description, before, after, outcome = "OK", "changed");
            } else {
                event!(origin, change = description, outcome = error_name(change.error_code), "change failed");
            }
        }
    }
}

impl Drop for PendingChange<'_> {
    fn drop(&mut self) {
        if self.is_finished {
            return;
        }
        // That API also carries the requests of the doctor and other readers.
        if self.origin.api != ApiKey::IncrementalAlterConfigs {
            let message = format!("{} was interrupted, and may still take effect", self.origin.api.name());
            self.origin.emit(Event::new(change::CHANGE_FAILED, message).with_detail("outcome", "UNKNOWN"));
        }
        if self.is_audited {
            event!(self.origin, outcome = "UNKNOWN", "change interrupted");
        }
    }
}

pub(crate) fn record_denial(origin: Origin<'_>, operation: Operation, resource: Resource<'_>, decision: Decision<'_>) {
    let resource_type = resource.resource_type.name();
    event!(origin, operation = operation.name(), resource_type, resource = resource.name, reason = %decision, "denied");
    // Vltava's tools send it before every command, and do without the answer.
    if origin.api == ApiKey::DescribeQuorum {
        return;
    }
    // The reason quotes an ACL, which a user who may describe just the resource must not see.
    let subject = Resource { name: abridged(resource.name), ..resource };
    let message = format!("denied {} on {subject} in {}", operation.name(), origin.api.name());
    let event = Event::new(ACCESS_DENIED, message).with_detail("operation", operation.name());
    origin.emit(match resource.resource_type {
        ResourceType::Topic => event.with_topic(resource.name, []),
        ResourceType::Group => event.with_group(resource.name),
        ResourceType::TransactionalId => event.with_transactional_id(resource.name),
        ResourceType::Cluster | ResourceType::User | ResourceType::DelegationToken => event,
    });
}
