//! What each API requires of its caller, and how a handler asks the authorizer.
//!
//! Every handler's file has a constant `ACCESS`, and the dispatch table does not compile without it. What concerns the
//! whole request is checked here, so that a denied request never reaches its handler. What concerns single topics or
//! groups is declared here and checked by the handler, which reports it per resource.
//!
//! Invariant: a name is authorized before it is looked up.

use std::ops::Deref;
use std::sync::{Arc, OnceLock};

use vltava_acl::{AclSet, Authorizer, Operation, Requester, Resource, ResourceType};
use vltava_coordinator::group::TopicFilter;
use vltava_protocol::messages::RequestResponsePair;
use vltava_protocol::versions::ApiKey;
use vltava_security::Principal;
use vltava_types::ErrorCode;

use crate::api::request::audit::{self, Change, PendingChange};
use crate::api::request::error_responses::{ErrorResponse, Failure};
use crate::api::request::grants::Grants;
use crate::api::request::memory::Budget;
use crate::api::request::refused::{denied, refuse};
use crate::api::{Caller, Refusal, RequestContext};
use crate::authorizer::authorized_operations;
use crate::loggers::AUTHORIZER;
use crate::quotas::Meter;
use crate::shares::sessions::ShareConnection;
use crate::topic_creation::SCHEMAS_TOPIC;
use crate::workarounds::ClientSoftware;

/// Decides whether a request may be served at all.
type Check<R> = fn(&AccessContext<'_>, &R) -> Result<(), ErrorCode>;
/// Builds the response to a denied request of some version.
type Deny<R> = fn(i16, R, ErrorCode) -> <R as RequestResponsePair>::Response;
/// Describes what a request has changed or failed to change. The context's image is from before the request.
type Describe<R> = fn(&RequestContext<'_>, &R, &<R as RequestResponsePair>::Response) -> Vec<Change>;
type Permissions = &'static [(Operation, ResourceType)];

/// The declaration of what an API authorizes.
pub struct Access<R: RequestResponsePair> {
    gate: Gate<R>,
    deny: Deny<R>,
    per_resource: Permissions,
    changes: Option<Describe<R>>,
}

/// What the whole request needs.
enum Gate<R> {
    Open,
    Cluster(Operation),
    Custom(Check<R>),
}

impl<R: ErrorResponse + Clone> Access<R> {
    /// The API needs no permission.
    pub const fn everyone() -> Self {
        let deny = |version, request: R, code| request.error_response(&Failure::new(version, refuse(code, "")));
        Self { gate: Gate::Open, deny, per_resource: &[], changes: None }
    }

    /// The request needs one operation on the cluster.
    pub const fn cluster(operation: Operation) -> Self {
        Self { gate: Gate::Cluster(operation), ..Self::everyone() }
    }

    /// The request needs what `check` asks the authorizer for.
    pub const fn checked(check: Check<R>) -> Self {
        Self { gate: Gate::Custom(check), ..Self::everyone() }
    }

    /// The handler checks these permissions for each resource.
    pub const fn per_resource(permissions: Permissions) -> Self {
        Self::everyone().and_per_resource(permissions)
    }

    pub const fn and_per_resource(self, per_resource: Permissions) -> Self {
        Self { per_resource, ..self }
    }

    /// A denial has Kafka's message beside its error code.
    pub const fn with_denial_message(self) -> Self {
        self.denied_with(|version, request, code| request.error_response(&Failure::new(version, denied(code))))
    }

    /// A denial differs from the API's [`ErrorResponse`].
    pub const fn denied_with(self, deny: Deny<R>) -> Self {
        Self { deny, ..self }
    }

    /// The API is administrative: its changes become events, and go to the audit log.
    pub const fn audited(self, changes: Describe<R>) -> Self {
        Self { changes: Some(changes), ..self }
    }

    /// The context for this API's handler. There is no other way to get one.
    pub(crate) fn context<'a>(
        &self,
        request: &'a RequestContext<'a>,
        api: ApiKey,
        caller: &Caller<'a>,
    ) -> AccessContext<'a> {
        let Caller { principal, budget, meter, share_connection, software, .. } = *caller;
        AccessContext {
            request,
            api,
            principal,
            budget,
            meter,
            share_connection,
            software,
            grants: None,
            refusal: None,
            declared: Some(self.per_resource),
        }
    }

    /// Returns the request if its handler may run, and otherwise the response that denies it.
    pub(crate) fn admit(&self, context: &AccessContext<'_>, request: R) -> Result<R, R::Response> {
        let context = AccessContext { declared: None, ..*context };
        let outcome = match self.gate {
            Gate::Open => return Ok(request),
            Gate::Cluster(operation) => context.authorize(operation, Resource::CLUSTER),
            Gate::Custom(check) => check(&context, &request),
        };
        match outcome {
            Ok(()) => Ok(request),
            Err(error) => Err((self.deny)(context.version, request, error)),
        }
    }

    /// Runs `handler` unless the request is denied, and records its changes.
    pub(crate) async fn serve<F: Future<Output = R::Response>>(
        self,
        context: &AccessContext<'_>,
        request: R,
        handler: impl FnOnce(R) -> F,
    ) -> R::Response {
        let request = match self.admit(context, request) {
            Ok(request) => request,
            Err(denied) => return denied,
        };
        let audit = self.changes.map(|describe| (describe, request.clone(), context.begin_change()));
        let response = handler(request).await;
        if let Some((describe, request, pending)) = audit {
            pending.finish(&describe(context, &request, &response));
        }
        response
    }
}

