//! Elections from the last known ELR, after every in-sync replica had an unclean shutdown.

use expect_test::expect;
use vltava_metadata::controller::ControllerConfig;
use vltava_types::BrokerId;

use crate::controller::world::{World, check};

/// Found by simulator seed 2121: a flipped bit made recovery truncate one log, then all brokers lost power, and the
/// broker with the truncated log returned first.
#[test]
fn a_truncated_log_is_not_elected_while_other_members_may_return() {
    check(expect![[r#"
        up 1 2 3
        create t on=1,2,3 min.insync.replicas=3 -> 1x3
            t-0: 1,2,3 leader 1 epoch 0 isr 1,2,3
        down 1
            t-0: 1,2,3 leader 2 epoch 1 isr 2,3 elr 1
        down 2
            t-0: 1,2,3 leader 3 epoch 2 isr 3 elr 1,2
        down 3
            t-0: 1,2,3 no leader, epoch 3 isr - elr 1,2,3 last leader 3
        register 1 run=2 previous=none -> epoch 12
            t-0: 1,2,3 no leader, epoch 3 isr - elr 2,3 last known elr 1 last leader 3
        heartbeat 1 end=t-0:0:70 -> unfenced
        register 2 run=2 previous=none -> epoch 14
            t-0: 1,2,3 no leader, epoch 3 isr - elr 3 last known elr 2,1 last leader 3
        heartbeat 2 end=t-0:0:100 -> unfenced
        heartbeat 1 end=t-0:0:70 -> unfenced
        register 3 run=2 previous=none -> epoch 16
            t-0: 1,2,3 no leader, epoch 3 isr - last known elr 3,2,1 last leader 3
        heartbeat 3 -> unfenced
        heartbeat 2 end=t-0:0:100 -> unfenced
        heartbeat 1 end=t-0:0:70 -> unfenced
        heartbeat 3 end=t-0:0:100 -> unfenced
            t-0: 1,2,3 leader 2 epoch 4 isr 2 last known elr 3,1
        isr t-0 2,3 -> isr 2,3 at 8
            t-0: 1,2,3 leader 2 epoch 4 isr 2,3 last known elr 1
        isr t-0 2,3,1 -> isr 2,3,1 at 9
            t-0: 1,2,3 leader 2 epoch 4 isr 2,3,1
    "#]]);
}

/// A clean shutdown loses no records.
#[test]
fn an_elr_member_is_elected_at_once_after_a_clean_shutdown() {
    check(expect![[r#"
        up 1 2 3
        create t on=1,2,3 min.insync.replicas=3 -> 1x3
            t-0: 1,2,3 leader 1 epoch 0 isr 1,2,3
        down 1
            t-0: 1,2,3 leader 2 epoch 1 isr 2,3 elr 1
        down 2
            t-0: 1,2,3 leader 3 epoch 2 isr 3 elr 1,2
        down 3
            t-0: 1,2,3 no leader, epoch 3 isr - elr 1,2,3 last leader 3
        register 1 run=2 previous=none -> epoch 12
            t-0: 1,2,3 no leader, epoch 3 isr - elr 2,3 last known elr 1 last leader 3
        heartbeat 1 end=t-0:0:170 -> unfenced
        register 3 run=2 previous=clean -> epoch 14
        heartbeat 3 -> unfenced
            t-0: 1,2,3 leader 3 epoch 4 isr 3 elr 2 last known elr 1
    "#]]);
}

#[test]
fn a_higher_leader_epoch_outranks_a_longer_log() {
    check(expect![[r#"
        up 1 2
        create t on=1,2 min.insync.replicas=2 -> 1x2
            t-0: 1,2 leader 1 epoch 0 isr 1,2
        config topic:t min.insync.replicas=1 -> min.insync.replicas=1
        down 1
            t-0: 1,2 leader 2 epoch 1 isr 2
        up 1
        isr t-0 2,1 -> isr 2,1 at 3
            t-0: 1,2 leader 2 epoch 1 isr 2,1
        config topic:t min.insync.replicas=2 -> min.insync.replicas=2
        down 1
            t-0: 1,2 leader 2 epoch 1 isr 2 elr 1
        down 2
            t-0: 1,2 no leader, epoch 2 isr - elr 1,2 last leader 2
        register 1 run=3 previous=none -> epoch 16
            t-0: 1,2 no leader, epoch 2 isr - elr 2 last known elr 1 last leader 2
        heartbeat 1 end=t-0:0:100 -> unfenced
        register 2 run=2 previous=none -> epoch 18
            t-0: 1,2 no leader, epoch 2 isr - last known elr 2,1 last leader 2
        heartbeat 2 end=t-0:1:90 -> unfenced
            t-0: 1,2 leader 2 epoch 3 isr 2 last known elr 1
    "#]]);
}

/// No CRC covers a batch's leader epoch, so a bit in it may have flipped.
#[test]
fn a_last_epoch_that_was_never_assigned_is_ignored() {
    check(expect![[r#"
        up 1 2
        create t on=1,2 min.insync.replicas=2 -> 1x2
            t-0: 1,2 leader 1 epoch 0 isr 1,2
        down 1
            t-0: 1,2 leader 2 epoch 1 isr 2 elr 1
        down 2
            t-0: 1,2 no leader, epoch 2 isr - elr 1,2 last leader 2
        register 1 run=2 previous=none -> epoch 9
            t-0: 1,2 no leader, epoch 2 isr - elr 2 last known elr 1 last leader 2
        heartbeat 1 end=t-0:1073741824:90 -> unfenced
        register 2 run=2 previous=none -> epoch 11
            t-0: 1,2 no leader, epoch 2 isr - last known elr 2,1 last leader 2
        heartbeat 2 end=t-0:0:100 -> unfenced
            t-0: 1,2 leader 2 epoch 3 isr 2 last known elr 1
    "#]]);
}

/// A wiped or failed log will not return with any records.
#[test]
fn the_election_does_not_wait_for_a_lost_log() {
    check(expect![[r#"
        up 1 2 3
        create t on=1,2,3 min.insync.replicas=3 -> 1x3
            t-0: 1,2,3 leader 1 epoch 0 isr 1,2,3
        down 1
            t-0: 1,2,3 leader 2 epoch 1 isr 2,3 elr 1
        down 2
            t-0: 1,2,3 leader 3 epoch 2 isr 3 elr 1,2
        down 3
            t-0: 1,2,3 no leader, epoch 3 isr - elr 1,2,3 last leader 3
        register 1 run=2 previous=none -> epoch 12
            t-0: 1,2,3 no leader, epoch 3 isr - elr 2,3 last known elr 1 last leader 3
        heartbeat 1 end=t-0:0:100 -> unfenced
        register 2 run=2 previous=none -> epoch 14
            t-0: 1,2,3 no leader, epoch 3 isr - elr 3 last known elr 2,1 last leader 3
        heartbeat 2 end=t-0:0:100 -> unfenced
        register 3 run=2 wiped -> epoch 16
            t-0: 1,2,3 leader 1 epoch 4 isr 1 last known elr 2
        heartbeat 2 offline=t-0 -> unfenced
            t-0: 1,2,3 leader 1 epoch 4 isr 1
    "#]]);
}

#[test]
fn log_ends_from_an_earlier_leader_epoch_or_incarnation_are_ignored() {
    check(expect![[r#"
        up 1 2
        create t on=1,2 min.insync.replicas=2 -> 1x2
            t-0: 1,2 leader 1 epoch 0 isr 1,2
        down 1
            t-0: 1,2 leader 2 epoch 1 isr 2 elr 1
        down 2
            t-0: 1,2 no leader, epoch 2 isr - elr 1,2 last leader 2
        register 1 run=2 previous=none -> epoch 9
            t-0: 1,2 no leader, epoch 2 isr - elr 2 last known elr 1 last leader 2
        register 2 run=2 previous=none -> epoch 10
            t-0: 1,2 no leader, epoch 2 isr - last known elr 2,1 last leader 2
        heartbeat 1 end=t-0:0:100 -> unfenced
        heartbeat 2 end=t-0:0:90 -> unfenced
            t-0: 1,2 leader 1 epoch 3 isr 1 last known elr 2
        down 1
            t-0: 1,2 no leader, epoch 4 isr - elr 1 last known elr 2 last leader 1
        register 1 run=3 previous=none -> epoch 14
            t-0: 1,2 no leader, epoch 4 isr - last known elr 1,2 last leader 1
        heartbeat 1 end=t-0:1:100 -> unfenced
        heartbeat 2 end=t-0:0:90:1 -> unfenced
        heartbeat 2 end=t-0:1:95 -> unfenced
            t-0: 1,2 leader 1 epoch 5 isr 1 last known elr 2
        down 1
            t-0: 1,2 no leader, epoch 6 isr - elr 1 last known elr 2 last leader 1
        down 2
        register 1 run=4 previous=none -> epoch 19
            t-0: 1,2 no leader, epoch 6 isr - last known elr 1,2 last leader 1
        register 2 run=3 previous=none -> epoch 20
        heartbeat 2 end=t-0:1:95 -> unfenced
        register 2 run=4 previous=none -> DUPLICATE_BROKER_REGISTRATION
        heartbeat 1 end=t-0:1:100 -> unfenced
            t-0: 1,2 leader 1 epoch 7 isr 1 last known elr 2
        heartbeat 2 end=t-0:1:94 -> unfenced
    "#]]);
}

#[test]
fn a_new_controller_waits_for_log_ends_to_be_reported_again() {
    check(expect![[r#"
        up 1 2
        create t on=1,2 min.insync.replicas=2 -> 1x2
            t-0: 1,2 leader 1 epoch 0 isr 1,2
        down 1
            t-0: 1,2 leader 2 epoch 1 isr 2 elr 1
        down 2
            t-0: 1,2 no leader, epoch 2 isr - elr 1,2 last leader 2
        register 1 run=2 previous=none -> epoch 9
            t-0: 1,2 no leader, epoch 2 isr - elr 2 last known elr 1 last leader 2
        register 2 run=2 previous=none -> epoch 10
            t-0: 1,2 no leader, epoch 2 isr - last known elr 2,1 last leader 2
        heartbeat 1 end=t-0:0:100 -> unfenced
        controller
        heartbeat 2 end=t-0:0:100 -> unfenced
        heartbeat 1 end=t-0:0:100 -> unfenced
            t-0: 1,2 leader 1 epoch 3 isr 1 last known elr 2
    "#]]);
}

/// With a lower `min.insync.replicas`, the ISR can commit alone. Nothing changes while the ISR is still below it.
#[test]
fn the_last_known_elr_is_cleared_once_the_isr_can_commit_alone() {
    check(expect![[r#"
        up 1 2 3
        create t on=1,2,3 min.insync.replicas=3 -> 1x3
            t-0: 1,2,3 leader 1 epoch 0 isr 1,2,3
        down 2
            t-0: 1,2,3 leader 1 epoch 0 isr 1,3 elr 2
        down 3
            t-0: 1,2,3 leader 1 epoch 0 isr 1 elr 2,3
        register 2 run=2 previous=none -> epoch 11
            t-0: 1,2,3 leader 1 epoch 0 isr 1 elr 3 last known elr 2
        register 3 run=2 previous=none -> epoch 12
            t-0: 1,2,3 leader 1 epoch 0 isr 1 last known elr 3,2
        config topic:t min.insync.replicas=2 -> min.insync.replicas=2
        config topic:t min.insync.replicas=1 -> min.insync.replicas=1
            t-0: 1,2,3 leader 1 epoch 0 isr 1
    "#]]);
}

/// A replica that once held every committed record more likely holds them than one that did not.
#[test]
fn an_unclean_election_prefers_the_most_up_to_date_last_known_member() {
    check(expect![[r#"
        up 1 2 3 4
        create t on=1,2,3,4 min.insync.replicas=3 -> 1x4
            t-0: 1,2,3,4 leader 1 epoch 0 isr 1,2,3,4
        down 1
            t-0: 1,2,3,4 leader 2 epoch 1 isr 2,3,4
        down 2
            t-0: 1,2,3,4 leader 3 epoch 2 isr 3,4 elr 2
        down 3
            t-0: 1,2,3,4 leader 4 epoch 3 isr 4 elr 2,3
        down 4
            t-0: 1,2,3,4 no leader, epoch 4 isr - elr 2,3,4 last leader 4
        register 2 run=2 previous=none -> epoch 16
            t-0: 1,2,3,4 no leader, epoch 4 isr - elr 3,4 last known elr 2 last leader 4
        heartbeat 2 end=t-0:1:90 -> unfenced
        register 3 run=2 previous=none -> epoch 18
            t-0: 1,2,3,4 no leader, epoch 4 isr - elr 4 last known elr 3,2 last leader 4
        heartbeat 3 end=t-0:1:100 -> unfenced
        up 1
        register 4 run=2 previous=none -> epoch 22
            t-0: 1,2,3,4 no leader, epoch 4 isr - last known elr 4,3,2 last leader 4
        elect unclean t-0 -> t-0 NONE
            t-0: 1,2,3,4 leader 3 epoch 5 isr 3 recovering
    "#]]);
}

/// In `flush` mode, every in-sync replica has the committed records on disk. One complete log may be a snapshot, but
/// not two.
#[test]
fn two_complete_logs_do_not_wait_for_other_members() {
    check(expect![[r#"
        up 1 2 3
        create t on=1,2,3 min.insync.replicas=3 -> 1x3
            t-0: 1,2,3 leader 1 epoch 0 isr 1,2,3
        down 1
            t-0: 1,2,3 leader 2 epoch 1 isr 2,3 elr 1
        down 2
            t-0: 1,2,3 leader 3 epoch 2 isr 3 elr 1,2
        down 3
            t-0: 1,2,3 no leader, epoch 3 isr - elr 1,2,3 last leader 3
        register 1 run=2 previous=none -> epoch 12
            t-0: 1,2,3 no leader, epoch 3 isr - elr 2,3 last known elr 1 last leader 3
        heartbeat 1 end=t-0:0:70 -> unfenced
        register 2 run=2 previous=none -> epoch 14
            t-0: 1,2,3 no leader, epoch 3 isr - elr 3 last known elr 2,1 last leader 3
        heartbeat 2 end=t-0:0:100:complete -> unfenced
        register 3 run=2 previous=none -> epoch 16
            t-0: 1,2,3 no leader, epoch 3 isr - last known elr 3,2,1 last leader 3
        heartbeat 1 end=t-0:0:70:complete -> unfenced
            t-0: 1,2,3 leader 2 epoch 4 isr 2 last known elr 3,1
    "#]]);
}

/// The ELR member never returns. The controller waits a minute, because a disk that ignored flushes can look complete.
#[test]
fn a_complete_log_is_elected_after_the_elr_is_absent_for_a_minute() {
    let led_after = |log_end: &str| {
        let mut world = World::new(ControllerConfig::default());
        for command in ["up 1 2", "create t on=1,2 min.insync.replicas=2", "down 1", "down 2", "register 1 run=2"] {
            world.run(command);
        }
        (0..200).find(|_second| {
            world.run(&format!("heartbeat 1 {log_end}"));
            world.run("wait 1000");
            world.image.partitions().all(|(_, partition)| partition.leader == Some(BrokerId(1)))
        })
    };
    assert_eq!(led_after("end=t-0:0:100:complete"), Some(59));
    assert_eq!(led_after("end=t-0:0:100"), None);
}

/// A new controller does not know how long the ELR member has been absent.
#[test]
fn a_new_controller_restarts_the_wait_for_the_elr() {
    check(expect![[r#"
        up 1 2
        create t on=1,2 min.insync.replicas=2 -> 1x2
            t-0: 1,2 leader 1 epoch 0 isr 1,2
        down 1
            t-0: 1,2 leader 2 epoch 1 isr 2 elr 1
        down 2
            t-0: 1,2 no leader, epoch 2 isr - elr 1,2 last leader 2
        register 1 run=2 previous=none -> epoch 9
            t-0: 1,2 no leader, epoch 2 isr - elr 2 last known elr 1 last leader 2
        heartbeat 1 end=t-0:0:100:complete -> unfenced
        away 59000
        controller
        heartbeat 1 end=t-0:0:100:complete -> unfenced
        away 59000
        heartbeat 1 end=t-0:0:100:complete -> unfenced
        wait 1000
            t-0: 1,2 leader 1 epoch 3 isr 1 elr 2
    "#]]);
}

/// The absent ELR member may hold records that the incomplete log has lost.
#[test]
fn an_incomplete_log_waits_for_the_elr_indefinitely() {
    check(expect![[r#"
        up 1 2
        create t on=1,2 min.insync.replicas=2 -> 1x2
            t-0: 1,2 leader 1 epoch 0 isr 1,2
        down 1
            t-0: 1,2 leader 2 epoch 1 isr 2 elr 1
        down 2
            t-0: 1,2 no leader, epoch 2 isr - elr 1,2 last leader 2
        register 1 run=2 previous=none -> epoch 9
            t-0: 1,2 no leader, epoch 2 isr - elr 2 last known elr 1 last leader 2
        heartbeat 1 end=t-0:0:100 -> unfenced
        away 3600000
        heartbeat 1 end=t-0:0:100 -> unfenced
        wait 1000
        register 2 run=2 previous=none -> epoch 11
            t-0: 1,2 no leader, epoch 2 isr - last known elr 2,1 last leader 2
        heartbeat 2 end=t-0:0:99 -> unfenced
            t-0: 1,2 leader 1 epoch 3 isr 1 last known elr 2
    "#]]);
}

/// With `min.insync.replicas=1`, the last ISR member is the only candidate, although the others may only have been
/// fenced before it. Here one of its disks was replaced.
#[test]
fn a_sole_member_with_an_empty_log_loses_to_a_longer_log() {
    check(expect![[r#"
        up 1 2
        register 3 disks=7,8 -> epoch 6
        heartbeat 3 -> unfenced
        create t on=3,1,2 -> 1x3
            t-0: 3,1,2 leader 3 epoch 0 isr 3,1,2
        isr t-0 3 -> isr 3 at 1
            t-0: 3,1,2 leader 3 epoch 0 isr 3
        down 3
            t-0: 3,1,2 no leader, epoch 1 isr - elr 3 last leader 3
        register 3 run=2 previous=none disks=7,9 -> epoch 11
            t-0: 3,1,2 no leader, epoch 1 isr - last known elr 3 last leader 3
        heartbeat 3 -> unfenced
        heartbeat 3 end=t-0:-1:0 -> unfenced
        heartbeat 1 end=t-0:0:90 -> unfenced
        heartbeat 2 end=t-0:0:100 -> unfenced
            t-0: 3,1,2 leader 2 epoch 2 isr 2
    "#]]);
}

#[test]
fn a_sole_member_with_a_complete_log_is_compared_with_all_replicas() {
    check(expect![[r#"
        up 1 2 3
        create t on=3,1,2 -> 1x3
            t-0: 3,1,2 leader 3 epoch 0 isr 3,1,2
        isr t-0 3 -> isr 3 at 1
            t-0: 3,1,2 leader 3 epoch 0 isr 3
        down 3
            t-0: 3,1,2 no leader, epoch 1 isr - elr 3 last leader 3
        register 3 run=2 previous=none -> epoch 11
            t-0: 3,1,2 no leader, epoch 1 isr - last known elr 3 last leader 3
        heartbeat 1 end=t-0:0:100 -> unfenced
        heartbeat 3 end=t-0:0:100:complete -> unfenced
        heartbeat 2 end=t-0:0:100 -> unfenced
            t-0: 3,1,2 leader 3 epoch 2 isr 3
    "#]]);
}

/// The wait is bounded because the others may never return, and recovery truncates a torn, unacknowledged batch after
/// most power losses.
#[test]
fn a_sole_member_with_an_incomplete_log_waits_a_minute_for_absent_replicas() {
    let led_after = |others: &str| {
        let mut world = World::new(ControllerConfig::default());
        for command in ["up 1 2 3", "create t on=3,1,2", "isr t-0 3", "down 1", "down 3", "register 3 run=2"] {
            world.run(command);
        }
        (0..200).find(|_second| {
            world.run("heartbeat 3 end=t-0:0:70");
            world.run(others);
            world.run("wait 1000");
            world.image.partitions().all(|(_, partition)| partition.leader == Some(BrokerId(3)))
        })
    };
    assert_eq!(led_after("heartbeat 2 end=t-0:0:60"), Some(59));
    assert_eq!(led_after("heartbeat 2 offline=t-0"), Some(59));
    assert_eq!(led_after("heartbeat 2"), None, "broker 2 is live, so the election waits for its log end");
}

/// The last leader never returns, and the preferred replica has an empty log.
#[test]
fn an_unclean_election_elects_the_most_up_to_date_available_replica() {
    check(expect![[r#"
        up 1 2 3
        create t on=1,2,3 -> 1x3
            t-0: 1,2,3 leader 1 epoch 0 isr 1,2,3
        down 1
            t-0: 1,2,3 leader 2 epoch 1 isr 2,3
        register 1 run=2 wiped -> epoch 11
        heartbeat 1 -> unfenced
        down 2
            t-0: 1,2,3 leader 3 epoch 2 isr 3
        down 3
            t-0: 1,2,3 no leader, epoch 3 isr - elr 3 last leader 3
        up 2
        heartbeat 1 end=t-0:-1:0 -> unfenced
        heartbeat 2 end=t-0:0:100 -> unfenced
        elect unclean t-0 -> t-0 NONE
            t-0: 1,2,3 leader 2 epoch 4 isr 2 recovering
    "#]]);
}

/// The election does not wait for absent brokers, but loses as few records as possible.
#[test]
fn an_automatic_unclean_election_waits_for_all_available_replicas_to_report() {
    check(expect![[r#"
        up 1 2 3
        create t on=3,1,2 unclean.leader.election.enable=true -> 1x3
            t-0: 3,1,2 leader 3 epoch 0 isr 3,1,2
        isr t-0 3 -> isr 3 at 1
            t-0: 3,1,2 leader 3 epoch 0 isr 3
        down 3
            t-0: 3,1,2 no leader, epoch 1 isr - elr 3 last leader 3
        heartbeat 1 end=t-0:0:60 -> unfenced
        heartbeat 2 end=t-0:0:70 -> unfenced
            t-0: 3,1,2 leader 2 epoch 2 isr 2 recovering
    "#]]);
}

/// Retention has emptied the log, so it has no last epoch. The other replicas were not in sync.
#[test]
fn a_sole_member_with_a_complete_log_wins_even_without_a_last_epoch() {
    check(expect![[r#"
        up 1 2 3
        create t on=3,1,2 -> 1x3
            t-0: 3,1,2 leader 3 epoch 0 isr 3,1,2
        isr t-0 3 -> isr 3 at 1
            t-0: 3,1,2 leader 3 epoch 0 isr 3
        down 3
            t-0: 3,1,2 no leader, epoch 1 isr - elr 3 last leader 3
        register 3 run=2 previous=none -> epoch 11
            t-0: 3,1,2 no leader, epoch 1 isr - last known elr 3 last leader 3
        heartbeat 1 end=t-0:0:100 -> unfenced
        heartbeat 2 end=t-0:0:60 -> unfenced
        heartbeat 3 end=t-0:-1:110:complete -> unfenced
            t-0: 3,1,2 leader 3 epoch 2 isr 3
    "#]]);
}

/// Broker 2 led briefly and wrote a batch that broker 1 never received. Broker 1 then committed its own tail without
/// appending anything.
#[test]
fn a_sole_member_outranks_a_shorter_log_with_a_higher_epoch() {
    check(expect![[r#"
        up 1 2
        create t on=1,2 -> 1x2
            t-0: 1,2 leader 1 epoch 0 isr 1,2
        reassign t-0 2,1 -> ok
            t-0: 2,1 leader 1 epoch 0 isr 1,2
        elect preferred t-0 -> t-0 NONE
            t-0: 2,1 leader 1 epoch 0 isr 1,2 successor 2
        confirm t-0 -> NEW_LEADER_ELECTED
            t-0: 2,1 leader 2 epoch 1 isr 1,2
        down 2
            t-0: 2,1 leader 1 epoch 2 isr 1
        down 1
            t-0: 2,1 no leader, epoch 3 isr - elr 1 last leader 1
        register 1 run=2 previous=none -> epoch 13
            t-0: 2,1 no leader, epoch 3 isr - last known elr 1 last leader 1
        register 2 run=2 previous=none -> epoch 14
        heartbeat 2 end=t-0:1:96 -> unfenced
        heartbeat 1 end=t-0:0:100 -> unfenced
            t-0: 2,1 leader 1 epoch 4 isr 1
    "#]]);
}

/// Retention has emptied the log, so it has no last epoch. The other replica was long absent or has lost its tail, and
/// electing it would assign offsets twice.
#[test]
fn a_log_emptied_by_retention_is_ranked_by_its_end_offset() {
    for min_isr in [1, 2] {
        let mut world = World::new(ControllerConfig::default());
        world.run("up 1 2");
        world.run(&format!("create t on=1,2 min.insync.replicas={min_isr}"));
        for command in ["down 1", "down 2", "register 1 run=2", "register 2 run=2"] {
            world.run(command);
        }
        world.run("heartbeat 1 end=t-0:0:500");
        world.run("heartbeat 2 end=t-0:-1:1000");
        let is_led_by_2 = world.image.partitions().all(|(_, partition)| partition.leader == Some(BrokerId(2)));
        assert!(is_led_by_2, "min.insync.replicas={min_isr}");
    }
}
