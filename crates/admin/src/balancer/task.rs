//! A drain or a rebalance that the controller carries out. The command asks for it, watches it, and ends it if it fails.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{anyhow, bail, ensure};
use tokio::time::sleep;
use vltava_metadata::balancer::Reason;

use super::Client;
use super::messages::{BALANCER, Obstacle, Preview, Rebalance, Request, Status};
use super::status::{DRAINING, MAINTENANCE, PAUSED, check_known};
use super::tracker::{Pace, Tracker, partition_of};
use crate::failures::{brokers, together};
use crate::moves::{Assignment, Limits, Move, POLL_INTERVAL, Run, Stall, drain, names, rebalance};
use crate::{Monitor, Notices};

/// Added to the time limit while no obstacle is known, because a plan waits for the brokers' reports.
const PLANNING_TIME: Duration = Duration::from_secs(15);

#[derive(Clone, Debug)]
pub enum Goal {
    Drain(BTreeSet<i32>),
    Rebalance(Rebalance),
}

pub struct Task {
    /// As previewed, ordered by partition. The controller plans again as it goes.
    pub moves: Vec<Move>,
    goal: Goal,
    at_a_time: u16,
    before: Status,
    tracker: Tracker,
    stall: Stall,
    /// Whether the controller may be working for this command.
    is_open: bool,
}

impl Task {
    /// Changes nothing, and fails for a drain that is impossible. `None` if the cluster has no balancer.
    pub async fn plan(
        client: &mut Client,
        goal: Goal,
        limits: Limits,
        notices: &mut dyn Notices,
    ) -> anyhow::Result<Option<Self>> {
        let before = match client.ask(&Request::Describe).await {
            Err(failure) if failure == BALANCER.unsupported() => return Ok(None),
            status => status.map_err(|failure| failure.context("cannot ask the balancer"))?,
        };
        match &goal {
            Goal::Drain(leaving) => check_known(&before, leaving)?,
            Goal::Rebalance(rebalance) => {
                check_known(&before, &rebalance.excluded.iter().copied().collect())?;
                // A broker that has just started is about to report.
                for broker in before.brokers.iter().filter(|it| !["active", "unreported"].contains(&&*it.condition)) {
                    notices
                        .notice(format!("broker {} is left out: its condition is {}", broker.id, broker.condition))?;
                }
            }
        }
        let preview = goal.preview(client).await?;
        let assignment = Assignment::read(client.admin()).await?;
        let is_relevant = |it: &&Obstacle| goal.is_held_up_by(it, &assignment) || goal.is_warned_by(it);
        let (refusals, warnings): (Vec<_>, Vec<_>) =
            preview.obstacles.iter().filter(is_relevant).partition(|it| it.is_lasting);
        together(refusals.into_iter().map(|obstacle| Err(anyhow!("{obstacle}"))))?;
        warnings.into_iter().try_for_each(|obstacle| notices.notice(format!("warning: {obstacle}")))?;
        let own = preview.moves.into_iter().filter(|planned| goal.includes(planned));
        let mut moves = Vec::from_iter(own.map(|it| Move { partition: partition_of(&it), from: it.from, to: it.to }));
        moves.sort_by(|one, other| one.partition.cmp(&other.partition));
        let tracker = Tracker::new(goal.clone(), &moves, &assignment);
        let stall = Stall::new(limits);
        Ok(Some(Self { moves, goal, at_a_time: limits.at_a_time, before, tracker, stall, is_open: false }))
    }

    /// Call this after the moves. Returns whether no lasting obstacle is left.
    pub async fn finish(&self, client: &mut Client, notices: &mut dyn Notices) -> anyhow::Result<bool> {
        if let Goal::Drain(leaving) = &self.goal {
            drain::report_drained(client.admin(), leaving, notices).await?;
            let next_step = "stop the drained brokers, or put them back to use with `vltava brokers activate`";
            notices.notice(next_step.to_owned())?;
            return Ok(true);
        }
        // The controller has discarded its plan together with the rebalance.
        let Preview { moves, obstacles, .. } = self.goal.preview(client).await?;
        let undone = Vec::from_iter(moves.iter().map(partition_of).filter(|it| self.tracker.was_cancelled(it)));
        ensure!(undone.is_empty(), "cannot move {}: another command has ended the rebalance", names(&undone));
        rebalance::elect_preferred_leaders(client.admin(), notices).await?;
        obstacles.iter().try_for_each(|obstacle| notices.notice(format!("warning: {obstacle}")))?;
        Ok(!obstacles.iter().any(|obstacle| obstacle.is_lasting))
    }

    async fn start(&mut self, client: &mut Client) -> anyhow::Result<Status> {
        let request = match &self.goal {
            Goal::Drain(leaving) => {
                Request::Drain { brokers: Vec::from_iter(leaving.clone()), max_moves: self.at_a_time }
            }
            Goal::Rebalance(rebalance) => Request::StartRebalance(rebalance.clone()),
        };
        self.is_open = true;
        let started = client.ask(&request).await;
        // A request that has timed out may still take effect.
        self.is_open = started.as_ref().err().is_none_or(|failure| failure.is_retriable);
        Ok(started?)
    }

    /// The requests that put back what the command found. A broker that was drained before stays so.
    fn reversal(&self, status: &Status) -> Vec<Request> {
        let Goal::Drain(leaving) = &self.goal else { return vec![Request::StopRebalance] };
        let is_draining = |id: &i32| status.broker(*id).is_some_and(|broker| broker.condition == DRAINING);
        let before = leaving.iter().filter(|id| is_draining(id)).filter_map(|id| self.before.broker(*id));
        let mut maintained = vec![];
        let mut active = vec![];
        for broker in before.filter(|broker| broker.condition != DRAINING || broker.replicas > 0) {
            if broker.condition == MAINTENANCE { &mut maintained } else { &mut active }.push(broker.id);
        }
        vec![Request::Maintain { brokers: maintained }, Request::Activate { brokers: active }]
    }
}

