//! `vltava brokers can-stop`: what would suffer if some nodes stopped now.

use std::collections::BTreeSet;
use std::io;

use clap::Args;
use serde_json::json;
use vltava_admin::health::{Harm, StopError, StopImpact, check_stop_with_racks};
use vltava_client::Admin;

use super::Common;
use super::report::{Format, Report};
use crate::console::Console;

/// As the doctor's for a warning, and for a check that could not run.
const WOULD_SUFFER: u8 = 3;
const NOT_CHECKED: u8 = 4;

#[derive(Debug, Args)]
#[command(
    after_help = "Exit code: 0 if they can stop, 3 if a topic or the quorum would suffer, 4 if nothing was found \
                        but a check could not run, 1 for an error."
)]
pub struct Arguments {
    #[command(flatten)]
    common: Common,
    /// The ids of the brokers or controllers that would be down together.
    #[arg(required_unless_present = "racks")]
    nodes: Vec<i32>,
    /// All nodes with this broker.rack would be down too. Can be repeated.
    #[arg(long = "rack", value_name = "RACK")]
    racks: Vec<String>,
}

/// Returns the exit code.
pub async fn run(Arguments { common, nodes, racks }: Arguments, console: &mut Console<'_>) -> anyhow::Result<u8> {
    let mut admin = common.admin(console).await?;
    if common.has_reported_lost_quorum() {
        return Err(StopError::QuorumLost.into());
    }
    let impact = check(&mut admin, &nodes, &racks, &common).await?;
    let (code, verdict) = match (&impact.harms[..], &impact.gaps[..]) {
        ([], []) => (0, "Yes: no topic would suffer, and the quorum keeps its majority."),
        ([], _) => (NOT_CHECKED, "Unknown: not everything could be checked."),
        _ => (WOULD_SUFFER, "No:"),
    };
    let text = match common.output {
        Format::Table => impact.harms.iter().fold(format!("{verdict}\n"), |text, harm| text + &format!("  {harm}\n")),
        format => report(&impact.harms).show(format, false),
    };
    let printed = console.text(text).and_then(|()| warn(&impact.gaps, console));
    // The exit code holds even if the reader has closed the pipe.
    match printed {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => Err(error.into()),
        _ => Ok(code),
    }
}

/// Prints the answer as warnings, for a command that prepares a stop.
pub async fn announce(admin: &mut Admin, nodes: &[i32], common: &Common, console: &mut Console<'_>) -> io::Result<()> {
    admin.restart_time_limit();
    let lines = match check(admin, nodes, &[], common).await {
        Ok(StopImpact { harms, gaps }) => {
            harms.iter().map(|harm| format!("after a stop, {harm}")).chain(gaps).collect()
        }
        Err(error) => vec![error.to_string()],
    };
    warn(&lines, console)
}

async fn check(admin: &mut Admin, nodes: &[i32], racks: &[String], common: &Common) -> Result<StopImpact, StopError> {
    let nodes = BTreeSet::from_iter(nodes.iter().copied());
    Box::pin(check_stop_with_racks(admin, &nodes, racks, common.quorum_wait())).await
}

fn warn(lines: &[String], console: &mut Console<'_>) -> io::Result<()> {
    lines.iter().try_for_each(|line| console.complain(format_args!("warning: {line}")))
}

fn report(harms: &[Harm]) -> Report {
    let mut report = Report::new(&["effect", "topic", "partitions", "problem"]);
    for harm in harms {
        let (topic, partitions) = match harm {
            Harm::QuorumLost { .. } => (None, None),
            Harm::Topic { name, partitions, .. } => (Some(name), Some(partitions)),
        };
        report.push(vec![json!(harm.name()), json!(topic), json!(partitions), json!(harm.to_string())]);
    }
    report
}
