//! Elections, balancing, reassignment.

use expect_test::expect;

use crate::controller::world::check;

#[test]
fn elections_on_request() {
    check(expect![[r#"
        up 1 2
        create t on=1,2 -> 1x2
            t-0: 1,2 leader 1 epoch 0 isr 1,2
        create u on=2,1 -> 1x2
            u-0: 2,1 leader 2 epoch 0 isr 2,1
        elect preferred t-0 -> t-0 ELECTION_NOT_NEEDED
        down 1
            t-0: 1,2 leader 2 epoch 1 isr 2
            u-0: 2,1 leader 2 epoch 0 isr 2
        elect preferred t-0 -> t-0 PREFERRED_LEADER_NOT_AVAILABLE
        elect unclean t-0 -> t-0 ELECTION_NOT_NEEDED
        heartbeat 1 -> unfenced
        elect preferred t-0 -> t-0 PREFERRED_LEADER_NOT_AVAILABLE
        isr t-0 2,1 -> isr 2,1 at 3
            t-0: 1,2 leader 2 epoch 1 isr 2,1
        elect preferred -> t-0 NONE
            t-0: 1,2 leader 2 epoch 1 isr 2,1 successor 1
        confirm t-0 -> NEW_LEADER_ELECTED
            t-0: 1,2 leader 1 epoch 2 isr 2,1
        elect preferred nope-0 -> ?-0 UNKNOWN_TOPIC_OR_PARTITION
        isr t-0 1 -> isr 1 at 6
            t-0: 1,2 leader 1 epoch 2 isr 1
        down 1
            t-0: 1,2 no leader, epoch 3 isr - elr 1 last leader 1
        elect unclean t-0 -> t-0 NONE
            t-0: 1,2 leader 2 epoch 4 isr 2 recovering
        down 2
            t-0: 1,2 no leader, epoch 5 isr - elr 2 last leader 2 recovering
            u-0: 2,1 no leader, epoch 1 isr - elr 2 last leader 2
        elect unclean t-0 -> t-0 ELIGIBLE_LEADERS_NOT_AVAILABLE
    "#]]);
}

#[test]
fn preferred_leaders_are_restored_after_the_imbalance_check_interval() {
    check(expect![[r#"
        up 1 2
        create t on=1,2 -> 1x2
            t-0: 1,2 leader 1 epoch 0 isr 1,2
        wait 100
        down 1
            t-0: 1,2 leader 2 epoch 1 isr 2
        heartbeat 1 -> unfenced
        isr t-0 2,1 -> isr 2,1 at 3
            t-0: 1,2 leader 2 epoch 1 isr 2,1
        away 300000
        heartbeat 1 -> unfenced
        heartbeat 2 -> unfenced
        wait 0
            t-0: 1,2 leader 2 epoch 1 isr 2,1 successor 1
        confirm t-0 -> NEW_LEADER_ELECTED
            t-0: 1,2 leader 1 epoch 2 isr 2,1
    "#]]);
}

#[test]
fn a_reassignment_completes_when_the_isr_equals_the_target_replicas() {
    check(expect![[r#"
        up 1 2 3 4
        create t on=1,2,3 -> 1x3
            t-0: 1,2,3 leader 1 epoch 0 isr 1,2,3
        reassign t-0 4,2,3 -> ok
            t-0: 4,2,3,1 leader 1 epoch 0 isr 1,2,3 adding 4 removing 1
        isr t-0 1,2,3,4 -> NEW_LEADER_ELECTED
            t-0: 4,2,3,1 leader 4 epoch 1 isr 1,2,3,4 adding 4 removing 1
        isr t-0 2,3,4 -> isr 2,3,4 at 3
            t-0: 4,2,3 leader 4 epoch 2 isr 2,3,4
        reassign t-0 2,3 same-factor -> INVALID_REPLICATION_FACTOR: The replication factor is changed from 3 to 2
        reassign t-0 2,3 -> ok
            t-0: 2,3,4 leader 4 epoch 2 isr 2,3,4 removing 4
        isr t-0 2,3,4 -> NEW_LEADER_ELECTED
            t-0: 2,3,4 leader 2 epoch 3 isr 2,3,4 removing 4
        isr t-0 2,3 -> isr 2,3 at 6
            t-0: 2,3 leader 2 epoch 4 isr 2,3
        reassign t-0 3,2 -> ok
            t-0: 3,2 leader 2 epoch 4 isr 2,3
        cancel t-0 -> NO_REASSIGNMENT_IN_PROGRESS: No partition reassignment is in progress.
    "#]]);
}

/// The former leader may be isolated from the controller, and would serve clients until its session expires.
#[test]
fn a_reassignment_waits_until_the_removed_leader_follows_or_is_fenced() {
    check(expect![[r#"
        up 1 2
        create t on=1 -> 1x1
            t-0: 1 leader 1 epoch 0 isr 1
        reassign t-0 2 -> ok
            t-0: 2,1 leader 1 epoch 0 isr 1 adding 2 removing 1
        isr t-0 1,2 -> NEW_LEADER_ELECTED
            t-0: 2,1 leader 2 epoch 1 isr 1,2 adding 2 removing 1
        isr t-0 2 -> isr 2 at 3
            t-0: 2 leader 2 epoch 2 isr 2
        reassign t-0 1 -> ok
            t-0: 1,2 leader 2 epoch 2 isr 2 adding 1 removing 2
        isr t-0 2,1 -> NEW_LEADER_ELECTED
            t-0: 1,2 leader 1 epoch 3 isr 2,1 adding 1 removing 2
        down 2
            t-0: 1 leader 1 epoch 4 isr 1
    "#]]);
}

/// A smaller ISR does not say that its members have the leader's `acks=1` records.
#[test]
fn a_removed_leader_stays_until_it_confirms_its_isr() {
    check(expect![[r#"
        up 1 2 3
        create t on=1,2,3 -> 1x3
            t-0: 1,2,3 leader 1 epoch 0 isr 1,2,3
        reassign t-0 2 -> ok
            t-0: 2,1,3 leader 1 epoch 0 isr 1,2,3 removing 1,3
        isr t-0 1,2 -> isr 1,2 at 2
            t-0: 2,1,3 leader 1 epoch 0 isr 1,2 removing 1,3
        isr t-0 1,2 -> NEW_LEADER_ELECTED
            t-0: 2,1,3 leader 2 epoch 1 isr 1,2 removing 1,3
    "#]]);
}

/// A stopping broker leaves the ISR at once, but acts as the leader until it learns of its successor.
#[test]
fn a_reassignment_waits_until_a_stopping_removed_replica_is_fenced() {
    check(expect![[r#"
        up 1 2 3
        create t on=1 -> 1x1
            t-0: 1 leader 1 epoch 0 isr 1
        reassign t-0 2 -> ok
            t-0: 2,1 leader 1 epoch 0 isr 1 adding 2 removing 1
        isr t-0 1,2 -> NEW_LEADER_ELECTED
            t-0: 2,1 leader 2 epoch 1 isr 1,2 adding 2 removing 1
        heartbeat 1 shutdown -> unfenced
            t-0: 2,1 leader 2 epoch 1 isr 2 adding 2 removing 1
        isr t-0 2 -> isr 2 at 4
        heartbeat 2 -> unfenced
        heartbeat 3 -> unfenced
        heartbeat 1 shutdown -> fenced, may exit
            t-0: 2 leader 2 epoch 2 isr 2
    "#]]);
}

/// Of the original replicas, it waits only for the next leader, because broker 2 may never return.
#[test]
fn a_cancellation_waits_until_the_removed_leader_follows() {
    check(expect![[r#"
        up 1 2 3
        create t on=1,2 -> 1x2
            t-0: 1,2 leader 1 epoch 0 isr 1,2
        down 2
            t-0: 1,2 leader 1 epoch 0 isr 1
        reassign t-0 3,2 -> ok
            t-0: 3,2,1 leader 1 epoch 0 isr 1 adding 3 removing 1
        isr t-0 1,3 -> isr 1,3 at 4
            t-0: 3,2,1 leader 1 epoch 0 isr 1,3 adding 3 removing 1
        elect preferred t-0 -> t-0 NONE
            t-0: 3,2,1 leader 1 epoch 0 isr 1,3 adding 3 removing 1 successor 3
        confirm t-0 -> NEW_LEADER_ELECTED
            t-0: 3,2,1 leader 3 epoch 1 isr 1,3 adding 3 removing 1
        cancel t-0 -> ok
            t-0: 2,1,3 leader 3 epoch 1 isr 1,3 adding 3 removing 3
        isr t-0 1,3 -> NEW_LEADER_ELECTED
            t-0: 2,1,3 leader 1 epoch 2 isr 1,3 adding 3 removing 3
        isr t-0 1 -> isr 1 at 9
            t-0: 2,1 leader 1 epoch 3 isr 1
    "#]]);
}

/// `min.insync.replicas` exceeds the original replica count. The original replica commits alone until the new ones
/// catch up.
#[test]
fn an_adding_replica_outside_the_isr_does_not_raise_the_effective_min_isr() {
    check(expect![[r#"
        up 1 2 3
        create t on=1 min.insync.replicas=2 -> 1x1
            t-0: 1 leader 1 epoch 0 isr 1
        reassign t-0 1,2,3 -> ok
            t-0: 1,2,3 leader 1 epoch 0 isr 1 adding 2,3
        isr t-0 1,2 -> isr 1,2 at 2
            t-0: 1,2,3 leader 1 epoch 0 isr 1,2 adding 2,3
        isr t-0 1 -> isr 1 at 3
            t-0: 1,2,3 leader 1 epoch 0 isr 1 adding 2,3
        isr t-0 1,2 -> isr 1,2 at 4
            t-0: 1,2,3 leader 1 epoch 0 isr 1,2 adding 2,3
        isr t-0 1,2,3 -> isr 1,2,3 at 5
            t-0: 1,2,3 leader 1 epoch 0 isr 1,2,3
        isr t-0 1 -> isr 1 at 6
            t-0: 1,2,3 leader 1 epoch 0 isr 1 elr 2,3
    "#]]);
}

#[test]
fn a_reassignment_can_be_cancelled_or_redirected() {
    check(expect![[r#"
        up 1 2 3 4
        create t on=1,2 -> 1x2
            t-0: 1,2 leader 1 epoch 0 isr 1,2
        reassign t-0 3,4 -> ok
            t-0: 3,4,1,2 leader 1 epoch 0 isr 1,2 adding 3,4 removing 1,2
        isr t-0 1,2,3 -> isr 1,2,3 at 2
            t-0: 3,4,1,2 leader 1 epoch 0 isr 1,2,3 adding 3,4 removing 1,2
        reassign t-0 3,1 -> ok
            t-0: 3,1,2 leader 1 epoch 1 isr 1,2,3 adding 3 removing 2
        isr t-0 1,3 -> isr 1,3 at 4
            t-0: 3,1 leader 1 epoch 2 isr 1,3
        reassign t-0 4,3 -> ok
            t-0: 4,3,1 leader 1 epoch 2 isr 1,3 adding 4 removing 1
        cancel t-0 -> ok
            t-0: 3,1 leader 1 epoch 3 isr 1,3
        reassign t-0 3,4 -> ok
            t-0: 3,4,1 leader 1 epoch 3 isr 1,3 adding 4 removing 1
        isr t-0 1,3 -> isr 1,3 at 7
        down 2
        down 1
            t-0: 3,4,1 leader 3 epoch 4 isr 3 adding 4 removing 1
        cancel t-0 -> ok
            t-0: 3,1 leader 3 epoch 5 isr 3
    "#]]);
}

/// Only the periodic check can complete it: broker 1 is elected as soon as it returns, and broker 3 never was in sync.
#[test]
fn a_reassignment_cancelled_without_a_leader_completes_after_the_election() {
    check(expect![[r#"
        up 1 3
        create t on=1 -> 1x1
            t-0: 1 leader 1 epoch 0 isr 1
        reassign t-0 3 -> ok
            t-0: 3,1 leader 1 epoch 0 isr 1 adding 3 removing 1
        down 1
            t-0: 3,1 no leader, epoch 1 isr - elr 1 adding 3 removing 1 last leader 1
        cancel t-0 -> ok
            t-0: 1,3 no leader, epoch 1 isr - elr 1 adding 3 removing 3 last leader 1
        heartbeat 1 -> unfenced
            t-0: 1,3 leader 1 epoch 2 isr 1 adding 3 removing 3
        wait 1000
            t-0: 1 leader 1 epoch 3 isr 1
    "#]]);
}

/// Submitting the former assignment is the usual way to revert in Kafka. Broker 2 may never return.
#[test]
fn reassigning_to_the_original_replicas_needs_only_one_of_them_in_sync() {
    check(expect![[r#"
        up 1 2 3 4
        create t on=1,2 -> 1x2
            t-0: 1,2 leader 1 epoch 0 isr 1,2
        reassign t-0 3,4 -> ok
            t-0: 3,4,1,2 leader 1 epoch 0 isr 1,2 adding 3,4 removing 1,2
        isr t-0 1,2,3 -> isr 1,2,3 at 2
            t-0: 3,4,1,2 leader 1 epoch 0 isr 1,2,3 adding 3,4 removing 1,2
        down 2
            t-0: 3,4,1,2 leader 1 epoch 0 isr 1,3 adding 3,4 removing 1,2
        reassign t-0 1,2 -> ok
            t-0: 1,2,3 leader 1 epoch 1 isr 1,3 adding 3 removing 3
        isr t-0 1 -> isr 1 at 6
            t-0: 1,2 leader 1 epoch 2 isr 1
    "#]]);
}

/// Otherwise they would count towards `min.insync.replicas`, and remain after a cancellation. Broker 4 never was in
/// sync, and broker 3 is down.
#[test]
fn replicas_that_a_redirected_reassignment_no_longer_adds_do_not_count() {
    check(expect![[r#"
        up 1 2 3 4
        create t on=1 min.insync.replicas=2 -> 1x1
            t-0: 1 leader 1 epoch 0 isr 1
        reassign t-0 3,4 -> ok
            t-0: 3,4,1 leader 1 epoch 0 isr 1 adding 3,4 removing 1
        isr t-0 1,3 -> isr 1,3 at 2
            t-0: 3,4,1 leader 1 epoch 0 isr 1,3 adding 3,4 removing 1
        reassign t-0 1,2 -> ok
            t-0: 1,2,3 leader 1 epoch 1 isr 1,3 adding 2,3 removing 3
        down 3
            t-0: 1,2,3 leader 1 epoch 1 isr 1 adding 2,3 removing 3
        cancel t-0 -> ok
            t-0: 1 leader 1 epoch 2 isr 1
    "#]]);
}

/// The added replica may hold the only available copy of acknowledged records.
#[test]
fn a_cancellation_that_would_lose_records_is_refused() {
    check(expect![[r#"
        up 1 2 3
        create t on=1,2 -> 1x2
            t-0: 1,2 leader 1 epoch 0 isr 1,2
        reassign t-0 3,2 -> ok
            t-0: 3,2,1 leader 1 epoch 0 isr 1,2 adding 3 removing 1
        isr t-0 1,3 -> isr 1,3 at 2
            t-0: 3,2,1 leader 1 epoch 0 isr 1,3 adding 3 removing 1
        down 1
            t-0: 3,2,1 leader 3 epoch 1 isr 3 adding 3 removing 1
        cancel t-0 -> INVALID_REPLICA_ASSIGNMENT: Unable to revert partition assignment for t-0 because it would require an unclean leader election
        heartbeat 1 -> unfenced
        isr t-0 3,1 -> isr 3,1 at 5
            t-0: 3,2,1 leader 3 epoch 1 isr 3,1 adding 3 removing 1
        cancel t-0 -> ok
            t-0: 2,1,3 leader 3 epoch 1 isr 3,1 adding 3 removing 3
        isr t-0 3,1 -> NEW_LEADER_ELECTED
            t-0: 2,1,3 leader 1 epoch 2 isr 3,1 adding 3 removing 3
    "#]]);
}

/// An ELR member may never return, and a member of the last known ELR may lack its tail.
#[test]
fn a_cancellation_needs_an_original_replica_as_eligible_as_the_removed_ones() {
    check(expect![[r#"
        up 1 2 3 4
        create t on=1,2 min.insync.replicas=2 -> 1x2
            t-0: 1,2 leader 1 epoch 0 isr 1,2
        reassign t-0 3,4 -> ok
            t-0: 3,4,1,2 leader 1 epoch 0 isr 1,2 adding 3,4 removing 1,2
        isr t-0 1,2,3 -> isr 1,2,3 at 2
            t-0: 3,4,1,2 leader 1 epoch 0 isr 1,2,3 adding 3,4 removing 1,2
        down 1
            t-0: 3,4,1,2 leader 3 epoch 1 isr 2,3 adding 3,4 removing 1,2
        down 2
            t-0: 3,4,1,2 leader 3 epoch 1 isr 3 elr 2 adding 3,4 removing 1,2
        cancel t-0 -> INVALID_REPLICA_ASSIGNMENT: Unable to revert partition assignment for t-0 because it would require an unclean leader election
        register 2 run=2 previous=none -> epoch 16
            t-0: 3,4,1,2 leader 3 epoch 1 isr 3 last known elr 2 adding 3,4 removing 1,2
        down 3
            t-0: 3,4,1,2 no leader, epoch 2 isr - elr 3 last known elr 2 adding 3,4 removing 1,2 last leader 3
        cancel t-0 -> INVALID_REPLICA_ASSIGNMENT: Unable to revert partition assignment for t-0 because it would require an unclean leader election
        register 3 run=2 previous=none -> epoch 18
            t-0: 3,4,1,2 no leader, epoch 2 isr - last known elr 3,2 adding 3,4 removing 1,2 last leader 3
        cancel t-0 -> INVALID_REPLICA_ASSIGNMENT: Unable to revert partition assignment for t-0 because it would require an unclean leader election
        heartbeat 4 end=t-0:0:10 -> unfenced
        heartbeat 2 end=t-0:0:70 -> unfenced
        heartbeat 3 end=t-0:0:100 -> unfenced
            t-0: 3,4,1,2 leader 3 epoch 3 isr 3 last known elr 2 adding 3,4 removing 1,2
        isr t-0 3,2 -> isr 3,2 at 10
            t-0: 3,4,1,2 leader 3 epoch 3 isr 3,2 adding 3,4 removing 1,2
        cancel t-0 -> ok
            t-0: 1,2,3,4 leader 3 epoch 3 isr 3,2 adding 3,4 removing 3,4
        isr t-0 3,2 -> NEW_LEADER_ELECTED
            t-0: 1,2,3,4 leader 2 epoch 4 isr 3,2 adding 3,4 removing 3,4
    "#]]);
}

#[test]
fn impossible_reassignments_are_refused() {
    check(expect![[r#"
        up 1 2
        create t on=1,2 -> 1x2
            t-0: 1,2 leader 1 epoch 0 isr 1,2
        reassign t-0 - -> INVALID_REPLICA_ASSIGNMENT: The manual partition assignment includes an empty replica list.
        reassign t-0 1,1 -> INVALID_REPLICA_ASSIGNMENT: The manual partition assignment includes the broker 1 more than once.
        reassign t-0 1,7 -> INVALID_REPLICA_ASSIGNMENT: The manual partition assignment includes broker 7, but no such broker is registered.
        reassign t-5 1,2 -> UNKNOWN_TOPIC_OR_PARTITION: The topic or partition does not exist.
        cancel t-0 -> NO_REASSIGNMENT_IN_PROGRESS: No partition reassignment is in progress.
    "#]]);
}
