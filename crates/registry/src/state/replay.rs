//! Applies the log's records. Compaction may have removed any record that a later one replaces or deletes.

use std::sync::{Arc, Once, OnceLock};

use bytes::Bytes;
use vltava_schema::wire::Guid;

use super::{State, Stored, Version, Visible};
use crate::contexts;
use crate::records::{Encoded, Record, VersionValue};

impl State {
    /// A record that cannot be decoded is skipped, but its id stays taken.
    pub fn replay(&mut self, encoded: &Encoded) -> Result<(), serde_json::Error> {
        let decoded = Record::decode(encoded).inspect_err(|_| {
            self.skipped_records += 1;
            self.highest_id = self.highest_id.max(encoded.id().unwrap_or(0));
        });
        let Some(record) = decoded? else { return Ok(()) };
        let key = record.key();
        if key != encoded.key {
            // A slice would keep the whole fetch response in memory.
            let spellings = (key, Bytes::copy_from_slice(&encoded.key));
            if encoded.value.is_some() {
                self.foreign_keys.insert(spellings);
            } else {
                self.foreign_keys.remove(&spellings);
            }
        }
        self.apply(record);
        Ok(())
    }

    /// Each record follows tombstones for the other spellings of its key. Compaction would never replace those, and they
    /// would revive a deleted schema.
    pub fn encode(&self, records: &[Record]) -> Vec<Encoded> {
        let mut batch = Vec::new();
        for encoded in records.iter().map(Record::encode) {
            let from = self.foreign_keys.range((encoded.key.clone(), Bytes::new())..);
            let others = from.take_while(|(ours, _)| *ours == encoded.key);
            batch.extend(others.map(|(_, key)| Encoded { key: key.clone(), value: None }));
            batch.push(encoded);
        }
        batch
    }

    fn apply(&mut self, record: Record) {
        match record {
            Record::Version { subject, version, value } => {
                let subject = subject.into();
                self.remove(&subject, version);
                if let Some(value) = value {
                    self.add(subject, version, value);
                }
            }
            Record::Config(scope, Some(config)) => _ = self.configs.insert(scope, config),
            Record::Config(scope, None) => _ = self.configs.remove(&scope),
            Record::Mode(scope, Some(mode)) => _ = self.modes.insert(scope, mode),
            Record::Mode(scope, None) => _ = self.modes.remove(&scope),
            Record::DeleteSubject { subject, last_version } => {
                let covered =
                    self.versions(&subject, Visible::Live).filter(|version| Some(version.number) <= last_version);
                for version in covered.cloned().collect::<Vec<_>>() {
                    self.index(Version { is_deleted: true, ..version });
                }
            }
            Record::ClearSubject(scope) => {
                let scope = scope.as_deref().unwrap_or(contexts::DEFAULT);
                let cleared: Vec<_> = self.versions_in(scope, Visible::Deleted).into_iter().cloned().collect();
                cleared.iter().for_each(|version| self.remove(&version.subject, version.number));
            }
            Record::HighestId(id) => self.highest_id = self.highest_id.max(id),
            Record::SkippedIds(count) => self.highest_id = self.highest_id.saturating_add(count.max(0)),
            Record::OwnedTopic(topic_id) => self.owned_topic = Some(topic_id),
        }
    }

    fn add(&mut self, subject: Arc<str>, number: i32, value: VersionValue) {
        let VersionValue { id, guid, mut definition, deleted } = value;
        let context: Arc<str> = contexts::of(&subject).into();
        definition.qualify_references(&context);
        self.highest_id = self.highest_id.max(id);
        let known = self.schema(&context, id);
        let schema = match known.filter(|known| known.definition == definition) {
            Some(known) => Arc::clone(known),
            None => {
                if known.is_none() {
                    self.stored_bytes += definition.bytes();
                } else {
                    self.ambiguous_id.get_or_insert(id);
                }
                let digest = definition.digest();
                let guid = guid.and_then(|guid| guid.parse().ok()).unwrap_or(Guid(digest));
                self.digests.extend([digest, guid.0].map(|digest| (digest, (Arc::clone(&context), id))));
                Arc::new(Stored { context, id, guid, definition, summary: OnceLock::new(), indexes_check: Once::new() })
            }
        };
        self.index(Version { subject, number, is_deleted: deleted, schema });
    }

    fn index(&mut self, version: Version) {
        let id = (Arc::clone(&version.schema.context), version.schema.id);
        self.uses.insert((id, Arc::clone(&version.subject), version.number), version.clone());
        self.versions.insert((Arc::clone(&version.subject), version.number), version);
    }

    fn remove(&mut self, subject: &Arc<str>, number: i32) {
        let Some(Version { schema, subject, .. }) = self.versions.remove(&(Arc::clone(subject), number)) else {
            return;
        };
        let id = (Arc::clone(&schema.context), schema.id);
        self.uses.remove(&(id.clone(), subject, number));
        if self.schema(&schema.context, schema.id).is_none() {
            self.digests.remove(&(schema.guid.0, id.clone()));
            self.digests.remove(&(schema.definition.digest(), id));
            self.stored_bytes = self.stored_bytes.saturating_sub(schema.definition.bytes());
        }
    }
}
