//! Tests of the rules in docs/internals/replication-rules.md that need no disk or network.
//!
//! In a leader scenario, broker 1 leads epoch 5 of a partition with replicas 1, 2 and 3. At its election its log ends
//! at offset 10 and is flushed. `min.insync.replicas` is 2, and a follower may lag for 100 ms.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use expect_test::{Expect, expect};
use vltava_replication::{
    BrokerStatus, Departure, Durability, EpochCache, EpochEntry, FetchPosition, FollowerAction, FollowerState,
    FollowerSubscription, IsrRejection, LeaderAction, LeaderState, LogOffsets, PartitionAssignment, ReplicationConfig,
    check_leader_epoch, fetch_position,
};
use vltava_types::{BrokerEpoch, BrokerId, ErrorCode, LeaderEpoch, Offset, PartitionEpoch};

struct Scenario {
    leader: LeaderState,
    epochs: EpochCache,
    /// The state in the last image.
    assignment: PartitionAssignment,
    brokers: BTreeMap<BrokerId, BrokerStatus>,
    config: ReplicationConfig,
    now_ms: i64,
}

impl Scenario {
    fn new(durability: Durability, high_watermark: i64, isr: &[i32], session_timeout_ms: i64) -> Self {
        let status = |id: i32| BrokerStatus {
            broker_epoch: BrokerEpoch(100 + i64::from(id)),
            fenced: false,
            in_controlled_shutdown: false,
        };
        let brokers = (1..=3).map(|id| (BrokerId(id), status(id))).collect();
        Self::with_brokers(brokers, durability, high_watermark, isr, session_timeout_ms)
    }

    fn with_brokers(
        brokers: BTreeMap<BrokerId, BrokerStatus>,
        durability: Durability,
        high_watermark: i64,
        isr: &[i32],
        session_timeout_ms: i64,
    ) -> Self {
        let offsets = LogOffsets {
            log_start_offset: Offset(0),
            high_watermark: Offset(high_watermark),
            durable_offset: Offset(10),
            log_end_offset: Offset(10),
        };
        let config =
            ReplicationConfig { durability, min_in_sync_replicas: Some(2), lag_time_max_ms: 100, session_timeout_ms };
        let assignment = PartitionAssignment {
            leader_epoch: LeaderEpoch(5),
            partition_epoch: PartitionEpoch(1),
            replicas: [1, 2, 3].map(BrokerId).to_vec(),
            isr: isr.iter().copied().map(BrokerId).collect(),
            other_candidates: vec![],
            removing_replicas: vec![],
            departure: Departure::None,
            filled_replicas: 3,
            default_min_in_sync_replicas: 1,
        };
        let leader = LeaderState::new(BrokerId(1), assignment.clone(), brokers.clone(), offsets, config, 0);
        let epochs = epochs(&[(3, 0), (5, 10)]);
        Self { leader, epochs, assignment, brokers, config, now_ms: 0 }
    }

    /// Runs one command and returns its outcome.
    fn run(&mut self, line: &str) -> String {
        let words: Vec<&str> = line.split_whitespace().collect();
        let number = |i: usize| words[i].parse::<i64>().expect("a number");
        let broker = |i: usize| BrokerId(words[i].parse().expect("a broker"));
        let brokers = |from: usize| -> Vec<BrokerId> { (from..words.len()).map(broker).collect() };
        let now = self.now_ms;
        let actions = match words[0] {
            "append-to" => self.leader.on_appended(Offset(number(1)), now),
            "flush-to" => self.leader.on_flushed(Offset(number(1)), now),
            // Arguments: follower, fetch offset, last epoch, and optionally broker epoch and stream.
            verb @ ("subscribe" | "other-batch") => {
                let follower = broker(1);
                let broker_epoch = words.get(4).map_or(self.brokers[&follower].broker_epoch.value(), |_| number(4));
                let subscription = FollowerSubscription {
                    follower,
                    broker_epoch: BrokerEpoch(broker_epoch),
                    stream: words.get(5).map_or(0, |_| number(5).unsigned_abs()),
                    leader_epoch: LeaderEpoch(5),
                    fetch_offset: Offset(number(2)),
                    last_fetched_epoch: LeaderEpoch(number(3) as i32),
                    durable_offset: Offset(number(2)),
                    log_start_offset: Offset(0),
                    missing_below: Offset(0),
                    last_checksum: None,
                };
                match self.leader.on_subscribe(&subscription, &self.epochs, verb == "other-batch", now) {
                    Ok((FetchPosition::Matches, actions)) => actions,
                    Ok((position, _)) => return show_position(position),
                    Err(error) => return format!("{}: {error}", error.code()),
                }
            }
            // follower, log end, durable
            "ack" => match self.leader.on_acknowledged(broker(1), Offset(number(2)), Offset(number(3)), now) {
                Ok(actions) => actions,
                Err(error) => return format!("{}: {error}", error.code()),
            },
            // follower, log start
            "starts" => match self.leader.on_follower_log_start(broker(1), Offset(number(2))) {
                Ok(()) => vec![],
                Err(error) => return format!("{}: {error}", error.code()),
            },
            "delete-to" => {
                self.leader.on_log_start_advanced(Offset(number(1)));
                vec![]
            }
            // own log start
            "low-watermark?" => return format!("{:?}", self.leader.low_watermark(Offset(number(1)))),
            "readable-at?" => {
                let followers = self.leader.followers_with(Offset(number(1)));
                return format!("{:?}", followers.map(|(id, _)| id.value()).collect::<Vec<_>>());
            }
            "replicated?" => return format!("{:?}", self.leader.replicated_offset()),
            "unsubscribe" => {
                self.leader.on_unsubscribed(broker(1));
                vec![]
            }
            // "late" rejects a proposal that was based on an earlier image.
            "rejected" | "rejected-late" => {
                let code = (1..=133).filter_map(ErrorCode::from_code).find(|code| code.name() == words[1]);
                let epoch = self.leader.partition_epoch().value() - i32::from(words[0] == "rejected-late");
                let rejection = IsrRejection::from_code(code);
                self.leader.on_isr_rejected(LeaderEpoch(5), PartitionEpoch(epoch), rejection, now)
            }
            // Each applies an image that changes one thing: the ISR, the ELR, the departure, or the replicas being removed.
            "image" | "candidates" | "departure" | "removing" => {
                match words[0] {
                    "image" => self.assignment.isr = brokers(1),
                    "candidates" => self.assignment.other_candidates = brokers(1),
                    "departure" if words[1] == "due" => self.assignment.departure = Departure::Due,
                    "departure" if words[1] == "to" => self.assignment.departure = Departure::To(broker(2)),
                    "departure" if words[1] == "none" => self.assignment.departure = Departure::None,
                    "departure" => self.assignment.departure = Departure::Planned,
                    _ => self.assignment.removing_replicas = brokers(1),
                }
                self.assignment.partition_epoch.0 += 1;
                self.leader.on_image(self.assignment.clone(), self.brokers.clone(), self.config, now)
            }
            "fence" | "unfence" | "shut-down" | "re-register" => {
                let status = self.brokers.get_mut(&broker(1)).expect("one of three");
                match words[0] {
                    "shut-down" => status.in_controlled_shutdown = true,
                    "re-register" => status.broker_epoch = BrokerEpoch(number(2)),
                    word => status.fenced = word == "fence",
                }
                self.leader.on_brokers(self.brokers.clone(), now)
            }
            "wait" => {
                self.now_ms += number(1);
                self.leader.on_tick(self.now_ms)
            }
            "produce?" => {
                return match self.leader.check_min_in_sync_replicas() {
                    Ok(()) => "yes".to_owned(),
                    Err(error) => error.to_string(),
                };
            }
            "acks-all?" => return format!("{:?}", self.leader.ack_state(Offset(number(1)))),
            "handing-over?" => return self.leader.is_handing_over().to_string(),
            "stop" => return format!("{:?}", self.leader.on_stopping()),
            "latest?" => {
                return self.leader.latest_offset().map_or_else(|error| error.to_string(), |offset| offset.to_string());
            }
            word => panic!("unknown word {word}"),
        };
        actions.iter().map(show_action).collect::<Vec<_>>().join(", ")
    }
}

