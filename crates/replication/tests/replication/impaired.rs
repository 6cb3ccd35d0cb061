//! Replicas that are cut off or slow. Broker 1 leads replicas 1, 2 and 3 from time 0, with the default timeouts.

use std::collections::BTreeMap;
use std::time::Duration;

use vltava_replication::Reachability::{self, Disconnected, Reachable, Unreachable};
use vltava_replication::{
    BrokerStatus, Departure, Durability, EpochCache, FlushTimes, FollowerSubscription, IsrProposal, LeaderAction,
    LeaderState, LogOffsets, PartitionAssignment, RemovalCause, ReplicationConfig, SuspectFollower,
};
use vltava_types::{BrokerEpoch, BrokerId, LeaderEpoch, Offset, PartitionEpoch};

const CONFIG: ReplicationConfig = ReplicationConfig {
    durability: Durability::Flush,
    min_in_sync_replicas: Some(2),
    lag_time_max_ms: 30_000,
    session_timeout_ms: 2_000,
};

fn assignment(isr: &[i32], partition_epoch: i32) -> PartitionAssignment {
    PartitionAssignment {
        leader_epoch: LeaderEpoch(0),
        partition_epoch: PartitionEpoch(partition_epoch),
        replicas: [1, 2, 3].map(BrokerId).to_vec(),
        isr: isr.iter().copied().map(BrokerId).collect(),
        other_candidates: vec![],
        removing_replicas: vec![],
        departure: Departure::None,
        filled_replicas: 3,
        default_min_in_sync_replicas: 1,
    }
}

fn brokers() -> BTreeMap<BrokerId, BrokerStatus> {
    let status = BrokerStatus { broker_epoch: BrokerEpoch(1), fenced: false, in_controlled_shutdown: false };
    [1, 2, 3].map(|id| (BrokerId(id), status)).into()
}

fn idle(config: ReplicationConfig, subscribed: &[i32]) -> LeaderState {
    let mut leader =
        LeaderState::new(BrokerId(1), assignment(&[1, 2, 3], 0), brokers(), LogOffsets::default(), config, 0);
    for id in subscribed {
        let subscription = FollowerSubscription {
            follower: BrokerId(*id),
            broker_epoch: BrokerEpoch(1),
            stream: 0,
            leader_epoch: LeaderEpoch(0),
            fetch_offset: Offset(0),
            last_fetched_epoch: LeaderEpoch::NONE,
            durable_offset: Offset(0),
            log_start_offset: Offset(0),
            missing_below: Offset(0),
            last_checksum: None,
        };
        leader.on_subscribe(&subscription, &EpochCache::from_entries([]), false, 0).expect("the logs are empty");
    }
    leader
}

/// A leader that has flushed one record at time 0.
fn written(config: ReplicationConfig, subscribed: &[i32], acknowledged: &[i32]) -> LeaderState {
    let mut leader = idle(config, subscribed);
    leader.on_appended(Offset(1), 0);
    leader.on_flushed(Offset(1), 0);
    for id in acknowledged {
        acknowledge(&mut leader, *id, 0);
    }
    leader
}

fn acknowledge(leader: &mut LeaderState, id: i32, now_ms: i64) -> String {
    show(&leader.on_acknowledged(BrokerId(id), Offset(1), Offset(1), now_ms).expect("it is subscribed"))
}

fn image(leader: &mut LeaderState, isr: &[i32], now_ms: i64) -> String {
    show(&leader.on_image(assignment(isr, leader.partition_epoch().value() + 1), brokers(), CONFIG, now_ms))
}

fn members(proposal: &IsrProposal) -> String {
    proposal.new_isr.iter().map(|(id, _)| id.to_string()).collect()
}

fn show(actions: &[LeaderAction]) -> String {
    let show = |action: &LeaderAction| match action {
        LeaderAction::AdvanceHighWatermark(_) => "commit".to_owned(),
        LeaderAction::ProposeIsr(proposal) => format!("isr {}", members(proposal)),
    };
    actions.iter().map(show).collect()
}

/// The first reaction to the reachability of brokers 2 and 3.
fn reaction(leader: &mut LeaderState, followers: [Reachability; 2]) -> String {
    let reachability = |id| followers[usize::from(id == BrokerId(3))];
    let first = (0..20_000).step_by(100).find_map(|now_ms| {
        let mut reaction = show(&leader.remove_cut_followers(reachability, now_ms));
        reaction.extend(leader.handover_if_cut_off(reachability, now_ms).map(|to| format!("to {}", members(&to))));
        (!reaction.is_empty()).then(|| format!("{reaction} at {now_ms}"))
    });
    first.unwrap_or_default()
}

