//! The balancer in the controller, with brokers that report, and that copy when they are told to.

use std::collections::BTreeSet;

use vltava_metadata::balancer::{
    BalancerReply, BalancerRequest, BrokerState, Condition, DirectoryLoad, LimitCause, LoadReport, Mode, MoveLimit,
    Reason, Rebalance, ReplicaLoad, Status,
};
use vltava_metadata::controller::{ControllerConfig, ControllerRequest, ControllerResponse, QuorumMember};
use vltava_metadata::features::{
    BALANCER_VERSION, CONTROLLER_VERSION, FeatureUpdate, SupportedFeatures, UpdateFeatures,
};
use vltava_metadata::{ClusterImage, ElectionState, MetadataRecord};
use vltava_types::{BrokerId, DirectoryId, LeaderEpoch, Offset};

use crate::controller::planner::Dice;
use crate::controller::world::World;

const TIMEOUT_SECONDS: u32 = 60;

/// Lets every broker that is unfenced report. Each replica has `size` bytes, and the broker `full` has no space.
pub fn report(world: &mut World, size: impl Fn(usize) -> u64, full: Option<BrokerId>) {
    let image = world.image.clone();
    let mut hosted: std::collections::BTreeMap<BrokerId, Vec<ReplicaLoad>> = Default::default();
    for (index, (partition, state)) in image.partitions().enumerate() {
        let replica = ReplicaLoad {
            partition,
            size_bytes: size(index),
            future_bytes: 0,
            bytes_per_second: size(index) >> 10,
            high_watermark: Offset(10),
            is_ready_for_election: true,
        };
        state.isr.iter().for_each(|id| hosted.entry(*id).or_default().push(replica));
    }
    for broker in image.live_brokers() {
        let directory = DirectoryLoad {
            directory_id: DirectoryId::from_random([broker.broker_id.value() as u8; 16]),
            path: "/data".to_owned(),
            total_bytes: 1 << 44,
            available_bytes: if full == Some(broker.broker_id) { 0 } else { 1 << 43 },
            freeing_bytes: 0,
            replicas: hosted.remove(&broker.broker_id).unwrap_or_default(),
        };
        world.call(&ControllerRequest::ReportLoad(LoadReport {
            broker_id: broker.broker_id,
            broker_epoch: broker.broker_epoch,
            applied: image.offset,
            is_controller: true,
            cordoned: String::new(),
            directories: vec![directory],
            move_limit: Some(MoveLimit { bytes_per_second: 100 << 20, cause: LimitCause::Throttle }),
        }));
    }
}

/// Lets time pass without any replica catching up.
fn wait(world: &mut World, seconds: u32) {
    wait_with_full_disk(world, seconds, None);
}

fn wait_with_full_disk(world: &mut World, seconds: u32, full: Option<BrokerId>) {
    for _ in 0..seconds {
        tick(world, full, "");
        plan_if_due(world);
    }
}

fn plan_if_due(world: &mut World) {
    if let Some(survey) = world.controller.survey(&world.image, world.now_ms) {
        world.controller.on_planned(survey.plan());
    }
}

/// A second without a new plan. Broker 2's heartbeat has the flags.
fn tick(world: &mut World, full: Option<BrokerId>, flags: &str) {
    world.now_ms += 1000;
    for id in world.image.clone().live_brokers().map(|broker| broker.broker_id) {
        world.run(&format!("heartbeat {id} {}", if id == BrokerId(2) { flags } else { "" }));
    }
    report(world, |_| 1 << 30, full);
    world.tick();
}

/// Lets time pass while the leaders add every running replica to the ISR, and remove those that are no longer needed.
fn replicate(world: &mut World, seconds: u32) {
    for _ in 0..seconds {
        wait(world, 1);
        catch_up(world);
    }
}

pub fn catch_up(world: &mut World) {
    let image = world.image.clone();
    for (id, partition) in image.partitions().filter(|(_, partition)| partition.leader.is_some()) {
        let wanted = partition
            .replicas
            .iter()
            .filter(|it| image.is_active(**it) && !partition.removable_replicas().contains(it));
        if !partition.is_reassigning()
            && image.successors.is_empty()
            && image.balancer.brokers.is_empty()
            && wanted.clone().count() == partition.isr.len()
        {
            continue;
        }
        let isr = Vec::from_iter(wanted.map(ToString::to_string)).join(",");
        world.run(&format!("isr {}-{} {isr}", image.topic_name(id.topic_id).expect("the topic exists"), id.partition));
    }
}

