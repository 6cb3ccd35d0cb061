//! Tells the broker whether the schema ids of produced records are registered under their subjects.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use vltava_schema::wire::SchemaId;

use crate::Registry;
use crate::contexts;
use crate::error::{Code, Result};
use crate::reader::Snapshot;
use crate::records::MessageIndexes;
use crate::state::Stored;

/// A producer's connection starts no other request meanwhile, so this is short. The producer retries.
const TIMEOUT: Duration = Duration::from_secs(2);

/// The subject that a schema must be registered under.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum SubjectName {
    Exact(String),
    /// The prefix, then the name of the schema's record or of one of its messages.
    OfRecord {
        prefix: String,
    },
}

impl Registry {
    /// No broker acknowledges a deletion that this one has not read before this time.
    #[must_use]
    pub fn lease_end(&self) -> Option<Instant> {
        self.0.reader.lease_end()
    }

    /// The position of each id that is not a live version of its subject, with a description that begins "schema id".
    /// Fails if an id is unknown here and the log cannot be read.
    pub async fn unregistered(&self, uses: &[(SchemaId, SubjectName)]) -> Result<Vec<(usize, String)>, String> {
        if self.faults(&self.0.reader.recent().await, uses).await.is_empty() {
            return Ok(Vec::new());
        }
        let current = self.current().await.map_err(|error| error.message)?;
        Ok(self.faults(&current, uses).await)
    }

    /// Whether a registry of this cluster has written a schema to `_schemas`. Fails while the log cannot be read.
    pub async fn owns_topic(&self) -> Result<bool, String> {
        match self.current().await {
            Ok(snapshot) => Ok(snapshot.leader.is_some_and(|leader| snapshot.state.owns(leader.topic_id))),
            // The topic is not usable as a registry.
            Err(error) if error.code == Code::Store => Ok(false),
            Err(error) => Err(error.message),
        }
    }

    /// What each id stands for to a reader of its subject, deleted or not: its type and any `messageIndexes` with its text,
    /// and then the name and the text of everything that it references. Empty for an unknown or ambiguous id.
    pub async fn texts(&self, ids: &[(&str, i32)]) -> Result<Vec<Vec<(String, String)>>, String> {
        let current = self.current().await.map_err(|error| error.message)?;
        let texts = |(subject, id): &(&str, i32)| {
            let context = current.state.context_of_id(*id, subject);
            let stored = current.state.schema(&context, *id).filter(|it| !current.state.is_ambiguous(it))?;
            // Readers find an id of another context by the name of its subject.
            (contexts::of(subject) == contexts::DEFAULT || current.state.uses_in(*id, subject).next().is_some())
                .then_some(())?;
            let indexes = match current
                .state
                .message_indexes(&stored.context, *id)
                .filter(|_| stored.definition.may_have_map())
            {
                Some(MessageIndexes::Compiled) => " COMPILED",
                Some(MessageIndexes::Declared) => " DECLARED",
                None => "",
            };
            let mut texts =
                vec![(format!("{}{indexes}", stored.definition.schema_type), stored.definition.schema.clone())];
            let mut open = Vec::from_iter(&stored.definition.references);
            let mut seen = BTreeSet::new();
            while let Some(reference) = open.pop() {
                if seen.insert(reference) {
                    let definition = &current.state.target(reference).ok()?.schema.definition;
                    texts.push((reference.name.clone(), definition.schema.clone()));
                    open.extend(&definition.references);
                }
            }
            Some(texts)
        };
        Ok(ids.iter().map(|id| texts(id).unwrap_or_default()).collect())
    }

    async fn current(&self) -> Result<Arc<Snapshot>> {
        let current = tokio::time::timeout(TIMEOUT, self.0.reader.current()).await;
        current.map_err(|_| Code::Unavailable.error("the leader of _schemas does not answer"))?
    }

    async fn faults(&self, snapshot: &Arc<Snapshot>, uses: &[(SchemaId, SubjectName)]) -> Vec<(usize, String)> {
        let mut faults = Vec::new();
        for (position, (id, name)) in uses.iter().enumerate() {
            if !self.is_registered(snapshot, *id, name).await {
                let subject = match name {
                    SubjectName::Exact(subject) => subject.clone(),
                    SubjectName::OfRecord { prefix } => format!("{prefix}<record name>"),
                };
                faults.push((position, format!("schema id {id}, which is not registered under subject '{subject}'")));
            }
        }
        faults
    }

    async fn is_registered(&self, snapshot: &Arc<Snapshot>, id: SchemaId, name: &SubjectName) -> bool {
        for stored in snapshot.state.schemas(contexts::DEFAULT, id) {
            if self.is_live_under(snapshot, stored, name).await {
                return true;
            }
        }
        false
    }

    async fn is_live_under(&self, snapshot: &Arc<Snapshot>, stored: &Arc<Stored>, name: &SubjectName) -> bool {
        let is_in = |subject: &str| {
            let alias = snapshot.state.alias(subject);
            let mut uses = snapshot.state.uses_in(stored.id, alias.as_deref().unwrap_or(subject));
            uses.any(|version| !version.is_deleted && version.schema.context == stored.context)
        };
        match name {
            SubjectName::Exact(subject) => is_in(subject),
            SubjectName::OfRecord { prefix } => {
                self.record_names(snapshot, stored).await.iter().any(|name| is_in(&format!("{prefix}{name}")))
            }
        }
    }

    async fn record_names<'a>(&self, snapshot: &Arc<Snapshot>, stored: &'a Arc<Stored>) -> &'a [String] {
        if stored.cached_summary().is_none() {
            let snapshot = Arc::clone(snapshot);
            let stored = Arc::clone(stored);
            self.0.workers.run(move || _ = snapshot.state.summary(&stored)).await;
        }
        stored.cached_summary().map_or(&[], |summary| &summary.names)
    }
}