/// A request's context, and who sent it. Without an authorizer every check succeeds at once.
#[derive(Clone, Copy)]
pub struct AccessContext<'a> {
    request: &'a RequestContext<'a>,
    pub api: ApiKey,
    pub principal: &'a Principal,
    pub budget: &'a Budget<'a>,
    pub(crate) meter: &'a Meter<'a>,
    pub(crate) share_connection: &'a ShareConnection,
    pub(crate) software: &'a ClientSoftware,
    grants: Option<&'a Grants>,
    refusal: Option<&'a OnceLock<Refusal>>,
    /// The permissions that the handler may check. `None` during the check of the whole request.
    declared: Option<Permissions>,
}

impl<'a> AccessContext<'a> {
    /// The same caller, for a request that has moved on to a newer image.
    pub const fn with(&self, request: &'a RequestContext<'a>) -> Self {
        Self { request, ..*self }
    }

    /// Lets [`Self::authorize`] remember what it allows.
    pub(crate) const fn remembering(self, grants: &'a Grants) -> Self {
        Self { grants: Some(grants), ..self }
    }

    /// Lets the handler call [`Self::refuse`].
    pub(crate) const fn refusing_into(self, refusal: &'a OnceLock<Refusal>) -> Self {
        Self { refusal: Some(refusal), ..self }
    }

    /// Closes the connection instead of sending the handler's response.
    pub(crate) fn refuse(&self, refusal: Refusal) {
        self.refusal.expect("the dispatch table provides it").get_or_init(|| refusal);
    }

    /// Fails with the authorization error of the resource's type, and records the denial in the audit log.
    pub fn authorize(&self, operation: Operation, resource: Resource<'_>) -> Result<(), ErrorCode> {
        let Some(authorizer) = self.authorizer(operation, resource.resource_type) else { return Ok(()) };
        let decide = || match authorizer.decide(self.acls(), self.requester(), operation, resource) {
            decision if decision.is_allowed() => Ok(()),
            denial => Err(denial),
        };
        let decided = match self.grants {
            Some(grants) => grants.check(&self.image.acls, operation, resource, decide),
            None => decide(),
        };
        let Err(decision) = decided else {
            self.log_allowed(operation, resource);
            return Ok(());
        };
        if self.connection.is_schema_registry() && resource == Resource::topic(SCHEMAS_TOPIC) {
            return Ok(());
        }
        audit::record_denial(self.origin(), operation, resource, decision);
        self.broker.counters.clients.on_denial(self, operation, resource);
        Err(match resource.resource_type {
            ResourceType::Topic => ErrorCode::TopicAuthorizationFailed,
            ResourceType::Group => ErrorCode::GroupAuthorizationFailed,
            ResourceType::Cluster | ResourceType::User => ErrorCode::ClusterAuthorizationFailed,
            ResourceType::TransactionalId => ErrorCode::TransactionalIdAuthorizationFailed,
            ResourceType::DelegationToken => ErrorCode::DelegationTokenAuthorizationFailed,
        })
    }

