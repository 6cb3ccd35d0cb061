//! Elections while one replica's disk is rolled back or lost.

use vltava_metadata::ElectionState;
use vltava_metadata::controller::ControllerConfig;
use vltava_metadata::recovery::Recovery;
use vltava_types::{BrokerId, LeaderEpoch, Offset};

use crate::controller::world::World;

const SNAPSHOT: &str = "end=t-0:0:30:complete epochs=0@0 committed=0@30";
/// Its stored high watermark lags, and does not contradict the snapshot.
const INTACT: &str = "end=t-0:0:100:complete epochs=0@0 committed=0@30";

/// All three brokers have crashed. Broker 1 was fenced last, and the leader epoch is 3.
fn after_outage(min_isr: i32) -> World {
    let mut world = World::new(ControllerConfig::default());
    leader_after(
        &mut world,
        &format!("up 1 2 3; create t on=3,2,1 min.insync.replicas={min_isr}; down 3; down 2; down 1"),
    );
    world
}

fn leader_after(world: &mut World, commands: &str) -> Option<i32> {
    for command in commands.split(';') {
        world.run(command);
    }
    world.image.partitions().find_map(|(_, partition)| partition.leader).map(BrokerId::value)
}

fn start(world: &mut World, broker: i32, report: &str) -> Option<i32> {
    leader_after(world, &format!("register {broker} run=2 {report}; heartbeat {broker} {report}"))
}

fn wait_a_minute(world: &mut World) -> Option<i32> {
    let heartbeats: String = world.image.live_brokers().map(|live| format!("heartbeat {};", live.broker_id)).collect();
    (0..=60).find_map(|_second| leader_after(world, &format!("{heartbeats} wait 1000")))
}

fn state(world: &World) -> ElectionState {
    world.image.elections.values().next().cloned().unwrap_or_default()
}

#[test]
fn a_snapshot_from_the_same_run_is_not_elected_in_any_start_order() {
    for (min_isr, victim) in (1..=3).flat_map(|min_isr| [1, 2, 3].map(|victim| (min_isr, victim))) {
        for order in [[1, 2, 3], [1, 3, 2], [2, 1, 3], [2, 3, 1], [3, 1, 2], [3, 2, 1]] {
            let mut world = after_outage(min_isr);
            let leaders = order.map(|id| start(&mut world, id, if id == victim { SNAPSHOT } else { INTACT }));
            assert!(leaders[2].is_some() && !leaders.contains(&Some(victim)), "{min_isr} {order:?} {leaders:?}");
        }
    }
}

#[test]
fn a_disk_from_an_earlier_run_waits_for_the_others_without_a_limit() {
    for min_isr in [1, 2] {
        let mut world = after_outage(min_isr);
        start(&mut world, 1, &format!("restored {SNAPSHOT}"));
        // Neither another restart nor another controller erases the evidence.
        leader_after(&mut world, &format!("down 1; register 1 run=3; controller; heartbeat 1 {SNAPSHOT}"));
        assert_eq!(wait_a_minute(&mut world), None);
        assert_eq!(start(&mut world, 3, SNAPSHOT), None);
        assert_eq!(start(&mut world, 2, INTACT), Some(2));
        world.run("isr t-0 1,2,3");
        assert_eq!(state(&world).damaged, []);
    }
}

#[test]
fn another_replicas_high_watermark_disproves_a_complete_log() {
    let mut world = after_outage(2);
    start(&mut world, 1, SNAPSHOT);
    start(&mut world, 3, "end=t-0:0:50 epochs=0@0 committed=0@40");
    assert_eq!(wait_a_minute(&mut world), None);
    assert_eq!(start(&mut world, 2, INTACT), Some(2));
}

#[test]
fn an_abandoned_reassignment_does_not_end_the_wait_for_the_first_election_after_a_recovery() {
    for command in ["cancel t-0", "reassign t-0 1,2", "reassign t-0 1"] {
        let mut world = World::new(ControllerConfig::default());
        leader_after(&mut world, "up 1 2 3; create t on=1,2 unclean.leader.election.enable=true; reassign t-0 1,2,3");
        world.image = Recovery::default().image(&world.image).unwrap();
        world.elect_controller();
        leader_after(&mut world, command);
        assert_eq!(start(&mut world, 1, "end=t-0:0:30 epochs=0@0 committed=0@30"), None, "{command}");
        start(&mut world, 3, "end=t-0:0:10 epochs=0@0 committed=0@10");
        assert_eq!(start(&mut world, 2, "end=t-0:0:100 epochs=0@0 committed=0@30"), Some(2), "{command}");
    }
}

