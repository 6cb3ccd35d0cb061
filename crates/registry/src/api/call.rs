//! One authenticated request, and the registry as its user may use it.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;

use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use axum::http::{Method, Uri};
use bytes::Bytes;
use vltava_acl::{Operation, Requester};
use vltava_host::{events, task};
use vltava_security::{AUDIT, Principal};
use vltava_types::event::{Category, Event, EventKind};

use super::input::{self, Query};
use crate::Registry;
use crate::contexts;
use crate::decide::{Decision, Submission};
use crate::definition::Definition;
use crate::error::{Code, Result};
use crate::reader::{LEASE, Reader};
use crate::records::Record;
use crate::state::{State, Visible};

const SCHEMAS_CHANGED: EventKind = EventKind::info("schemas-changed", Category::Change);

#[derive(Clone)]
pub struct Call {
    pub registry: Registry,
    /// Of the names that have none.
    pub context: String,
    pub query: Query,
    pub body: Bytes,
    principal: Principal,
    peer: SocketAddr,
    method: Method,
    uri: Uri,
}

impl Call {
    pub fn new(registry: Registry, principal: Principal, peer: SocketAddr, head: &Parts, body: Bytes) -> Result<Self> {
        let query = Query::parse(head.uri.query().unwrap_or_default());
        let context = input::context(head.uri.path())?;
        Ok(Self { registry, context, query, body, principal, peer, method: head.method.clone(), uri: head.uri.clone() })
    }

    pub fn reader(&self) -> &Reader {
        &self.registry.0.reader
    }

    /// For listings, so a denial is not recorded.
    pub fn may_read(&self, subject: &str) -> bool {
        self.allows(Operation::Describe, Some(subject))
    }

    /// `None` is the whole registry.
    pub fn authorize(&self, operation: Operation, scope: Option<&str>) -> Result<()> {
        if self.allows(operation, scope) {
            return Ok(());
        }
        self.deny(operation, &scope.map_or_else(|| "the cluster".to_owned(), |subject| format!("subject '{subject}'")))
    }

    pub fn deny(&self, operation: Operation, resource: &str) -> Result<()> {
        let principal = self.principal.as_str();
        let operation = operation.name();
        tracing::info!(target: AUDIT, principal, peer = %self.peer, api = "SchemaRegistry", operation, resource, "denied");
        Err(Code::Forbidden.error(format!("{principal} is denied the operation {operation} on {resource}.")))
    }

    /// Checks and authorizes the subject of a path.
    pub fn subject(&self, name: &str, operation: Operation) -> Result<String> {
        let subject = input::subject(&self.context, name)?;
        self.authorize(operation, Some(&subject)).map(|()| subject)
    }

    /// Follows the alias of a [`Call::subject`]. The operation must be allowed on its target too.
    pub fn resolve(&self, state: &State, subject: &str, operation: Operation) -> Result<String> {
        let Some(target) = state.alias(subject) else { return Ok(subject.to_owned()) };
        let target = input::subject(contexts::DEFAULT, &target)?;
        self.authorize(operation, Some(&target)).map(|()| target)
    }

    /// What the subjects of a listing begin with, for [`State::matching`].
    pub fn subject_prefix(&self) -> String {
        match self.query.all("subjectPrefix").next() {
            None if self.context == contexts::DEFAULT => contexts::ANY.to_owned(),
            prefix => contexts::qualify(&self.context, prefix.unwrap_or_default()),
        }
    }

    /// The schema in the body. It needs [`Call::complete`], and then [`Call::authorize_references`] before it is parsed.
    pub fn submission(&self, name: &str) -> Result<Arc<Submission>> {
        let subject = self.subject(name, Operation::Describe)?;
        input::submission(subject, &self.body, self.query.flag("normalize")?).map(Arc::new)
    }

    /// Resolves a submission's subject, and adds what the request leaves to the registry.
    pub fn complete(&self, state: &State, given: &Arc<Submission>, operation: Operation) -> Result<Arc<Submission>> {
        let subject = self.resolve(state, &given.subject, operation)?;
        Ok(given.completed(state, subject).map_or_else(|| Arc::clone(given), Arc::new))
    }

