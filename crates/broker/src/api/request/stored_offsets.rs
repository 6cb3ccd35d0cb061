//! A group's offsets just before a request deletes or resets them, so that its event can show them.

use std::collections::BTreeMap;

use vltava_protocol::make;
use vltava_protocol::messages::StrBytes;
use vltava_protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use vltava_types::ErrorCode;

use crate::api::request::access::AccessContext;
use crate::api::request::audit::change::{Change, OFFSETS_DELETED, OFFSETS_RESET};

/// A topic's name and a partition's index.
type Partition = (StrBytes, i32);

pub struct StoredOffsets {
    group: StrBytes,
    /// A share partition has no offset until its first fetch.
    offsets: BTreeMap<Partition, Option<i64>>,
}

impl StoredOffsets {
    /// For any kind of group. It has no offsets if the coordinator does not answer.
    pub async fn read(context: &AccessContext<'_>, group: StrBytes) -> Self {
        let groups = &context.broker.groups;
        let mut offsets = BTreeMap::new();
        let all = make!(OffsetFetchRequestGroup { group_id: group.clone(), topics: None });
        for topic in groups.offset_fetch(all).await.into_iter().flat_map(|fetched| fetched.topics) {
            for partition in &topic.partitions {
                offsets.insert((topic.name.clone(), partition.partition_index), Some(partition.committed_offset));
            }
        }
        for share in groups.share_offsets(&group).await.into_iter().flatten() {
            if let Some(topic) = context.image.topic_name(share.partition.topic_id) {
                let offset = share.summary.map(|summary| summary.start_offset.value());
                offsets.insert((topic.into(), share.partition.partition.value()), offset);
            }
        }
        Self { group, offsets }
    }

    pub fn record_deletion(&self, context: &AccessContext<'_>, is_deleted: impl Fn(&Partition) -> bool) {
        let deleted = self.offsets.iter().filter(|(partition, _)| is_deleted(partition));
        let changes = deleted.map(|(partition, before)| change(&self.group, partition, *before, None));
        context.record_changes(&Vec::from_iter(changes));
    }

    pub fn record_reset(&self, context: &AccessContext<'_>, offsets: impl IntoIterator<Item = (Partition, i64)>) {
        let changes = offsets.into_iter().map(|(partition, after)| {
            change(&self.group, &partition, self.offsets.get(&partition).copied().flatten(), Some(after))
        });
        context.record_changes(&Vec::from_iter(changes));
    }
}

/// Without `after` it is a deletion.
pub fn change(group: &StrBytes, (topic, index): &Partition, before: Option<i64>, after: Option<i64>) -> Change {
    let (kind, verb) = if after.is_some() { (OFFSETS_RESET, "reset") } else { (OFFSETS_DELETED, "delete") };
    let before = before.map_or("none".to_owned(), |offset| offset.to_string());
    Change::unaudited(kind, String::new(), ErrorCode::None.code())
        .of_partition(&format!("{verb} offsets of group {:.249} for", group.as_str()), topic, *index)
        .of_group(group)
        .with_value(format_args!("partition {index}:"), Some(before), after.map(|offset| offset.to_string()))
}