#[test]
fn a_refused_truncation_elects_the_better_log() {
    let uncommitted = "end=t-0:4:120:complete epochs=0@0,4@30 committed=0@30";
    let diverged = "end=t-0:4:40:complete epochs=0@0,4@30 committed=4@40";
    for (report, winner, overruled) in [(SNAPSHOT, 2, None), (uncommitted, 2, Some(1)), (diverged, 1, Some(2))] {
        let mut world = after_outage(2);
        start(&mut world, 1, SNAPSHOT);
        assert_eq!(wait_a_minute(&mut world), Some(1));
        assert_eq!(state(&world).unverified_epoch, LeaderEpoch(4));
        assert_eq!(start(&mut world, 2, "refuse=t-0"), None);
        assert_eq!(leader_after(&mut world, "heartbeat 2 end=t-0:0:100:complete epochs=0@0 committed=0@90"), None);
        assert_eq!(leader_after(&mut world, &format!("heartbeat 1 {report}")), Some(winner));
        assert_eq!(state(&world).overruled, Vec::from_iter(overruled.map(BrokerId)));
    }
}

#[test]
fn an_election_is_verified_only_if_the_winner_contains_every_log() {
    let longer = "end=t-0:0:40 epochs=0@0 committed=0@30";
    for (third, is_verified) in [(Some(SNAPSHOT), true), (Some(longer), false), (None, false)] {
        let mut world = after_outage(2);
        if let Some(report) = third {
            start(&mut world, 3, report);
        }
        start(&mut world, 1, SNAPSHOT);
        assert!(start(&mut world, 2, SNAPSHOT).is_some());
        assert_eq!(state(&world).unverified_epoch == LeaderEpoch(0), is_verified, "{third:?}");
    }
}

#[test]
fn an_absent_replica_keeps_the_lowest_fork_point_until_its_log_matches() {
    let fork_points =
        |world: &World| [1, 2, 3].map(|id| state(world).fork_point(BrokerId(id)).map(|(epoch, end)| (epoch.0, end.0)));
    let mut world = after_outage(2);
    start(&mut world, 1, SNAPSHOT);
    assert_eq!(wait_a_minute(&mut world), Some(1));
    assert_eq!(fork_points(&world), [None, Some((-1, 0)), Some((-1, 0))]);
    world.run("heartbeat 1 fork=0@30");
    assert_eq!(fork_points(&world), [None, Some((0, 30)), Some((0, 30))]);
    start(&mut world, 2, "match=t-0");
    assert_eq!(fork_points(&world), [None, None, Some((0, 30))]);

    leader_after(&mut world, "down 2; down 1; register 1 run=3; heartbeat 1 end=t-0:4:50:complete epochs=0@0,4@30");
    assert_eq!(wait_a_minute(&mut world), Some(1));
    world.run("heartbeat 1 fork=4@50");
    assert_eq!(fork_points(&world), [None, Some((4, 50)), Some((0, 30))]);
}

#[test]
fn a_deletion_replaces_that_of_an_earlier_leader() {
    let world = after_outage(2);
    let (_, partition) = world.image.partitions().next().expect("a partition");
    let deletion = |leader, epoch, end| (LeaderEpoch(leader), (LeaderEpoch(epoch), Offset(end)));
    let mut state = ElectionState::default();
    state.deleted = Some(deletion(2, 2, 20));
    let others = [deletion(3, 0, 5), deletion(2, 2, 21), deletion(2, 2, 20), deletion(1, 1, 30), deletion(4, 4, 30)];
    assert_eq!(others.map(|other| state.lacks_deletion(partition, other)), [true, true, false, false, false]);
}

#[test]
fn an_out_of_sync_replica_never_replaces_a_members_committed_records() {
    let uncommitted_tail = "end=t-0:1:200 epochs=0@0,1@20 committed=0@20";
    let corrupt_epoch = "end=t-0:2:20 epochs=0@0,2@19 committed=2@20";
    for report in [uncommitted_tail, corrupt_epoch] {
        let mut world = after_outage(1);
        start(&mut world, 2, report);
        start(&mut world, 3, SNAPSHOT);
        assert_eq!(start(&mut world, 1, "end=t-0:0:90 epochs=0@0 committed=0@80"), Some(1));
    }
}

