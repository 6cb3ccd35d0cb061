//! What the commands that move replicas share: the dry run's table, and a run that signals interrupt.

use anyhow::anyhow;
use serde_json::json;
use tokio::time::Instant;
use vltava_admin::balancer::{Client, Goal, Task};
use vltava_admin::moves::replication::Resize;
use vltava_admin::moves::{Assignment, Execution, Limits, Move, Run};
use vltava_client::Admin;

use super::report::Report;
use super::{Common, Outcome};
use crate::console::Console;
use crate::progress::{ConsoleMonitor, Progress};
use crate::signals::Signals;

/// The partitions whose replication factor changes at a time.
const RESIZED_AT_A_TIME: u16 = 100;

pub fn limits(common: &Common, at_a_time: u16, began: Instant) -> Limits {
    let max_stall = common.limit();
    let quorum_wait = common.quorum_wait();
    Limits { at_a_time, began, max_stall, quorum_wait, is_quorum_lost: common.has_reported_lost_quorum() }
}

/// `None` if this process has to plan: the cluster has no balancer, or a dry run cannot reach the controller.
pub async fn plan_in_controller(
    client: &mut Client,
    goal: Goal,
    limits: Limits,
    is_dry_run: bool,
    console: &mut Console<'_>,
) -> anyhow::Result<Option<Task>> {
    if is_dry_run && limits.is_quorum_lost { Ok(None) } else { Task::plan(client, goal, limits, console).await }
}

/// SIGINT, SIGTERM or SIGHUP cancels the moves. A second signal abandons the cancellation.
pub async fn execute<R: Run>(run: &mut R, connection: &mut R::Connection, console: &mut Console<'_>) -> Outcome {
    let mut signals = Signals::new()?;
    let mut monitor = ConsoleMonitor(Progress::new("partitions moved", 0), console);
    let moved = tokio::select! {
        moved = run.move_all(connection, &mut monitor) => moved,
        () = signals.next() => Err(anyhow!("interrupted; run the command again to continue")),
    };
    drop(monitor);
    let cleaned = tokio::select! {
        cleaned = run.clean_up(connection, console) => cleaned,
        () = signals.interruption() => Err(anyhow!("interrupted")),
    };
    run.outcome(moved, cleaned)
}

/// Carries out moves that change replication factors.
pub async fn resize(
    moves: Vec<Move>,
    assignment: &Assignment,
    admin: &mut Admin,
    common: &Common,
    console: &mut Console<'_>,
) -> Outcome {
    let limits = limits(common, RESIZED_AT_A_TIME, Instant::now());
    execute(&mut Execution::new(Resize, moves, assignment, limits), admin, console).await
}

/// What `--dry-run` shows.
pub fn report(moves: &[Move]) -> Report {
    let mut report = Report::new(&["topic", "partition", "from", "to"]);
    for Move { partition: (topic, index), from, to } in moves {
        report.push(vec![json!(topic), json!(index), json!(from), json!(to)]);
    }
    report
}
