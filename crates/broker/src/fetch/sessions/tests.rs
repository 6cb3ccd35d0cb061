//! Scripted tests. Each line is a request or a read result, with its outcome after the arrow.

use expect_test::{Expect, expect};
use vltava_metadata::{ClusterImage, MetadataRecord};
use vltava_security::Principal;
use vltava_types::{Offset, PartitionIndex, TimestampMs, TopicId, TopicPartition};

use super::{
    FetchSessions, ImageIdentity, PartitionKey, PartitionUpdate, Plan, Position, SessionRequest, TopicKey, View,
};
use crate::partition::Isolation;

static IMAGE: std::sync::LazyLock<ClusterImage> = std::sync::LazyLock::new(ClusterImage::default);

/// Runs a script against a cache of at most `max_sessions` sessions and `max_partitions` partitions.
///
/// - `fetch <session> <epoch> [partition@offset ..] [-partition ..]` starts a request. `ids` makes it use topic ids.
/// - `answer [partition:update ..]` finishes the last request. An update is `r` (records), `h<offset>` (high watermark),
///   `i` (idle) or `e` (error).
/// - `at <ms>` sets the time.
///
/// A partition is written as its topic's name, and has index 0. Session ids count up from 1.
fn check(max_sessions: usize, max_partitions: usize, script: &str, expected: Expect) {
    let sessions = FetchSessions::new(max_sessions);
    sessions.cache.write().max_partitions = max_partitions;
    let mut now = TimestampMs(0);
    let mut next_id = 0u64;
    let mut plan = None;
    let mut story = String::new();
    for line in script.lines().map(str::trim).filter(|line| !line.is_empty()) {
        let (command, rest) = line.split_once(' ').unwrap_or((line, ""));
        let result = match command {
            "at" => {
                now = TimestampMs(rest.parse().expect("a time"));
                continue;
            }
            "fetch" => match sessions.begin(request(rest), now) {
                Ok(begun) => {
                    let text = describe(&begun);
                    plan = Some(begun);
                    text
                }
                Err(error) => error.to_string(),
            },
            "answer" => {
                let plan = plan.as_ref().expect("a request began");
                let updates: Vec<PartitionUpdate> =
                    plan.partitions.iter().map(|(key, _)| parse_update(key, rest)).collect();
                let fresh_id = || {
                    next_id += 1;
                    next_id << 33
                };
                match sessions.finish(plan, &updates, now, fresh_id) {
                    Ok(outcome) => {
                        let included = plan.partitions.iter().zip(&outcome.included).filter(|(_, included)| **included);
                        let included: Vec<&str> = included.map(|((key, _), _)| name(key)).collect();
                        format!("session {} returns {}", outcome.session_id, included.join(" "))
                    }
                    Err(error) => error.to_string(),
                }
            }
            _ => panic!("no such command: {line}"),
        };
        story += format!("{line} -> {result}").trim_end();
        story.push('\n');
        let sessions = sessions.cache.read();
        assert_eq!(
            sessions.cached_partitions,
            sessions.sessions.values().map(|s| s.session.lock().total_partitions()).sum::<usize>()
        );
        assert!(sessions.sessions.len() <= max_sessions);
        assert!(sessions.cached_partitions <= max_partitions);
    }
    expected.assert_eq(&story);
}

fn request(text: &str) -> SessionRequest {
    let mut words = text.split(' ').peekable();
    let session_id = words.next().expect("a session id").parse().expect("a number");
    let session_epoch = words.next().expect("an epoch").parse().expect("a number");
    let uses_topic_ids = words.next_if_eq(&"ids").is_some();
    let principal = Principal::user(words.next_if_eq(&"mallory").unwrap_or("alice"));
    let isolation = words.next_if_eq(&"committed").map_or(Isolation::ReadUncommitted, |_| Isolation::ReadCommitted);
    let address = [127, 0, 0, 1].into();
    let view = Some(View { metadata: ImageIdentity::of(&IMAGE), address, version: 12, isolation, client_rack: None });
    let key = |name: &str| PartitionKey { topic: TopicKey::Name(name.into()), partition: 0 };
    let mut request = SessionRequest {
        principal,
        session_id,
        session_epoch,
        uses_topic_ids,
        partitions: vec![],
        forgotten: vec![],
        view,
    };
    for word in words {
        match (word.strip_prefix('-'), word.split_once('@')) {
            (Some(forgotten), _) => request.forgotten.push(key(forgotten)),
            (None, Some((name, offset))) => {
                let fetch_offset = offset.parse().expect("an offset");
                let position =
                    Position { fetch_offset, max_bytes: 1000, current_leader_epoch: -1, last_fetched_epoch: -1 };
                request.partitions.push((key(name), position));
            }
            (None, None) => panic!("no partition: {word}"),
        }
    }
    request
}