#[test]
fn a_lost_log_is_replaced_unless_it_has_committed_records_alone() {
    for loss in ["wiped end=t-0:-1:0", "offline=t-0 lost=t-0"] {
        for (report, winner) in [("", Some(2)), ("alone=t-0", None)] {
            let mut world = after_outage(1);
            world.has_lost_disks = true;
            world.run(&format!("heartbeat 1 shutdown {report}"));
            start(&mut world, 1, loss);
            assert_eq!(start(&mut world, 3, SNAPSHOT), None);
            assert_eq!(wait_a_minute(&mut world), None);
            world.run(&format!("heartbeat 1 {loss}"));
            assert_eq!(start(&mut world, 2, INTACT), winner);
        }
    }
}

#[test]
fn a_log_without_its_first_records_leads_only_if_it_is_longer() {
    for (other, winner, missing_below) in [(INTACT, 1, 0), (SNAPSHOT, 2, 10)] {
        let mut world = after_outage(2);
        start(&mut world, 2, &format!("{INTACT} missing=10"));
        assert_eq!(start(&mut world, 1, other), Some(winner));
        assert_eq!(state(&world).missing_below, Offset(missing_below));
    }
}

#[test]
fn an_unclean_election_overrules_the_absent_replicas() {
    let mut world = after_outage(2);
    start(&mut world, 3, SNAPSHOT);
    assert_eq!(leader_after(&mut world, "elect unclean t-0"), Some(3));
    assert_eq!(state(&world).overruled, [2, 1].map(BrokerId));
    world.run("delete t");
    assert!(world.image.elections.is_empty());
}

#[test]
fn enabled_unclean_elections_do_not_elect_a_wiped_replica_while_a_member_may_return() {
    let mut world = after_outage(2);
    world.run("config topic:t unclean.leader.election.enable=true");
    assert_eq!(start(&mut world, 1, "wiped end=t-0:-1:0"), None);
    assert_eq!(start(&mut world, 2, INTACT), Some(2));
}

#[test]
fn an_election_undoes_no_deletion() {
    let uncommitted_tail = "end=t-0:0:150:complete epochs=0@0 committed=0@30";
    let partly = "end=t-0:0:30:complete epochs=0@20 committed=0@30 start=20";
    for deleted in [partly, &emptied(30), &emptied(80)] {
        for min_isr in [1, 2] {
            for (outdated, report) in [(3, uncommitted_tail), (2, SNAPSHOT), (1, SNAPSHOT)] {
                let mut world = after_outage(min_isr);
                let [.., leader] =
                    [3, 2, 1].map(|id| start(&mut world, id, if id == outdated { report } else { deleted }));
                assert!(leader.is_some_and(|leader| leader != outdated), "{min_isr} {outdated} {deleted}");
            }
        }
    }
}

#[test]
fn an_emptied_log_of_another_history_erases_nothing() {
    let live = "end=t-0:4:100:complete epochs=0@0,4@30 committed=0@30";
    for (min_isr, victim) in [(1, 3), (2, 1), (1, 1)] {
        let without_epoch = format!("restored {}", emptied(150).replace(" emptied=0@150", ""));
        for abandoned in [emptied(150), emptied(50), without_epoch] {
            let reports = [1, 2, 3].map(|id| if id == victim { &abandoned } else { live });
            let leader = leader_after_second_outage(min_isr, reports);
            assert!(leader.is_some_and(|leader| leader != victim), "{min_isr} {victim} {abandoned}");
        }
    }

    let mut world = after_outage(1);
    start(&mut world, 2, SNAPSHOT);
    leader_after(&mut world, "elect unclean t-0; down 2; register 2 run=3; heartbeat 2 end=t-0:4:70 epochs=0@0,4@30");
    start(&mut world, 3, SNAPSHOT);
    assert_eq!(start(&mut world, 1, &emptied(150)), Some(2));
}

