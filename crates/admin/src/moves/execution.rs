//! Carries out the moves of a drain or a rebalance, and cleans up however that ends.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::Duration;

use anyhow::anyhow;
use tokio::time::sleep;
use vltava_client::Admin;
use vltava_client::admin::Partition;
use vltava_types::ErrorCode;

use super::tracker::{Round, Tracker, name, names};
use super::{Assignment, Limits, Move, POLL_INTERVAL, Stall};
use crate::failures::{Failures, cannot, together};
use crate::{Monitor, Notices};

/// A drain or a rebalance in progress, whether this process or the controller moves the replicas.
#[allow(async_fn_in_trait, reason = "no generic caller needs a `Send` future")]
pub trait Run {
    type Connection;

    /// Returns when all moves are complete, or when none could advance for too long.
    async fn move_all(&mut self, connection: &mut Self::Connection, monitor: &mut dyn Monitor) -> anyhow::Result<()>;

    /// Cancels the moves in progress, so that none continues unattended. Their partitions keep their old replicas. Call
    /// this however [`Run::move_all`] ends, also if it is cancelled.
    async fn clean_up(&mut self, connection: &mut Self::Connection, notices: &mut dyn Notices) -> anyhow::Result<()>;

    /// Joins the results of both steps.
    fn outcome(&self, moved: anyhow::Result<()>, cleaned: anyhow::Result<()>) -> anyhow::Result<()>;
}

/// What differs between a drain and a rebalance.
#[allow(async_fn_in_trait, reason = "no generic caller needs a `Send` future")]
pub trait Operation {
    /// Otherwise the controller refuses a move that changes the number of replicas.
    const CHANGES_REPLICATION_FACTOR: bool = false;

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

/// Starts the moves from this process.
pub struct Execution<O> {
    at_a_time: u16,
    operation: O,
    tracker: Tracker,
    stall: Stall,
}

impl<O: Operation> Execution<O> {
    pub fn new(operation: O, plan: Vec<Move>, assignment: &Assignment, limits: Limits) -> Self {
        let tracker = Tracker::new(plan, assignment);
        let stall = Stall::new(limits);
        Self { at_a_time: limits.at_a_time, operation, tracker, stall }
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
        Ok(self.tracker.next_round(assignment, &self.operation.awaited(assignment), self.at_a_time.into()))
    }

    async fn start(&mut self, admin: &mut Admin, moves: Vec<Move>) -> anyhow::Result<()> {
        if moves.is_empty() {
            return Ok(());
        }
        let moves: BTreeMap<_, _> = moves.into_iter().map(|m| (m.partition, Some(m.to))).collect();
        let outcomes = admin.alter_reassignments(&moves, O::CHANGES_REPLICATION_FACTOR).await;
        for (partition, outcome) in outcomes.map_err(cannot("move partitions"))? {
            match outcome {
                // The next round sees that the topic is gone.
                Err(error) if error.code == ErrorCode::UnknownTopicOrPartition => {}
                Err(error) => self.tracker.on_refused(partition, error.to_string()),
                Ok(()) => {}
            }
        }
        Ok(())
    }
}

impl<O: Operation> Run for Execution<O> {
    type Connection = Admin;

    fn outcome(&self, moved: anyhow::Result<()>, cleaned: anyhow::Result<()>) -> anyhow::Result<()> {
        let cleaned = cleaned.map_err(|error| {
            anyhow!("moves or throttles may be left ({error:#}); run the command again, or see `vltava doctor`")
        });
        let mut failures = Failures::to("move");
        self.tracker.failed().iter().for_each(|(partition, cause)| failures.add(name(partition), cause));
        together([failures.finish(), moved, cleaned])
    }

    async fn move_all(&mut self, admin: &mut Admin, monitor: &mut dyn Monitor) -> anyhow::Result<()> {
        let mut reported = BTreeSet::new();
        loop {
            self.stall.await_quorum(admin, monitor).await?;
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
                self.stall.on_advanced();
            } else if self.stall.is_over(Duration::ZERO) {
                return Err(self.stall.give_up(names(round.blocked.values().flatten())));
            }
            self.operation.prepare(admin, &assignment, &round.start).await?;
            self.start(admin, round.start).await?;
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn clean_up(&mut self, admin: &mut Admin, notices: &mut dyn Notices) -> anyhow::Result<()> {
        if self.stall.is_quorum_lost {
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
