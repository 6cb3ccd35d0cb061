//! Each script line is a command and the coordinator's expected output.

use super::*;

#[track_caller]
fn check(epoch: i16, story: &str) {
    let mut world = World::new(epoch);
    for (number, line) in (1..).zip(story.lines()) {
        let (command, expected) = line.split_once(" -> ").unwrap_or((line, ""));
        let output: Vec<_> = world.run(command).into_iter().map(show).collect();
        assert_eq!(output.join(", "), expected, "line {number}: {command}");
    }
}

fn show(outcome: Outcome<TransactionResponse>) -> String {
    let name = |producer: ProducerIdAndEpoch| format!("{}/{}", producer.id, producer.epoch);
    let indexes = |partitions: &Partitions| partitions.values().flatten().map(|index| index.0).collect::<Vec<_>>();
    match outcome {
        Err(error) => error.to_string(),
        Ok(TransactionResponse::Done) => "done".to_owned(),
        Ok(TransactionResponse::Producer(producer)) => name(producer),
        Ok(TransactionResponse::NeedsProducerId) => "needs an id".to_owned(),
        Ok(TransactionResponse::Missing(missing)) => format!("missing {:?}", indexes(&missing)),
        Ok(TransactionResponse::Described(TransactionMetadata { state, producer, partitions, .. })) => {
            format!("{} {} {:?}", state.name(), name(producer), indexes(&partitions))
        }
        Ok(TransactionResponse::Prepared(prepared)) => {
            let [PreparedTransaction { marker, partitions, .. }] = &prepared[..] else { panic!("{prepared:?}") };
            let kind = if marker.is_commit { "commit" } else { "abort" };
            format!("{kind} markers {} {:?}", name(marker.producer), indexes(partitions))
        }
        Ok(other) => panic!("{other:?}"),
    }
}

#[test]
fn classic_transactions_keep_their_epoch() {
    check(
        0,
        "commit 1/0 -> INVALID_TXN_STATE
         abort 1/0 -> INVALID_TXN_STATE
         add 9/0 0 -> INVALID_PRODUCER_ID_MAPPING
         add 1/1 0 -> PRODUCER_FENCED
         add 1/0 0 -> done
         add 1/0 0 2 -> done
         verify 1/0 0 1 -> missing [1]
         commit 1/0 -> 1/0, commit markers 1/0 [0, 2]
         commit 1/0 -> 1/0
         abort 1/0 -> INVALID_TXN_STATE
         written
         commit 1/0 -> 1/0
         verify 1/0 0 -> missing [0]
         describe -> CompleteCommit 1/0 []",
    );
}

#[test]
fn a_late_end_cannot_end_the_next_v2_transaction() {
    check(
        0,
        "add 1/0 0 v2 -> done
         commit 1/0 v2 -> 1/1, commit markers 1/1 [0]
         written
         add 1/0 0 v2 -> PRODUCER_FENCED
         add 1/1 1 v2 -> done
         commit 1/0 v2 -> PRODUCER_FENCED
         describe -> Ongoing 1/1 [1]",
    );
}

#[test]
fn with_nothing_open_v2_may_abort_or_retry() {
    check(
        1,
        "abort 1/0 v2 -> PRODUCER_FENCED
         commit 1/1 v2 -> INVALID_TXN_STATE
         abort 1/1 v2 -> 1/2, abort markers 1/2 []
         abort 1/2 v2
         written -> 1/3, abort markers 1/3 []
         written
         failover
         abort 1/2 v2 -> 1/3
         commit 1/2 v2 -> INVALID_TXN_STATE
         commit 1/3 v2 -> INVALID_TXN_STATE
         abort 1/1 v2 -> PRODUCER_FENCED",
    );
}

#[test]
fn the_next_transaction_is_held_for_a_second_while_markers_are_written() {
    check(
        0,
        "add 1/0 0 -> done
         abort 1/0 -> 1/0, abort markers 1/0 [0]
         add 1/0 1
         wait 999
         wait 1 -> CONCURRENT_TRANSACTIONS
         add 1/0 2
         written -> done
         written
         describe -> Ongoing 1/0 [2]",
    );
}

#[test]
fn reinitializing_can_be_retried_until_another_producer_takes_over() {
    check(
        0,
        "init 1/0 -> 1/1
         failover
         init 1/0 -> 1/1
         init -> 1/2
         init 1/1 -> PRODUCER_FENCED
         init 9/2 -> PRODUCER_FENCED
         add 1/2 0 -> done
         init 1/1 -> PRODUCER_FENCED
         describe -> Ongoing 1/2 [0]
         init 1/2 -> abort markers 1/3 [0]
         written -> 1/3",
    );
}