#[test]
fn an_emptied_log_of_the_only_history_keeps_offsets_from_being_reused() {
    let mut world = after_outage(1);
    start(&mut world, 1, SNAPSHOT);
    start(&mut world, 3, SNAPSHOT);
    assert_eq!(start(&mut world, 2, &emptied(70)), Some(2));

    let mut world = after_outage(1);
    start(&mut world, 2, SNAPSHOT);
    start(&mut world, 3, INTACT);
    assert_eq!(start(&mut world, 1, &emptied(80).replace(":complete", "")), Some(1));
}

#[test]
fn a_snapshot_and_a_lagging_follower_do_not_outvote_an_emptied_log() {
    let newer = "end=t-0:4:40:complete epochs=0@0,4@30 committed=4@40";
    let abandoned = "restored end=t-0:0:150:complete epochs=0@0 committed=0@150";
    let before = emptied(70);
    let after = emptied(70).replace("emptied=0", "emptied=4");
    for min_isr in [1, 2] {
        assert_eq!(leader_after_second_outage(min_isr, [SNAPSHOT, &before, SNAPSHOT]), Some(2));
        assert_eq!(leader_after_second_outage(min_isr, [newer, &after, newer]), Some(2));
        assert_eq!(leader_after_second_outage(min_isr, [&after, abandoned, SNAPSHOT]), Some(1));
    }
}

#[test]
fn an_overruled_log_counts_again_once_it_has_matched_the_leaders() {
    for (report, winner) in [("", 3), ("match=t-0", 2)] {
        let mut world = after_outage(1);
        leader_after(&mut world, &format!("up 3; elect unclean t-0; up 2; heartbeat 2 {report}; down 2; down 3"));
        assert_eq!(restart_all(&mut world, [SNAPSHOT, INTACT, SNAPSHOT]), Some(winner));
    }
}

/// Epoch 4 begins with an unclean election. Takes the reports of brokers 1 to 3.
fn leader_after_second_outage(min_isr: i32, reports: [&str; 3]) -> Option<i32> {
    let mut world = after_outage(min_isr);
    leader_after(&mut world, "up 3; elect unclean t-0; up 1 2; isr t-0 1,2,3 recovered; down 3; down 2; down 1");
    restart_all(&mut world, reports)
}

fn restart_all(world: &mut World, reports: [&str; 3]) -> Option<i32> {
    let [.., leader] = [3, 2, 1].map(|id| {
        let report = reports[id - 1];
        leader_after(world, &format!("register {id} run=3 {report}; heartbeat {id} {report}"))
    });
    leader
}

fn emptied(offset: i64) -> String {
    format!("end=t-0:-1:{offset}:complete epochs= committed=-1@{offset} start={offset} emptied=0@{offset}")
}

#[test]
fn later_epochs_on_two_brokers_wait_for_an_operator() {
    let mut world = after_outage(2);
    assert_eq!(start(&mut world, 1, "end=t-0:9:80 epochs=0@0,9@50"), None);
    assert_eq!(start(&mut world, 2, "end=t-0:9:90 epochs=0@0,9@50"), None);
    assert_eq!(start(&mut world, 3, INTACT), None);
    world.run("config topic:t unclean.leader.election.enable=true");
    leader_after(&mut world, &format!("down 1; down 2; controller; heartbeat 3 {INTACT}"));
    assert_eq!(wait_a_minute(&mut world), None, "the evidence outlasts its brokers");

    leader_after(&mut world, "register 2 run=3; heartbeat 2 end=t-0:9:90 epochs=0@0,9@50");
    assert_eq!(leader_after(&mut world, "elect unclean t-0"), Some(2));
    assert_eq!(world.image.partitions().next().expect("t-0").1.leader_epoch.value(), 10);
}

#[test]
fn later_epochs_on_one_broker_are_overruled_only_with_evidence() {
    let mut world = after_outage(3);
    start(&mut world, 1, "end=t-0:9:900 epochs=0@0,9@500");
    start(&mut world, 2, INTACT);
    start(&mut world, 3, INTACT);
    assert_eq!(wait_a_minute(&mut world), None, "it may be the continuation of the other logs");

    let mut world = after_outage(2);
    start(&mut world, 1, "end=t-0:9:900 epochs=0@0,9@10");
    start(&mut world, 2, "end=t-0:0:50:complete epochs=0@0 committed=0@40");
    assert_eq!(wait_a_minute(&mut world), Some(2), "it lacks committed records");
    assert_eq!(state(&world).overruled, [BrokerId(1)]);
}