fn world(script: &str) -> World {
    let mut world = World::new(ControllerConfig::default());
    world.run(&format!("config brokers vltava.balancer.dead.broker.timeout.ms={}", TIMEOUT_SECONDS * 1000));
    script.split(';').for_each(|line| _ = world.run(line));
    wait(&mut world, 2);
    world
}

pub fn ask(world: &mut World, request: BalancerRequest) -> Status {
    match world.call(&ControllerRequest::Balancer(request)) {
        ControllerResponse::Balancer(Ok(BalancerReply::Status(status))) => status,
        other => panic!("{other:?}"),
    }
}

pub fn status(world: &mut World) -> Status {
    ask(world, BalancerRequest::Describe)
}

pub fn set(world: &mut World, id: i32, state: Option<BrokerState>) {
    ask(world, BalancerRequest::SetBrokers { brokers: vec![BrokerId(id)], state });
}

fn counts(world: &World) -> Vec<usize> {
    world.image.brokers.keys().map(|id| world.image.replica_count(*id)).collect()
}

#[track_caller]
fn assert_obstacle(world: &mut World, text: &str) {
    let obstacles = status(world).obstacles;
    assert!(obstacles.iter().any(|obstacle| obstacle.text.contains(text)), "{obstacles:?}");
}

#[test]
fn a_dead_brokers_replicas_are_rebuilt_after_the_timeout_of_the_current_controller() {
    let mut world = world("up 1 2 3 4; create t 4x3; down 4");
    replicate(&mut world, TIMEOUT_SECONDS - 10);
    world.elect_controller();
    replicate(&mut world, TIMEOUT_SECONDS - 10);
    assert_eq!(counts(&world), [3, 3, 3, 3]);
    replicate(&mut world, 20);
    assert_eq!(counts(&world), [4, 4, 4, 0]);
    assert!(world.image.balancer.moves.is_empty());
}

#[test]
fn a_new_broker_is_filled_but_not_with_an_operators_assignment() {
    let mut world = world("up 1 2; create t 6x2; create manual on=1,2/1,2/1,2; up 3");
    replicate(&mut world, 60);
    let manual = |world: &World| {
        Vec::from_iter(world.image.topic_by_name("manual").unwrap().partitions.iter().map(|it| it.replicas.clone()))
    };
    assert_eq!((counts(&world), manual(&world)), (vec![6, 6, 6], vec![vec![BrokerId(1), BrokerId(2)]; 3]));
    world.run("down 2");
    replicate(&mut world, TIMEOUT_SECONDS + 10);
    assert_eq!(manual(&world), vec![vec![BrokerId(1), BrokerId(3)]; 3]);
    world.run("up 2");
    replicate(&mut world, 90);
    assert_eq!((counts(&world), manual(&world)), (vec![6, 6, 6], vec![vec![BrokerId(1), BrokerId(2)]; 3]));
    assert_eq!((world.image.balancer.pinned.len(), world.image.balancer.displaced.len()), (3, 0));
}

#[test]
fn a_pinned_partition_regains_its_racks_with_a_replacement_broker() {
    let mut world = world("up 1@a 2@b 3@c 4@a; create t on=1,2,3; down 3");
    replicate(&mut world, TIMEOUT_SECONDS + 10);
    assert_eq!(counts(&world), [1, 1, 0, 1]);
    let mut restored = ClusterImage { offset: world.image.offset, ..ClusterImage::default() };
    restored.replay_all(&world.image.to_records());
    assert_eq!(restored, world.image);
    world.run("up 5@c");
    replicate(&mut world, 60);
    assert_eq!((counts(&world), world.image.balancer.pinned.len()), (vec![1, 1, 0, 0, 1], 1));
}