    /// As [`Self::authorize`], but a denial is not recorded: for listings, and for the first of two alternatives.
    pub fn allows(&self, operation: Operation, resource: Resource<'_>) -> bool {
        let Some(authorizer) = self.authorizer(operation, resource.resource_type) else { return true };
        let is_allowed = authorizer.decide(self.acls(), self.requester(), operation, resource).is_allowed();
        if is_allowed {
            self.log_allowed(operation, resource);
        }
        is_allowed
    }

    /// Whether the operation is allowed on at least one resource of the type.
    pub fn allows_any(&self, operation: Operation, resource_type: ResourceType) -> bool {
        self.authorizer(operation, resource_type)
            .is_none_or(|authorizer| authorizer.allows_any(self.acls(), self.requester(), operation, resource_type))
    }

    /// The value of an `authorized_operations` field.
    pub fn authorized_operations(&self, resource: Resource<'_>) -> i32 {
        authorized_operations(self.broker.authorizer.as_ref(), self.acls(), self.requester(), resource)
    }

    /// The value of a `cluster_authorized_operations` field, which itself needs Describe on the cluster.
    pub fn cluster_authorized_operations(&self) -> i32 {
        // Tools ask this to avoid denials, so it records none.
        if self.allows(Operation::Describe, Resource::CLUSTER) {
            self.authorized_operations(Resource::CLUSTER)
        } else {
            0
        }
    }

    /// A filter for the topics that the caller may describe. Each call uses the current ACLs.
    pub fn describable_topics(&self) -> Option<TopicFilter> {
        self.authorizer(Operation::Describe, ResourceType::Topic)?;
        let broker = Arc::clone(self.broker);
        let principal = self.principal.clone();
        let address = self.connection.peer.ip();
        Some(Arc::new(move |topic| {
            let image = broker.image();
            let requester = Requester { principal: principal.as_str(), address };
            broker.authorizer.as_ref().is_none_or(|authorizer| {
                authorizer.decide(&image.acls, requester, Operation::Describe, Resource::topic(topic)).is_allowed()
            })
        }))
    }

    pub(crate) fn record_changes(&self, changes: &[Change]) {
        self.begin_change().finish(changes);
    }

    pub(crate) fn begin_change(&self) -> PendingChange<'a> {
        PendingChange::new(self.origin(), self.broker.is_audited)
    }

    const fn origin(&self) -> audit::Origin<'a> {
        audit::Origin {
            connection: self.request.connection,
            client_id: self.request.client_id,
            api: self.api,
            principal: self.principal,
        }
    }

    fn authorizer(&self, operation: Operation, resource_type: ResourceType) -> Option<&Authorizer> {
        debug_assert!(
            self.declared.is_none_or(|declared| declared.contains(&(operation, resource_type))),
            "{} checks {operation} on {resource_type} without declaring it",
            self.api.name()
        );
        self.broker.authorizer.as_ref()
    }

    fn log_allowed(&self, operation: Operation, resource: Resource<'_>) {
        tracing::debug!(
            target: AUTHORIZER,
            principal = self.principal.as_str(),
            peer = %self.connection.peer,
            api = self.api.name(),
            operation = operation.name(),
            resource_type = resource.resource_type.name(),
            resource = crate::loggers::abridged(resource.name),
            "allowed"
        );
    }

    fn acls(&self) -> &AclSet {
        &self.image.acls
    }

    fn requester(&self) -> Requester<'_> {
        Requester { principal: self.principal.as_str(), address: self.connection.peer.ip() }
    }
}

impl<'a> Deref for AccessContext<'a> {
    type Target = RequestContext<'a>;

    fn deref(&self) -> &Self::Target {
        self.request
    }
}
