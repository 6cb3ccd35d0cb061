//! The start-up verdict, the removal of records, and its alarms.

use vltava_replication::Discard::{AfterSettingAside, Allowed, Postponed};
use vltava_replication::FollowerAction::{AdvanceLogStart, RestartAt, TruncateTo};
use vltava_replication::integrity::{
    Cause, DirectoryFacts, History, LastRun, LogFacts, LogView, Loss, ReplicaIntegrity, Verdict,
};
use vltava_replication::{Discard, DiscardPolicy, Durability, EpochCache, EpochEntry, FollowerAction, LogOffsets};
use vltava_types::{LeaderEpoch, Offset};

/// Every combination of `N` facts.
fn combinations<const N: usize>() -> impl Iterator<Item = [bool; N]> {
    (0..1u32 << N).map(|bits| std::array::from_fn(|bit| bits >> bit & 1 == 1))
}

/// The expectations are the separate formulas of release 0.1.4.
#[test]
fn every_combination_of_facts_has_its_released_verdict() {
    for [clean, flushed, failed, journal, checkpoint, marks, stale, end, hole, known, start, torn] in combinations() {
        let mut directory = DirectoryFacts::default();
        let mut log = LogFacts::default();
        (directory.is_clean_shutdown, directory.has_flushed_marker) = (clean, flushed);
        (directory.has_damaged_journal, directory.has_damaged_checkpoint) = (journal, checkpoint);
        (directory.has_failure_marker, directory.lacks_marks, directory.may_be_stale) = (failed, marks, stale);
        (log.has_lost_end, log.has_hole, log.is_hole_known) = (end, hole, known);
        (log.has_lost_start, log.has_torn_tail) = (start, torn);

        let was_flushed = clean || (flushed && !journal && !checkpoint);
        let is_trusted = was_flushed && !marks && !stale;
        let expected = [!is_trusted || torn || end || hole, end || hole, end || (hole && !known) || start, end];
        let Verdict { possibly_incomplete, corrupt, unclean, outdated, .. } = Verdict::of(directory, log);
        let found = [possibly_incomplete, corrupt, unclean, outdated].map(|cause| cause.is_some());
        assert_eq!(found, expected, "{directory:?} {log:?}");
        assert_eq!(directory.accepts_clean_shutdown(), !failed && !checkpoint);
    }
}

#[test]
fn each_part_of_a_verdict_names_its_gravest_cause() {
    let mut log = LogFacts::default();
    (log.has_hole, log.is_hole_known, log.has_lost_start, log.has_torn_tail) = (true, true, true, true);
    let verdict = Verdict::of(DirectoryFacts::default(), log);
    assert_eq!((verdict.possibly_incomplete, verdict.unclean), (Some(Cause::KnownHole), Some(Cause::LostStart)));
}

/// A follower in epoch 5. Its log has offsets 10 to 29 of epoch 3, and its high watermark is 20.
struct Follower {
    last_run: LastRun,
    policy: DiscardPolicy,
    durability: Durability,
    acknowledged_alone_below: i64,
    epochs: EpochCache,
}

const OFFSETS: LogOffsets = LogOffsets {
    log_start_offset: Offset(10),
    high_watermark: Offset(20),
    durable_offset: Offset(30),
    log_end_offset: Offset(30),
};

impl Follower {
    fn new(change: impl FnOnce(&mut Self)) -> Self {
        let mut policy = DiscardPolicy::default();
        (policy.may_refuse, policy.unclean_epoch) = (true, Some(LeaderEpoch(0)));
        let epochs = EpochCache::from_entries([EpochEntry { epoch: LeaderEpoch(3), start_offset: Offset(10) }]);
        let last_run = LastRun::default();
        let durability = Durability::Flush;
        let mut follower = Self { last_run, policy, durability, acknowledged_alone_below: 0, epochs };
        change(&mut follower);
        follower
    }

    fn miss_unverified_election(&mut self, last_epoch: i32, end: i64) {
        self.policy.unverified_epoch = LeaderEpoch(5);
        self.policy.fork_point = Some((LeaderEpoch(last_epoch), Offset(end)));
    }

    fn integrity(&self) -> ReplicaIntegrity {
        let mut integrity = ReplicaIntegrity::new(self.last_run, OFFSETS, &self.epochs);
        integrity.on_acknowledged_alone(Offset(self.acknowledged_alone_below));
        integrity
    }

    fn view(&self) -> LogView<'_> {
        LogView::new(OFFSETS, &self.epochs, self.policy, self.durability)
    }

    fn check(&self, action: FollowerAction, leader_high_watermark: i64) -> Discard {
        self.integrity().check(action, LeaderEpoch(5), Offset(leader_high_watermark), &self.view())
    }

    /// How release 0.1.4 amended the policy's decision after a restart.
    fn released_decision(&self, action: FollowerAction, leader_high_watermark: i64) -> Discard {
        let discard = self.policy.check(action, Offset(leader_high_watermark), OFFSETS, &self.epochs);
        let is_other = self.last_run.history == History::Other;
        let from = match action {
            TruncateTo(offset) => offset.max(Offset(10)),
            AdvanceLogStart(offset) if offset < Offset(30) => return discard,
            _ => Offset(if is_other { 10 } else { 20 }),
        };
        let is_kept = is_other || LeaderEpoch(3) < self.policy.handover_epoch || self.last_run.has_unreplicated_tails;
        match discard {
            _ if Offset(30) <= from || !is_kept => discard,
            Allowed => AfterSettingAside(from..Offset(30)),
            AfterSettingAside(kept) => AfterSettingAside(kept.start.min(from)..Offset(30)),
            _ => discard,
        }
    }
}