#[test]
fn a_broker_that_an_operator_has_emptied_stays_empty_until_it_is_activated() {
    let mut world = world("config brokers vltava.balancer.max.moves=1; up 1 2; create t 6x2; up 3");
    wait(&mut world, 40);
    // This replaces a move that the operator does not see, and the filling goes on.
    let first = status(&mut world).running[0].partition;
    world.run(&format!("reassign t-{first} 1,2"));
    wait(&mut world, 3);
    let second = status(&mut world).running[0].partition;
    while world.image.balancer.moves.keys().any(|id| id.partition == second) {
        catch_up(&mut world);
        wait(&mut world, 1);
    }
    wait(&mut world, 3);
    assert_eq!(counts(&world)[2], 2);
    world.run(&format!("reassign t-{second} 1,2"));
    world.run("create u 1x2");
    world.elect_controller();
    replicate(&mut world, 90);
    assert_eq!((counts(&world), status(&mut world).brokers[2].condition), (vec![7, 7, 0], Condition::Emptied));
    world.run("down 2");
    replicate(&mut world, TIMEOUT_SECONDS + 10);
    assert_obstacle(&mut world, "vltava brokers activate 3");
    set(&mut world, 3, None);
    replicate(&mut world, 30);
    assert_eq!(counts(&world), [7, 0, 7]);
}

#[test]
fn an_operators_assignment_puts_an_emptied_broker_to_use() {
    for (line, condition) in [
        ("create u 1x2", Condition::Emptied),
        ("create u on=1", Condition::Active),
        ("reassign t-0 1", Condition::Active),
    ] {
        let mut world = world("up 1 2; create t on=1; reassign t-0 2");
        world.run(line);
        assert_eq!(status(&mut world).brokers[0].condition, condition, "{line}");
    }
}

#[test]
fn a_topic_that_was_created_during_a_restart_gets_its_leaders_spread() {
    let mut world = world("up 1 2 3; down 3; create t 6x3; create manual on=1,2,3/1,3,2; up 3");
    replicate(&mut world, 90);
    let preferred = |name| {
        let partitions = &world.image.topic_by_name(name).unwrap().partitions;
        [1, 2, 3].map(|id| partitions.iter().filter(|it| it.replicas[0] == BrokerId(id)).count())
    };
    assert_eq!([preferred("t"), preferred("manual")], [[2, 2, 2], [2, 0, 0]]);
}

/// The racks of each partition's replicas, and that of its leader.
fn racks(world: &World, topic: &str) -> BTreeSet<String> {
    let rack = |id: &BrokerId| world.image.brokers[id].rack.as_deref().expect("a rack");
    let partitions = world.image.topic_by_name(topic).expect("a topic").partitions.iter();
    partitions
        .map(|it| {
            format!("{} {}", String::from_iter(it.replicas.iter().map(rack)), rack(&it.leader.expect("a leader")))
        })
        .collect()
}

#[test]
fn leader_racks_order_all_replicas_that_are_not_pinned() {
    let mut world =
        world("up 1@a 2@b 3@c 4@a 5@b 6@c; create t 12x3; create own 6x3; create exempt 6x3; create manual on=1,2,3");
    world.run("config brokers vltava.balancer.leader.racks=c,b");
    world.run("config topic:own vltava.leader.racks=b,a");
    world.run("config topic:exempt vltava.leader.racks=");
    replicate(&mut world, 90);
    let only = |racks: &str| BTreeSet::from([racks.to_owned()]);
    assert_eq!(["t", "own", "manual"].map(|topic| racks(&world, topic)), ["cba c", "bac b", "abc a"].map(only));
    let led = |world: &World, topic| {
        let partitions = &world.image.topic_by_name(topic).unwrap().partitions;
        [1, 2, 3, 4, 5, 6].map(|id| partitions.iter().filter(|it| it.leader == Some(BrokerId(id))).count())
    };
    assert_eq!([led(&world, "t"), led(&world, "exempt")], [[0, 0, 6, 0, 0, 6], [1; 6]]);
    assert_obstacle(&mut world, "vltava balancer unpin");

    // The election alone finds the second rack.
    world.run("down 3");
    world.run("down 6");
    assert_eq!(racks(&world, "t"), only("cba b"));
    assert!(status(&mut world).obstacles.iter().all(|obstacle| !obstacle.is_lasting));
    let completed = status(&mut world).completed_moves;
    world.run("up 3@c 6@c");
    replicate(&mut world, 330);
    assert_eq!((racks(&world, "t"), status(&mut world).completed_moves), (only("cba c"), completed));
}

