//! The appends that have a further condition: those to the schema registry's topic, and those to a topic that validates schema ids.

use std::sync::Arc;

use bytes::{Buf as _, Bytes, BytesMut};
use tokio::time::Instant;
use vltava_metadata::TopicImage;
use vltava_types::{ErrorCode, Offset, TopicId};

use super::Failure;
use crate::api::RequestContext;
use crate::partition::{AppendOptions, Appended, Partition, ProduceError};
use crate::schemas::{CLIENT_ID, Validation, check_retention, protection};
use crate::topic_creation::SCHEMAS_TOPIC;

pub(super) enum Condition<'a> {
    /// The log ends at the batch's base offset, as proposed in KIP-27.
    LogEnd,
    /// The same for a registry outside the brokers, which cannot check or protect the topic itself.
    LogEndOfClient(TopicId),
    /// The registry has not written to its topic. After that, another writer's ids and versions would collide with its own.
    Unowned,
    Registered(Validation<'a>),
}

impl<'a> Condition<'a> {
    pub(super) fn of(context: &RequestContext<'_>, topic: &'a TopicImage) -> Option<Self> {
        if context.connection.is_schema_registry() {
            return Some(Self::LogEnd);
        }
        if topic.name == SCHEMAS_TOPIC && context.client_id == Some(CLIENT_ID) {
            return Some(Self::LogEndOfClient(topic.topic_id));
        }
        if protection::applies_to(context.broker, &topic.name) {
            return Some(Self::Unowned);
        }
        Validation::of(&context.image, topic).map(Self::Registered)
    }

    pub(super) async fn append(
        self,
        context: &RequestContext<'_>,
        partition: &Arc<Partition>,
        records: &Bytes,
        options: &AppendOptions,
    ) -> Result<Appended, Failure> {
        match self {
            Self::LogEnd => append_at(context, partition, records, options).await,
            Self::LogEndOfClient(topic_id) => {
                prepare_topic(context, topic_id).await?;
                append_at(context, partition, records, options).await
            }
            Self::Unowned => append_unless_owned(context, partition, records, options).await,
            Self::Registered(validation) => append_validated(&validation, context, partition, records, options).await,
        }
    }
}

async fn append_validated(
    validation: &Validation<'_>,
    context: &RequestContext<'_>,
    partition: &Arc<Partition>,
    records: &Bytes,
    options: &AppendOptions,
) -> Result<Appended, Failure> {
    let mut ids = validation.collector();
    let batch = partition.validate_from_client(records, options, Some(&mut ids)).await?;
    let record_errors =
        validation.rejections(context.broker, &ids).await.map_err(|cause| undecided(partition, &cause))?;
    if let Some(first) = record_errors.first() {
        let message = Some(first.message.clone());
        return Err(Failure { message, record_errors, ..ErrorCode::InvalidRecord.into() });
    }
    Ok(partition.append_checked(batch, options, None)?)
}

async fn append_unless_owned(
    context: &RequestContext<'_>,
    partition: &Arc<Partition>,
    records: &Bytes,
    options: &AppendOptions,
) -> Result<Appended, Failure> {
    let batch = partition.validate_from_client(records, options, None).await?;
    let is_owned = async { context.broker.schemas.catalog()?.owns_topic().await };
    if is_owned.await.map_err(|cause| undecided(partition, &cause))? {
        let message = "This cluster's schema registry has written to _schemas, so other writers could replace its schemas. \
                       Import them over HTTP, or unset vltava.schema.registry.listener and the topic's \
                       vltava.schema.registry.deletable.";
        return Err(Failure { message: Some(message.to_owned()), ..ErrorCode::PolicyViolation.into() });
    }
    Ok(partition.append_checked(batch, options, None)?)
}

async fn prepare_topic(context: &RequestContext<'_>, topic_id: TopicId) -> Result<(), Failure> {
    let failure = |code: ErrorCode, message| Failure { message: Some(message), ..code.into() };
    check_retention(context.broker, &context.image, topic_id)
        .map_err(|cause| failure(ErrorCode::InvalidConfig, cause))?;
    let marked = protection::mark(context.broker, &context.image, topic_id).await;
    marked.map_err(|cause| failure(ErrorCode::NotEnoughReplicas, format!("cannot protect _schemas: {cause}")))
}

async fn append_at(
    context: &RequestContext<'_>,
    partition: &Arc<Partition>,
    records: &Bytes,
    options: &AppendOptions,
) -> Result<Appended, Failure> {
    // The base offset is the header's first field, and the CRC does not cover it.
    let expected_end = Offset((&records[..]).get_i64());
    let mut records = BytesMut::from(&records[..]);
    records[..size_of::<i64>()].fill(0);
    let batch = partition.validate_from_client(&records.freeze(), options, None).await?;
    let writers = &context.broker.schemas.writers;
    let writer = context.connection.peer;
    if !writers.lock().is_next(writer, Instant::now()) {
        return Err(ProduceError::Conflict.into());
    }
    let appended = partition.append_checked(batch, options, Some(expected_end))?;
    writers.lock().remove(writer);
    Ok(appended)
}

/// Producers retry this code, and know that nothing was appended.
fn undecided(partition: &Partition, cause: &str) -> Failure {
    partition.on_interrupted();
    Failure { message: Some(format!("Cannot validate schema ids: {cause}")), ..ErrorCode::NotEnoughReplicas.into() }
}
