//! Tests of the rules in docs/internals/replication-rules.md that the controller enforces.

use expect_test::expect;

use crate::controller::world::check;

/// KIP-497: an ISR change is accepted only if it was proposed on the controller's current state.
#[test]
fn isr_changes_are_compare_and_set() {
    check(expect![[r#"
        up 1 2 3
        create t on=1,2,3 -> 1x3
            t-0: 1,2,3 leader 1 epoch 0 isr 1,2,3
        isr t-0 1,2 -> isr 1,2 at 1
            t-0: 1,2,3 leader 1 epoch 0 isr 1,2
        isr t-0 1,2,3 partition-epoch=0 -> INVALID_UPDATE_VERSION
        isr t-0 1,2,3 leader-epoch=1 -> NOT_CONTROLLER
        isr t-0 1,2,3 partition-epoch=2 -> NOT_CONTROLLER
        isr t-0 1,2,3 by=2 -> INVALID_REQUEST
        isr t-0 2 -> INVALID_REQUEST
        isr t-0 1,1 -> INVALID_REQUEST
        isr t-0 1,4 -> INVALID_REQUEST
        down 1
            t-0: 1,2,3 leader 2 epoch 1 isr 2
        isr t-0 2 by=2 leader-epoch=0 -> FENCED_LEADER_EPOCH
        isr t-0 2,3 -> isr 2,3 at 4
            t-0: 1,2,3 leader 2 epoch 1 isr 2,3
    "#]]);
}

/// The leader continues without the replica. A network partition may delay a duplicate of the proposal until the
/// replica is eligible again but lacks the records committed in the meantime.
#[test]
fn a_rejected_isr_change_is_not_accepted_later() {
    check(expect![[r#"
        up 1 2
        create t on=1,2 -> 1x2
            t-0: 1,2 leader 1 epoch 0 isr 1,2
        down 2
            t-0: 1,2 leader 1 epoch 0 isr 1
        isr t-0 1,2 partition-epoch=2 -> INELIGIBLE_REPLICA
            t-0: 1,2 leader 1 epoch 0 isr 1
        heartbeat 2 -> unfenced
        isr t-0 1,2 partition-epoch=2 -> INVALID_UPDATE_VERSION
        isr t-0 1,2 -> isr 1,2 at 4
            t-0: 1,2 leader 1 epoch 0 isr 1,2
    "#]]);
}

/// KIP-841: a fenced or stopping broker cannot rejoin an ISR.
#[test]
fn fenced_replicas_do_not_join_an_isr() {
    check(expect![[r#"
        up 1 2 3
        create t on=1,2,3 -> 1x3
            t-0: 1,2,3 leader 1 epoch 0 isr 1,2,3
        down 3
            t-0: 1,2,3 leader 1 epoch 0 isr 1,2
        isr t-0 1,2,3 -> INELIGIBLE_REPLICA
            t-0: 1,2,3 leader 1 epoch 0 isr 1,2
        heartbeat 2 shutdown -> unfenced
            t-0: 1,2,3 leader 1 epoch 0 isr 1
        isr t-0 1,2 -> INELIGIBLE_REPLICA
            t-0: 1,2,3 leader 1 epoch 0 isr 1
        heartbeat 3 -> unfenced
        isr t-0 1,3 -> isr 1,3 at 7
            t-0: 1,2,3 leader 1 epoch 0 isr 1,3
    "#]]);
}

/// KIP-903: with an old broker epoch, the leader proposes a log that may no longer exist.
#[test]
fn a_restarted_broker_does_not_join_an_isr_under_its_old_epoch() {
    check(expect![[r#"
        up 1 2
        create t on=1,2 -> 1x2
            t-0: 1,2 leader 1 epoch 0 isr 1,2
        down 2
            t-0: 1,2 leader 1 epoch 0 isr 1
        register 2 run=2 -> epoch 9
        heartbeat 2 -> unfenced
        isr t-0 1,2 epoch-of-2=3 -> INELIGIBLE_REPLICA
            t-0: 1,2 leader 1 epoch 0 isr 1
        isr t-0 1,2 -> isr 1,2 at 4
            t-0: 1,2 leader 1 epoch 0 isr 1,2
        isr t-0 1 epoch-of-1=1 -> STALE_BROKER_EPOCH
    "#]]);
}

/// KIP-966: the last replica standing loses its unflushed tail. The ELR members still hold every committed record.
#[test]
fn the_last_replica_standing_is_not_elected_after_an_unclean_shutdown() {
    check(expect![[r#"
        up 1 2 3
        create t on=1,2,3 min.insync.replicas=2 -> 1x3
            t-0: 1,2,3 leader 1 epoch 0 isr 1,2,3
        down 3
            t-0: 1,2,3 leader 1 epoch 0 isr 1,2
        down 2
            t-0: 1,2,3 leader 1 epoch 0 isr 1 elr 2
        down 1
            t-0: 1,2,3 no leader, epoch 1 isr - elr 2,1 last leader 1
        register 1 run=2 previous=none -> epoch 13
            t-0: 1,2,3 no leader, epoch 1 isr - elr 2 last known elr 1 last leader 1
        heartbeat 1 -> unfenced
        register 2 run=2 previous=clean -> epoch 15
        heartbeat 2 -> unfenced
            t-0: 1,2,3 leader 2 epoch 2 isr 2 last known elr 1
        isr t-0 2,1 -> isr 2,1 at 7
            t-0: 1,2,3 leader 2 epoch 2 isr 2,1
    "#]]);
}

/// The only copy stays electable after any shutdown, because dropping it would lose the records that it still holds.
#[test]
fn the_only_copy_is_elected_after_an_unclean_shutdown() {
    check(expect![[r#"
        up 1 2
        create t on=1 -> 1x1
            t-0: 1 leader 1 epoch 0 isr 1
        down 1
            t-0: 1 no leader, epoch 1 isr - elr 1 last leader 1
        register 1 run=2 previous=none -> epoch 8
            t-0: 1 no leader, epoch 1 isr - last known elr 1 last leader 1
        heartbeat 1 -> unfenced
            t-0: 1 leader 1 epoch 2 isr 1
    "#]]);
}

/// A marker with the epoch of the last registration is the only proof of a clean shutdown.
#[test]
fn only_the_current_epoch_in_the_marker_counts_as_clean() {
    check(expect![[r#"
        up 1 2 3
        create t on=1,2,3 min.insync.replicas=3 -> 1x3
            t-0: 1,2,3 leader 1 epoch 0 isr 1,2,3
        down 3
            t-0: 1,2,3 leader 1 epoch 0 isr 1,2 elr 3
        register 3 run=2 previous=clean -> epoch 10
        heartbeat 3 -> unfenced
        isr t-0 1,2,3 -> isr 1,2,3 at 2
            t-0: 1,2,3 leader 1 epoch 0 isr 1,2,3
        down 3
            t-0: 1,2,3 leader 1 epoch 0 isr 1,2 elr 3
        register 3 run=3 previous=4 -> epoch 14
            t-0: 1,2,3 leader 1 epoch 0 isr 1,2 last known elr 3
        heartbeat 3 -> unfenced
        isr t-0 1,2,3 -> isr 1,2,3 at 5
            t-0: 1,2,3 leader 1 epoch 0 isr 1,2,3
        down 3
            t-0: 1,2,3 leader 1 epoch 0 isr 1,2 elr 3
        register 3 run=4 previous=none -> epoch 18
            t-0: 1,2,3 leader 1 epoch 0 isr 1,2 last known elr 3
    "#]]);
}

/// A broker that returns with new disks has no records, even if it had the last copy. Only an operator may decide to
/// continue without them.
#[test]
fn a_wiped_last_copy_needs_an_unclean_election() {
    check(expect![[r#"
        up 1 2
        create t on=1 -> 1x1
            t-0: 1 leader 1 epoch 0 isr 1
        create u on=1,2 -> 1x2
            u-0: 1,2 leader 1 epoch 0 isr 1,2
        down 1
            t-0: 1 no leader, epoch 1 isr - elr 1 last leader 1
            u-0: 1,2 leader 2 epoch 1 isr 2
        register 1 run=2 wiped -> epoch 10
            t-0: 1 no leader, epoch 1 isr -
        heartbeat 1 -> unfenced
        elect unclean t-0 -> t-0 NONE
            t-0: 1 leader 1 epoch 2 isr 1 recovering
        isr t-0 1 recovered -> isr 1 at 4
            t-0: 1 leader 1 epoch 2 isr 1
    "#]]);
}

/// The marker covers only the disks that are present. A missing disk may have held records that another replica still
/// has.
#[test]
fn a_missing_disk_counts_as_an_unclean_shutdown() {
    check(expect![[r#"
        up 1 2
        register 3 run=1 disks=7,8 -> epoch 6
        heartbeat 3 -> unfenced
        create t on=1,2,3 min.insync.replicas=3 -> 1x3
            t-0: 1,2,3 leader 1 epoch 0 isr 1,2,3
        down 3
            t-0: 1,2,3 leader 1 epoch 0 isr 1,2 elr 3
        register 3 run=2 previous=clean disks=7,8,9 -> epoch 10
        down 3
        register 3 run=3 previous=clean disks=7,9 -> epoch 11
            t-0: 1,2,3 leader 1 epoch 0 isr 1,2 last known elr 3
    "#]]);
}

/// The previous controller knew that broker 2's log is corrupt. Broker 2 therefore resets it, which the leader may not
/// know yet.
#[test]
fn a_new_controller_adds_a_replica_to_an_isr_only_after_its_heartbeat() {
    check(expect![[r#"
        up 1 2
        create t on=1,2 -> 1x2
            t-0: 1,2 leader 1 epoch 0 isr 1,2
        isr t-0 1 -> isr 1 at 1
            t-0: 1,2 leader 1 epoch 0 isr 1
        heartbeat 2 offline=t-0 -> unfenced
        controller
        isr t-0 1,2 -> INELIGIBLE_REPLICA
            t-0: 1,2 leader 1 epoch 0 isr 1
        heartbeat 2 offline=t-0 -> unfenced
        isr t-0 1,2 -> INELIGIBLE_REPLICA
            t-0: 1,2 leader 1 epoch 0 isr 1
        heartbeat 2 -> unfenced
        isr t-0 1,2 -> isr 1,2 at 4
            t-0: 1,2 leader 1 epoch 0 isr 1,2
    "#]]);
}

/// The delayed heartbeat arrives over an abandoned connection. Broker 2 resets its log once the controller knows that
/// it is corrupt.
#[test]
fn a_delayed_heartbeat_does_not_bring_a_failed_log_back_online() {
    check(expect![[r#"
        up 1 2
        create t on=1,2 -> 1x2
            t-0: 1,2 leader 1 epoch 0 isr 1,2
        heartbeat 2 sequence=1 -> unfenced
        heartbeat 2 sequence=2 offline=t-0 -> unfenced
            t-0: 1,2 leader 1 epoch 0 isr 1
        heartbeat 2 sequence=1 -> INVALID_REQUEST
        isr t-0 1,2 -> INELIGIBLE_REPLICA
            t-0: 1,2 leader 1 epoch 0 isr 1
        heartbeat 2 sequence=3 -> unfenced
        isr t-0 1,2 -> isr 1,2 at 4
            t-0: 1,2 leader 1 epoch 0 isr 1,2
    "#]]);
}

/// Two incarnations must not share a registration.
#[test]
fn a_new_incarnation_waits_until_the_old_one_is_fenced() {
    check(expect![[r#"
        register 1 run=1 -> epoch 2
        heartbeat 1 -> unfenced
        register 1 run=1 -> epoch 2
        register 1 run=2 -> DUPLICATE_BROKER_REGISTRATION
        away 2999
        register 1 run=2 -> DUPLICATE_BROKER_REGISTRATION
        away 1
        register 1 run=2 -> epoch 4
        heartbeat 1 epoch=2 -> STALE_BROKER_EPOCH
        heartbeat 1 -> unfenced
        down 1 epoch=2
        heartbeat 1 -> unfenced
        down 1
        register 1 run=3 -> epoch 7
        unregister 1 -> ok
        register 1 run=1 -> epoch 9
    "#]]);
}

/// The process may exit only after its leaderships have moved and the other brokers have applied that change.
#[test]
fn a_stopping_broker_waits_until_all_brokers_know_the_new_leaders() {
    check(expect![[r#"
        up 1 2 3
        create t on=1,2,3 -> 1x3
            t-0: 1,2,3 leader 1 epoch 0 isr 1,2,3
        create u on=1 -> 1x1
            u-0: 1 leader 1 epoch 0 isr 1
        heartbeat 1 shutdown -> unfenced
            t-0: 1,2,3 leader 2 epoch 1 isr 2,3
            u-0: 1 no leader, epoch 1 isr - elr 1 last leader 1
        heartbeat 2 -> unfenced
        heartbeat 1 shutdown -> unfenced
        heartbeat 3 applied=5 -> unfenced
        heartbeat 1 shutdown -> unfenced
        heartbeat 3 -> unfenced
        heartbeat 1 shutdown -> fenced, may exit
        register 1 run=2 previous=clean -> epoch 13
        heartbeat 1 -> unfenced
            u-0: 1 leader 1 epoch 2 isr 1
    "#]]);
}

/// A controller that takes over during a shutdown does not let the broker exit early.
#[test]
fn a_controlled_shutdown_still_waits_after_a_controller_change() {
    check(expect![[r#"
        up 1 2
        create t on=1,2 -> 1x2
            t-0: 1,2 leader 1 epoch 0 isr 1,2
        heartbeat 1 shutdown -> unfenced
            t-0: 1,2 leader 2 epoch 1 isr 2
        controller
        heartbeat 1 shutdown -> unfenced
        heartbeat 2 -> unfenced
        heartbeat 1 shutdown -> fenced, may exit
    "#]]);
}

/// A recreated topic shares nothing with the one before it.
#[test]
fn a_recreated_topic_has_a_new_id_and_none_of_the_old_configs() {
    check(expect![[r#"
        up 1 2
        create t on=1,2 retention.ms=1000 -> 1x2
            t-0: 1,2 leader 1 epoch 0 isr 1,2
        isr t-0 1 -> isr 1 at 1
            t-0: 1,2 leader 1 epoch 0 isr 1
        delete t -> deleted t
        delete t -> UNKNOWN_TOPIC_OR_PARTITION: This server does not host this topic-partition.
        create t on=2,1 -> 1x2
            t-0: 2,1 leader 2 epoch 0 isr 2,1
        config topic:t cleanup.policy=compact -> cleanup.policy=compact
    "#]]);
}

/// Unclean election is off by default. Where it is enabled, the leader is marked as recovering, and is alone in the ISR
/// until it has recovered.
#[test]
fn an_uncleanly_elected_leader_is_marked_as_recovering() {
    check(expect![[r#"
        up 1 2
        create t on=1,2 -> 1x2
            t-0: 1,2 leader 1 epoch 0 isr 1,2
        isr t-0 1 -> isr 1 at 1
            t-0: 1,2 leader 1 epoch 0 isr 1
        down 1
            t-0: 1,2 no leader, epoch 1 isr - elr 1 last leader 1
        elect preferred t-0 -> t-0 PREFERRED_LEADER_NOT_AVAILABLE
        config topic:t unclean.leader.election.enable=true -> unclean.leader.election.enable=true
            t-0: 1,2 leader 2 epoch 2 isr 2 recovering
        isr t-0 2,1 -> INVALID_REQUEST
        heartbeat 1 -> unfenced
        isr t-0 2,1 -> INVALID_REQUEST
        isr t-0 2,1 recovered -> isr 2,1 at 4
            t-0: 1,2 leader 2 epoch 2 isr 2,1
    "#]]);
}
