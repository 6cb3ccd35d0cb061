//! Chooses one history among the objects of a partition's directory, which may hold uploads that were never recorded.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use vltava_metadata::remote::SegmentId;
use vltava_types::Offset;

use crate::layout;

/// The segments that have both objects. The manifest is stored only after the records have been verified.
pub fn complete(objects: &[String]) -> Vec<SegmentId> {
    let mut seen = BTreeSet::new();
    objects.iter().filter_map(|name| layout::parse_segment_object(name)).filter(|id| !seen.insert(*id)).collect()
}

/// Where the newest history ends. `recorded_end` is an offset at which the remote log once ended, so a segment that
/// spans it was not recorded. The last leader's uploads hold committed records, whether they were recorded or not.
pub fn end_offset(segments: &[SegmentId], recorded_end: Offset) -> Offset {
    let later = segments.iter().filter(|id| recorded_end <= id.base_offset);
    later.max_by_key(|id| (id.leader_epoch, id.end_offset)).map_or(recorded_end, |id| id.end_offset)
}

/// The segments from `start` to `end`, oldest first.
///
/// It walks backwards, because every upload begins where a recorded one ends. Of the uploads that end there, the
/// recorded one has the highest epoch: a later leader would have begun after it. A merged segment has the end and the
/// epoch of its last part, and is preferred because it outlives its parts.
pub fn choose(mut segments: Vec<SegmentId>, start: Offset, mut end: Offset) -> Vec<SegmentId> {
    let ends = BTreeSet::from_iter(segments.iter().map(|id| id.end_offset));
    // An unrecorded merge may begin within a later one.
    let is_joined = |id: &SegmentId| id.base_offset <= start || ends.contains(&id.base_offset);
    segments.sort_by_key(|id| (id.end_offset, id.leader_epoch, is_joined(id), Reverse(id.base_offset), id.nonce));
    let mut chosen = vec![];
    for id in segments.into_iter().rev() {
        if start.max(id.base_offset) < id.end_offset && id.end_offset <= end {
            end = id.base_offset;
            chosen.push(id);
        }
    }
    chosen.reverse();
    chosen
}

#[cfg(test)]
mod tests {
    use vltava_metadata::remote::gaps;
    use vltava_types::LeaderEpoch;

    use super::*;
    use crate::layout::SegmentKeys;

    /// From `base-end@epoch`.
    fn segment(text: &str) -> SegmentId {
        let numbers = Vec::from_iter(text.split(['-', '@']).map(|number| number.parse::<i32>().unwrap()));
        let offset = |index: usize| Offset(numbers[index].into());
        SegmentId { base_offset: offset(0), end_offset: offset(1), leader_epoch: LeaderEpoch(numbers[2]), nonce: 0 }
    }

    #[track_caller]
    fn check(stored: &str, (start, recorded_end): (i64, i64), expected: &str, missing: &[(i64, i64)]) {
        let parse = |text: &str| Vec::from_iter(text.split_whitespace().map(segment));
        let end = end_offset(&parse(stored), Offset(recorded_end));
        let chosen = choose(parse(stored), Offset(start), end);
        assert_eq!(chosen, parse(expected));
        assert_eq!(crate::restore::numbers(&gaps(Offset(start)..end, chosen.into_iter())), missing);
    }

    #[test]
    fn unrecorded_uploads_of_former_leaders_are_left_out() {
        check("0-10@0 10-40@0 10-20@1 20-30@1", (0, 0), "0-10@0 10-20@1 20-30@1", &[]);
        check("0-10@1 0-10@0 0-5@0 10-20@2", (0, 0), "0-10@1 10-20@2", &[]);
        // Retention has deleted the segments that replaced it.
        check("10-40@0", (30, 30), "", &[]);
    }

    #[test]
    fn repeated_upload_of_the_last_leader_counts_once() {
        check("0-10@0 10-20@0 10-25@0", (0, 10), "0-10@0 10-25@0", &[]);
    }

    #[test]
    fn merged_segment_replaces_its_parts_however_many_are_left() {
        check("0-10@0 10-20@1 0-20@1 20-30@1", (0, 10), "0-20@1 20-30@1", &[]);
        check("0-20@1 10-20@1 10-30@0 20-30@2", (5, 0), "0-20@1 20-30@2", &[]);
        check("0-20@0 10-30@0 20-30@0 30-40@0", (0, 0), "0-20@0 20-30@0 30-40@0", &[]);
    }

    #[test]
    fn deleted_records_stay_deleted() {
        check("0-10@0 10-20@0 20-30@0", (15, 20), "10-20@0 20-30@0", &[]);
        check("0-10@0", (12, 12), "", &[]);
    }

    #[test]
    fn lost_segments_are_gaps_wherever_they_were() {
        check("10-20@0 30-40@0", (0, 50), "10-20@0 30-40@0", &[(0, 10), (20, 30), (40, 50)]);
    }

    #[test]
    fn segment_needs_both_objects() {
        let [whole, first, second] = ["0-1@0", "1-2@0", "2-3@0"].map(|text| SegmentKeys::new("", segment(text)));
        let names = [whole.records, whole.manifest, first.records, second.manifest].map(|key| key[1..].to_owned());
        assert_eq!(complete(&names), [segment("0-1@0")]);
    }
}
