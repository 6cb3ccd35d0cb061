//! Gives groups their saved positions in the restored partitions.

use std::collections::{BTreeMap, BTreeSet};

use futures::{StreamExt, stream};
use vltava_admin_messages::tiering::Failure;
use vltava_admin_messages::tiering::restore::GroupsReport;
use vltava_metadata::ClusterImage;
use vltava_metadata::remote::{Restore, RestoreState};
use vltava_types::{ErrorCode, TopicId};

use super::{CONCURRENT_REQUESTS, Restorer};
use crate::store::StoreError;
use crate::{Group, Position, catalog, layout};

impl Restorer<'_> {
    pub async fn groups(
        &self,
        from: &str,
        generations: &BTreeSet<u64>,
        metadata_offset: i64,
        is_dry_run: bool,
    ) -> Result<GroupsReport, Failure> {
        let source = self.source(from)?;
        let image = self.image_from(metadata_offset)?;
        let parent = &layout::groups_directory(source);
        let mut report = GroupsReport::default();
        let mut saved = vec![];
        let read = |name: String| async move {
            catalog::read::<Vec<Group<u64>>>(self.store, &format!("{parent}/{name}")).await
        };
        let mut documents =
            stream::iter(self.store.list(parent).await?.directories).map(read).buffered(CONCURRENT_REQUESTS);
        let if_chosen = |it: &Position<u64>| generations.contains(&it.topic).then_some((it.topic, it.offset));
        while let Some(document) = documents.next().await {
            match document {
                Ok(groups) => saved.extend(groups.into_iter().flatten().filter_map(|group| group.translate(if_chosen))),
                Err(error @ StoreError::Corrupt(_)) => _ = report.problems.insert(error.to_string()),
                Err(error) => return Err(error.into()),
            }
        }
        let generation =
            |_, restore: &Restore| (restore.source.store_id == source).then_some(restore.source.generation.0);
        Ok(GroupsReport { groups: self.give(saved, &image, generation, is_dry_run).await, ..report })
    }

    /// `topics` are ids in the backup. All are chosen if there are none.
    pub async fn groups_of_backup(
        &self,
        (from, time): (&str, i64),
        topics: &BTreeSet<String>,
        metadata_offset: i64,
        is_dry_run: bool,
    ) -> Result<GroupsReport, Failure> {
        let store_id = self.source(from)?;
        let image = self.image_from(metadata_offset)?;
        let if_chosen = |it: &Position<String>| {
            (topics.is_empty() || topics.contains(&it.topic)).then(|| (it.topic.clone(), it.offset))
        };
        let point = self.saved(store_id, time).await?;
        let saved = point.groups.iter().filter_map(|group| group.clone().translate(if_chosen)).collect();
        let former_id = |topic_id, _: &Restore| {
            let source = image.remote.backup_sources.get(&topic_id)?;
            (source.store_id == store_id && source.time.0 == time).then(|| source.topic_id.to_string())
        };
        Ok(GroupsReport { groups: self.give(saved, &image, former_id, is_dry_run).await, ..GroupsReport::default() })
    }

    /// `source_of` says how the saved positions name a restored topic.
    async fn give<T: Ord + Clone>(
        &self,
        saved: Vec<Group<T>>,
        image: &ClusterImage,
        source_of: impl Fn(TopicId, &Restore) -> Option<T>,
        is_dry_run: bool,
    ) -> BTreeMap<String, Result<usize, Failure>> {
        if is_dry_run {
            return saved.into_iter().map(|group| (group.id, Ok(group.positions.len()))).collect();
        }
        let restore = |group: Group<TopicId>| async move {
            (group.id.clone(), self.coordinators.restore(group).await.map_err(failure))
        };
        stream::iter(clamp(saved, image, source_of)).map(restore).buffer_unordered(CONCURRENT_REQUESTS).collect().await
    }
}

/// A group may have read records that were never uploaded. New records take their offsets, and it must not skip those.
fn clamp<T: Ord + Clone>(
    groups: Vec<Group<T>>,
    image: &ClusterImage,
    source_of: impl Fn(TopicId, &Restore) -> Option<T>,
) -> Vec<Group<TopicId>> {
    let mut ends = BTreeMap::new();
    for (id, restore) in &image.remote.restores {
        if let (RestoreState::Finished { end_offset, .. }, Some(source)) =
            (&restore.state, source_of(id.topic_id, restore))
        {
            ends.insert((source, id.partition.0), (id.topic_id, restore.start_offset.0, end_offset.0));
        }
    }
    // A saved position can also be older than the log start offset, and `auto.offset.reset` might then skip everything.
    let to_cluster = |it: &Position<T>| {
        ends.get(&(it.topic.clone(), it.partition)).map(|&(id, start, end)| (id, it.offset.clamp(start, end)))
    };
    groups.into_iter().filter_map(|group| group.translate(to_cluster)).collect()
}

fn failure(code: ErrorCode) -> Failure {
    match code {
        ErrorCode::UnknownMemberId | ErrorCode::NonEmptyGroup => {
            Failure::new("it has members; stop them, and run the command again")
        }
        ErrorCode::NotCoordinator | ErrorCode::CoordinatorNotAvailable | ErrorCode::CoordinatorLoadInProgress => {
            Failure::retriable(code.to_string())
        }
        _ => Failure::new(code.to_string()),
    }
}
