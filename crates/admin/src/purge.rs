//! Deletes a topic's oldest records. A plan changes nothing, and [`apply`] deletes below exactly its offsets, so records
//! that arrive in between stay.

use std::collections::BTreeMap;

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use vltava_client::{Admin, AdminError, ApiError, ClientError};
use vltava_host::clock;
use vltava_protocol::messages::metadata_response::MetadataResponseTopic;
use vltava_types::ErrorCode;

use crate::place::Place;
use crate::reset::{self, Change, Target};

/// Allows for a browser whose clock is ahead.
const CLOCK_TOLERANCE_MS: i64 = 60_000;

pub struct Plan {
    /// A topic that is created again has other records at the same offsets.
    pub topic_id: String,
    /// `new` is the new log start offset.
    pub partitions: BTreeMap<i32, Change>,
}

#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    #[error("internal topics cannot be purged")]
    Internal,
    #[error("the topic has partitions 0 to {last}, not {partition}")]
    NoSuchPartition { partition: i32, last: usize },
    #[error("partition {0} has no leader")]
    NoLeader(i32),
    #[error("the offset must be between 0 and {end}, the end of partition {partition}")]
    OutOfRange { partition: i32, end: i64 },
    #[error("name at least one partition, and no negative offset")]
    InvalidOffsets,
    #[error("the topic was deleted and created again after the preview")]
    Recreated,
    #[error("that time is in the future: check its time zone")]
    Future,
    #[error(
        "the topic's cleanup.policy must include delete: for the purge, set cleanup.policy=compact,delete together \
         with retention.ms=-1 and retention.bytes=-1, or retention deletes old keys too"
    )]
    Compacted,
    /// Nothing was deleted.
    #[error(transparent)]
    Lookup(#[from] AdminError),
    /// Some records may be deleted.
    #[error(transparent)]
    Deletion(AdminError),
    #[error("purged {purged} of {total} partitions; for partition {partition}, {cause}")]
    Partial { purged: usize, total: usize, partition: i32, cause: AdminError },
}

/// Plans to delete the records before a place, in one partition or in all.
pub async fn plan(admin: &mut Admin, topic: &str, only: Option<i32>, before: Place) -> Result<Plan, Error> {
    if matches!(before, Place::Time(time) if time > clock::now().value() + CLOCK_TOLERANCE_MS) {
        return Err(Error::Future);
    }
    let found = look_up(admin, topic).await?;
    let mut targets = BTreeMap::new();
    for partition in found.partitions.iter().filter(|it| only.is_none_or(|only| only == it.partition_index)) {
        if partition.leader_id < 0 {
            return Err(Error::NoLeader(partition.partition_index));
        }
        targets.insert((topic.to_owned(), partition.partition_index), Target::Place(before));
    }
    if let Some(partition) = only.filter(|_| targets.is_empty()) {
        return Err(Error::NoSuchPartition { partition, last: found.partitions.len().saturating_sub(1) });
    }
    let mut partitions = BTreeMap::new();
    for ((_, partition), change) in reset::resolve(admin, &targets, &BTreeMap::new()).await? {
        let change = change.map_err(AdminError::from)?;
        // Clamping a mistyped offset would delete everything.
        if matches!(before, Place::Offset(offset) if !(0..=change.end).contains(&offset)) {
            return Err(Error::OutOfRange { partition, end: change.end });
        }
        partitions.insert(partition, change);
    }
    Ok(Plan { topic_id: topic_id(&found), partitions })
}

/// `offsets` are the new log start offsets, and `planned_id` is [`Plan::topic_id`].
pub async fn apply(admin: &mut Admin, topic: &str, planned_id: &str, offsets: &[(i32, i64)]) -> Result<(), Error> {
    // DeleteRecords takes -1 for the high watermark.
    if offsets.is_empty() || offsets.iter().any(|(_, offset)| *offset < 0) {
        return Err(Error::InvalidOffsets);
    }
    if topic_id(&look_up(admin, topic).await?) != planned_id {
        return Err(Error::Recreated);
    }
    let wanted = BTreeMap::from_iter(offsets.iter().map(|(index, offset)| ((topic.to_owned(), *index), *offset)));
    let outcomes = admin.delete_records(&wanted).await.map_err(Error::Deletion)?;
    let purged = outcomes.values().filter(|outcome| outcome.is_ok()).count();
    match outcomes.into_iter().find_map(|((_, partition), outcome)| Some((partition, outcome.err()?))) {
        None => Ok(()),
        Some((partition, refusal)) if purged > 0 => {
            Err(Error::Partial { purged, total: wanted.len(), partition, cause: refusal.into() })
        }
        Some((_, refusal)) if refusal.code == ErrorCode::PolicyViolation => Err(Error::Compacted),
        Some((_, refusal)) => Err(Error::Deletion(refusal.into())),
    }
}

async fn look_up(admin: &mut Admin, name: &str) -> Result<MetadataResponseTopic, Error> {
    let topic = admin.topics(Some(&[name.to_owned()])).await?.pop().ok_or(AdminError::from(ClientError::Incomplete))?;
    ApiError::check(topic.error_code, None).map_err(AdminError::from)?;
    if topic.is_internal { Err(Error::Internal) } else { Ok(topic) }
}

fn topic_id(topic: &MetadataResponseTopic) -> String {
    BASE64_URL_SAFE_NO_PAD.encode(topic.topic_id.as_bytes())
}