#[test]
fn a_new_producer_aborts_and_fences_the_old_one() {
    check(
        0,
        "add 1/0 0 -> done
         init -> abort markers 1/1 [0]
         commit 1/0
         written -> 1/2, PRODUCER_FENCED
         abort 1/1 v2 -> PRODUCER_FENCED",
    );
}

#[test]
fn responses_and_markers_wait_for_replication() {
    check(
        0,
        "add 1/0 0 -> done
         stall
         commit 1/0
         commit 1/0
         failover
         describe -> Ongoing 1/0 [0]
         commit 1/0
         replication-timeout -> COORDINATOR_NOT_AVAILABLE
         heal -> commit markers 1/0 [0]
         failover -> commit markers 1/0 [0]",
    );
}

#[test]
fn a_timeout_counts_from_the_start_and_outlasts_failures() {
    check(
        0,
        "add 1/0 0 -> done
         wait 4000
         add 1/0 1 -> done
         failover
         wait 2249
         refuse
         commit 1/0 -> COORDINATOR_NOT_AVAILABLE
         wait 1
         heal
         wait 500 -> abort markers 1/1 [0, 1]
         written
         commit 1/0 -> PRODUCER_FENCED
         commit 1/0 v2 -> INVALID_TXN_STATE
         init 1/0 -> 1/1",
    );
}

#[test]
fn a_producer_that_aborts_just_after_the_timeout_is_not_fenced() {
    check(
        0,
        "add 1/0 0 -> done
         wait 6249
         abort 1/0 -> 1/0, abort markers 1/0 [0]",
    );
}

#[test]
fn a_commit_at_the_last_epoch_changes_the_producer_id() {
    check(
        32766,
        "add 1/32766 0 v2 -> done
         commit 1/32766 v2 -> commit markers 1/32767 [0]
         written -> 2/0
         failover
         commit 1/32766 v2 -> 2/0
         abort 1/32766 v2 -> INVALID_TXN_STATE
         add 2/0 0 v2 -> done
         commit 1/32766 v2 -> PRODUCER_FENCED",
    );
}

#[test]
fn a_timeout_at_the_last_epoch_changes_the_producer_id() {
    check(
        32766,
        "add 1/32766 0 v2 -> done
         wait 6250 -> abort markers 1/32767 [0]
         written
         abort 1/32766 v2 -> 2/0",
    );
}

#[test]
fn fencing_at_the_last_epoch_changes_the_producer_id() {
    check(
        32766,
        "add 1/32766 0 -> done
         init -> abort markers 1/32767 [0]
         written -> 2/1
         init 1/32766 -> PRODUCER_FENCED",
    );
}

#[test]
fn initializing_at_the_last_epoch_changes_the_producer_id() {
    check(
        32765,
        "init -> 1/32766
         init 1/32766 -> needs an id
         init 1/32766 with-id -> 2/0
         init 1/32766 -> 2/0",
    );
}

#[test]
fn only_idle_ids_expire() {
    check(
        0,
        "add 1/0 0 -> done
         commit 1/0 -> 1/0, commit markers 1/0 [0]
         wait 100000
         written
         wait 59000
         describe -> CompleteCommit 1/0 []
         wait 1000
         failover
         describe -> TRANSACTIONAL_ID_NOT_FOUND
         add 1/0 0 -> INVALID_PRODUCER_ID_MAPPING
         init 1/0 with-id -> 2/0",
    );
}

#[test]
fn partitions_and_held_requests_are_bounded() {
    let mut world = World::new(0);
    let too_many: Vec<_> = (0..103_000).map(|index| index.to_string()).collect();
    assert_eq!(world.run(&format!("add 1/0 {}", too_many.join(" "))), [Err(ErrorCode::InvalidRequest)]);
    assert_eq!(world.log.len(), 1);
    world.run("abort 1/0 v2");
    (0..MAX_HELD_REQUESTS).for_each(|_| assert_eq!(world.run("add 1/1 0"), []));
    assert_eq!(world.run("add 1/1 0"), [Err(ErrorCode::ConcurrentTransactions)]);
    assert_eq!(world.coordinator.unload().iter().filter(|reply| reply.token == CLIENT).count(), MAX_HELD_REQUESTS);
}

#[test]
fn ids_and_timeouts_are_bounded() {
    let validate = |length, timeout_ms| {
        CONFIG.validate(&"x".repeat(length), &TransactionRequest::Init { timeout_ms, expected: None, unused_id: None })
    };
    assert_eq!([validate(1, 1), validate(32_767, 10_000)], [Ok(()); 2]);
    assert_eq!([0, 32_768].map(|length| validate(length, 1)), [Err(ErrorCode::InvalidRequest); 2]);
    assert_eq!([-1, 0, 10_001].map(|ms| validate(1, ms)), [Err(ErrorCode::InvalidTransactionTimeout); 3]);
}
