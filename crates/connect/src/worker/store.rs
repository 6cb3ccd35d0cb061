//! Where a worker keeps what its tasks store: a file in standalone mode, and topics in distributed mode.

use std::sync::Arc;

use serde_json::{Value, json};
use vltava_connect_api::Offsets;

use super::definition::Definition;
use super::distributed::Topics;
use super::offset_file::OffsetFile;
use super::offset_topic::OffsetEncoder;

pub(super) enum Store {
    File(OffsetFile),
    Topics(Arc<Topics>),
}

impl Store {
    /// A connector's offsets, with every commit that completed before the call.
    pub(super) async fn read(&self, connector: &str) -> anyhow::Result<(Offsets, OffsetEncoder)> {
        let mut encoder = OffsetEncoder::new(connector, matches!(self, Self::Topics(_)));
        let mut offsets = Offsets::default();
        match self {
            Self::File(file) => offsets = file.get(connector),
            Self::Topics(topics) => {
                topics.offsets.read_to_end().await?;
                topics.offsets.with(|image| image.read(&mut encoder, &mut offsets))?;
            }
        }
        Ok((offsets, encoder))
    }

    pub(super) async fn write(&self, connector: &str, encoder: &OffsetEncoder, changes: Offsets) -> anyhow::Result<()> {
        match self {
            Self::File(file) => {
                file.apply(connector, changes);
                file.save().await
            }
            Self::Topics(topics) => topics.write(encoder.records(&topics.offsets.topic, &changes)).await.map(drop),
        }
    }

    /// Waits until this worker should run the connector with these settings, by the end of the config topic.
    pub(super) async fn confirm(&self, definition: &Definition) -> anyhow::Result<()> {
        match self {
            Self::File(_) => Ok(()),
            Self::Topics(topics) => topics.confirm(definition).await,
        }
    }

    /// What a [`Recoverable`](vltava_connect_api::redelivery::Recoverable) sink has stored, or null.
    pub(super) async fn sink_state(&self, connector: &str) -> anyhow::Result<Value> {
        Ok(self.read(&sink_key(connector)).await?.0.get(&json!({})).cloned().unwrap_or_default())
    }

    pub(super) async fn set_sink_state(&self, connector: &str, state: Value) -> anyhow::Result<()> {
        let key = sink_key(connector);
        let mut changes = Offsets::default();
        changes.insert(json!({}), state);
        self.write(&key, &OffsetEncoder::new(&key, true), changes).await
    }

    /// For a connector that is deleted.
    pub(super) async fn delete_sink_state(&self, connector: &str) {
        let deleted = async {
            match self {
                Self::File(file) if file.remove(&sink_key(connector)) => file.save().await,
                Self::File(_) => Ok(()),
                Self::Topics(_) => self.set_sink_state(connector, Value::Null).await,
            }
        };
        if let Err(error) = deleted.await {
            tracing::warn!(connector, "cannot delete the sink's stored state: {error:#}");
        }
    }
}

/// No source has this name, since a connector's has no control character.
fn sink_key(connector: &str) -> String {
    format!("sink\t{connector}")
}
