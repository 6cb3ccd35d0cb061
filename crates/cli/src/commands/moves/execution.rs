//! Carries out the moves of a drain or a rebalance, and cleans up however that ends.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::Duration;

use anyhow::{anyhow, bail};
use tokio::time::{Instant, sleep};
use vltava_client::Admin;
use vltava_client::admin::{Partition, QuorumState};
use vltava_types::ErrorCode;

use super::tracker::{Round, Tracker, name, names};
use super::{Assignment, Move};
use crate::commands::{Common, Outcome};
use crate::console::Console;
use crate::failures::{Failures, cannot, together};
use crate::progress::Progress;
use crate::signals::Signals;

/// The pause between two checks of the reassignments in progress.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// What differs between the commands.
pub trait Operation {
    /// New moves in place of those that have not started, if the operation plans in every round.
    fn replan(&self, assignment: &Assignment) -> Option<Vec<Move>>;

    /// The reassignments in progress to wait for, including those of other commands.
    fn awaited(&self, assignment: &Assignment) -> BTreeSet<Partition>;

    /// Called in every round, before `batch` starts.
    async fn prepare(&mut self, admin: &mut Admin, assignment: &Assignment, batch: &[Move]) -> Outcome;

    /// Undoes what `prepare` did. The broker may still list the moves that were just `cancelled`.
    async fn clean_up(&mut self, admin: &mut Admin, cancelled: &[Partition], console: &mut Console<'_>) -> Outcome;
}

pub struct Execution<'a, O> {
    common: &'a Common,
    operation: O,
    tracker: Tracker,
    at_a_time: usize,
    /// Without a quorum nothing can be cleaned up.
    is_quorum_lost: bool,
}

impl<'a, O: Operation> Execution<'a, O> {
    pub fn new(common: &'a Common, operation: O, plan: Vec<Move>, assignment: &Assignment, at_a_time: u16) -> Self {
        let tracker = Tracker::new(plan, assignment);
        Self {
            common,
            operation,
            tracker,
            at_a_time: at_a_time.into(),
            is_quorum_lost: common.has_reported_lost_quorum(),
        }
    }

    /// Returns when all moves are complete, when none could advance for `--timeout`, or on SIGINT, SIGTERM or SIGHUP.
    /// The timeout first runs from `began`.
    pub async fn run(mut self, admin: &mut Admin, began: Instant, console: &mut Console<'_>) -> Outcome {
        let mut signals = Signals::new()?;
        let outcome = tokio::select! {
            outcome = self.move_all(admin, began, console) => outcome,
            () = signals.next() => Err(anyhow!("interrupted; run the command again to continue")),
        };
        let cleaned = tokio::select! {
            cleaned = self.clean_up(admin, console) => cleaned,
            () = signals.interruption() => Err(anyhow!("interrupted")),
        };
        let cleaned = cleaned.map_err(|error| {
            anyhow!("moves or throttles may be left ({error:#}); run the command again, or see `vltava doctor`")
        });
        let mut failures = Failures::to("move");
        self.tracker.failed().iter().for_each(|(partition, cause)| failures.add(name(partition), cause));
        together([failures.finish(), outcome, cleaned])
    }

