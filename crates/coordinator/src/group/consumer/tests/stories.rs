//! One behaviour per story. `script` defines the language; `beat` is ConsumerGroupHeartbeat.

use super::script::{check, check_with};
use crate::group::{ConsumerGroupConfig, MigrationPolicy};

#[test]
fn a_partition_moves_only_after_its_owner_has_released_it() {
    check(
        "beat a 0 topics=t -> 2 [t0,t1,t2,t3]
         beat b 0 topics=t -> 3 []
         beat a 2 -> 2 [t0,t1]
         beat a 2 -> 2
         beat a 2 owns=t0,t1,t2 -> 2
         beat b 3 -> 3
         describe -> Reconciling 3/3 uniform members=2
         failover
         beat a 2 owns=t0,t1 -> 3
         beat b 3 -> 3 [t2,t3]
         list -> consumer Stable
         beat a -1 -> -1
         describe -> Assigning 4/3 uniform members=1
         beat b 3 -> 4 [t0,t1,t2,t3]",
    );
}

#[test]
fn a_lost_response_is_recovered_with_the_previous_epoch() {
    check(
        "beat a 0 topics=t -> 2 [t0,t1,t2,t3]
         beat b 0 topics=t -> 3 []
         beat a 2 -> 2 [t0,t1]
         beat a 2 owns=t0,t1 -> 3
         beat a 2 topics=t owns=t0,t1 -> 3 [t0,t1]
         beat a 2 owns=t0,t2 -> FENCED_MEMBER_EPOCH
         beat a 2 -> FENCED_MEMBER_EPOCH
         beat a 4 -> FENCED_MEMBER_EPOCH
         beat a 0 topics=t -> 3 [t0,t1]
         beat x 3 -> UNKNOWN_MEMBER_ID",
    );
}

#[test]
fn a_members_own_revocation_does_not_block_it() {
    check(
        "beat a 0 topics=t -> 2 [t0,t1,t2,t3]
         beat b 0 topics=t -> 3 []
         beat a 2 -> 2 [t0,t1]
         leave b -> ok
         beat a 2 owns=t0,t1 -> 4 [t0,t1,t2,t3]",
    );
}

#[test]
fn members_that_do_not_revoke_or_heartbeat_are_removed() {
    check(
        "beat a 0 topics=t -> 2 [t0,t1,t2,t3]
         beat b 0 topics=t -> 3 []
         beat a 2 -> 2 [t0,t1]
         failover
         wait 9999
         beat a 2 -> 2
         wait 1
         beat a 2 -> UNKNOWN_MEMBER_ID
         beat b 3 -> 4 [t0,t1,t2,t3]
         wait 44999
         list -> consumer Stable
         wait 1
         list -> consumer Empty",
    );
}

#[test]
fn a_failed_append_changes_nothing_and_an_expiry_is_retried() {
    check(
        "beat a 0 topics=t -> 2 [t0,t1,t2,t3]
         append-limit 0
         beat b 0 topics=t -> COORDINATOR_NOT_AVAILABLE
         wait 45000
         describe -> Stable 2/2 uniform members=1
         append-limit none
         wait 1000
         list -> consumer Empty",
    );
}

#[test]
fn assignments_follow_topics_and_patterns() {
    check(
        r"beat a 0 pattern=u|v -> 2 []
         topic u 1
         topic v-2 1
         beat a 2 -> 3 [u0]
         beat a 3 -> 3
         topic u 2
         beat a 3 -> 4 [u0,u1]
         topic u 0
         beat a 4 -> 4 []
         beat a 4 owns= -> 5
         beat a 5 pattern=\Qt\E -> 6 [t0,t1,t2,t3]
         beat a 6 pattern=\pL -> 7 [t0,t1,t2,t3]
         failover
         beat a 7 pattern= -> 8 []
         failover",
    );
}

#[test]
fn the_majority_chooses_the_assignor() {
    check(
        "beat a 0 topics=t -> 2 [t0,t1,t2,t3]
         beat a 2 assignor=uniform -> 2
         beat a 2 assignor=range -> 3
         describe -> Stable 3/3 range members=1
         topic t 5
         beat b 0 topics=t instance=i -> 4 []
         beat a 3 owns= -> 4 [t3,t4]
         beat b 4 -> 4 [t0,t1,t2]",
    );
}