fn parse_update(key: &PartitionKey, text: &str) -> PartitionUpdate {
    let mut update = PartitionUpdate {
        has_records: false,
        high_watermark: Offset(0),
        log_start_offset: Offset(0),
        must_report: false,
        is_error: false,
        idle_as: None,
    };
    for (_, what) in text.split(' ').filter_map(|word| word.split_once(':')).filter(|(n, _)| *n == name(key)) {
        match what.split_at(1) {
            ("r", _) => update.has_records = true,
            ("e", _) => (update.is_error, update.high_watermark) = (true, Offset(-1)),
            ("i", _) => {
                let topic_id = TopicId::from_random([name(key).as_bytes()[0]; 16]);
                update.idle_as = Some(TopicPartition { topic_id, partition: PartitionIndex(0) });
            }
            ("h", offset) => update.high_watermark = Offset(offset.parse().expect("an offset")),
            _ => panic!("no such update: {what}"),
        }
    }
    update
}

fn name(key: &PartitionKey) -> &str {
    match &key.topic {
        TopicKey::Name(name) => name,
        TopicKey::Id(_) => "by id",
    }
}

fn describe(plan: &Plan) -> String {
    let partitions = plan.partitions.iter().map(|(key, at)| format!(" {}@{}", name(key), at.fetch_offset));
    format!("{:?}:{}", plan.kind, partitions.collect::<String>())
}

