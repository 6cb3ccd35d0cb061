//! The audit events of requests: denials and administrative changes. The subscriber bounds and stores them.

pub mod changes;

use vltava_acl::{Decision, Operation, Resource};
use vltava_security::AUDIT;
use vltava_types::ErrorCode;

use crate::api::access::AccessContext;

/// Emits an event about a request. The rate limit is per call site, so one kind of event cannot crowd out another.
macro_rules! event {
    ($context:expr, $($fields:tt)*) => {
        tracing::info!(
            target: AUDIT,
            principal = $context.principal.as_str(),
            peer = %$context.connection.peer,
            listener = $context.connection.listener.as_str(),
            client_id = $context.client_id,
            api = $context.api.name(),
            $($fields)*
        )
    };
}

/// One change that a request asked for, and its outcome.
pub struct Change {
    /// Never contains a secret.
    pub description: String,
    pub error_code: i16,
}

/// An administrative request in flight. If its connection breaks first, the change may still take effect.
pub(super) struct PendingChange<'a> {
    context: &'a AccessContext<'a>,
    is_finished: bool,
}

impl<'a> PendingChange<'a> {
    pub(super) const fn new(context: &'a AccessContext<'a>) -> Self {
        Self { context, is_finished: false }
    }

    pub(super) fn finish(mut self, changes: &[Change]) {
        self.is_finished = true;
        changes.iter().for_each(|change| record_change(self.context, change));
    }
}

impl Drop for PendingChange<'_> {
    fn drop(&mut self) {
        if !self.is_finished {
            event!(self.context, outcome = "UNKNOWN", "change interrupted");
        }
    }
}

pub(super) fn record_change(context: &AccessContext<'_>, change: &Change) {
    if !context.broker.is_audited {
        return;
    }
    let description = change.description.as_str();
    match ErrorCode::from_code(change.error_code).unwrap_or(ErrorCode::UnknownServerError) {
        ErrorCode::None => event!(context, change = description, outcome = "OK", "changed"),
        error => event!(context, change = description, outcome = error.name(), "change failed"),
    }
}

pub(super) fn record_denial(
    context: &AccessContext<'_>,
    operation: Operation,
    resource: Resource<'_>,
    decision: Decision<'_>,
) {
    let resource_type = resource.resource_type.name();
    event!(context, operation = operation.name(), resource_type, resource = resource.name, reason = %decision, "denied");
}