fn epochs(entries: &[(i32, i64)]) -> EpochCache {
    let entry = |&(epoch, start)| EpochEntry { epoch: LeaderEpoch(epoch), start_offset: Offset(start) };
    EpochCache::from_entries(entries.iter().map(entry))
}

fn show_position(position: FetchPosition) -> String {
    match position {
        FetchPosition::Matches => "matches".to_owned(),
        FetchPosition::OtherBatch => "other batch".to_owned(),
        FetchPosition::Diverging(end) => format!("diverging: epoch {} ends at {}", end.epoch, end.end_offset),
        FetchPosition::OutOfRange { log_start_offset, log_end_offset } => {
            format!("out of range {log_start_offset}..{log_end_offset}")
        }
    }
}

fn show_action(action: &LeaderAction) -> String {
    match action {
        LeaderAction::AdvanceHighWatermark(offset) => format!("high watermark {offset}"),
        LeaderAction::ProposeIsr(proposal) => {
            let members: Vec<_> = proposal.new_isr.iter().map(|(id, epoch)| format!("{id}@{epoch}")).collect();
            format!("propose [{}] at partition epoch {}", members.join(" "), proposal.partition_epoch)
        }
    }
}

/// Runs the commands of a transcript, and compares the outcomes with it. A line is `command -> outcome`, or a
/// comment after `//`. To add a command, write it alone and run the test with `UPDATE_EXPECT=1`.
fn check(mut scenario: Scenario, transcript: Expect) {
    let mut output = String::new();
    for line in transcript.data().trim().lines().map(str::trim) {
        if line.starts_with("//") {
            writeln!(output, "{line}").expect("writing to a String cannot fail");
            continue;
        }
        let command = line.split_once(" -> ").map_or(line, |(command, _)| command);
        let outcome = scenario.run(command);
        let outcome = if outcome.is_empty() { "nothing" } else { &outcome };
        writeln!(output, "{command} -> {outcome}").expect("writing to a String cannot fail");
    }
    assert!(!output.is_empty(), "the transcript has no command");
    transcript.assert_eq(&output);
}

fn page_cache(high_watermark: i64, isr: &[i32]) -> Scenario {
    Scenario::new(Durability::PageCache, high_watermark, isr, 0)
}

fn flush(high_watermark: i64, isr: &[i32]) -> Scenario {
    Scenario::new(Durability::Flush, high_watermark, isr, 0)
}

fn follower(log_start: i64, high_watermark: i64, log_end: i64) -> FollowerState {
    let offsets = LogOffsets {
        log_start_offset: Offset(log_start),
        high_watermark: Offset(high_watermark),
        durable_offset: Offset(log_end),
        log_end_offset: Offset(log_end),
    };
    FollowerState::new(BrokerId(2), Some(BrokerId(1)), LeaderEpoch(9), offsets)
}

