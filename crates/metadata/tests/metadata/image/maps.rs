//! The image's maps read like `BTreeMap`s, which they were in the first release.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::ops::Bound;
use std::sync::Arc;

use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use vltava_metadata::{ClusterImage, ConfigResource, ImageMap, MetadataRecord, TopicImage};
use vltava_types::{TopicId, Uuid};

const A: TopicId = TopicId(Uuid([1; 16]));
const B: TopicId = TopicId(Uuid([2; 16]));

fn image() -> ClusterImage {
    let mut image = ClusterImage::default();
    image.replay_all(&[
        MetadataRecord::Topic { topic_id: A, name: "a".to_owned() },
        MetadataRecord::Topic { topic_id: B, name: "b".to_owned() },
        MetadataRecord::Config {
            resource: ConfigResource::Topic(A),
            name: "k".to_owned(),
            value: Some("v".to_owned()),
        },
    ]);
    image
}

#[test]
fn programs_that_look_up_entries_compile() {
    let image = image();
    let a = "a".to_owned();
    let b = "b".to_owned();
    assert_eq!(image.topic_ids.get("a"), Some(&A));
    assert_eq!(image.topic_ids.get::<String>(&b), Some(&B));
    assert_eq!(image.topic_ids.get_key_value("b"), Some((&b, &B)));
    assert!(image.topics.contains_key(&A) && !image.topics.is_empty());
    assert_eq!(image.topics.len(), 2);
    assert_eq!((image.topic_ids["a"], image.topic_ids[&b]), (A, B));
    assert_eq!(image.configs[&ConfigResource::Topic(A)]["k"], "v");
    assert_eq!(image.topic_ids.first_key_value(), Some((&a, &A)));
    assert_eq!(image.topic_ids.last_key_value(), Some((&b, &B)));
}

#[test]
fn programs_that_iterate_compile() {
    let image = image();
    let mut names = String::new();
    for (name, _) in &*image.topic_ids {
        names += name;
    }
    for (_, topic) in image.topics.as_ref() {
        names += &topic.name;
    }
    for (name, _) in image.topic_ids.iter().rev() {
        names += name;
    }
    for (name, _) in (*image.topic_ids).clone() {
        names += &name;
    }
    assert_eq!(names, "ababbaab");
    let keys = image.topics.keys();
    let values = image.topic_ids.values();
    assert!(keys.clone().eq(values.clone()));
    assert_eq!((keys.len(), values.rev().nth(1), image.topics.iter().len()), (2, Some(&A), 2));
    assert_eq!(format!("{:?}", image.topic_ids.keys().size_hint()), "(2, Some(2))");
    assert_eq!(image.topics.range(B..).count(), 1);
    assert_eq!(image.topics.range(..=B).next_back().map(|(id, _)| *id), Some(B));
    assert_eq!(image.topic_ids.range::<str, _>((Bound::Excluded("a"), Bound::Unbounded)).clone().count(), 1);
    assert_eq!((*image.topic_ids).clone().into_iter().len(), 2);
}

#[test]
fn programs_that_compare_or_name_the_type_compile() {
    fn count(topics: &BTreeMap<TopicId, Arc<TopicImage>>) -> usize {
        topics.len()
    }
    let mut next = image();
    let image = image();
    assert_eq!(image.topics, next.topics);
    assert_eq!(count(&next.topics), 2);
    next.replay(&MetadataRecord::RemoveTopic { topic_id: B });
    assert_eq!(count(&next.topics), 1);
    assert!(image.topics != next.topics && next.topic_ids < image.topic_ids);
    assert!(Arc::ptr_eq(&image.topics, &image.clone().topics));
    let expected = BTreeMap::from([("a".to_owned(), A)]);
    let borrowed: &BTreeMap<String, TopicId> = &next.topic_ids;
    assert_eq!(borrowed, &expected);
    assert_eq!(*next.topic_ids, expected);
    assert_eq!(BTreeMap::clone(&next.topic_ids), expected);
    assert_eq!(format!("{:?}", next.topic_ids), format!("{expected:?}"));
    #[expect(clippy::mutable_key_type, reason = "the hash does not depend on the cached copy")]
    let distinct = HashSet::from([Arc::clone(&image.topic_ids), Arc::clone(&image.topic_ids), next.topic_ids]);
    assert_eq!(distinct.len(), 2);
}

/// An insertion, or a removal without a value.
fn edits(most: usize) -> impl Strategy<Value = Vec<(u16, Option<u8>)>> {
    prop::collection::vec((0..1000_u16, prop::option::weighted(0.7, 0..3_u8)), 0..most)
}

fn apply(map: &mut ImageMap<u16, u8>, model: &mut BTreeMap<u16, u8>, edits: Vec<(u16, Option<u8>)>) {
    for (key, value) in edits {
        match value {
            Some(value) => assert_eq!(map.insert(key, value), model.insert(key, value)),
            None => assert_eq!(map.remove(&key), model.remove(&key)),
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..Default::default() })]

    #[test]
    fn versions_match_a_btree_map_and_report_their_differences(first in edits(1500), second in edits(30), start in 0..1000_u16) {
        let (mut before, mut model_before) = Default::default();
        apply(&mut before, &mut model_before, first);
        let mut after = before.clone();
        let mut model = model_before.clone();
        apply(&mut after, &mut model, second);
        prop_assert_eq!(&before, &model_before);
        prop_assert!(after.iter().rev().eq(model.iter().rev()));
        prop_assert!(after.range(start..start + 50).eq(model.range(start..start + 50)));
        prop_assert_eq!(before == after, model_before == model);
        let keys: BTreeSet<_> = model_before.keys().chain(model.keys()).collect();
        let expected = keys.into_iter().map(|key| (key, model_before.get(key), model.get(key)));
        let changes = after.changes_since(&before).map(|change| (change.key, change.before, change.after));
        prop_assert!(changes.eq(expected.filter(|(_, before, after)| before != after)));
    }
}