    async fn move_all(&mut self, admin: &mut Admin, mut advanced_at: Instant, console: &mut Console<'_>) -> Outcome {
        let mut progress = Progress::new("partitions moved", 0);
        let mut reported = BTreeSet::new();
        let limit = self.common.limit();
        loop {
            admin.restart_time_limit();
            let mut wait = self.common.quorum_wait();
            if self.is_quorum_lost {
                wait = wait.min(limit.saturating_sub(advanced_at.elapsed()));
            }
            match admin.check_quorum(wait).await {
                QuorumState::Unanswered => {}
                state => self.is_quorum_lost = state == QuorumState::Lost,
            }
            if self.is_quorum_lost {
                self.common.report_lost_quorum(console)?;
                if advanced_at.elapsed() >= limit {
                    bail!("nothing could be moved for {} s", limit.as_secs());
                }
                sleep(POLL_INTERVAL).await;
                continue;
            }
            let assignment = Assignment::read(admin).await?;
            let round = self.decide(&assignment, &mut progress, console)?;
            progress.show_left((round.left + self.tracker.failed().len()) as u64, console)?;
            if round.left == 0 {
                return Ok(progress.finish(console)?);
            }
            for (obstacle, partitions) in
                round.blocked.iter().filter(|(obstacle, _)| reported.insert((*obstacle).clone()))
            {
                console.complain(format_args!("waiting to move {}: {obstacle}", names(partitions)))?;
            }
            if !round.is_stuck() {
                advanced_at = Instant::now();
            } else if advanced_at.elapsed() >= limit {
                return Err(stuck(&round, limit));
            }
            self.operation.prepare(admin, &assignment, &round.start).await?;
            self.start(admin, round.start).await?;
            sleep(POLL_INTERVAL).await;
        }
    }

    fn decide(
        &mut self,
        assignment: &Assignment,
        progress: &mut Progress,
        console: &mut Console<'_>,
    ) -> io::Result<Round> {
        let deleted = self.tracker.observe(assignment);
        progress.skip(deleted.len() as u64);
        for topic in deleted.iter().map(|(topic, _)| topic).collect::<BTreeSet<_>>() {
            console.complain(format_args!("topic {topic} was deleted, and its moves are skipped"))?;
        }
        if let Some(plan) = self.operation.replan(assignment) {
            self.tracker.replan(plan);
        }
        Ok(self.tracker.next_round(assignment, &self.operation.awaited(assignment), self.at_a_time))
    }

    async fn start(&mut self, admin: &mut Admin, moves: Vec<Move>) -> Outcome {
        if moves.is_empty() {
            return Ok(());
        }
        let moves: BTreeMap<_, _> = moves.into_iter().map(|m| (m.partition, Some(m.to))).collect();
        for (partition, outcome) in admin.alter_reassignments(&moves, false).await.map_err(cannot("move partitions"))? {
            match outcome {
                // The next round sees that the topic is gone.
                Err(error) if error.code == ErrorCode::UnknownTopicOrPartition => {}
                Err(error) => self.tracker.on_refused(partition, error.to_string()),
                Ok(()) => {}
            }
        }
        Ok(())
    }

    /// Cancels this command's moves in progress, so that none continues unattended. Their partitions keep their old
    /// replicas.
    async fn clean_up(&mut self, admin: &mut Admin, console: &mut Console<'_>) -> Outcome {
        if self.is_quorum_lost {
            anyhow::ensure!(!self.tracker.has_started(), "nothing can be cancelled now");
            return Ok(());
        }
        let own = self.tracker.own_moves(&Assignment::read(admin).await?);
        let mut failures = Failures::to("cancel the move of");
        let mut cancelled = vec![];
        if !own.is_empty() {
            let cancellations = own.into_iter().map(|partition| (partition, None)).collect();
            let outcomes = admin.alter_reassignments(&cancellations, true).await.map_err(cannot("cancel moves"))?;
            for (partition, outcome) in outcomes {
                let is_over =
                    |code| matches!(code, ErrorCode::NoReassignmentInProgress | ErrorCode::UnknownTopicOrPartition);
                match outcome {
                    Ok(()) => cancelled.push(partition),
                    Err(error) if is_over(error.code) => {}
                    Err(error) => failures.add(name(&partition), error),
                }
            }
        }
        self.operation.clean_up(admin, &cancelled, console).await?;
        if !cancelled.is_empty() {
            console.complain(format_args!("cancelled the moves in progress: {}", names(&cancelled)))?;
        }
        failures.finish()
    }
}

fn stuck(round: &Round, limit: Duration) -> anyhow::Error {
    let blocked = names(round.blocked.values().flatten());
    let seconds = limit.as_secs();
    anyhow!("gave up on {blocked} after {seconds} s without progress; see `vltava doctor`, then run the command again")
}