impl Run for Task {
    type Connection = Client;

    async fn move_all(&mut self, client: &mut Client, monitor: &mut dyn Monitor) -> anyhow::Result<()> {
        let has_work = match &self.goal {
            Goal::Drain(leaving) => leaving.iter().any(|id| self.before.broker(*id).is_some_and(|it| it.replicas > 0)),
            Goal::Rebalance(_) => true,
        };
        ensure!(!self.before.is_paused || !has_work, PAUSED);
        let mut status = self.start(client).await?;
        self.stall.on_advanced();
        let mut reported = BTreeSet::new();
        loop {
            let round = self.tracker.observe(&status, &Assignment::read(client.admin()).await?);
            monitor.skip(round.deleted.len() as u64);
            for topic in round.deleted.iter().map(|(topic, _)| topic).collect::<BTreeSet<_>>() {
                monitor.notice(format!("topic {topic} was deleted, and its moves are skipped"))?;
            }
            monitor.left(round.left)?;
            for (cause, blocked) in round.blocked.iter().filter(|(cause, _)| reported.insert((*cause).clone())) {
                monitor.notice(format!("waiting to move {blocked}: {cause}"))?;
            }
            match round.pace {
                Pace::Complete => {
                    self.is_open = false;
                    return Ok(monitor.finish()?);
                }
                Pace::Revoked(ids) => bail!("another command has ended the drain of {}", brokers(&ids)),
                Pace::Advancing => self.stall.on_advanced(),
                Pace::Blocked if self.stall.is_over(Duration::ZERO) => {
                    return Err(self.stall.give_up(Vec::from_iter(round.blocked.into_values()).join(", ")));
                }
                Pace::Planning if self.stall.is_over(PLANNING_TIME) => return Err(self.stall.give_up("the balancer")),
                Pace::Blocked | Pace::Planning => {}
            }
            status = loop {
                sleep(POLL_INTERVAL).await;
                self.stall.await_quorum(client.admin(), monitor).await?;
                match client.ask(&Request::Describe).await {
                    Err(failure) if failure.is_retriable && !self.stall.is_over(Duration::ZERO) => {}
                    status => break status?,
                }
            };
        }
    }

    async fn clean_up(&mut self, client: &mut Client, notices: &mut dyn Notices) -> anyhow::Result<()> {
        if !self.is_open {
            return Ok(());
        }
        ensure!(!self.stall.is_quorum_lost, "nothing can be cancelled now");
        let mut status = client.ask(&Request::Describe).await?;
        let mut cancelled =
            BTreeSet::from_iter(status.running.iter().filter(|it| self.goal.includes(it)).map(partition_of));
        for request in self.reversal(&status) {
            status = client.ask(&request).await?;
        }
        status.running.iter().for_each(|running| _ = cancelled.remove(&partition_of(running)));
        if !cancelled.is_empty() {
            notices.notice(format!("cancelled the moves in progress: {}", names(&cancelled)))?;
        }
        Ok(())
    }

    fn outcome(&self, moved: anyhow::Result<()>, cleaned: anyhow::Result<()>) -> anyhow::Result<()> {
        let goes_on = |error| anyhow!("the controller may go on moving ({error:#}); see `vltava balancer status`");
        together([moved, cleaned.map_err(goes_on)])
    }
}

impl Goal {
    async fn preview(&self, client: &mut Client) -> anyhow::Result<Preview> {
        Ok(match self {
            Self::Drain(leaving) => client.preview(leaving.iter().copied().collect(), None).await?,
            Self::Rebalance(rebalance) => client.preview(vec![], Some(rebalance.clone())).await?,
        })
    }

    /// The controller also works on repairs, and on the drains of other commands.
    pub(super) fn includes(&self, planned: &super::messages::Move) -> bool {
        match self {
            Self::Drain(leaving) => planned.from.iter().any(|id| leaving.contains(id) && !planned.to.contains(id)),
            Self::Rebalance(_) => !is_urgent(&planned.reason),
        }
    }

    /// An obstacle of a drain that holds up no partition says what the drain gives up.
    fn is_warned_by(&self, obstacle: &Obstacle) -> bool {
        matches!(self, Self::Drain(_)) && obstacle.reason == Reason::Drain.name() && obstacle.partition_count == 0
    }

    /// A rebalance leaves out what cannot move.
    pub(super) fn is_held_up_by(&self, obstacle: &Obstacle, assignment: &Assignment) -> bool {
        let Self::Drain(leaving) = self else { return false };
        let may_be_leaving = |name: &String| {
            let partition = name.rsplit_once('-').and_then(|(topic, index)| Some((topic.into(), index.parse().ok()?)));
            let hosted = partition.and_then(|partition| assignment.hosted.get(&partition));
            hosted.is_none_or(|hosted| hosted.replicas.iter().any(|id| leaving.contains(id)))
        };
        let has_unnamed = obstacle.partition_count > obstacle.partitions.len() as u64;
        is_urgent(&obstacle.reason) && (has_unnamed || obstacle.partitions.iter().any(may_be_leaving))
    }
}

fn is_urgent(reason: &str) -> bool {
    reason == Reason::Repair.name() || reason == Reason::Drain.name()
}
