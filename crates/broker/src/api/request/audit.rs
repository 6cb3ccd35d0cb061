//! The audit events of requests: denials and administrative changes. The subscriber bounds and stores them.

pub mod changes;

use vltava_acl::{Decision, Operation, Resource};
use vltava_protocol::messages::error_name;
use vltava_protocol::versions::ApiKey;
use vltava_security::{AUDIT, Principal};
use vltava_types::ErrorCode;

use crate::api::ConnectionInfo;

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

/// One change that a request asked for, and its outcome.
pub struct Change {
    /// Never contains a secret.
    pub description: String,
    pub error_code: i16,
}

/// An administrative request in flight. If its connection breaks first, the change may still take effect.
pub(crate) struct PendingChange<'a> {
    origin: Origin<'a>,
    is_finished: bool,
}

impl<'a> PendingChange<'a> {
    pub(crate) const fn new(origin: Origin<'a>) -> Self {
        Self { origin, is_finished: false }
    }

    pub(crate) fn finish(mut self, changes: &[Change]) {
        self.is_finished = true;
        changes.iter().for_each(|change| record_change(self.origin, change));
    }
}

impl Drop for PendingChange<'_> {
    fn drop(&mut self) {
        if !self.is_finished {
            event!(self.origin, outcome = "UNKNOWN", "change interrupted");
        }
    }
}

pub(crate) fn record_change(origin: Origin<'_>, change: &Change) {
    let description = change.description.as_str();
    if change.error_code == ErrorCode::None.code() {
        event!(origin, change = description, outcome = "OK", "changed");
    } else {
        event!(origin, change = description, outcome = error_name(change.error_code), "change failed");
    }
}

pub(crate) fn record_denial(origin: Origin<'_>, operation: Operation, resource: Resource<'_>, decision: Decision<'_>) {
    let resource_type = resource.resource_type.name();
    event!(origin, operation = operation.name(), resource_type, resource = resource.name, reason = %decision, "denied");
}