#[test]
fn a_session_caches_partitions_and_returns_only_changes() {
    check(
        10,
        100,
        "
        fetch 0 0 a@5 b@7
        answer
        fetch 1 1
        answer
        fetch 1 2
        answer a:r a:h6 b:h1
        fetch 1 3 a@6
        answer a:h6 b:h1
        fetch 1 4 c@0 -a
        answer b:h1
        ",
        expect![[r#"
            fetch 0 0 a@5 b@7 -> Full { uses_topic_ids: false }: a@5 b@7
            answer -> session 1 returns a b
            fetch 1 1 -> Incremental { session_id: 1, epoch: 2 }: a@5 b@7
            answer -> session 1 returns
            fetch 1 2 -> Incremental { session_id: 1, epoch: 3 }: a@5 b@7
            answer a:r a:h6 b:h1 -> session 1 returns a b
            fetch 1 3 a@6 -> Incremental { session_id: 1, epoch: 4 }: b@7 a@6
            answer a:h6 b:h1 -> session 1 returns
            fetch 1 4 c@0 -a -> Incremental { session_id: 1, epoch: 5 }: b@7 c@0
            answer b:h1 -> session 1 returns c
        "#]],
    );
}

#[test]
fn a_partition_with_records_moves_to_the_end_of_the_read_order() {
    check(
        10,
        100,
        "
        fetch 0 0 a@0 b@0 c@0
        answer a:r
        fetch 1 1
        answer b:r
        fetch 1 2
        ",
        expect![[r#"
            fetch 0 0 a@0 b@0 c@0 -> Full { uses_topic_ids: false }: a@0 b@0 c@0
            answer a:r -> session 1 returns a b c
            fetch 1 1 -> Incremental { session_id: 1, epoch: 2 }: b@0 c@0 a@0
            answer b:r -> session 1 returns b
            fetch 1 2 -> Incremental { session_id: 1, epoch: 3 }: c@0 a@0 b@0
        "#]],
    );
}

#[test]
fn an_error_is_returned_each_time_and_so_is_the_recovery() {
    check(
        10,
        100,
        "
        fetch 0 0 a@0
        answer a:h3
        fetch 1 1
        answer a:e
        fetch 1 2
        answer a:e
        fetch 1 3
        answer a:h3
        fetch 1 4
        answer a:h3
        ",
        expect![[r#"
            fetch 0 0 a@0 -> Full { uses_topic_ids: false }: a@0
            answer a:h3 -> session 1 returns a
            fetch 1 1 -> Incremental { session_id: 1, epoch: 2 }: a@0
            answer a:e -> session 1 returns a
            fetch 1 2 -> Incremental { session_id: 1, epoch: 3 }: a@0
            answer a:e -> session 1 returns a
            fetch 1 3 -> Incremental { session_id: 1, epoch: 4 }: a@0
            answer a:h3 -> session 1 returns a
            fetch 1 4 -> Incremental { session_id: 1, epoch: 5 }: a@0
            answer a:h3 -> session 1 returns
        "#]],
    );
}

#[test]
fn wrong_epoch_id_or_topic_format_is_an_error() {
    check(
        10,
        100,
        "
        fetch 7 1
        fetch 0 0 a@0
        answer
        fetch 1 2
        fetch 1 1 ids
        fetch 1 1
        fetch 1 1
        ",
        expect![[r#"
            fetch 7 1 -> FETCH_SESSION_ID_NOT_FOUND
            fetch 0 0 a@0 -> Full { uses_topic_ids: false }: a@0
            answer -> session 1 returns a
            fetch 1 2 -> INVALID_FETCH_SESSION_EPOCH
            fetch 1 1 ids -> FETCH_SESSION_TOPIC_ID_ERROR
            fetch 1 1 -> Incremental { session_id: 1, epoch: 2 }: a@0
            fetch 1 1 -> INVALID_FETCH_SESSION_EPOCH
        "#]],
    );
}

#[test]
fn a_full_request_closes_the_session_it_names() {
    check(
        10,
        100,
        "
        fetch 0 0 a@0
        answer
        fetch 1 0 b@0
        answer
        fetch 1 1
        fetch 2 -1 b@3
        answer
        fetch 2 1
        ",
        expect![[r#"
            fetch 0 0 a@0 -> Full { uses_topic_ids: false }: a@0
            answer -> session 1 returns a
            fetch 1 0 b@0 -> Full { uses_topic_ids: false }: b@0
            answer -> session 2 returns b
            fetch 1 1 -> FETCH_SESSION_ID_NOT_FOUND
            fetch 2 -1 b@3 -> Sessionless: b@3
            answer -> session 0 returns b
            fetch 2 1 -> FETCH_SESSION_ID_NOT_FOUND
        "#]],
    );
}

#[test]
fn a_session_without_partitions_is_closed() {
    check(
        10,
        100,
        "
        fetch 0 0 a@0
        answer
        fetch 1 1 -a
        answer
        fetch 1 2
        fetch 0 0
        answer
        ",
        expect![[r#"
            fetch 0 0 a@0 -> Full { uses_topic_ids: false }: a@0
            answer -> session 1 returns a
            fetch 1 1 -a -> Sessionless:
            answer -> session 0 returns
            fetch 1 2 -> FETCH_SESSION_ID_NOT_FOUND
            fetch 0 0 -> Full { uses_topic_ids: false }:
            answer -> session 0 returns
        "#]],
    );
}

#[test]
fn a_full_cache_evicts_smaller_and_stale_sessions() {
    check(
        2,
        100,
        "
        fetch 0 0 a@0
        answer
        fetch 0 0 a@0 b@0
        answer
        fetch 0 0 a@0 b@0 c@0
        answer
        at 121000
        fetch 2 1
        answer
        fetch 0 0 d@0
        answer
        fetch 1 1
        at 130000
        fetch 3 1
        fetch 0 0 a@0
        answer
        fetch 0 0 a@0 b@0 c@0
        answer
        fetch 2 2
        ",
        expect![[r#"
            fetch 0 0 a@0 -> Full { uses_topic_ids: false }: a@0
            answer -> session 1 returns a
            fetch 0 0 a@0 b@0 -> Full { uses_topic_ids: false }: a@0 b@0
            answer -> session 2 returns a b
            fetch 0 0 a@0 b@0 c@0 -> Full { uses_topic_ids: false }: a@0 b@0 c@0
            answer -> session 0 returns a b c
            fetch 2 1 -> Incremental { session_id: 2, epoch: 2 }: a@0 b@0
            answer -> session 2 returns
            fetch 0 0 d@0 -> Full { uses_topic_ids: false }: d@0
            answer -> session 3 returns d
            fetch 1 1 -> FETCH_SESSION_ID_NOT_FOUND
            fetch 3 1 -> Incremental { session_id: 3, epoch: 2 }: d@0
            fetch 0 0 a@0 -> Full { uses_topic_ids: false }: a@0
            answer -> session 0 returns a
            fetch 0 0 a@0 b@0 c@0 -> Full { uses_topic_ids: false }: a@0 b@0 c@0
            answer -> session 4 returns a b c
            fetch 2 2 -> FETCH_SESSION_ID_NOT_FOUND
        "#]],
    );
}

#[test]
fn partitions_are_bounded_over_all_sessions() {
    check(
        10,
        3,
        "
        fetch 0 0 a@0 b@0 c@0 d@0
        answer
        fetch 0 0 a@0 b@0
        answer
        fetch 1 1 c@0 d@0
        fetch 1 2
        ",
        expect![[r#"
            fetch 0 0 a@0 b@0 c@0 d@0 -> Full { uses_topic_ids: false }: a@0 b@0 c@0 d@0
            answer -> session 0 returns a b c d
            fetch 0 0 a@0 b@0 -> Full { uses_topic_ids: false }: a@0 b@0
            answer -> session 1 returns a b
            fetch 1 1 c@0 d@0 -> FETCH_SESSION_ID_NOT_FOUND
            fetch 1 2 -> FETCH_SESSION_ID_NOT_FOUND
        "#]],
    );
}

#[test]
fn epochs_wrap_to_one() {
    assert_eq!(super::session::next_epoch(i32::MAX), 1);
    assert_eq!(super::session::next_epoch(0), 1);
}

#[test]
fn a_session_can_be_neither_used_nor_closed_by_another_principal() {
    let script = "fetch 0 0 a@0 \n answer \n fetch 1 1 mallory \n fetch 1 -1 mallory \n fetch 1 1 \n answer a:r";
    check(
        10,
        10,
        script,
        expect![[r#"
        fetch 0 0 a@0 -> Full { uses_topic_ids: false }: a@0
        answer -> session 1 returns a
        fetch 1 1 mallory -> FETCH_SESSION_ID_NOT_FOUND
        fetch 1 -1 mallory -> Sessionless:
        fetch 1 1 -> Incremental { session_id: 1, epoch: 2 }: a@0
        answer a:r -> session 1 returns a
    "#]],
    );
}

#[test]
fn idle_partitions_are_read_when_named_in_another_view_or_after_a_while() {
    check(
        10,
        10,
        "
        fetch 0 0 a@0 b@0 c@0
        answer a:i b:i c:i
        fetch 1 1 b@1 -c
        fetch 1 2
        answer b:i
        fetch 1 3 committed
        answer a:i b:i
        fetch 1 4 committed
        at 10000
        fetch 1 5 committed
        ",
        expect![[r#"
            fetch 0 0 a@0 b@0 c@0 -> Full { uses_topic_ids: false }: a@0 b@0 c@0
            answer a:i b:i c:i -> session 1 returns a b c
            fetch 1 1 b@1 -c -> Incremental { session_id: 1, epoch: 2 }: b@1
            fetch 1 2 -> Incremental { session_id: 1, epoch: 3 }: b@1
            answer b:i -> session 1 returns
            fetch 1 3 committed -> Incremental { session_id: 1, epoch: 4 }: a@0 b@1
            answer a:i b:i -> session 1 returns
            fetch 1 4 committed -> Incremental { session_id: 1, epoch: 5 }:
            fetch 1 5 committed -> Incremental { session_id: 1, epoch: 6 }: a@0 b@1
        "#]],
    );
}

#[test]
fn only_metadata_that_reads_depend_on_changes_the_view() {
    let mut image = ClusterImage::default();
    let before = ImageIdentity::of(&image);
    image.offset = vltava_types::MetadataOffset(7);
    image.replay(&MetadataRecord::NoOp);
    assert_eq!(ImageIdentity::of(&image), before);
    image.replay(&MetadataRecord::Topic { topic_id: TopicId::from_random([1; 16]), name: "t".to_owned() });
    assert_ne!(ImageIdentity::of(&image), before);
}