#[test]
fn the_last_leader_returns_to_its_leader_rack_however_small_the_imbalance() {
    let mut world = world("up 1@a 2@b; create named on=1,2; create plain on=1,2");
    world.run("config topic:named vltava.leader.racks=a");
    world.run("down 1");
    world.run("up 1@a");
    // Broker 1 lacks less than a tenth of its preferred leaderships.
    world.run("create many 60x1");
    replicate(&mut world, 330);
    let leaders = ["named", "plain"].map(|topic| Vec::from_iter(racks(&world, topic)));
    assert_eq!(leaders, [["ab a"], ["ab b"]]);
}

#[test]
fn neither_a_drain_nor_a_new_broker_takes_a_partition_out_of_its_leader_rack() {
    let mut world = world("config brokers vltava.balancer.leader.racks=a; up 1@a 2@a; create t 12x1; up 3@b");
    set(&mut world, 1, Some(BrokerState::Draining { max_moves: 20 }));
    replicate(&mut world, 90);
    assert_eq!(counts(&world), [0, 12, 0]);
}

#[test]
fn leader_racks_without_effect_are_reported() {
    let mut world = world("up 1@a 2@b; create t 2x1; config topic:t vltava.leader.racks=A,b");
    let unknown =
        r#"no broker has the rack "A", which is named in vltava.leader.racks of topic t; the brokers' racks are a, b"#;
    assert_obstacle(&mut world, unknown);
    replicate(&mut world, 40);
    assert_obstacle(&mut world, "no replica is in a leader rack");
    world.run("config brokers vltava.balancer.mode=off");
    replicate(&mut world, 2);
    assert_obstacle(&mut world, unknown);
    assert_obstacle(&mut world, "vltava.balancer.mode is off");
}

#[test]
fn the_status_says_what_limits_the_senders_of_a_drain() {
    let mut world = world("up 1 2 3; create t on=1,2");
    assert_eq!(status(&mut world).limits, [""; 0]);
    set(&mut world, 2, Some(BrokerState::Draining { max_moves: 20 }));
    wait(&mut world, 3);
    let limit = |cause| [format!("broker 1 may send 100.0 MiB/s: {cause}")];
    assert_eq!(status(&mut world).limits, limit("that is vltava.balancer.throttle.bytes.per.second"));
    wait(&mut world, 5);
    assert_eq!(status(&mut world).limits, limit("disks, the network or replication throttles allow only 0.0 KiB/s"));
}

#[test]
fn a_rebalance_goes_on_with_the_partitions_that_were_moving_during_its_last_plan() {
    for moving_seconds in 4..8 {
        let mut world = world("config brokers vltava.balancer.mode=off; up 1 2 3; create t 2x3; up 4 5 6");
        let rebalance = Rebalance { excluded: vec![], bytes_per_second: 1 << 20, max_moves: 4 };
        ask(&mut world, BalancerRequest::SetRebalance(Some(rebalance)));
        wait(&mut world, moving_seconds);
        let Status { running, obstacles, .. } = status(&mut world);
        assert_eq!((running.len(), obstacles), (2, vec![]));
        replicate(&mut world, 30);
        assert_eq!((counts(&world), &world.image.balancer.rebalance), (vec![1; 6], &None), "{moving_seconds}");
    }
}

#[test]
fn a_plan_ends_at_a_step_whose_partition_has_changed() {
    let started = |changed: Option<i32>| {
        let mut world = world("config brokers vltava.balancer.mode=off; up 1 2; create t 6x2; up 3");
        let rebalance = Rebalance { excluded: vec![], bytes_per_second: 1 << 20, max_moves: 1 };
        ask(&mut world, BalancerRequest::SetRebalance(Some(rebalance)));
        wait(&mut world, 4);
        if let Some(index) = changed {
            let leader = world.image.topic_by_name("t").unwrap().partitions[index as usize].leader.unwrap();
            world.run(&format!("isr t-{index} {leader}"));
            world.run(&format!("isr t-{index} 1,2"));
        }
        let mut started = vec![];
        for _ in 0..30 {
            started.extend(world.image.balancer.moves.keys().map(|id| id.partition.0));
            catch_up(&mut world);
            tick(&mut world, None, "");
        }
        started.dedup();
        started
    };
    let planned = started(None);
    assert!(planned.len() > 2, "{planned:?}");
    assert_eq!(started(Some(planned[1])), planned[..1]);
}

