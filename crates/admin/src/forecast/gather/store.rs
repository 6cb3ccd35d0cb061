//! Reads what the object store has: tiered segments, backup points and deleted topics. Apache Kafka answers none of this.

use std::collections::BTreeMap;

use vltava_acl::Operation;

use super::logs::log_of;
use super::{Found, Round};
use crate::forecast::Change;
use crate::forecast::facts::Facts;
use crate::retention::scale;
use crate::tiering::restore::{RestoreAdmin, Source};
use crate::tiering::{self, Status};

pub struct Store {
    statuses: Vec<Status>,
    /// The ids of the topics in the newest backup point, by name.
    saved_topics: BTreeMap<String, String>,
    expiring: Found<Expiring>,
}

/// What a shorter grace period deletes.
#[derive(Default)]
struct Expiring {
    points: usize,
    deleted_topics: Vec<String>,
}

/// With a `horizon`, also counts the backup points up to that time.
pub async fn ask(round: &Round<'_>, changes: &[Change], facts: &Facts, horizon: Option<i64>) -> Store {
    let mut store = Store { statuses: vec![], saved_topics: BTreeMap::new(), expiring: Ok(Expiring::default()) };
    if (facts.topics.is_empty() && horizon.is_none()) || !round.rights.allow(Operation::DescribeConfigs) {
        return store;
    }
    let statuses = tiering::status(round.admin.fork(), Some(facts.topics.keys().cloned().collect()));
    match round.within("the object store", statuses).await {
        Ok(statuses) => store.statuses = statuses,
        Err(gap) if horizon.is_some() => store.expiring = Err(gap),
        Err(_) => {}
    }
    let Some(directory) = store.statuses.iter().find_map(|status| status.directory.clone()) else { return store };
    let own = Source { directory, ..Source::default() };
    if let Some(horizon) = horizon {
        store.expiring = expiring(round, &own, horizon).await;
    }
    let has_backup = store.statuses.iter().any(|it| it.backup.is_enabled && it.backup.age_ms.is_some());
    if has_backup && changes.iter().any(|change| matches!(change, Change::DeleteTopic(_))) {
        store.saved_topics = saved_topics(round, &own).await.unwrap_or_default();
    }
    store
}

impl Store {
    pub fn add_to(self, facts: &mut Facts) {
        for tiered in self.statuses.iter().flat_map(|status| &status.partitions) {
            if let Some(log) = log_of(facts, &tiered.topic, tiered.partition) {
                // The records that are uploaded and still local count once.
                let local = (tiered.high_watermark - tiered.local_log_start_offset).max(1);
                let pending = (tiered.high_watermark - tiered.pending_offset).clamp(0, local);
                log.bytes = Some(tiered.remote_bytes as i64 + scale(tiered.local_bytes as i64, pending, local));
            }
        }
        for (name, topic) in &mut facts.topics {
            topic.is_in_backup = self.saved_topics.get(name) == Some(&topic.id.to_string());
        }
        match facts.note(self.expiring) {
            Some(expiring) => {
                facts.old_points = expiring.points;
                facts.deleted_topics = expiring.deleted_topics;
            }
            None => facts.has_failed = true,
        }
    }
}

async fn expiring(round: &Round<'_>, own: &Source, horizon: i64) -> Found<Expiring> {
    round.require(Operation::Alter, "the backup points")?;
    let mut admin = RestoreAdmin::new(round.admin.fork());
    let list = round.within("the backup points", admin.points(own, Some(horizon))).await?;
    let sources = round.within("the deleted topics", admin.deleted_sources(None)).await?;
    let deleted = sources.into_iter().filter(|source| source.directory == own.directory);
    let deleted_topics = deleted.flat_map(|source| source.topics.into_keys()).collect();
    Ok(Expiring { points: list.earlier + list.points.len(), deleted_topics })
}

async fn saved_topics(round: &Round<'_>, own: &Source) -> Found<BTreeMap<String, String>> {
    round.require(Operation::Alter, "the backup")?;
    let mut admin = RestoreAdmin::new(round.admin.fork());
    Ok(round.within("the backup", admin.point(own, None)).await?.topics)
}