#[test]
fn the_smaller_side_of_a_cut_gives_way() {
    let cases: &[(usize, &[i32], _, _)] = &[
        (2, &[], [Unreachable; 2], "to 23 at 3000"),
        (1, &[], [Unreachable; 2], "to 23 at 3000"),
        (3, &[], [Unreachable; 2], ""),
        (2, &[], [Disconnected; 2], "to 23 at 7000"),
        (2, &[], [Reachable; 2], ""),
        (2, &[], [Reachable, Unreachable], ""),
        (2, &[2], [Reachable, Unreachable], "isr 12 at 3000"),
        (3, &[2], [Reachable, Unreachable], ""),
        (2, &[2], [Reachable; 2], ""),
        (2, &[2, 3], [Unreachable; 2], ""),
    ];
    for case @ &(min_in_sync_replicas, acknowledged, followers, expected) in cases {
        let mut leader = written(
            ReplicationConfig { min_in_sync_replicas: Some(min_in_sync_replicas), ..CONFIG },
            &[2, 3],
            acknowledged,
        );
        assert_eq!(reaction(&mut leader, followers), expected, "{case:?}");
    }
    assert_eq!(reaction(&mut idle(CONFIG, &[2, 3]), [Unreachable; 2]), "");
}

#[test]
fn without_writes_followers_that_never_subscribed_are_cut_only_if_probes_fail() {
    let reactions = [Unreachable, Disconnected, Reachable].map(|both| reaction(&mut idle(CONFIG, &[]), [both; 2]));
    assert_eq!(reactions, ["to 23 at 3000", "", ""]);
}

#[test]
fn commits_wait_only_for_subscribed_members_that_lack_records() {
    assert_eq!(written(CONFIG, &[2, 3], &[2]).awaited_followers(7_000), [(BrokerId(3), 7_000)]);
    assert_eq!(written(CONFIG, &[2, 3], &[2, 3]).awaited_followers(7_000), []);
    assert_eq!(written(CONFIG, &[2], &[2]).awaited_followers(7_000), []);
    let mut leader = written(CONFIG, &[2, 3], &[]);
    image(&mut leader, &[1, 2], 0);
    assert_eq!(leader.awaited_followers(7_000), [(BrokerId(2), 7_000)]);
}

#[test]
fn a_leader_that_loses_its_followers_one_by_one_hands_over() {
    let mut leader = written(CONFIG, &[2], &[]);
    image(&mut leader, &[1, 2], 0);
    assert_eq!(reaction(&mut leader, [Unreachable; 2]), "to 23 at 3000");
}

#[test]
fn a_cut_follower_counts_until_its_removal_is_committed_and_rejoins_when_it_responds() {
    let mut leader = written(CONFIG, &[2, 3], &[2]);
    reaction(&mut leader, [Reachable, Unreachable]);
    assert_eq!(show(&leader.on_tick(4_000)), "");
    assert_eq!(image(&mut leader, &[1, 2], 4_000), "commit");
    assert_eq!(acknowledge(&mut leader, 3, 5_000), "isr 123");
}

#[test]
fn a_possible_former_leader_is_not_removed_within_its_session() {
    let leader = || written(ReplicationConfig { session_timeout_ms: 9_000, ..CONFIG }, &[2], &[2]);
    assert_eq!(reaction(&mut leader(), [Reachable, Unreachable]), "isr 12 at 10000");
    assert_eq!([9_999, 10_000].map(|now_ms| show(&leader().on_slow_follower(BrokerId(3), now_ms))), ["", "isr 12"]);
}

#[test]
fn a_slow_follower_stays_out_until_it_recovers_or_is_needed() {
    let mut leader = written(CONFIG, &[2, 3], &[2]);
    assert_eq!(show(&leader.on_slow_follower(BrokerId(3), 0)), "isr 12");
    assert_eq!(image(&mut leader, &[1, 2], 0), "commit");
    assert_eq!(acknowledge(&mut leader, 3, 500), "");
    assert!(!leader.is_idle());
    assert_eq!(image(&mut leader.clone(), &[1], 600), "isr 123");
    assert_eq!([3_999, 4_000].map(|now_ms| show(&leader.on_tick(now_ms))), ["", "isr 123"]);
}

#[test]
fn a_slow_replica_is_avoided_only_if_writes_gain_and_two_copies_remain() {
    let is_avoided = |mut leader: LeaderState| {
        let handover = leader.handover_if_slow(&[2, 3].map(BrokerId).into(), 0);
        [handover.is_some(), !leader.on_slow_follower(BrokerId(3), 0).is_empty()]
    };
    let with_min = |minimum| ReplicationConfig { min_in_sync_replicas: Some(minimum), ..CONFIG };
    let page_cache = ReplicationConfig { durability: Durability::PageCache, ..CONFIG };
    assert_eq!(is_avoided(written(CONFIG, &[2, 3], &[2, 3])), [true; 2]);
    assert_eq!(is_avoided(idle(CONFIG, &[2, 3])), [false; 2]);
    assert_eq!(is_avoided(written(page_cache, &[2, 3], &[])), [false; 2]);
    assert_eq!(is_avoided(written(with_min(3), &[2, 3], &[])), [false; 2]);
    assert_eq!(is_avoided(written(with_min(1), &[3], &[])), [false; 2]);
}