#[test]
fn nothing_moves_while_much_of_the_cluster_is_down() {
    let mut world = world("up 1 2 3 4 5; create t on=1,2; create u on=3,4; down 2; down 4; down 5");
    replicate(&mut world, TIMEOUT_SECONDS + 10);
    assert_obstacle(&mut world, "2 of 4 brokers are down");
    assert_eq!(counts(&world), [1, 1, 1, 1, 0]);
}

#[test]
fn a_replica_on_a_full_disk_is_replaced_at_once_only_while_its_broker_runs() {
    for (event, is_replaced) in [("isr t-0 1,2", true), ("down 3", false)] {
        let mut world = world("up 1 2 3 4; create t on=1,2,3");
        wait_with_full_disk(&mut world, 2, Some(BrokerId(3)));
        world.run(event);
        wait_with_full_disk(&mut world, TIMEOUT_SECONDS - 10, Some(BrokerId(3)));
        assert_eq!(world.image.replica_count(BrokerId(4)) == 1, is_replaced, "{event}");
    }
}

#[test]
fn a_rebuild_continues_after_a_heartbeat_that_was_sent_while_its_log_was_created() {
    let second = |world: &mut World, flags: &str| {
        tick(world, None, flags);
        plan_if_due(world);
    };
    let mut world = world("up 1 2 3; create t on=1,2; config brokers vltava.balancer.dead.broker.timeout.ms=2000");
    world.run("config brokers vltava.balancer.interval.ms=1000");
    (0..20).for_each(|_| second(&mut world, "offline=t-0"));
    assert_eq!((counts(&world), world.image.balancer.moves.len()), (vec![1, 1, 0], 1));
    let moves = world.image.balancer.moves.clone();
    second(&mut world, "");
    for _ in 0..20 {
        second(&mut world, "offline=t-0");
        assert_eq!(world.image.balancer.moves, moves);
    }
    // The broker never reports the new log.
    (0..60).for_each(|_| second(&mut world, "offline=t-0"));
    assert_eq!(world.image.replica_count(BrokerId(3)), 1);
}

#[test]
fn a_replica_that_may_be_the_last_copy_stays() {
    let mut world = world("up 1 2 3 4 5; create t on=1; down 1");
    replicate(&mut world, TIMEOUT_SECONDS + 10);
    assert_obstacle(&mut world, "no leader to copy from");
    assert_eq!(counts(&world), [1, 0, 0, 0, 0]);
}

#[test]
fn a_move_to_a_broker_that_dies_is_cancelled_and_goes_elsewhere() {
    let mut world = world("up 1 2 3 4 5; create t on=1,2");
    set(&mut world, 2, Some(BrokerState::Draining { max_moves: 1 }));
    wait(&mut world, 3);
    let first = status(&mut world).running[0].to[1];
    world.run(&format!("down {first}"));
    wait(&mut world, 2);
    assert!(status(&mut world).running[0].obstacle.as_ref().unwrap().contains("fenced"));
    replicate(&mut world, TIMEOUT_SECONDS + 10);
    let replicas = &world.image.partitions().next().unwrap().1.replicas;
    assert!(replicas.len() == 2 && !replicas.contains(&first) && !replicas.contains(&BrokerId(2)), "{replicas:?}");
}

#[test]
fn a_repair_keeps_a_new_copy_that_is_in_sync_and_replaces_only_its_other_target() {
    let mut world = world("up 1 2 3 4 5 6; create t on=1,2,3 min.insync.replicas=2; down 2; down 3");
    wait(&mut world, TIMEOUT_SECONDS + 5);
    let to = status(&mut world).running[0].to.clone();
    world.run(&format!("isr t-0 1,{}", to[1]));
    set(&mut world, to[2].value(), Some(BrokerState::Maintenance));
    wait(&mut world, 5);
    let partition = world.image.partitions().next().unwrap().1.clone();
    assert_eq!(partition.isr, to[..2]);
    assert!(partition.target_replicas().count() == 3 && !partition.replicas.contains(&to[2]), "{partition:?}");
}

#[test]
fn a_replica_that_missed_an_unverified_election_stays_until_the_leader_has_committed_more() {
    // The leader reports a high watermark of 10.
    for (fork_end, replicas_left) in [(10, 1), (9, 0)] {
        let mut world = world("up 1 2 3; create t on=1,2; down 2");
        let partition = world.image.partitions().next().unwrap().0;
        let mut state = ElectionState::default();
        state.fork_points = vec![(BrokerId(2), Some((LeaderEpoch(0), Offset(fork_end))))];
        world.commit(&[MetadataRecord::ElectionState { partition, state }]);
        replicate(&mut world, TIMEOUT_SECONDS + 10);
        assert_eq!(world.image.replica_count(BrokerId(2)), replicas_left);
    }
}

