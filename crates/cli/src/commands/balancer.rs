//! `vltava balancer`: what the controller moves, and why.

use clap::{Args, Subcommand};
use indicatif::{HumanBytes, HumanDuration};
use serde_json::json;
use vltava_admin::balancer::messages::{Broker, Move, Request, Status};
use vltava_admin::balancer::{Client, PAUSED};

use super::report::{Format, Report, Selection, yaml_value};
use super::{Common, Listing, Outcome, can_stop};
use crate::console::Console;

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Show the mode, the brokers' conditions, the moves in progress, and what cannot move.
    Status(Listing),
    /// Show what the mode `continuous` would move now, and why. Changes nothing.
    Plan(Listing),
    /// Start no more moves. Those in progress complete.
    Pause(Common),
    /// End a pause.
    Resume(Common),
    /// Let the balancer move partitions whose replicas an operator has chosen.
    Unpin(UnpinArguments),
}

#[derive(Debug, Args)]
pub struct UnpinArguments {
    #[command(flatten)]
    common: Common,
    /// The topics of those partitions.
    #[arg(required = true)]
    topics: Vec<String>,
}

#[derive(Debug, Args)]
pub struct StateArguments {
    #[command(flatten)]
    common: Common,
    /// The brokers' ids.
    #[arg(required = true)]
    brokers: Vec<i32>,
}

pub async fn run(command: Command, console: &mut Console<'_>) -> Outcome {
    match command {
        Command::Status(common) => status(&common, console).await,
        Command::Plan(common) => plan(&common, console).await,
        Command::Pause(common) => switch(&common, &Request::Pause, console).await,
        Command::Resume(common) => switch(&common, &Request::Resume, console).await,
        Command::Unpin(arguments) => unpin(arguments, console).await,
    }
}

/// `brokers maintenance`.
pub async fn maintain(StateArguments { common, brokers }: StateArguments, console: &mut Console<'_>) -> Outcome {
    let mut client = Client::new(common.admin(console).await?);
    let changed = client.change_brokers(&brokers, |brokers| Request::Maintain { brokers }).await?;
    can_stop::announce(client.admin(), &brokers, &common, console).await?;
    client.await_handovers(&brokers).await?;
    common.show(&brokers_report(&changed), console)
}

/// `brokers activate`.
pub async fn activate(StateArguments { common, brokers }: StateArguments, console: &mut Console<'_>) -> Outcome {
    let mut client = Client::new(common.admin(console).await?);
    let changed = client.change_brokers(&brokers, |brokers| Request::Activate { brokers }).await?;
    common.show(&brokers_report(&changed), console)
}

async fn status(common: &Listing, console: &mut Console<'_>) -> Outcome {
    anyhow::ensure!(
        common.output == Format::Table || common.selection.is_empty(),
        "only the tables of a status sort and filter"
    );
    let status = Client::new(common.admin(console).await?).ask(&Request::Describe).await?;
    match common.output {
        Format::Table => console.text(overview(&status, &common.selection, console.colours)?)?,
        Format::Json => console.text(serde_json::to_string_pretty(&status)? + "\n")?,
        Format::Yaml => {
            for (name, value) in json!(status).as_object().into_iter().flatten() {
                console.text(format_args!("{name}: {}\n", yaml_value(value)))?;
            }
        }
    }
    Ok(())
}

async fn plan(common: &Listing, console: &mut Console<'_>) -> Outcome {
    let preview = Client::new(common.admin(console).await?).preview(vec![], None).await?;
    let mut report = Report::new(&["topic", "partition", "from", "to", "reason", "bytes"]);
    for Move { topic, partition, from, to, reason, bytes, .. } in &preview.moves {
        report.push(vec![json!(topic), json!(partition), json!(from), json!(to), json!(reason), json!(bytes)]);
    }
    common.show(&report, console)?;
    preview.obstacles.iter().try_for_each(|obstacle| console.complain(format_args!("warning: {obstacle}")))?;
    if preview.is_partial {
        console.complain("more moves follow when these are complete")?;
    }
    Ok(())
}

