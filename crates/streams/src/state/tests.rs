//! A store against a map, through rollbacks, commits, checkpoints and crashes.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use proptest::prelude::*;
use proptest::test_runner::{Config, RngSeed};
use vltava_types::{TopicId, Uuid};

use super::{BY_KEY, Database, Store};

type Changelog = Vec<(Vec<u8>, Option<Vec<u8>>)>;
type Entries = Vec<(Vec<u8>, Vec<u8>)>;

#[derive(Clone, Debug)]
enum Step {
    Append(u8),
    Insert(u8),
    Delete(u8),
    Observe(i64),
    Savepoint,
    RollBack,
    Commit,
    Checkpoint,
    Crash,
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let step = prop_oneof![
        8 => (0..8_u8).prop_map(Step::Append),
        4 => (0..8_u8).prop_map(Step::Insert),
        8 => (0..8_u8).prop_map(Step::Delete),
        2 => (0..1000_i64).prop_map(Step::Observe),
        3 => Just(Step::Savepoint),
        3 => Just(Step::RollBack),
        4 => Just(Step::Commit),
        1 => Just(Step::Checkpoint),
        1 => Just(Step::Crash),
    ];
    prop::collection::vec(step, 0..80)
}

/// Some keys are too long to be inline.
fn key(number: u8) -> Vec<u8> {
    [vec![BY_KEY], vec![number; 1 + 8 * usize::from(number)]].concat()
}

/// Returns the store and the offset that it was restored from.
fn open(database: &Database, changelog: &Changelog, topic: u8, now: i64) -> (Store, usize) {
    let mut store = Store::new();
    (store.changelog.topic, store.changelog.topic_id) = ("changelog".to_owned(), TopicId(Uuid([topic; 16])));
    database.load(vec![(0, &mut store, 0..=changelog.len() as i64)], now).unwrap();
    let from = store.changelog.end.swap(changelog.len() as i64, Ordering::Relaxed) as usize;
    changelog[from..].iter().for_each(|(key, value)| store.restore(key, value.as_deref()));
    store.finish_restoring().unwrap();
    (store, from)
}

fn commit(store: &mut Store, changelog: &mut Changelog) {
    changelog.extend(store.take_changes().map(|(key, value)| (key.to_vec(), value.map(|value| value.to_vec()))));
    store.changelog.end.store(changelog.len() as i64, Ordering::Relaxed);
}

fn contents(store: &Store) -> (Entries, i64) {
    let mut entries = Vec::new();
    let visit = |key: &[u8], value: &[u8]| {
        entries.push((key.to_vec(), value.to_vec()));
        Ok(true)
    };
    store.scan(&[BY_KEY], &[BY_KEY + 1], visit).unwrap();
    (entries, store.stream_time())
}

proptest! {
    #![proptest_config(Config { cases: 24, rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..Config::default() })]

    #[test]
    fn a_crash_returns_to_the_last_commit_with_or_without_the_file(steps in steps()) {
        let directory = tempfile::tempdir().unwrap();
        let database = Database::open(directory.path(), 1 << 20, 0).unwrap();
        let mut changelog = Changelog::new();
        let (mut store, _) = open(&database, &changelog, 1, 0);
        let mut model = (BTreeMap::<Vec<u8>, Vec<u8>>::new(), -1);
        let mut committed = model.clone();
        let mut at_savepoint = model.clone();
        for step in steps {
            match step {
                Step::Savepoint => {}
                Step::RollBack => {
                    store.roll_back();
                    model = at_savepoint.clone();
                }
                Step::Append(number) => {
                    model.0.entry(key(number)).or_default().extend([number; 9]);
                    let append = |old: Option<&[u8]>, new: &mut Vec<u8>| {
                        new.extend([old.unwrap_or_default(), &[number; 9]].concat());
                        Ok(())
                    };
                    store.update(&key(number), &mut Vec::new(), append).unwrap();
                }
                Step::Insert(number) => match model.0.insert(key(number), vec![]) {
                    None => store.insert(&key(number), &[]),
                    Some(_) => store.put(&key(number), Some(&[])),
                },
                Step::Delete(number) => {
                    model.0.remove(&key(number));
                    store.put(&key(number), None);
                }
                Step::Observe(time) => model.1 = store.observe(time),
                Step::Commit | Step::Checkpoint => {
                    commit(&mut store, &mut changelog);
                    committed = model.clone();
                    if matches!(step, Step::Checkpoint) {
                        database.save([(0, &mut store)].into_iter(), 0).unwrap();
                        prop_assert_eq!(store.cached_bytes(), 0);
                    }
                }
                Step::Crash => (store, model) = (open(&database, &changelog, 1, 0).0, committed.clone()),
            }
            if matches!(step, Step::Savepoint | Step::Commit | Step::Checkpoint | Step::Crash) {
                store.set_savepoint();
                at_savepoint = model.clone();
            }
            prop_assert_eq!(contents(&store), (model.0.clone().into_iter().collect(), model.1));
        }
        let (restored, from) = open(&database, &changelog, 2, 0);
        prop_assert_eq!((contents(&restored), from), ((committed.0.into_iter().collect(), committed.1), 0));
    }
}

#[test]
fn a_checkpoint_is_used_only_for_the_same_changelog_and_while_its_tombstones_last() {
    let directory = tempfile::tempdir().unwrap();
    let database = Database::open(directory.path(), 1 << 20, 0).unwrap();
    let restored_from = |topic, records, now| {
        let mut changelog = vec![(key(1), Some(vec![1])); 3];
        database.save([(0, &mut open(&database, &changelog, 1, 0).0)].into_iter(), 0).unwrap();
        changelog.truncate(records);
        open(&database, &changelog, topic, now).1
    };
    assert_eq!(restored_from(1, 3, 60_000), 3);
    assert_eq!(restored_from(2, 3, 0), 0, "the topic was created again");
    assert_eq!(restored_from(1, 2, 0), 0, "the changelog is shorter");
    assert_eq!(restored_from(1, 3, 86_400_000), 0, "compaction may have removed tombstones");
}

#[test]
fn instances_share_a_directory_and_keep_their_ids() {
    let directory = tempfile::tempdir().unwrap();
    let open = || Database::open(directory.path(), 1 << 20, 0);
    let first = open().unwrap();
    let second = open().unwrap();
    assert_ne!(first.instance_id, second.instance_id);
    let id = first.instance_id;
    drop(first);
    assert_eq!(open().unwrap().instance_id, id);
}