    /// Direct and indirect references must be readable, because messages and descriptors reveal their content.
    pub fn authorize_references<'a>(
        &self,
        state: &'a State,
        schemas: impl IntoIterator<Item = &'a Definition>,
    ) -> Result<()> {
        let subjects = state.referenced_subjects(schemas);
        subjects.into_iter().try_for_each(|subject| self.authorize(Operation::Describe, Some(subject)))
    }

    /// An incompatibility can name a field of any schema that the subject's versions refer to.
    pub fn authorize_conflicts(&self, state: &State, subject: &str) -> Result<()> {
        self.authorize_references(
            state,
            state.versions(subject, Visible::Live).map(|version| &version.schema.definition),
        )
    }

    /// For work that outlives the request's handler.
    pub fn without_body(&self) -> Self {
        Self { body: Bytes::new(), ..self.clone() }
    }

    /// Runs a query that parses schemas or visits many, on the current state.
    pub async fn compute<T: Send + 'static>(
        &self,
        query: impl FnOnce(&Self, &State) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let call = self.clone();
        let snapshot = self.reader().current().await?;
        self.registry.0.workers.run(move || query(&call, &snapshot.state)).await
    }

    /// Commits a change and records it in the audit log, even if the client disconnects.
    pub async fn change<T: Send + 'static>(
        &self,
        decide: impl Fn(&State) -> Result<Decision<T>> + Send + Sync + 'static,
    ) -> Result<T> {
        let call = self.without_body();
        let level = self.registry.0.host.feature_level();
        let decide = move |state: &State| {
            let decision = decide(state)?;
            match decision.records.iter().map(Record::feature_level).find(|needed| *needed > level.max(1)) {
                None => Ok(decision),
                Some(needed) => Err(Code::NotPermitted
                    .error(format!("This change needs schema.version {needed}. Run `vltava features upgrade`."))),
            }
        };
        let task = task::spawn(async move {
            let outcome = call.registry.0.writer.commit(call.reader(), decide).await;
            match &outcome {
                Ok(outcome) if outcome.has_changed => call.audit("OK", "changed"),
                Err(error) if error.code == Code::Unavailable => call.audit("UNKNOWN", "change interrupted"),
                Ok(_) | Err(_) => {}
            }
            outcome
        });
        let outcome = task.await.map_err(|_| Code::Internal.error("The registry failed; see the broker's log."))??;
        // A deletion or a config can end an answer that `Reader::recent` gives.
        if self.method == Method::DELETE || self.method == Method::PUT {
            tokio::time::sleep(LEASE).await;
        }
        Ok(outcome.response)
    }

    /// A denial is not recorded.
    pub fn allows(&self, operation: Operation, scope: Option<&str>) -> bool {
        self.registry.0.host.allows(
            Requester { principal: self.principal.as_str(), address: self.peer.ip() },
            operation,
            scope,
        )
    }

    fn audit(&self, outcome: &str, event: &str) {
        let principal = self.principal.as_str();
        let change = format!("{} {}", self.method, self.uri);
        let message = format!("{principal} at {}: schema registry {event} by {change}", self.peer.ip());
        let recorded = Event::new(SCHEMAS_CHANGED, message).with_detail("principal", principal);
        // A subject has the ACLs of its topic.
        let subject = self.uri.path().split('/').skip_while(|it| !["subjects", "config", "mode"].contains(it)).nth(1);
        let subject = subject.filter(|it| !it.is_empty());
        let topic = subject.map(|it| vltava_types::topic_of_subject(it).unwrap_or(it));
        let recorded = topic.into_iter().fold(recorded, |event, topic| event.with_topic(topic, []));
        events::emit(recorded.with_detail("address", self.peer).with_detail("outcome", outcome));
        if self.registry.0.host.is_audited() {
            tracing::info!(target: AUDIT, principal, peer = %self.peer, api = "SchemaRegistry", change, outcome, "{event}");
        }
    }
}

impl FromRequestParts<()> for Call {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, (): &()) -> Result<Self, Infallible> {
        Ok(parts.extensions.remove().expect("the server attaches a call to each request"))
    }
}