#[test]
fn the_assignment_interval_delays_targets_but_not_unsubscribing() {
    check(
        "interval 1000
         beat a 0 topics=t -> 2 [t0,t1,t2,t3]
         beat b 0 topics=t -> 2 []
         beat a 2 topics= owns=t0 -> 2 []
         beat a 2 owns= -> 2
         list -> consumer Assigning
         wait 1000
         beat b 2 -> 4 [t0,t1,t2,t3]",
    );
}

#[test]
fn a_static_member_returns_to_a_full_group_without_a_rebalance() {
    check_with(
        ConsumerGroupConfig { max_size: 1, ..Default::default() },
        "beat a 0 topics=t instance=i -> 2 [t0,t1,t2,t3]
         beat a 0 topics=t instance=i -> 2 [t0,t1,t2,t3]
         beat b 0 topics=t instance=i -> UNRELEASED_INSTANCE_ID
         beat a -2 instance=i -> -2
         beat b 0 topics=t -> GROUP_MAX_SIZE_REACHED
         failover
         beat b 0 topics=t instance=i -> 2 [t0,t1,t2,t3]
         beat a 2 instance=i -> FENCED_INSTANCE_ID
         beat b -2 instance=i -> -2
         wait 45000
         list -> consumer Empty",
    );
}

#[test]
fn an_invalid_heartbeat_creates_no_group() {
    check(
        "beat a 0 -> INVALID_REQUEST
         beat a 0 topics=t owns=t0 -> INVALID_REQUEST
         beat a 0 topics=t instance= -> INVALID_REQUEST
         beat a -2 -> INVALID_REQUEST
         beat a -3 -> INVALID_REQUEST
         beat a 1 -> GROUP_ID_NOT_FOUND
         beat a 0 topics=t assignor=x -> UNSUPPORTED_ASSIGNOR
         beat a 0 pattern=a)(b -> INVALID_REGULAR_EXPRESSION
         beat a 0 pattern=((a{999}){999}){999} -> INVALID_REGULAR_EXPRESSION
         list -> none",
    );
}

#[test]
fn an_older_epoch_commits_only_partitions_held_since_then() {
    check(
        "beat a 0 topics=t -> 2 [t0,t1,t2,t3]
         topic t 5
         beat a 2 -> 3 [t0,t1,t2,t3,t4]
         failover
         commit a 2 offset=7 -> ok
         commit a 2 partition=4 -> STALE_MEMBER_EPOCH
         commit a 2 partition=4 producer=1 -> ILLEGAL_GENERATION
         commit a 4 -> STALE_MEMBER_EPOCH
         commit a 3 version=8 -> UNSUPPORTED_VERSION
         commit -> UNKNOWN_MEMBER_ID
         commit producer=1 -> ok
         fetch a 2 -> STALE_MEMBER_EPOCH
         fetch x 3 -> UNKNOWN_MEMBER_ID
         fetch a 3 -> 7
         fetch -> 7",
    );
}

#[test]
fn retention_begins_when_the_group_becomes_empty() {
    check(
        "beat a 0 topics=t -> 2 [t0,t1,t2,t3]
         commit a 2 -> ok
         wait 604800000
         wait 604000000
         fetch -> 1
         wait 800000
         list -> none
         failover",
    );
}

#[test]
fn a_group_upgrades_and_downgrades_while_members_keep_partitions() {
    check(
        "join c -> 1 leader
         sync c 1 assign=t0,t1,t2,t3 -> [t0,t1,t2,t3]
         beat a 0 topics=t -> 2 []
         heartbeat c 1 -> REBALANCE_IN_PROGRESS
         join c owns=t0,t1,t2,t3 -> 1
         sync c 1 -> [t0,t1]
         commit c 1 partition=3 version=8 -> ok
         beat a 2 -> 2
         failover
         join c owns=t0,t1 -> 2
         sync c 2 -> [t0,t1]
         heartbeat c 1 -> ILLEGAL_GENERATION
         beat a 2 -> 2 [t2,t3]
         list -> consumer Stable
         beat a -1 -> -1
         list -> classic PreparingRebalance
         failover
         heartbeat c 2 -> REBALANCE_IN_PROGRESS
         join c owns=t0,t1 -> 3 leader",
    );
}

