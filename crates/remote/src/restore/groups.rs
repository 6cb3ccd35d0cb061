//! Gives groups their saved positions in the restored partitions.

use std::collections::{BTreeMap, BTreeSet};

use futures::{StreamExt, stream};
use vltava_admin::tiering::Failure;
use vltava_admin::tiering::restore::GroupsReport;
use vltava_metadata::ClusterImage;
use vltava_metadata::remote::{RestoreState, StoreId};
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
        let (source, image) = (self.source(from)?, self.image_from(metadata_offset)?);
        let (parent, mut report, mut saved) = (&layout::groups_directory(source), GroupsReport::default(), vec![]);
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
        report.groups = if is_dry_run {
            saved.into_iter().map(|group| (group.id, Ok(group.positions.len()))).collect()
        } else {
            let restore = |group: Group<TopicId>| async move {
                (group.id.clone(), self.coordinators.restore(group).await.map_err(failure))
            };
            stream::iter(clamp(saved, &image, source))
                .map(restore)
                .buffer_unordered(CONCURRENT_REQUESTS)
                .collect()
                .await
        };
        Ok(report)
    }
}

/// A group may have read records that were never uploaded. New records take their offsets, and it must not skip those.
fn clamp(groups: Vec<Group<u64>>, image: &ClusterImage, source: StoreId) -> Vec<Group<TopicId>> {
    let mut ends = BTreeMap::new();
    for (id, restore) in image.remote.restores.iter().filter(|(_, restore)| restore.source.store_id == source) {
        if let RestoreState::Finished { end_offset, .. } = restore.state {
            ends.insert(
                (restore.source.generation.0, id.partition.0),
                (id.topic_id, restore.start_offset.0, end_offset.0),
            );
        }
    }
    // A saved position can also be older than the log start offset, and `auto.offset.reset` might then skip everything.
    let to_cluster = |it: &Position<u64>| {
        ends.get(&(it.topic, it.partition)).map(|&(id, start, end)| (id, it.offset.clamp(start, end)))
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