const COMPLETE: &str = "end=t-0:0:10:complete epochs=0@0";
const INCOMPLETE: &str = "end=t-0:0:10 epochs=0@0";

/// Brokers 1 to 3 have crashed, and the first ones return with these logs. Nothing is written afterwards.
fn after_outage(level: i16, logs: &[&str]) -> World {
    let mut world = world("up 1 2 3 4 5; create t on=1,2,3 min.insync.replicas=3; down 1; down 2; down 3");
    world.commit(&[MetadataRecord::FeatureLevel { name: CONTROLLER_VERSION.name.to_owned(), level }]);
    restart(&mut world, 2, logs);
    world
}

fn restart(world: &mut World, run: u8, logs: &[&str]) {
    for (id, log) in (1..).zip(logs) {
        world.run(&format!("register {id} run={run}"));
        world.run(&format!("heartbeat {id} {log}"));
    }
    while world.image.partitions().any(|(_, partition)| partition.leader.is_none()) {
        assert!(world.now_ms < 200_000, "no leader is elected");
        wait(world, 1);
    }
    world.run("heartbeat 1 fork=0@10");
}

fn preview_of_drain(world: &World, drain: &[i32]) -> vltava_metadata::balancer::Preview {
    let drain = Vec::from_iter(drain.iter().copied().map(BrokerId));
    let survey = world.controller.survey_for_preview(&world.image, &drain, None, world.now_ms).expect("known brokers");
    survey.preview()
}

fn preview_obstacles(world: &World, drain: &[i32]) -> Vec<String> {
    preview_of_drain(world, drain).obstacles.into_iter().map(|obstacle| obstacle.text).collect()
}

#[test]
fn an_idle_partition_is_repaired_after_an_outage_if_a_second_candidate_confirms_a_complete_log() {
    for logs in [[COMPLETE, COMPLETE], [COMPLETE, INCOMPLETE], [INCOMPLETE, COMPLETE]] {
        let mut world = after_outage(5, &logs);
        world.elect_controller();
        replicate(&mut world, TIMEOUT_SECONDS + 10);
        let (id, partition) = world.image.partitions().next().unwrap();
        assert_eq!((counts(&world)[2], partition.isr.len()), (0, 3), "{logs:?}");
        let state = ElectionState::of(&world.image, id);
        assert!(state.fork_point(BrokerId(3)).is_some(), "if it returns, it must set aside what the leader lacks");
    }
}

#[test]
fn an_idle_partition_is_repaired_after_a_clean_shutdown_from_which_a_voter_does_not_return() {
    let mut world = world("up 1 2 3 4; create t on=1,2,3 min.insync.replicas=3; down 1; down 2; down 3");
    world.elect_controller();
    let voter = |id| {
        let is_live = id != 3;
        let directory_id = DirectoryId::ZERO;
        (BrokerId(id), QuorumMember { directory_id, port: 1, is_voter: true, is_live, is_caught_up: is_live })
    };
    world.controller.observe_quorum([1, 2, 3].map(voter).into());
    world.run("up 1 2");
    world.run("heartbeat 1 fork=0@10");
    assert!(world.image.elections.values().any(|state| state.fork_point(BrokerId(3)).is_some()));
    replicate(&mut world, TIMEOUT_SECONDS + 10);
    assert_eq!(counts(&world), [1, 1, 0, 1]);
}

#[test]
fn a_replica_stays_once_a_later_election_has_chosen_an_unconfirmed_log() {
    let mut world = after_outage(5, &[COMPLETE, COMPLETE]);
    world.run("config topic:t min.insync.replicas=2");
    for line in ["isr t-0 1,2", "down 1", "down 2"] {
        world.run(line);
    }
    restart(&mut world, 3, &[INCOMPLETE, INCOMPLETE]);
    replicate(&mut world, TIMEOUT_SECONDS + 10);
    assert_obstacle(&mut world, "may have records that the leader lacks");
    assert_eq!(counts(&world)[2], 1);
}