#[test]
fn a_follower_is_unreachable_only_after_silence_and_a_probe_that_failed_in_time() {
    let after = |has_stream, heard_ms, has_answered, now_ms| {
        let mut suspect = SuspectFollower::new(0);
        assert!(suspect.on_tick(has_stream, 0));
        suspect.on_heard(heard_ms);
        assert!(!suspect.on_tick(has_stream, now_ms), "one probe at a time");
        suspect.on_probed(has_answered, now_ms);
        suspect.reachability(now_ms)
    };
    assert_eq!(after(true, 0, false, 2_500), Unreachable);
    assert_eq!(after(true, 0, false, 100), Reachable);
    assert_eq!(after(true, 0, true, 2_500), Reachable);
    assert_eq!(after(true, 1_000, false, 2_500), Reachable);
    assert_eq!(after(true, 0, false, 4_000), Reachable);
    assert_eq!(after(false, 0, true, 2_500), Disconnected);
}

#[test]
fn a_disk_is_slow_after_sustained_slow_flushes() {
    let slow_at_ms = |durations_ms: &[i64]| {
        let mut times = FlushTimes::default();
        let mut now_ms = 0;
        durations_ms.iter().cycle().take(1_000).find_map(|duration_ms| {
            now_ms += duration_ms;
            times.on_flushed(Duration::from_millis(duration_ms.unsigned_abs()), now_ms);
            times.faster_below(Duration::ZERO, now_ms).map(|_| now_ms)
        })
    };
    assert_eq!(slow_at_ms(&[100]), Some(3_100));
    assert_eq!(slow_at_ms(&[3_000]), Some(6_000));
    assert_eq!(slow_at_ms(&[300, 300, 300, 0]), Some(3_300));
    assert_eq!(slow_at_ms(&[49]), None);
    assert_eq!(slow_at_ms(&[5_000, 1, 1]), None);
}

#[test]
fn a_hanging_disk_is_slow_and_an_idle_one_is_unknown() {
    let mut times = FlushTimes::default();
    let hang = Duration::from_secs(6);
    assert_eq!(times.faster_below(hang, 6_000), Some(Duration::from_millis(300)));
    assert_eq!(times.recent(hang), hang, "it is no alternative to another that hangs");
    times.on_flushed(Duration::from_millis(1), 5_900);
    assert_eq!(times.faster_below(hang, 6_000), None, "other flushes complete");
    times.on_flushed(hang, 20_000);
    assert_eq!([29_000, 30_000].map(|now_ms| times.faster_below(Duration::ZERO, now_ms).is_some()), [true, false]);
    assert!(!times.has_recovered());
}

#[test]
fn slow_flushes_are_blamed_on_the_cpu_only_if_most_timers_are_about_as_late() {
    let lacks_cpu = |earlier, flush_ms, late_ms: &[u64]| {
        let mut times = FlushTimes::default();
        (0..20).for_each(|second| times.on_flushed(Duration::from_millis(flush_ms), second * 1000));
        late_ms.iter().for_each(|ms| times.on_timer(Duration::from_millis(*ms)));
        times.lacks_cpu(earlier)
    };
    assert!(lacks_cpu(None, 100, &[400, 400, 5]));
    assert!(!lacks_cpu(None, 100, &[]));
    assert!(!lacks_cpu(None, 100, &[5, 5, 400]), "one pause of the process");
    assert!(!lacks_cpu(None, 500, &[60, 60, 60]), "a slow disk on a busy machine");
    assert!(lacks_cpu(Some(true), 100, &[5; 7]));
    assert!(!lacks_cpu(Some(true), 100, &[5; 8]), "the machine has become idle");
}

#[test]
fn a_removal_keeps_its_cause_until_an_image_makes_it() {
    let removals = |leader: &LeaderState, isr: &[i32]| -> Vec<_> {
        let next = assignment(isr, 1);
        leader
            .removals_in(&next)
            .map(|it| (it.follower.value(), it.cause, it.lag_offsets, it.is_under_min_isr))
            .collect()
    };
    let mut leader = written(CONFIG, &[2], &[]);
    assert!(removals(&leader, &[1]).is_empty(), "the controller explains its own changes");
    assert_eq!(show(&leader.on_tick(40_000)), "isr 1");
    acknowledge(&mut leader, 2, 40_001);
    assert_eq!(removals(&leader, &[1]), [(2, RemovalCause::Lagging, 1, true), (3, RemovalCause::NoStream, 0, true)]);
    assert!(removals(&leader, &[1, 2, 3]).is_empty(), "the controller has rejected it");
}