async fn switch(common: &Common, request: &Request, console: &mut Console<'_>) -> Outcome {
    let status = Client::new(common.admin(console).await?).ask(request).await?;
    let mut report = Report::new(&["mode", "paused", "running_moves"]);
    report.push(vec![json!(status.mode), json!(status.is_paused), json!(status.running.len())]);
    common.show(&report, console)
}

async fn unpin(UnpinArguments { common, topics }: UnpinArguments, console: &mut Console<'_>) -> Outcome {
    let (unpinned, failures) = Client::new(common.admin(console).await?).unpin(topics).await?;
    let mut report = Report::new(&["topic", "pinned"]);
    unpinned.iter().for_each(|topic| report.push(vec![json!(topic), json!(false)]));
    common.show_partial(&report, failures, console)
}

/// Sections that are separated by empty lines.
fn overview(status: &Status, selection: &Selection, colours: bool) -> anyhow::Result<String> {
    let tables = selection.apply_each(&[&brokers_report(&status.brokers), &moves_report(&status.running)])?;
    let mut sections = vec![summary(status), tables[0].show(Format::Table, colours)];
    if !status.running.is_empty() {
        sections.push(tables[1].show(Format::Table, colours));
    }
    if !status.limits.is_empty() {
        sections.push(status.limits.iter().map(|limit| format!("{limit}\n")).collect());
    }
    if !status.obstacles.is_empty() {
        sections.push(status.obstacles.iter().map(|it| format!("{}: {it}\n", it.reason)).collect());
    }
    Ok(sections.join("\n"))
}

fn summary(status: &Status) -> String {
    let mut moves = format!("moves: {} running", status.running.len());
    moves += &match (status.is_planned, status.waiting_moves) {
        (false, _) => ", planning".to_owned(),
        (true, 0) => String::new(),
        (true, waiting) => format!(", {waiting} waiting ({})", HumanBytes(status.waiting_bytes)),
    };
    moves += &format!(", {} completed by this controller", status.completed_moves);
    let advised = status.advised_moves;
    let lines = [
        Some(format!("mode: {}", status.mode)),
        Some(moves),
        time(status.remaining_ms).map(|time| format!("time left: about {time}")),
        (advised > 0).then(|| format!("advised moves: {advised}; see `vltava balancer plan`")),
        status.is_rebalancing.then(|| "a requested rebalance is in progress".to_owned()),
        status.is_paused.then(|| PAUSED.to_owned()),
    ];
    lines.into_iter().flatten().map(|line| line + "\n").collect()
}

fn brokers_report(brokers: &[Broker]) -> Report {
    let columns = ["broker", "rack", "condition", "replicas", "bytes", "disk_percent", "dead_in_seconds"];
    let mut report =
        Report::new(&columns).with_alarm(|name, value| name == "condition" && (value == "down" || value == "dead"));
    for broker in brokers {
        report.push(vec![
            json!(broker.id),
            json!(broker.rack),
            json!(broker.condition),
            json!(broker.replicas),
            json!(broker.bytes),
            json!(broker.disk_percent),
            json!(broker.dead_in_ms.map(|ms| ms.div_ceil(1000))),
        ]);
    }
    report
}

fn moves_report(moves: &[Move]) -> Report {
    let columns = ["topic", "partition", "from", "to", "reason", "copied_bytes", "bytes", "time_left_ms", "obstacle"];
    let mut report = Report::new(&columns).with_alarm(|name, value| name == "obstacle" && !value.is_null());
    for running in moves {
        report.push(vec![
            json!(running.topic),
            json!(running.partition),
            json!(running.from),
            json!(running.to),
            json!(running.reason),
            json!(running.copied_bytes),
            json!(running.bytes),
            json!(running.remaining_ms),
            json!(running.obstacle),
        ]);
    }
    report
}

fn time(ms: Option<u64>) -> Option<String> {
    ms.map(|ms| HumanDuration(std::time::Duration::from_millis(ms)).to_string())
}