#[test]
fn the_advised_drain_gives_up_possible_last_copies() {
    let cases: [(i16, &[&str], &[i32], &str); 2] = [
        (5, &[COMPLETE], &[2, 3], "`vltava brokers drain 2 3`"),
        (4, &[COMPLETE; 2], &[3], "`vltava brokers drain 3`"),
    ];
    for (level, logs, lost, command) in cases {
        let mut world = after_outage(level, logs);
        // With more brokers, the loss of two is no large outage.
        world.run("up 6");
        world.run("create others on=4,5,6");
        replicate(&mut world, TIMEOUT_SECONDS + 10);
        assert_obstacle(&mut world, command);
        assert_eq!(counts(&world)[..3], [1, 1, 1]);
        let warning = "t-0: the drain gives up any acknowledged records that only the drained replica has";
        assert_eq!(preview_obstacles(&world, lost), [warning]);
        assert!(preview_obstacles(&world, &[3]).iter().any(|it| it == warning), "also while broker 2 blocks the move");
        lost.iter().for_each(|id| set(&mut world, *id, Some(BrokerState::Draining { max_moves: 1 })));
        replicate(&mut world, 10);
        assert!(lost.iter().all(|id| world.image.replica_count(BrokerId(*id)) == 0), "{:?}", counts(&world));
        assert!(world.image.partitions().all(|(_, partition)| partition.isr.len() == 3));
    }
}

#[test]
fn a_drain_that_another_absent_replica_blocks_names_both_brokers() {
    let world = world("up 1 2 3 4 5; create t on=1,2,3; down 2; down 3");
    let advice = "the replica on broker 3 is down; restart the broker, or drain it too with `vltava brokers drain 2 3`";
    assert_eq!(preview_obstacles(&world, &[2]), [advice]);
}

#[test]
fn a_repair_redirects_an_operators_reassignment_that_cannot_complete() {
    let mut world = world("up 1 2 3 4; create t on=1,2; down 2; reassign t-0 2,3");
    replicate(&mut world, TIMEOUT_SECONDS + 10);
    assert_eq!(counts(&world), [0, 0, 1, 1], "the operator has emptied broker 1");
}

#[test]
fn a_redirected_reassignment_is_never_undone() {
    let mut world = world("up 1 2 3 4; create t on=1; reassign t-0 1,2,3; isr t-0 1,2; down 3");
    wait(&mut world, TIMEOUT_SECONDS + 5);
    set(&mut world, 4, Some(BrokerState::Maintenance));
    wait(&mut world, 5);
    set(&mut world, 4, None);
    replicate(&mut world, 5);
    assert_eq!(counts(&world), [1, 1, 0, 1]);
}

#[test]
fn a_drain_outlasts_its_controller_and_its_end_cancels_its_moves() {
    let mut world = world("config brokers vltava.balancer.mode=off; up 1 2 3; create t 6x2");
    set(&mut world, 3, Some(BrokerState::Draining { max_moves: 2 }));
    wait(&mut world, 3);
    let running = status(&mut world).running;
    assert_eq!(Vec::from_iter(running.iter().map(|it| (it.reason, it.bytes))), [(Reason::Drain, 1 << 30); 2]);
    set(&mut world, 3, None);
    assert_eq!(counts(&world), [4, 4, 4]);

    set(&mut world, 3, Some(BrokerState::Draining { max_moves: 2 }));
    wait(&mut world, 3);
    let mut restored = ClusterImage { offset: world.image.offset, ..ClusterImage::default() };
    restored.replay_all(&world.image.to_records());
    assert_eq!(restored, world.image);
    world.elect_controller();
    replicate(&mut world, 20);
    world.run("create u 2x2");
    assert_eq!(counts(&world), [8, 8, 0]);
}

#[test]
fn a_broker_in_maintenance_leads_nothing_and_keeps_its_replicas() {
    let mut world = world("up 1 2 3 4; create t 4x2");
    set(&mut world, 1, Some(BrokerState::Maintenance));
    assert_eq!(world.image.partitions_led_by(BrokerId(1)).count(), 1, "it has not confirmed its ISR");
    replicate(&mut world, 1);
    assert_eq!(world.image.partitions_led_by(BrokerId(1)).count(), 0);
    world.run("down 1");
    replicate(&mut world, TIMEOUT_SECONDS * 2);
    assert_eq!((counts(&world), status(&mut world).brokers[0].condition), (vec![2; 4], Condition::Maintenance));
}