#[test]
fn an_interrupted_upgrade_leaves_the_classic_group() {
    check(
        "join c -> 1 leader
         sync c 1 assign=t0,t1,t2,t3 -> [t0,t1,t2,t3]
         append-limit 3
         beat a 0 topics=t -> COORDINATOR_NOT_AVAILABLE
         append-limit none
         failover
         list -> classic Stable
         heartbeat c 1 -> ok
         beat a 0 topics=t -> 2 []
         describe -> Reconciling 2/2 uniform members=2",
    );
}

#[test]
fn a_static_member_changes_protocol() {
    check(
        "join c instance=i -> 1 leader
         sync c 1 assign=t0,t1,t2,t3 -> [t0,t1,t2,t3]
         beat a 0 topics=t instance=i -> 2 [t0,t1,t2,t3]
         beat a -2 instance=i -> -2
         join d instance=i -> 2
         sync d 2 -> REBALANCE_IN_PROGRESS
         join d instance=i -> 3 leader",
    );
}

#[test]
fn without_migration_only_an_empty_group_changes_type() {
    check_with(
        ConsumerGroupConfig {
            migration_policy: MigrationPolicy { upgrade: false, downgrade: false },
            ..Default::default()
        },
        "join c -> 1 leader
         sync c 1 assign=t0,t1,t2,t3 -> [t0,t1,t2,t3]
         commit c 1 offset=7 -> ok
         beat a 0 topics=t -> GROUP_ID_NOT_FOUND
         leave c -> ok
         beat a 0 topics=t -> 2 [t0,t1,t2,t3]
         join d -> INCONSISTENT_GROUP_PROTOCOL
         beat a -1 -> -1
         join d -> 1 leader
         describe -> GROUP_ID_NOT_FOUND
         fetch -> 7",
    );
}

#[test]
fn a_transactional_offset_is_unstable_until_its_marker() {
    check(
        "commit offset=1 -> ok
         commit offset=2 producer=1 -> ok
         fetch -> 1
         fetch-stable -> UNSTABLE_OFFSET_COMMIT
         marker 1 abort
         fetch-stable -> 1
         commit offset=3 producer=1 -> ok
         marker 2 commit
         fetch -> 1
         marker 1 commit
         fetch-stable -> 3",
    );
}

#[test]
fn the_later_record_wins_wherever_the_marker_is() {
    check(
        "commit offset=1 producer=1 -> ok
         commit offset=2 -> ok
         marker 1 commit
         fetch-stable -> 2
         commit offset=3 producer=1 -> ok
         commit offset=4 producer=2 -> ok
         commit offset=5 producer=3 -> ok
         marker 3 abort
         marker 2 commit
         marker 1 commit
         fetch-stable -> 4",
    );
}

#[test]
fn a_pending_offset_never_expires_but_is_deleted_with_its_group() {
    check(
        "commit offset=1 -> ok
         commit offset=2 producer=1 -> ok
         wait 999000000
         marker 1 commit
         fetch -> 2
         commit offset=3 producer=1 -> ok
         delete -> ok
         marker 1 commit
         fetch-stable -> -1
         list -> none",
    );
}

#[test]
fn a_classic_group_fences_transactional_commits_that_name_a_member() {
    check(
        "commit c 1 producer=1 -> ILLEGAL_GENERATION
         join c -> 1 leader
         commit c 1 producer=1 -> ok
         commit c 0 producer=1 -> ILLEGAL_GENERATION
         commit x 1 producer=1 -> UNKNOWN_MEMBER_ID
         commit producer=1 -> ok",
    );
}

#[test]
fn a_deleted_group_leaves_no_record() {
    let world = check(
        "beat a 0 pattern=t -> 2 [t0,t1,t2,t3]
         commit a 2 -> ok
         delete -> NON_EMPTY_GROUP
         beat a -1 -> -1
         delete -> ok",
    );
    assert_eq!(world.compacted_log(), []);
}

#[test]
fn a_member_id_must_fit_its_record() {
    check(&format!("beat {} 0 topics= -> 1 []\nfailover", "a".repeat(32_767)));
    check(&format!("beat {} 0 topics= -> INVALID_REQUEST", "a".repeat(32_768)));
}
