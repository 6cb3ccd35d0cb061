//! Reads the subjects in a backup point, so that a restore can import those that were deleted since.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use serde::Deserialize;
use serde_json::Value;
use vltava_admin_messages::inventory::SCHEMAS_TOPIC;
use vltava_admin_messages::tiering::Failure;
use vltava_admin_messages::tiering::restore::SavedSchemas;
use vltava_metadata::remote::StoreId;
use vltava_protocol::batch::{self, Record, RecordError};

use super::Restorer;
use crate::backup::point::{self, Entry, Saved};
use crate::manifest::Manifest;
use crate::store::{StoreError, retry_if_corrupt};
use crate::{document, download};

const MAX_UNCOMPRESSED_BYTES: usize = 64 << 20;

#[derive(Deserialize)]
struct Key {
    keytype: String,
    subject: String,
    version: Option<i32>,
}

#[derive(Deserialize)]
struct Deletion {
    version: i32,
}

/// The last value of each version and of each config, which has no version. It is empty unless the subject is wanted.
type Values = BTreeMap<(String, Option<i32>), String>;

impl Restorer<'_> {
    /// Names all subjects, and has the records of those in `subjects`.
    pub async fn saved_schemas(
        &self,
        from: &str,
        time: i64,
        subjects: &BTreeSet<String>,
        wants_earlier: bool,
    ) -> Result<SavedSchemas, Failure> {
        let store_id = self.source(from)?;
        let point = self.saved(store_id, time).await?;
        let mut values = Values::new();
        let Some(entry) = schemas_entry(&point) else { return Ok(SavedSchemas::default()) };
        for keys in entry.segments.iter().map(|segment| entry.keys(store_id, segment)) {
            let download = || async {
                let manifest: Manifest = document::read(self.store, &keys.manifest).await?;
                download::records(self.store, &keys, manifest).await
            };
            for block in retry_if_corrupt(download).await?.blocks {
                let replayed = replay(&block, subjects, &mut values);
                replayed.map_err(|error| Failure::new(format!("cannot read {}: {error}", keys.records)))?;
            }
        }
        let mut saved = SavedSchemas::default();
        for ((subject, version), value) in values {
            saved.subjects.extend(version.map(|_| subject.clone()));
            match version {
                _ if value.is_empty() => {}
                Some(version) => drop(saved.versions.entry(subject).or_default().insert(version, value)),
                None => drop(saved.configs.insert(subject, value)),
            }
        }
        if wants_earlier {
            saved.earlier = self.last_point_before(store_id, time, entry.end_offset).await?;
        }
        Ok(saved)
    }

    /// The last point before `time` in which `_schemas` ends below `end_offset`. That end only grows, so a binary search finds it.
    async fn last_point_before(
        &self,
        store_id: StoreId,
        time: i64,
        end_offset: i64,
    ) -> Result<Option<i64>, StoreError> {
        let mut points = point::list(self.store, store_id).await?;
        points.retain(|point| point.is_whole && point.time.0 < time);
        let mut rest = &points[..];
        let mut found = None;
        while let (before, [middle, after @ ..]) = rest.split_at(rest.len() / 2) {
            match Saved::load(self.store, store_id, middle.time).await {
                Err(error @ StoreError::Failed(_)) => return Err(error),
                Ok(saved) if schemas_entry(&saved).is_some_and(|it| it.end_offset == end_offset) => rest = before,
                // The caller reports a damaged point.
                _ => (rest, found) = (after, Some(middle.time.0)),
            }
        }
        Ok(found)
    }
}

fn schemas_entry(point: &Saved) -> Option<&Entry> {
    point.partitions.get(&(point.head.topics.get(SCHEMAS_TOPIC)?.id.clone(), 0))
}

fn replay(block: &Bytes, wanted: &BTreeSet<String>, values: &mut Values) -> Result<(), RecordError> {
    for view in batch::batches(block) {
        let view = view?;
        for record in batch::records(&block.slice(view.position..), MAX_UNCOMPRESSED_BYTES)? {
            let Record { key, value, .. } = record?;
            let key = key.and_then(|key| vltava_json::from_slice::<Key>(&key).ok());
            let Some(key) = key else { continue };
            if key.keytype == "DELETE_SUBJECT" {
                let last = value.as_ref().and_then(|value| vltava_json::from_slice::<Deletion>(value).ok());
                last.into_iter().for_each(|last| delete_softly(&key.subject, last.version, values));
            }
            if !["SCHEMA", "CONFIG"].contains(&&*key.keytype) {
                continue;
            }
            let text = |value: Bytes| {
                if wanted.contains(&key.subject) { String::from_utf8_lossy(&value).into() } else { String::new() }
            };
            match value.map(text) {
                Some(text) => values.insert((key.subject, key.version), text),
                None => values.remove(&(key.subject, key.version)),
            };
        }
    }
    Ok(())
}

fn delete_softly(subject: &str, last_version: i32, values: &mut Values) {
    for (_, text) in values.range_mut((subject.to_owned(), Some(i32::MIN))..=(subject.to_owned(), Some(last_version))) {
        if let Ok(Value::Object(mut fields)) = vltava_json::from_slice(text.as_bytes()) {
            fields.insert("deleted".to_owned(), true.into());
            *text = Value::Object(fields).to_string();
        }
    }
}