/// A follower whose log ends at `log_end` subscribes and truncates until its log matches the leader's.
fn negotiate(
    follower_epochs: &[(i32, i64)],
    log_end: i64,
    leader_epochs: &[(i32, i64)],
    leader_end: i64,
    expected: Expect,
) {
    let mut local = epochs(follower_epochs);
    let leader_epochs = epochs(leader_epochs);
    let leader_offsets = LogOffsets { log_end_offset: Offset(leader_end), ..LogOffsets::default() };
    let mut state = follower(0, 0, log_end);
    let mut output = String::new();
    loop {
        let subscription = state.subscription(&local, BrokerEpoch(1), 0, Offset(0));
        let position = vltava_replication::fetch_position(
            &leader_epochs,
            leader_offsets,
            subscription.fetch_offset,
            subscription.last_fetched_epoch,
        );
        write!(
            output,
            "{} of epoch {}: {}",
            subscription.fetch_offset,
            subscription.last_fetched_epoch,
            show_position(position)
        )
        .expect("writing to a String cannot fail");
        let FetchPosition::Diverging(end) = position else { break };
        let Ok(FollowerAction::TruncateTo(truncation_offset)) = state.on_diverging(LeaderEpoch(9), end, &local) else {
            panic!("a truncation was expected");
        };
        writeln!(output, " -> truncate to {truncation_offset}").expect("writing to a String cannot fail");
        local.truncate_from_end(truncation_offset);
        state.on_truncated(truncation_offset);
    }
    output.push('\n');
    expected.assert_eq(&output);
}