#[test]
fn every_combination_of_facts_keeps_the_records_that_the_release_kept() {
    for facts @ [other, stopped, handover, unverified, forked, unreported, overruled, lost] in combinations() {
        let follower = Follower::new(|Follower { last_run, policy, .. }| {
            last_run.history = if other { History::Other } else { History::Current };
            (last_run.has_unreplicated_tails, policy.is_overruled) = (stopped, overruled);
            [policy.handover_epoch, policy.unverified_epoch] =
                [handover, unverified].map(|it| LeaderEpoch(3 + i32::from(it)));
            policy.fork_point = forked.then_some((LeaderEpoch(3), Offset(25)));
            policy.unreported_fork = unreported.then_some(LeaderEpoch(4));
            policy.missing_below = Offset(if lost { 15 } else { 0 });
        });
        for offset in (5..=35).step_by(5).map(Offset) {
            for action in [TruncateTo(offset), RestartAt(offset), AdvanceLogStart(offset)] {
                for committed in [0, 22, 40] {
                    let expected = follower.released_decision(action, committed);
                    assert_eq!(follower.check(action, committed), expected, "{facts:?} {action:?} {committed}");
                }
            }
        }
    }
}

#[test]
fn a_tail_that_is_set_aside_raises_an_alarm_only_with_a_cause() {
    let check = |from: i64, change: fn(&mut Follower), expected: Option<Loss>| {
        let follower = Follower::new(change);
        assert_eq!(follower.check(TruncateTo(Offset(from)), 40), AfterSettingAside(Offset(from)..Offset(30)));
        assert_eq!(follower.integrity().loss(Offset(from), &follower.view()), expected);
    };
    check(19, |_| {}, Some(Loss::Committed));
    check(20, |it| it.last_run.history = History::Other, Some(Loss::OtherHistory));
    check(20, |it| it.last_run.history = History::Imported, Some(Loss::OtherHistory));
    check(20, |it| it.last_run.has_unreplicated_tails = true, Some(Loss::AcknowledgedAlone));
    fn stop_with_tail(follower: &mut Follower) {
        (follower.last_run.has_unreplicated_tails, follower.last_run.unreplicated_end) = (true, Some(Offset(25)));
    }
    check(24, stop_with_tail, Some(Loss::AcknowledgedAlone));
    check(25, stop_with_tail, None);

    fn hand_over(follower: &mut Follower) -> &mut Follower {
        follower.policy.handover_epoch = LeaderEpoch(4);
        follower
    }
    check(20, |it| hand_over(it).durability = Durability::PageCache, None);
    check(20, |it| hand_over(it).acknowledged_alone_below = 20, None);
    check(20, |it| hand_over(it).acknowledged_alone_below = 21, Some(Loss::AcknowledgedAlone));

    fn return_late(follower: &mut Follower) -> &mut Follower {
        follower.miss_unverified_election(3, 20);
        follower
    }
    check(20, |it| return_late(it).policy.unclean_epoch = Some(LeaderEpoch(3)), None);
    check(20, |it| return_late(it).policy.unclean_epoch = Some(LeaderEpoch(4)), Some(Loss::UncleanElection));
    check(20, |it| return_late(it).policy.unclean_epoch = None, Some(Loss::UncleanElection));
    check(20, |it| return_late(it).policy.missing_below = Offset(21), Some(Loss::LostStart));
    check(20, |it| return_late(it).durability = Durability::PageCache, Some(Loss::UnflushedWinner));
    check(20, |it| return_late(it).last_run.lacks_high_watermarks = true, Some(Loss::UnknownHighWatermark));
}

#[test]
fn a_shutdown_records_only_a_tail_that_was_acknowledged() {
    let has_tail = |change: fn(&mut Follower)| Follower::new(change).integrity().unreplicated_end(Offset(20)).is_some();
    assert!(!has_tail(|it| it.acknowledged_alone_below = 20));
    assert!(has_tail(|it| it.acknowledged_alone_below = 21));
    assert!(has_tail(|it| it.last_run.has_unreplicated_tails = true), "the last shutdown's tail is still there");
}

#[test]
fn an_imported_log_that_retention_has_overtaken_is_deleted() {
    let check = |change: fn(&mut Follower), expected: Discard| {
        let follower = Follower::new(|it| {
            it.last_run.history = History::Imported;
            it.miss_unverified_election(4, 50);
            change(it);
        });
        for action in [RestartAt(Offset(40)), AdvanceLogStart(Offset(30))] {
            assert_eq!(follower.check(action, 50), expected, "{:?} {action:?}", follower.policy);
        }
    };
    let all = || AfterSettingAside(Offset(10)..Offset(30));
    check(|_| {}, Allowed);
    check(|it| it.miss_unverified_election(-1, 0), Allowed);
    check(|it| it.miss_unverified_election(3, 25), AfterSettingAside(Offset(25)..Offset(30)));
    check(|it| it.last_run.history = History::Other, all());
    check(|it| it.policy.fork_point = None, all());
    check(|it| it.policy.missing_below = Offset(40), all());
    check(|it| it.policy.unclean_epoch = Some(LeaderEpoch(5)), all());
    let await_report = |it: &mut Follower| {
        it.miss_unverified_election(-1, 0);
        it.policy.unreported_fork = Some(LeaderEpoch(5));
    };
    check(await_report, Postponed);
}