#[test]
fn a_pause_starts_no_move() {
    let mut world = world("up 1; create t 4x1; up 2");
    ask(&mut world, BalancerRequest::SetPaused(true));
    replicate(&mut world, 60);
    assert_eq!((counts(&world), status(&mut world).waiting_moves), (vec![4, 0], 2));
    ask(&mut world, BalancerRequest::SetPaused(false));
    replicate(&mut world, 10);
    assert_eq!(counts(&world), [2, 2]);
}

#[test]
fn an_upgraded_cluster_only_advises() {
    let mut world = world("up 1; create t 4x1; up 2");
    world.commit(&[MetadataRecord::FeatureLevel { name: BALANCER_VERSION.name.to_owned(), level: 0 }]);
    let updates = [(BALANCER_VERSION.name.to_owned(), FeatureUpdate { level: 1, is_downgrade: false })].into();
    let nodes = [1, 2].map(|id| (BrokerId(id), Some(SupportedFeatures::current()))).into();
    let records = UpdateFeatures { updates, validate_only: false }.decide(&world.image, &nodes).unwrap();
    world.commit(&records);
    replicate(&mut world, 60);
    let status = status(&mut world);
    assert_eq!((status.mode, status.advised_moves, counts(&world)), (Mode::Advise, 2, vec![4, 0]));
}

#[test]
fn a_cordoned_broker_gets_no_replica() {
    let mut world = world("up 1 2; create t 2x1; config broker:2 cordoned.log.dirs=/data/");
    assert!(world.run("config broker:1 cordoned.log.dirs=/other").contains("does not have /other"));
    assert!(world.run("create u 1x2").contains("log directories cordoned"));
    assert!(world.run("create u on=2").contains("all its log directories are cordoned"));
    world.run("create u 4x1");
    replicate(&mut world, 60);
    assert_eq!(counts(&world), [5, 1]);
}

/// A benchmark: `cargo test --release -p vltava-metadata --test metadata large -- --ignored --nocapture`.
#[test]
#[ignore = "a benchmark"]
#[expect(clippy::disallowed_methods, reason = "it measures real time")]
fn plans_of_a_large_cluster() {
    for (case, filled, down, racks) in [
        ("even", 100, 0, &[0, 1, 2][..]),
        ("ten new brokers", 90, 0, &[0, 1, 2]),
        ("doubled", 50, 0, &[0, 1, 2]),
        ("a dead rack", 100, 33, &[0, 1, 2]),
        ("one rack of twice the size", 100, 0, &[0, 1, 2, 2]),
        ("no racks, ten new brokers", 90, 0, &[0]),
    ] {
        let mut world = World::new(ControllerConfig { max_partitions_per_request: 100_000, ..Default::default() });
        world.run("config brokers vltava.balancer.dead.broker.timeout.ms=1000");
        let start = |world: &mut World, ids: std::ops::Range<i32>| {
            ids.for_each(|id| _ = world.run(&format!("up {id}@{}", racks[id as usize % racks.len()])))
        };
        start(&mut world, 0..filled);
        (0..67).for_each(|topic| _ = world.run(&format!("create t{topic} 1000x3")));
        start(&mut world, filled..100);
        (0..down).for_each(|index| _ = world.run(&format!("down {}", index * 3)));
        let size = |index: usize| (1 + Dice(index as u64 * 7919).below(1000) as u64).pow(2) << 10;
        for _ in 0..2 {
            world.now_ms += 1200;
            report(&mut world, size, None);
            world.tick();
        }
        let began = std::time::Instant::now();
        let survey = world.controller.survey_for_preview(&world.image, &[], None, world.now_ms).unwrap();
        let surveyed = began.elapsed();
        let preview = survey.preview();
        let reasons = BTreeSet::from_iter(preview.moves.iter().map(|it| it.reason));
        let moves = preview.moves.len();
        let elapsed = began.elapsed();
        let extent = if preview.is_partial { "partial" } else { "complete" };
        println!(
            "{case}: {moves} moves {reasons:?}, {extent}, in {elapsed:?}; {surveyed:?} on the controller's thread"
        );
        assert!(filled - down == 100 || moves > 0);
    }
}
