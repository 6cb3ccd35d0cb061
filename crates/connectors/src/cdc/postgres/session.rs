//! What the steps of a run share.

use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};
use vltava_connect_api::format::Inexact;
use vltava_connect_api::marker::Destinations;
use vltava_connect_api::{Config, ConfigError, Offsets, Position, SourceBatch};

use super::connection::Connection;
use super::endpoint::Endpoint;
use super::publication::Publication;
use super::slot::Slot;
use crate::cdc::machine::offset::Offset;
use crate::cdc::machine::{Machine, stored};
use crate::cdc::records::events::Events;
use crate::cdc::records::options::Options;

pub(crate) const POLL_TIMEOUT: Duration = Duration::from_millis(100);

pub(crate) struct Session {
    pub(crate) machine: Machine,
    pub(crate) options: Arc<Options>,
    pub(crate) database: Database,
    /// For the catalog and other short statements.
    pub(crate) sql: Connection,
    pub(crate) server_version: u32,
    pub(crate) events: Events,
    pub(crate) destinations: Arc<dyn Destinations>,
}

/// The settings that say where the changes come from.
pub(crate) struct Database {
    pub(crate) endpoint: Endpoint,
    pub(crate) slot: Slot,
    pub(crate) publication: Publication,
}

/// Limits a batch's memory, and the time until the worker can commit or stop.
#[derive(Default)]
pub(crate) struct Budget {
    pub(crate) messages: usize,
    bytes: usize,
    ends_at_gap: bool,
}

/// The source partition of a connector with this `topic.prefix`.
pub(crate) fn partition(prefix: &str) -> Value {
    json!({"server": prefix})
}

pub(crate) fn to_offsets(offset: &Offset, prefix: &str) -> Offsets {
    let mut offsets = Offsets::default();
    offsets.insert(partition(prefix), stored::encode(offset));
    offsets
}

impl Session {
    pub(crate) fn to_offsets(&self, offset: &Offset) -> Offsets {
        to_offsets(offset, &self.options.naming.prefix)
    }

    /// A change or a row that cannot become a record.
    pub(crate) fn reject(&self, position: Position, cause: &anyhow::Error, batch: &mut SourceBatch) {
        if cause.is::<Inexact>() {
            batch.stop_at(position, cause);
        } else if self.options.skips_invalid_events {
            batch.report_gap(format!("skipped {}: {cause:#}", position.description));
        } else {
            batch.reject(position, cause);
        }
    }
}

impl Database {
    pub(crate) fn new(config: &Config, options: &Options) -> Result<Self, ConfigError> {
        let endpoint = Endpoint::new(config)?;
        let slot = Slot::new(config)?;
        Ok(Self { endpoint, slot, publication: Publication::new(config, &options.skipped)? })
    }
}

impl Budget {
    const MAX_MESSAGES: usize = 1000;

    /// About what a field takes in memory, apart from its value.
    const FIELD_BYTES: usize = 64;

    /// Positions within a batch record no gap, so a gap ends it until the offset has one that no backfill repairs.
    pub(crate) fn after(offset: &Offset) -> Self {
        Self { ends_at_gap: offset.gaps.as_ref().is_none_or(|gaps| !gaps.unread_tables.is_empty()), ..Self::default() }
    }

    pub(crate) const fn spend(&mut self, bytes: usize, fields: usize) {
        self.messages += 1;
        self.bytes += bytes + fields * Self::FIELD_BYTES;
    }

    pub(crate) const fn is_spent(&self, batch: &SourceBatch) -> bool {
        (self.ends_at_gap && !batch.gaps.is_empty())
            || self.messages >= Self::MAX_MESSAGES
            || batch.records.len() >= Self::MAX_MESSAGES
            || self.bytes >= SourceBatch::MAX_BYTES
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn only_the_first_lasting_gap_ends_a_batch() {
        let mut offset = Offset::default();
        let mut batch = SourceBatch::default();
        batch.report_gap("a value was skipped");
        assert!(Budget::after(&offset).is_spent(&batch));
        for is_repairable in [true, false] {
            offset.record_gap("rows differ", BTreeSet::from(["public.t".to_owned()]), is_repairable, 0);
            assert_eq!(Budget::after(&offset).is_spent(&batch), is_repairable);
        }
    }
}
