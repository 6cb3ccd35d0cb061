//! Checks the schema ids of a batch against the registry, as its topic's configs ask.

use futures::future::BoxFuture;
use tokio::time::Instant;
use vltava_metadata::{ClusterImage, ConfigResource, TopicImage};
use vltava_protocol::batch::{IdCollector, MAX_SCHEMA_IDS, Part, Rejection, SchemaId};

use crate::Broker;

/// The registry, as the broker needs it.
pub trait Catalog: Send + Sync {
    /// Until when a use stays registered, if a later call of [`Catalog::unregistered`] finds it to be.
    fn lease_end(&self) -> Option<Instant>;

    /// The position of each use that is not registered, with the reason. Fails if the registry cannot tell.
    fn unregistered<'a>(
        &'a self,
        topic: &'a str,
        uses: &'a [SchemaUse],
    ) -> BoxFuture<'a, Result<Vec<(usize, String)>, String>>;

    /// Whether this cluster's registry has written a schema to `_schemas`. Fails if it cannot tell.
    fn owns_topic(&self) -> BoxFuture<'_, Result<bool, String>>;

    /// The schema that each id stands for in the context of its subject. Fails if the registry cannot tell.
    fn texts<'a>(&'a self, ids: &'a [(&'a str, i32)]) -> BoxFuture<'a, Result<Vec<vltava_mirror::Texts>, String>>;
}

/// A schema id in a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SchemaUse {
    pub id: SchemaId,
    pub part: Part,
    pub strategy: Strategy,
}

/// Confluent's subject name strategies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Strategy {
    Topic,
    Record,
    TopicRecord,
}

impl Strategy {
    /// The name of a class, with or without its package.
    fn named(class: &str) -> Self {
        match class.trim().rsplit('.').next() {
            Some("RecordNameStrategy") => Self::Record,
            Some("TopicRecordNameStrategy") => Self::TopicRecord,
            _ => Self::Topic,
        }
    }
}

/// What one topic validates.
pub(crate) struct Validation<'a> {
    topic: &'a TopicImage,
    /// For keys and for values.
    strategies: [Option<Strategy>; 2],
}

impl<'a> Validation<'a> {
    /// `None` if the topic validates nothing. These configs have no broker-wide defaults.
    pub(crate) fn of(image: &ClusterImage, topic: &'a TopicImage) -> Option<Self> {
        let configs = image.configs.get(&ConfigResource::Topic(topic.topic_id))?;
        let mut is_enabled = [false; 2];
        let mut chosen = [Strategy::Topic; 2];
        for (name, value) in configs.iter() {
            let is_true = || value.trim().eq_ignore_ascii_case("true");
            match name.strip_prefix("vltava.").or_else(|| name.strip_prefix("confluent.")) {
                Some("key.schema.validation") => is_enabled[0] = is_true(),
                Some("value.schema.validation") => is_enabled[1] = is_true(),
                Some("key.subject.name.strategy") => chosen[0] = Strategy::named(value),
                Some("value.subject.name.strategy") => chosen[1] = Strategy::named(value),
                _ => {}
            }
        }
        let strategies = [0, 1].map(|part| is_enabled[part].then_some(chosen[part]));
        (strategies != [None, None]).then_some(Self { topic, strategies })
    }

    pub(crate) fn collector(&self) -> IdCollector {
        IdCollector::new(self.strategies.map(|strategy| strategy.is_some()))
    }

    /// The first record with each fault, in order. Fails if the registry cannot tell.
    pub(crate) async fn rejections(&self, broker: &Broker, ids: &IdCollector) -> Result<Vec<Rejection>, String> {
        let mut rejections = Vec::new();
        let mut reject = |batch_index, reason: String| {
            let message = format!("Record {batch_index} of the batch failed schema validation: {reason}.");
            rejections.push(Rejection { batch_index, message });
        };
        if let Some(index) = ids.overflow {
            reject(index, format!("a batch may have at most {MAX_SCHEMA_IDS} different schema ids"));
        }
        let mut uses = Vec::new();
        let mut indexes = Vec::new();
        let approvals = &broker.schemas.approvals;
        let topic_id = self.topic.topic_id;
        let now = Instant::now();
        for (&(part, id), &index) in &ids.first_records {
            let strategy = self.strategies[part as usize].expect("only validated parts are collected");
            match id.map(|id| SchemaUse { id, part, strategy }) {
                Some(schema) if approvals.read().contains(topic_id, schema, now) => {}
                Some(schema) => {
                    uses.push(schema);
                    indexes.push(index);
                }
                None => reject(index, format!("its {part} has no schema id")),
            }
        }
        if !uses.is_empty() {
            let catalog = broker.schemas.catalog()?;
            let lease_end = catalog.lease_end();
            let faults = catalog.unregistered(&self.topic.name, &uses).await?;
            if let Some(lease_end) = lease_end.filter(|end| faults.is_empty() && now < *end) {
                approvals.write().insert(topic_id, &uses, lease_end);
            }
            for (position, reason) in faults {
                reject(indexes[position], format!("its {} has {reason}", uses[position].part));
            }
        }
        rejections.sort_by_key(|rejection| rejection.batch_index);
        rejections.dedup_by_key(|rejection| rejection.batch_index);
        if let Some(first) = rejections.first() {
            tracing::debug!(topic = %self.topic.name, "{}", first.message);
        }
        Ok(rejections)
    }
}