#[test]
fn follower_truncates_by_leader_epoch_and_not_to_its_high_watermark() {
    // The follower's high watermark is 0; its log agrees with the leader's.
    negotiate(
        &[(3, 0)],
        10,
        &[(3, 0), (9, 12)],
        20,
        expect![[r#"
        10 of epoch 3: matches
    "#]],
    );
    // The follower drops the tail that only an old leader wrote.
    negotiate(
        &[(3, 0), (4, 10)],
        15,
        &[(3, 0), (9, 10)],
        20,
        expect![[r#"
        15 of epoch 4: diverging: epoch 3 ends at 10 -> truncate to 10
        10 of epoch 3: matches
    "#]],
    );
}

#[test]
fn truncation_takes_several_rounds_after_quick_elections() {
    negotiate(
        &[(1, 0), (3, 10), (6, 20)],
        30,
        &[(1, 0), (2, 8), (5, 14), (9, 25)],
        40,
        expect![[r#"
        30 of epoch 6: diverging: epoch 5 ends at 25 -> truncate to 20
        20 of epoch 3: diverging: epoch 2 ends at 14 -> truncate to 10
        10 of epoch 1: diverging: epoch 1 ends at 8 -> truncate to 8
        8 of epoch 1: matches
    "#]],
    );
    // The epoch ends later on the leader than on the follower.
    negotiate(
        &[(1, 0), (3, 10), (6, 20)],
        30,
        &[(1, 0), (3, 10), (9, 25)],
        40,
        expect![[r#"
        30 of epoch 6: diverging: epoch 3 ends at 25 -> truncate to 20
        20 of epoch 3: matches
    "#]],
    );
}

#[test]
fn requests_with_an_older_or_newer_leader_epoch_are_rejected() {
    let mut output = String::new();
    for requested in [None, Some(LeaderEpoch::NONE), Some(LeaderEpoch(4)), Some(LeaderEpoch(5)), Some(LeaderEpoch(6))] {
        let outcome = check_leader_epoch(requested, LeaderEpoch(5)).map_err(|error| error.code());
        writeln!(output, "{requested:?} -> {outcome:?}").expect("writing to a String cannot fail");
    }
    expect![[r#"
        None -> Ok(())
        Some(LeaderEpoch(-1)) -> Ok(())
        Some(LeaderEpoch(4)) -> Err(FencedLeaderEpoch)
        Some(LeaderEpoch(5)) -> Ok(())
        Some(LeaderEpoch(6)) -> Err(UnknownLeaderEpoch)
    "#]]
    .assert_eq(&output);

    // A follower ignores messages from another leader epoch.
    let mut state = follower(0, 5, 10);
    assert!(state.on_leader_offsets(LeaderEpoch(8), Offset(10), Offset(0)).is_err());
    assert!(state.on_batches(LeaderEpoch(10), Offset(10)).is_err());
    assert_eq!(state.high_watermark(), Offset(5));
}

#[test]
fn diverging_follower_gets_the_epoch_end_and_its_offsets_do_not_count() {
    check(
        page_cache(8, &[1, 2, 3]),
        expect![[r#"
            subscribe 2 12 4 -> diverging: epoch 3 ends at 10
            ack 2 12 12 -> INVALID_REQUEST: broker 2 acknowledged before it subscribed
            subscribe 3 10 3 -> nothing
            subscribe 2 10 3 -> high watermark 10
        "#]],
    );
}

#[test]
fn a_follower_with_another_last_batch_loses_its_last_epoch() {
    check(
        page_cache(8, &[1, 2, 3]),
        expect![[r#"
            other-batch 2 9 3 -> other batch
            ack 2 9 9 -> INVALID_REQUEST: broker 2 acknowledged before it subscribed
            other-batch 2 12 3 -> diverging: epoch 3 ends at 10
        "#]],
    );
    for (entries, end) in [(&[(1, 0), (3, 7), (4, 9)][..], 7), (&[(3, 0)], 2), (&[], 2)] {
        let action = follower(2, 5, 9).on_other_batch(LeaderEpoch(9), &epochs(entries));
        assert_eq!(action, Ok(FollowerAction::TruncateTo(Offset(end))));
    }
}

#[test]
fn a_follower_copies_a_shortened_log_only_if_no_other_supplies_its_first_records() {
    let may_copy = |events: &[(i32, i64)]| {
        let mut scenario = page_cache(8, &[1]);
        scenario.leader.on_first_records_missing(Offset(0), 0);
        Vec::from_iter(
            events.iter().map(|(id, now_ms)| scenario.leader.on_follower_below_start(BrokerId(*id), *now_ms)),
        )
    };
    assert_eq!(may_copy(&[(2, 0), (2, 59_999), (2, 60_000)]), [false, false, true]);
    assert_eq!(may_copy(&[(2, 0), (3, 0)]), [false, true]);
}

#[test]
fn new_leader_reports_no_latest_offset_before_its_epoch_start_is_committed() {
    check(
        page_cache(4, &[1, 2]),
        expect![[r#"
        latest? -> the high watermark has not yet reached the start of this leader epoch
        subscribe 2 7 3 -> high watermark 7
        latest? -> the high watermark has not yet reached the start of this leader epoch
        ack 2 10 10 -> high watermark 10
        latest? -> 10
    "#]],
    );
    // Follower 3 has reached the high watermark, but not the start of this leader epoch.
    check(
        page_cache(4, &[1, 2]),
        expect![[r#"
            subscribe 3 7 3 -> nothing
            ack 3 9 9 -> nothing
            ack 3 10 10 -> propose [1@101 2@102 3@103] at partition epoch 1
        "#]],
    );
}

#[test]
fn high_watermark_waits_for_the_slowest_of_the_maximal_isr() {
    check(
        page_cache(10, &[1, 2]),
        expect![[r#"
            subscribe 2 10 3 -> nothing
            subscribe 3 10 3 -> propose [1@101 2@102 3@103] at partition epoch 1
            append-to 20 -> nothing
            ack 2 20 20 -> nothing
            image 1 2 3 -> nothing
            ack 3 15 15 -> high watermark 15
            ack 3 20 20 -> high watermark 20
        "#]],
    );
}

#[test]
fn high_watermark_waits_for_a_fenced_member_of_the_maximal_isr() {
    check(
        page_cache(10, &[1, 2, 3]),
        expect![[r#"
            subscribe 2 10 3 -> nothing
            fence 3 -> nothing
            append-to 20 -> nothing
            ack 2 20 20 -> nothing
            image 1 2 -> high watermark 20
        "#]],
    );
    check(
        page_cache(10, &[1, 2]),
        expect![[r#"
            subscribe 2 10 3 -> nothing
            subscribe 3 10 3 -> propose [1@101 2@102 3@103] at partition epoch 1
            fence 3 -> nothing
            append-to 20 -> nothing
            ack 2 20 20 -> nothing
            rejected INELIGIBLE_REPLICA -> high watermark 20
        "#]],
    );
}

#[test]
fn high_watermark_does_not_advance_below_min_isr() {
    check(
        page_cache(10, &[1]),
        expect![[r#"
            fence 2 -> nothing
            fence 3 -> nothing
            append-to 20 -> nothing
            produce? -> the ISR size 1 is below the required minimum of 2
            subscribe 2 10 3 -> nothing
            unfence 2 -> nothing
            ack 2 20 20 -> propose [1@101 2@102] at partition epoch 1
            image 1 2 -> high watermark 20
        "#]],
    );
}

#[test]
fn high_watermark_waits_for_a_replica_about_to_join() {
    check(
        page_cache(10, &[1, 2]),
        expect![[r#"
            subscribe 2 10 3 -> nothing
            subscribe 3 8 3 -> nothing
            append-to 12 -> nothing
            ack 2 12 12 -> high watermark 12
            ack 3 10 10 -> nothing
            rejected INELIGIBLE_REPLICA -> nothing
            append-to 14 -> nothing
            ack 2 14 14 -> nothing
            ack 3 14 14 -> propose [1@101 2@102 3@103] at partition epoch 1, high watermark 14
        "#]],
    );
}

#[test]
fn proposed_isr_counts_until_it_is_definitely_rejected() {
    // Expansion: broker 3 counts at once, and stops counting after a definite rejection.
    check(
        page_cache(10, &[1, 2]),
        expect![[r#"
            subscribe 2 10 3 -> nothing
            subscribe 3 10 3 -> propose [1@101 2@102 3@103] at partition epoch 1
            append-to 20 -> nothing
            ack 2 20 20 -> nothing
            wait 101 -> nothing
            rejected INELIGIBLE_REPLICA -> high watermark 20
            wait 1 -> nothing
        "#]],
    );
    // Shrinking: broker 3 counts until the image arrives. After an unknown outcome the proposal is sent again.
    check(
        page_cache(10, &[1, 2, 3]),
        expect![[r#"
            subscribe 2 10 3 -> nothing
            append-to 20 -> nothing
            ack 2 20 20 -> nothing
            wait 101 -> propose [1@101 2@102] at partition epoch 1
            wait 101 -> nothing
            rejected REQUEST_TIMED_OUT -> propose [1@101 2@102] at partition epoch 1
            rejected INVALID_UPDATE_VERSION -> nothing
            image 1 2 -> high watermark 20
        "#]],
    );
}

#[test]
fn late_rejection_does_not_end_a_newer_proposal() {
    // The proposal that adds broker 3 is based on the new image. It may be accepted, so the leader must wait for 3.
    check(
        page_cache(10, &[1]),
        expect![[r#"
            subscribe 2 10 3 -> propose [1@101 2@102] at partition epoch 1
            subscribe 3 10 3 -> nothing
            image 1 2 -> propose [1@101 2@102 3@103] at partition epoch 2
            unsubscribe 3 -> nothing
            rejected-late INELIGIBLE_REPLICA -> nothing
            append-to 20 -> nothing
            ack 2 20 20 -> nothing
            wait 101 -> nothing
            image 1 2 3 -> nothing
        "#]],
    );
}

#[test]
fn follower_joins_after_subscribing_and_reaching_the_high_watermark() {
    check(
        page_cache(10, &[1, 2]),
        expect![[r#"
            wait 1 -> nothing
            ack 3 10 10 -> INVALID_REQUEST: broker 3 acknowledged before it subscribed
            subscribe 2 10 3 -> nothing
            append-to 12 -> nothing
            ack 2 12 12 -> high watermark 12
            subscribe 3 10 3 -> nothing
            ack 3 12 12 -> propose [1@101 2@102 3@103] at partition epoch 1
        "#]],
    );
}

#[test]
fn unresponsive_follower_rejoins_only_after_it_acknowledges() {
    check(
        page_cache(10, &[1, 2, 3]),
        expect![[r#"
            subscribe 2 10 3 -> nothing
            subscribe 3 10 3 -> nothing
            append-to 12 -> nothing
            ack 2 12 12 -> nothing
            wait 101 -> propose [1@101 2@102] at partition epoch 1
            image 1 2 -> high watermark 12
            wait 1 -> nothing
            ack 3 12 12 -> propose [1@101 2@102 3@103] at partition epoch 2
        "#]],
    );
}

#[test]
fn writes_do_not_wait_for_a_follower_that_returns_with_a_backlog() {
    check(
        page_cache(10, &[1, 2]),
        expect![[r#"
            fence 3 -> nothing
            subscribe 3 10 3 -> nothing
            subscribe 2 10 3 -> nothing
            append-to 12 -> nothing
            ack 2 12 12 -> high watermark 12
            subscribe 3 10 3 -> nothing
            unfence 3 -> nothing
            append-to 13 -> nothing
            ack 2 13 13 -> high watermark 13
        "#]],
    );
}

#[test]
fn unsubscribed_follower_does_not_join() {
    check(
        page_cache(10, &[1, 2]),
        expect![[r#"
            fence 3 -> nothing
            subscribe 3 10 3 -> nothing
            unsubscribe 3 -> nothing
            unfence 3 -> nothing
            wait 1 -> nothing
            subscribe 3 10 3 -> propose [1@101 2@102 3@103] at partition epoch 1
        "#]],
    );
}

#[test]
fn fenced_and_stopping_brokers_do_not_join() {
    check(
        page_cache(10, &[1, 2]),
        expect![[r#"
            fence 3 -> nothing
            subscribe 3 10 3 -> nothing
            shut-down 3 -> nothing
            unfence 3 -> nothing
        "#]],
    );
    check(
        page_cache(10, &[1, 2]),
        expect![[r#"
            fence 3 -> nothing
            subscribe 3 10 3 -> nothing
            unfence 3 -> propose [1@101 2@102 3@103] at partition epoch 1
        "#]],
    );
}

#[test]
fn only_the_registered_broker_epoch_joins() {
    check(
        page_cache(10, &[1, 2]),
        expect![[r#"
            re-register 3 200 -> nothing
            subscribe 3 10 3 103 -> nothing
            subscribe 3 10 3 200 -> propose [1@101 2@102 3@200] at partition epoch 1
            subscribe 3 10 3 103 -> STALE_BROKER_EPOCH: broker epoch 103 is older than 200
        "#]],
    );
}

#[test]
fn subscription_from_an_earlier_stream_is_rejected() {
    // Broker 3 has reset its corrupt log since stream 1. After a restart its stream numbers start from 0.
    check(
        page_cache(10, &[1, 2]),
        expect![[r#"
            subscribe 3 0 -1 103 2 -> nothing
            unsubscribe 3 -> nothing
            subscribe 3 10 3 103 1 -> INVALID_FETCH_SESSION_EPOCH: broker 3 has already subscribed in a newer stream
            re-register 3 200 -> nothing
            subscribe 3 10 3 200 0 -> propose [1@101 2@102 3@200] at partition epoch 1
        "#]],
    );
}

#[test]
fn retried_proposal_keeps_the_original_broker_epoch() {
    // Broker 3 loses its disk while the proposal is unanswered. The retry must not admit its new incarnation.
    check(
        page_cache(10, &[1, 2]),
        expect![[r#"
            subscribe 3 10 3 -> propose [1@101 2@102 3@103] at partition epoch 1
            re-register 3 200 -> nothing
            subscribe 3 0 -1 200 -> nothing
            rejected REQUEST_TIMED_OUT -> propose [1@101 2@102 3@103] at partition epoch 1
            rejected INELIGIBLE_REPLICA -> nothing
            ack 3 10 10 -> propose [1@101 2@102 3@200] at partition epoch 1
        "#]],
    );
}

#[test]
fn leader_without_followers_commits_nothing() {
    check(
        page_cache(10, &[1, 2, 3]),
        expect![[r#"
            append-to 20 -> nothing
            flush-to 20 -> nothing
            acks-all? 20 -> Pending
            wait 101 -> propose [1@101] at partition epoch 1
            rejected FENCED_LEADER_EPOCH -> nothing
            acks-all? 20 -> Pending
            wait 1000 -> nothing
            acks-all? 20 -> Pending
        "#]],
    );
}

/// Broker 3 may act as the leader until its session expires. Broker 2 has subscribed, so it knows of the election.
#[test]
fn new_leader_waits_one_session_for_a_possible_former_leader() {
    check(
        Scenario::new(Durability::PageCache, 10, &[1, 2, 3], 300),
        expect![[r#"
            subscribe 2 10 3 -> nothing
            append-to 20 -> nothing
            ack 2 20 20 -> nothing
            wait 200 -> nothing
            wait 100 -> nothing
            wait 1 -> propose [1@101 2@102] at partition epoch 1
            image 1 2 -> high watermark 20
        "#]],
    );
}

#[test]
fn min_isr_is_checked_before_the_append_and_before_the_response() {
    check(
        page_cache(10, &[1, 2]),
        expect![[r#"
            produce? -> yes
            subscribe 2 10 3 -> nothing
            append-to 20 -> nothing
            ack 2 20 20 -> high watermark 20
            acks-all? 20 -> Committed
            fence 2 -> nothing
            image 1 -> nothing
            produce? -> the ISR size 1 is below the required minimum of 2
            acks-all? 20 -> NotEnoughReplicas
        "#]],
    );
}

#[test]
fn follower_accepts_a_high_watermark_without_records() {
    let mut state = follower(0, 5, 10);
    let actions = state.on_leader_offsets(LeaderEpoch(9), Offset(10), Offset(0));
    assert_eq!(actions, Ok(vec![FollowerAction::AdvanceHighWatermark(Offset(10))]));
    // The leader's high watermark may be above the follower's log end offset.
    let actions = state.on_leader_offsets(LeaderEpoch(9), Offset(12), Offset(0));
    assert_eq!(actions, Ok(vec![]));
}

/// Broker 3 led until its controlled shutdown, and the controller has removed it from the ISR. It may be isolated.
#[test]
fn new_leader_waits_for_a_stopping_broker_that_may_still_lead() {
    let stopping = || {
        let mut brokers = page_cache(10, &[1, 2]).brokers;
        brokers.get_mut(&BrokerId(3)).expect("one of three").in_controlled_shutdown = true;
        Scenario::with_brokers(brokers, Durability::PageCache, 10, &[1, 2], 500)
    };
    check(
        stopping(),
        expect![[r#"
        subscribe 2 10 5 -> nothing
        append-to 20 -> nothing
        ack 2 20 20 -> nothing
        wait 400 -> nothing
        subscribe 3 10 5 -> high watermark 20
    "#]],
    );
    check(
        stopping(),
        expect![[r#"
        subscribe 2 10 5 -> nothing
        append-to 20 -> nothing
        ack 2 20 20 -> nothing
        wait 400 -> nothing
        fence 3 -> high watermark 20
    "#]],
    );
    check(
        stopping(),
        expect![[r#"
        subscribe 2 10 5 -> nothing
        append-to 20 -> nothing
        ack 2 20 20 -> nothing
        wait 400 -> nothing
        wait 101 -> high watermark 20
    "#]],
    );
}

/// Broker 3 is the previous leader. It serves clients until it learns of this epoch or its session expires.
#[test]
fn reassigned_replica_leaves_the_isr_after_it_subscribes() {
    check(
        page_cache(10, &[1, 3]),
        expect![[r#"
            removing 3 -> nothing
            subscribe 2 10 5 -> propose [1@101 2@102 3@103] at partition epoch 2
            image 1 2 3 -> nothing
            append-to 20 -> nothing
            ack 2 20 20 -> nothing
            subscribe 3 10 5 -> propose [1@101 2@102] at partition epoch 3
            image 1 2 -> nothing
            ack 2 20 20 -> nothing
            ack 3 20 20 -> high watermark 20
        "#]],
    );
}

/// Offsets 10 to 19 were acknowledged with `acks=1`. Once broker 3 is in the ISR, the controller may elect broker 2.
#[test]
fn a_reassigned_leader_expands_the_isr_once_every_successor_has_its_records() {
    check(
        page_cache(10, &[1, 2]),
        expect![[r#"
            subscribe 2 10 5 -> nothing
            append-to 20 -> nothing
            departure planned -> nothing
            handing-over? -> false
            subscribe 3 20 5 -> nothing
            handing-over? -> true
            append-to 30 -> nothing
            ack 2 20 20 -> propose [1@101 2@102 3@103] at partition epoch 2, high watermark 20
            rejected NEW_LEADER_ELECTED -> nothing
            handing-over? -> true
        "#]],
    );
}

/// The target replicas are in the ISR already, so the leader proposes the same ISR when it is ready.
#[test]
fn a_reassigned_leader_confirms_its_isr_once_every_successor_has_its_records() {
    check(
        page_cache(10, &[1, 2]),
        expect![[r#"
            subscribe 2 10 5 -> nothing
            append-to 20 -> nothing
            departure due -> nothing
            handing-over? -> true
            ack 2 20 20 -> propose [1@101 2@102] at partition epoch 2, high watermark 20
        "#]],
    );
}

#[test]
fn a_rejected_confirmation_keeps_acks_waiting_and_holds_up_no_other_isr_change() {
    check(
        page_cache(10, &[1, 2]),
        expect![[r#"
            subscribe 2 10 5 -> nothing
            departure due -> propose [1@101 2@102] at partition epoch 2
            rejected OPERATION_NOT_ATTEMPTED -> nothing
            append-to 20 -> nothing
            wait 10 -> nothing
            handing-over? -> true
            wait 91 -> propose [1@101] at partition epoch 2
        "#]],
    );
}

#[test]
fn a_lagging_successor_leaves_the_isr_before_a_reassigned_leader_expands_it() {
    check(
        page_cache(10, &[1, 2]),
        expect![[r#"
            subscribe 2 10 5 -> nothing
            append-to 20 -> nothing
            departure planned -> nothing
            subscribe 3 20 5 -> nothing
            wait 101 -> propose [1@101] at partition epoch 2
            image 1 -> propose [1@101 3@103] at partition epoch 3
            image 1 3 -> high watermark 20
            handing-over? -> false
        "#]],
    );
}

#[test]
fn a_leader_waits_only_for_the_chosen_successor_and_only_while_the_plan_lasts() {
    check(
        page_cache(10, &[1, 2, 3]),
        expect![[r#"
            subscribe 2 10 5 -> nothing
            subscribe 3 10 5 -> nothing
            append-to 20 -> nothing
            departure to 3 -> nothing
            handing-over? -> true
            departure none -> nothing
            handing-over? -> false
            append-to 30 -> nothing
            departure to 2 -> nothing
            ack 3 30 30 -> nothing
            departure to 3 -> propose [1@101 2@102 3@103] at partition epoch 5
        "#]],
    );
}

#[test]
fn a_stopping_leader_knows_which_followers_have_its_records() {
    check(
        page_cache(10, &[1, 2, 3]),
        expect![[r#"
            subscribe 2 10 5 -> nothing
            subscribe 3 10 5 -> nothing
            append-to 20 -> nothing
            ack 3 15 15 -> nothing
            stop -> Incomplete(BrokerId(3))
            append-to 30 -> nothing
            ack 2 20 20 -> high watermark 15
            stop -> Only(BrokerId(2))
            ack 3 20 20 -> high watermark 20
            stop -> Any
            image 1 2 3 -> nothing
            wait 1 -> nothing
            handing-over? -> true
        "#]],
    );
}

#[test]
fn a_stopping_leader_without_in_sync_followers_waits_for_a_running_eligible_replica() {
    check(
        page_cache(10, &[1]),
        expect![[r#"
        append-to 20 -> nothing
        stop -> Any
        candidates 2 -> nothing
        stop -> Incomplete(BrokerId(2))
        fence 2 -> nothing
        stop -> Any
    "#]],
    );
}

#[test]
fn follower_log_start_offset_never_decreases() {
    let mut state = follower(4, 8, 10);
    let mut output = String::new();
    for (high_watermark, log_start) in [(8, 2), (8, 6), (8, 9), (10, 9), (10, 3)] {
        let actions = state.on_leader_offsets(LeaderEpoch(9), Offset(high_watermark), Offset(log_start));
        writeln!(output, "{high_watermark} {log_start} -> {:?}", actions.expect("the epoch is right"))
            .expect("writing to a String cannot fail");
    }
    expect![[r#"
        8 2 -> []
        8 6 -> [AdvanceLogStart(Offset(6))]
        8 9 -> [AdvanceLogStart(Offset(8))]
        10 9 -> [AdvanceHighWatermark(Offset(10)), AdvanceLogStart(Offset(9))]
        10 3 -> []
    "#]]
    .assert_eq(&output);
    // The follower also drops what the leader no longer has.
    assert_eq!(
        state.on_out_of_range(LeaderEpoch(9), Offset(50), Offset(90), &epochs(&[(3, 0)])),
        Ok(FollowerAction::RestartAt(Offset(50)))
    );
    assert_eq!(
        state.on_out_of_range(LeaderEpoch(9), Offset(0), Offset(9), &epochs(&[(3, 0)])),
        Ok(FollowerAction::TruncateTo(Offset(9)))
    );
}

#[test]
fn follower_truncates_an_epoch_that_the_leader_does_not_know() {
    let state = follower(4, 8, 10);
    let act = |entries| state.on_out_of_range(LeaderEpoch(9), Offset(0), Offset(90), &epochs(entries));
    assert_eq!(act(&[(3, 0), (12, 7)]), Ok(FollowerAction::TruncateTo(Offset(7))));
    assert_eq!(act(&[(12, 4)]), Ok(FollowerAction::RestartAt(Offset(0))), "the whole log has the unknown epoch");
}

/// The controller rejects a corrupt replica only until the leader accepts its subscription. An earlier proposal may
/// reach the controller after that.
#[test]
fn reset_replica_cannot_subscribe_while_a_proposal_includes_it() {
    check(
        page_cache(10, &[1, 2]),
        expect![[r#"
            subscribe 3 10 5 -> propose [1@101 2@102 3@103] at partition epoch 1
            subscribe 3 0 -1 -> REPLICA_NOT_AVAILABLE: broker 3 has lost records since it was proposed for the ISR
            rejected INELIGIBLE_REPLICA -> nothing
            subscribe 3 0 -1 -> nothing
            wait 1 -> nothing
        "#]],
    );
}

/// The follower's log ends at 8, and its last batch, from offset 6 on, claims epoch 5. The leader sends an older epoch.
#[test]
fn follower_truncates_an_epoch_that_is_newer_than_the_next_batch() {
    let corrupt = epochs(&[(3, 0), (5, 6)]);
    assert_eq!(
        follower(3, 6, 8).truncation_for_older_epoch(LeaderEpoch(3), &corrupt),
        Some(FollowerAction::TruncateTo(Offset(6)))
    );
    assert_eq!(follower(3, 6, 8).truncation_for_older_epoch(LeaderEpoch(5), &corrupt), None);
    assert_eq!(follower(0, 0, 0).truncation_for_older_epoch(LeaderEpoch(3), &epochs(&[])), None);
}

/// The leader fetched its log after compaction had removed the first records of epoch 5, so that epoch starts at 9 in
/// its cache. The follower still has some of those records.
#[test]
fn epoch_whose_first_records_were_compacted_does_not_diverge() {
    let offsets = LogOffsets { log_end_offset: Offset(20), ..LogOffsets::default() };
    let known = epochs(&[(3, 0), (5, 9), (7, 15)]);
    assert_eq!(fetch_position(&known, offsets, Offset(8), LeaderEpoch(5)), FetchPosition::Matches);
}

#[test]
fn low_watermark_waits_for_every_replica_on_a_live_broker() {
    check(
        page_cache(10, &[1, 2]),
        expect![[r#"
            low-watermark? 7 -> None
            subscribe 2 10 5 -> nothing
            low-watermark? 7 -> None
            subscribe 3 10 5 -> propose [1@101 2@102 3@103] at partition epoch 1
            low-watermark? 7 -> Some(Offset(0))
            starts 2 7 -> nothing
            low-watermark? 7 -> Some(Offset(0))
            starts 3 9 -> nothing
            low-watermark? 7 -> Some(Offset(7))
            low-watermark? 8 -> Some(Offset(7))
            starts 3 4 -> nothing
            low-watermark? 7 -> Some(Offset(4))
            // Its log start offset still counts after its stream breaks, until it is fenced.
            unsubscribe 3 -> nothing
            low-watermark? 7 -> Some(Offset(4))
            fence 3 -> nothing
            low-watermark? 7 -> Some(Offset(7))
            unfence 3 -> nothing
            // A new incarnation reports its own log start offset.
            subscribe 3 0 -1 200 -> nothing
            low-watermark? 7 -> Some(Offset(0))
            starts 4 7 -> UNKNOWN_LEADER_EPOCH: broker 4 does not host a replica of this partition
        "#]],
    );
}

/// The controller could elect it before it follows this leader, and it would serve the deleted records.
#[test]
fn low_watermark_waits_for_a_fenced_elr_member() {
    check(
        page_cache(10, &[1]),
        expect![[r#"
            subscribe 2 10 5 -> propose [1@101 2@102] at partition epoch 1
            starts 2 7 -> nothing
            subscribe 3 10 5 -> nothing
            starts 3 4 -> nothing
            fence 3 -> nothing
            low-watermark? 7 -> Some(Offset(7))
            candidates 3 -> propose [1@101 2@102] at partition epoch 2
            low-watermark? 7 -> Some(Offset(4))
        "#]],
    );
}

/// The controller has newer information than the leader, and bumps the partition epoch with each rejection.
#[test]
fn rejected_proposal_is_repeated_only_at_the_next_tick() {
    check(
        page_cache(10, &[1, 2]),
        expect![[r#"
            subscribe 2 10 5 -> nothing
            subscribe 3 10 5 -> propose [1@101 2@102 3@103] at partition epoch 1
            image 1 2 -> nothing
            rejected-late INELIGIBLE_REPLICA -> nothing
            wait 10 -> propose [1@101 2@102 3@103] at partition epoch 2
        "#]],
    );
}

/// Each replica runs retention on its own, so a follower's log may start later than the leader's.
#[test]
fn consumer_is_not_sent_to_a_follower_whose_log_starts_later() {
    check(
        page_cache(10, &[1, 2]),
        expect![[r#"
            subscribe 2 10 5 -> nothing
            starts 2 7 -> nothing
            readable-at? 6 -> []
            readable-at? 7 -> [2]
            readable-at? 10 -> [2]
            readable-at? 11 -> []
        "#]],
    );
}

/// Compaction must keep a tombstone until every replica has it, or that replica could bring the deleted record back.
#[test]
fn replicated_offset_is_zero_until_every_follower_has_subscribed() {
    check(
        page_cache(10, &[1, 2]),
        expect![[r#"
            subscribe 2 10 5 -> nothing
            replicated? -> Offset(0)
            subscribe 3 4 5 -> nothing
            replicated? -> Offset(4)
            ack 3 10 7 -> propose [1@101 2@102 3@103] at partition epoch 1
            replicated? -> Offset(7)
            // The follower counts however long it is down.
            unsubscribe 3 -> nothing
            fence 3 -> nothing
            append-to 20 -> nothing
            ack 2 20 20 -> nothing
            replicated? -> Offset(7)
            unfence 3 -> nothing
            subscribe 3 0 -1 200 -> nothing
            replicated? -> Offset(0)
        "#]],
    );
}

/// The follower was down, so DeleteRecords did not wait for it.
#[test]
fn follower_joins_only_after_reaching_the_log_start_offset() {
    check(
        page_cache(10, &[1, 2]),
        expect![[r#"
            subscribe 2 10 5 -> nothing
            delete-to 7 -> nothing
            subscribe 3 10 5 -> nothing
            starts 3 6 -> nothing
            ack 3 10 10 -> nothing
            starts 3 7 -> nothing
            ack 3 10 10 -> propose [1@101 2@102 3@103] at partition epoch 1
        "#]],
    );
}

#[test]
fn flush_mode_commits_only_what_every_isr_member_has_flushed() {
    check(
        flush(10, &[1, 2]),
        expect![[r#"
            fence 3 -> nothing
            subscribe 2 10 3 -> nothing
            append-to 20 -> nothing
            ack 2 20 10 -> nothing
            flush-to 15 -> nothing
            ack 2 20 20 -> high watermark 15
            flush-to 20 -> high watermark 20
        "#]],
    );
}

#[test]
fn follower_of_an_idle_partition_stays_in_sync() {
    check(
        page_cache(10, &[1, 2]),
        expect![[r#"
            fence 3 -> nothing
            subscribe 2 10 3 -> nothing
            wait 10000 -> nothing
            append-to 12 -> nothing
            wait 50 -> nothing
            ack 2 11 11 -> high watermark 11
            wait 51 -> propose [1@101] at partition epoch 1
            wait 100 -> nothing
        "#]],
    );
}

#[test]
fn follower_that_keeps_up_under_load_stays_in_sync() {
    check(
        page_cache(10, &[1, 2]),
        expect![[r#"
            fence 3 -> nothing
            subscribe 2 10 3 -> nothing
            append-to 20 -> nothing
            wait 40 -> nothing
            append-to 30 -> nothing
            ack 2 20 20 -> high watermark 20
            wait 40 -> nothing
            append-to 40 -> nothing
            ack 2 30 30 -> high watermark 30
            wait 40 -> nothing
            wait 40 -> propose [1@101] at partition epoch 1
            wait 40 -> nothing
        "#]],
    );
}

#[test]
fn invalid_acknowledgements_are_rejected() {
    check(
        page_cache(10, &[1, 2]),
        expect![[r#"
            subscribe 2 10 7 -> out of range 0..10
            subscribe 2 10 3 -> nothing
            ack 2 11 11 -> OFFSET_OUT_OF_RANGE: acknowledged offsets must satisfy durable offset <= log end offset <= 10
            ack 2 9 10 -> OFFSET_OUT_OF_RANGE: acknowledged offsets must satisfy durable offset <= log end offset <= 10
            ack 3 10 10 -> INVALID_REQUEST: broker 3 acknowledged before it subscribed
        "#]],
    );
}
