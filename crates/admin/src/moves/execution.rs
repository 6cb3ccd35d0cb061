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
use crate::failures::{Failures, cannot, together};
use crate::{Monitor, Notices};

pub const LOST_QUORUM: &str = "warning: the metadata quorum is lost: what is shown is stale, and nothing can change \
                               until a majority of the voters runs; see `vltava doctor`";

/// The pause between two checks of the reassignments in progress.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// What differs between a drain and a rebalance.
#[allow(async_fn_in_trait, reason = "no generic caller needs a `Send` future")]
pub trait Operation {
    /// New moves in place of those that have not started, if the operation plans in every round.
    fn replan(&self, assignment: &Assignment) -> Option<Vec<Move>>;

    /// The reassignments in progress to wait for, including those of other commands.
    fn awaited(&self, assignment: &Assignment) -> BTreeSet<Partition>;

    /// Called in every round, before `batch` starts.
    async fn prepare(&mut self, admin: &mut Admin, assignment: &Assignment, batch: &[Move]) -> anyhow::Result<()>;

    /// Undoes what `prepare` did. The broker may still list the moves that were just `cancelled`.
    async fn clean_up(
        &mut self,
        admin: &mut Admin,
        cancelled: &[Partition],
        notices: &mut dyn Notices,
    ) -> anyhow::Result<()>;
}

#[derive(Clone, Copy)]
pub struct Limits {
    pub at_a_time: u16,
    /// The longest time in which no move can advance. It first runs from `began`.
    pub max_stall: Duration,
    pub began: Instant,
    pub quorum_wait: Duration,
    /// The caller has found and reported this.
    pub is_quorum_lost: bool,
}

/// Call [`Execution::clean_up`] however [`Execution::move_all`] ends, also if it is cancelled.
pub struct Execution<O> {
    limits: Limits,
    operation: O,
    tracker: Tracker,
    /// Without a quorum nothing can be cleaned up.
    is_quorum_lost: bool,
}

impl<O: Operation> Execution<O> {
    pub fn new(operation: O, plan: Vec<Move>, assignment: &Assignment, limits: Limits) -> Self {
        Self { limits, operation, tracker: Tracker::new(plan, assignment), is_quorum_lost: limits.is_quorum_lost }
    }

    /// Joins the results of both steps with the moves that were refused.
    pub fn outcome(self, moved: anyhow::Result<()>, cleaned: anyhow::Result<()>) -> anyhow::Result<()> {
        let cleaned = cleaned.map_err(|error| {
            anyhow!("moves or throttles may be left ({error:#}); run the command again, or see `vltava doctor`")
        });
        let mut failures = Failures::to("move");
        self.tracker.failed().iter().for_each(|(partition, cause)| failures.add(name(partition), cause));
        together([failures.finish(), moved, cleaned])
    }

    /// Returns when all moves are complete, or when none could advance for too long.
    pub async fn move_all(&mut self, admin: &mut Admin, monitor: &mut dyn Monitor) -> anyhow::Result<()> {
        let Limits { began: mut advanced_at, max_stall: limit, is_quorum_lost: mut has_warned, .. } = self.limits;
        let mut reported = BTreeSet::new();
        loop {
            admin.restart_time_limit();
            let mut wait = self.limits.quorum_wait;
            if self.is_quorum_lost {
                wait = wait.min(limit.saturating_sub(advanced_at.elapsed()));
            }
            match admin.check_quorum(wait).await {
                QuorumState::Unanswered => {}
                state => self.is_quorum_lost = state == QuorumState::Lost,
            }
            if self.is_quorum_lost {
                if !std::mem::replace(&mut has_warned, true) {
                    monitor.notice(LOST_QUORUM.to_owned())?;
                }
                if advanced_at.elapsed() >= limit {
                    bail!("nothing could be moved for {} s", limit.as_secs());
                }
                sleep(POLL_INTERVAL).await;
                continue;
            }
            let assignment = Assignment::read(admin).await?;
            let round = self.decide(&assignment, monitor)?;
            monitor.left((round.left + self.tracker.failed().len()) as u64)?;
            if round.left == 0 {
                return Ok(monitor.finish()?);
            }
            for (obstacle, partitions) in
                round.blocked.iter().filter(|(obstacle, _)| reported.insert((*obstacle).clone()))
            {
                monitor.notice(format!("waiting to move {}: {obstacle}", names(partitions)))?;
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

    fn decide(&mut self, assignment: &Assignment, monitor: &mut dyn Monitor) -> io::Result<Round> {
        let deleted = self.tracker.observe(assignment);
        monitor.skip(deleted.len() as u64);
        for topic in deleted.iter().map(|(topic, _)| topic).collect::<BTreeSet<_>>() {
            monitor.notice(format!("topic {topic} was deleted, and its moves are skipped"))?;
        }
        if let Some(plan) = self.operation.replan(assignment) {
            self.tracker.replan(plan);
        }
        Ok(self.tracker.next_round(assignment, &self.operation.awaited(assignment), self.limits.at_a_time.into()))
    }

    async fn start(&mut self, admin: &mut Admin, moves: Vec<Move>) -> anyhow::Result<()> {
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
    pub async fn clean_up(&mut self, admin: &mut Admin, notices: &mut dyn Notices) -> anyhow::Result<()> {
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
        self.operation.clean_up(admin, &cancelled, notices).await?;
        if !cancelled.is_empty() {
            notices.notice(format!("cancelled the moves in progress: {}", names(&cancelled)))?;
        }
        failures.finish()
    }
}

fn stuck(round: &Round, limit: Duration) -> anyhow::Error {
    let blocked = names(round.blocked.values().flatten());
    let seconds = limit.as_secs();
    anyhow!("gave up on {blocked} after {seconds} s without progress; see `vltava doctor`, then run the command again")
}
