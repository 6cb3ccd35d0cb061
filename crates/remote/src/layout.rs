//! The names of objects.
//!
//! ```text
//! cluster-<store id>/cluster.json
//! cluster-<store id>/claims/<sequence>-<nonce>
//! cluster-<store id>/claims/address-<broker id>.<checksum>
//! cluster-<store id>/claims/disk-<directory id>.<creation time>
//! cluster-<store id>/claims/hold-cluster-<store id>
//! cluster-<store id>/groups/<partition>/groups-<metadata offset>-<time>.json
//! cluster-<store id>/topics/<topic>-<generation>/topic-<metadata offset>-<time>.json
//! cluster-<store id>/topics/<topic>-<generation>/deletion.json
//! cluster-<store id>/topics/<topic>-<generation>/<partition>/deletion.json
//! cluster-<store id>/topics/<topic>-<generation>/<partition>/<base offset>.<end offset>-<leader epoch>-<nonce>.log
//! cluster-<store id>/topics/<topic>-<generation>/<partition>/<base offset>.<end offset>-<leader epoch>-<nonce>.json
//! ```
//!
//! The parsers accept only names that this module writes, so the sweeper deletes nothing else.

use vltava_metadata::remote::{Claim, Generation, SegmentId, StoreId};
use vltava_storage::PartitionName;
use vltava_types::{LeaderEpoch, MetadataOffset, Offset, TimestampMs};

/// A file name has at most 255 bytes. The generation alone identifies a topic's directory.
pub(crate) const MAX_TOPIC_CHARS: usize = 200;

pub(crate) const NOTICE: &str = "deletion.json";

#[must_use]
pub fn cluster_directory(store_id: StoreId) -> String {
    format!("cluster-{:016x}", store_id.0)
}

#[must_use]
pub fn parse_cluster_directory(name: &str) -> Option<StoreId> {
    let store_id = StoreId(u64::from_str_radix(name.strip_prefix("cluster-")?, 16).ok()?);
    (cluster_directory(store_id) == name).then_some(store_id)
}

#[must_use]
pub fn marker(store_id: StoreId) -> String {
    format!("{}/cluster.json", cluster_directory(store_id))
}

#[must_use]
pub fn claims_directory(store_id: StoreId) -> String {
    format!("{}/claims", cluster_directory(store_id))
}

#[must_use]
pub fn claim(store_id: StoreId, claim: Claim) -> String {
    format!("{}/{}", claims_directory(store_id), claim_name(claim))
}

#[must_use]
pub fn parse_claim(name: &str) -> Option<Claim> {
    let (sequence, nonce) = name.split_once('-')?;
    let claim = Claim { sequence: sequence.parse().ok()?, nonce: u64::from_str_radix(nonce, 16).ok()? };
    (claim_name(claim) == name).then_some(claim)
}

/// Sorts after the names of all earlier claims, and before those of the other claims, the marks and the holds.
pub(crate) fn before_claim(sequence: u64) -> String {
    format!("{sequence:020}")
}

/// Vetoes the deletions in `store_id`. `target` stands for the cluster that lists segments there.
#[must_use]
pub fn hold(store_id: StoreId, target: StoreId) -> String {
    format!("{}/hold-{}", claims_directory(store_id), cluster_directory(target))
}

#[must_use]
pub fn parse_hold(name: &str) -> Option<StoreId> {
    parse_cluster_directory(name.strip_prefix("hold-")?)
}

#[must_use]
pub fn topics_directory(store_id: StoreId) -> String {
    format!("{}/topics", cluster_directory(store_id))
}

#[must_use]
pub fn topic_directory(store_id: StoreId, topic: &str, generation: Generation) -> String {
    format!("{}/{topic:.MAX_TOPIC_CHARS$}-{}", topics_directory(store_id), generation.0)
}

#[must_use]
pub fn parse_topic_directory(name: &str) -> Option<Generation> {
    let (_, digits) = name.rsplit_once('-')?;
    digits.parse().ok().map(Generation).filter(|generation| generation.0.to_string() == digits)
}

#[must_use]
pub fn partition_directory(store_id: StoreId, partition: &PartitionName, generation: Generation) -> String {
    format!("{}/{}", topic_directory(store_id, &partition.topic, generation), partition.partition)
}

/// The deletion notice of a topic's or a partition's directory.
pub(crate) fn notice(directory: &str) -> String {
    format!("{directory}/{NOTICE}")
}

#[must_use]
pub fn groups_directory(store_id: StoreId) -> String {
    format!("{}/groups", cluster_directory(store_id))
}

#[must_use]
pub fn topic_document(offset: MetadataOffset, time: TimestampMs) -> String {
    format!("topic-{:020}-{:020}.json", offset.0, time.0)
}

/// `offset` is that of an image in which the writer is the coordinator, so a former one's document is never the newest.
#[must_use]
pub fn groups_document(offset: MetadataOffset, time: TimestampMs) -> String {
    format!("groups-{:020}-{:020}.json", offset.0, time.0)
}

/// Whether an object is a version of a topic's or of groups' document. A newer version has a greater name.
#[must_use]
pub fn is_catalog_document(name: &str) -> bool {
    let numbers = name.strip_prefix("topic-").or_else(|| name.strip_prefix("groups-"));
    let is_number = |digits: &str| digits.len() == 20 && digits.bytes().all(|digit| digit.is_ascii_digit());
    numbers.and_then(|rest| rest.strip_suffix(".json")).is_some_and(|numbers| numbers.split('-').all(is_number))
}

/// The metadata offset in the name of such a version.
pub(crate) fn document_offset(name: &str) -> Option<MetadataOffset> {
    name.split('-').nth(1).filter(|_| is_catalog_document(name))?.parse().ok().map(MetadataOffset)
}

/// The keys of one segment's objects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SegmentKeys {
    pub records: String,
    pub manifest: String,
}

impl SegmentKeys {
    #[must_use]
    pub fn new(partition_directory: &str, id: SegmentId) -> Self {
        let stem = format!("{partition_directory}/{}", segment_stem(id));
        Self { records: format!("{stem}.log"), manifest: format!("{stem}.json") }
    }

    /// The manifest is first, because it promises the records.
    #[must_use]
    pub fn for_deletion(self) -> [String; 2] {
        [self.manifest, self.records]
    }
}

/// The segment that an object of a partition's directory belongs to.
#[must_use]
pub fn parse_segment_object(name: &str) -> Option<SegmentId> {
    let stem = name.strip_suffix(".log").or_else(|| name.strip_suffix(".json"))?;
    let mut parts = stem.split(['.', '-']);
    let id = SegmentId {
        base_offset: Offset(parts.next()?.parse().ok()?),
        end_offset: Offset(parts.next()?.parse().ok()?),
        leader_epoch: LeaderEpoch(parts.next()?.parse().ok()?),
        nonce: u32::from_str_radix(parts.next()?, 16).ok()?,
    };
    (segment_stem(id) == stem).then_some(id)
}

fn claim_name(claim: Claim) -> String {
    format!("{:020}-{:016x}", claim.sequence, claim.nonce)
}

/// Kafka's `kafka-dump-log` takes the name up to its first dot for the base offset.
fn segment_stem(id: SegmentId) -> String {
    format!("{:020}.{:020}-{}-{:08x}", id.base_offset, id.end_offset, id.leader_epoch, id.nonce)
}

#[cfg(test)]
mod tests;
