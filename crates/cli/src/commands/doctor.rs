//! `vltava doctor`: lists what is wrong with a cluster or puts it at risk, worst first, with the commands that fix it.

use std::fmt::Write as _;

use anstyle::{AnsiColor, Style};
use clap::Args;
use serde_json::json;
use vltava_admin::events::printable;
use vltava_admin::health::{self, Item, Severity, Verdict};
use vltava_admin::remedies::Remedy;
use vltava_admin::units::Unit;

use super::Common;
use super::report::{Format, Report};
use crate::console::Console;

#[derive(Debug, Args)]
#[command(after_help = "Exit code: 0 if no problem was found, 1 for a critical one, 3 for warnings, 4 if none was \
                        found but a check could not run.")]
pub struct Arguments {
    /// Report transactions that have been open for longer than this.
    #[arg(long, default_value_t = health::MAX_TRANSACTION_AGE_SECONDS, value_name = "SECONDS")]
    #[arg(value_parser = super::quantity::<u32>(Unit::SECONDS, 0))]
    max_transaction_age: u32,
    /// Also go through the checklist for production: replication, racks, security, open files, backups and commit times.
    #[arg(long)]
    production: bool,
    #[command(flatten)]
    common: Common,
}

/// Returns the exit code.
pub async fn run(arguments: &Arguments, console: &mut Console<'_>) -> anyhow::Result<u8> {
    let common = &arguments.common;
    let target = common.target(&[])?;
    let examined = common.examined(&target, arguments.max_transaction_age);
    let mut reached = common.reach(&target, console).await;
    let facts = health::collect(reached.as_mut().map_err(|error| error.to_string()), &examined).await;
    let mut verdict = Verdict::of(&facts);
    if arguments.production {
        // The checklist has them too, after the repairs that must come first.
        let repeated = health::notes_on_defaults(&facts);
        verdict.findings.retain(|finding| !repeated.contains(finding));
    }
    let mut items = Vec::from_iter(verdict.findings.iter().map(Item::from));
    if arguments.production {
        items.extend(health::checklist(&facts));
    }
    let worst = items.iter().filter_map(|item| item.severity).min().filter(|worst| *worst != Severity::Note);
    let mut connection = vec!["--bootstrap-server".to_owned(), target.bootstrap];
    connection.extend(common.config_file().into_iter().flat_map(|file| ["--command-config".to_owned(), file]));
    let text = match common.output {
        Format::Table => text(&items, &connection, console.colours) + closing(worst, &verdict),
        format => report(&items, &verdict, &connection).show(format, false),
    };
    // The exit code holds even if the reader has closed the pipe.
    match console.text(text) {
        Err(error) if error.kind() != std::io::ErrorKind::BrokenPipe => Err(error.into()),
        _ => Ok(worst.map_or(0, exit_code)),
    }
}

/// Code 2 is for a wrong command line.
const fn exit_code(worst: Severity) -> u8 {
    match worst {
        Severity::Critical => 1,
        Severity::Warning => 3,
        Severity::Unknown => 4,
        Severity::Note => 0,
    }
}

fn label(item: &Item) -> &'static str {
    item.severity.map_or("ok", Severity::name)
}

/// `items` begins with the verdict's findings.
fn report(items: &[Item], verdict: &Verdict, connection: &[String]) -> Report {
    let mut report = Report::new(&["severity", "check", "problem", "fix", "command", "remedy"]);
    for (index, item) in items.iter().enumerate() {
        report.push(vec![
            json!(label(item)),
            json!(item.check),
            json!(item.text),
            json!(item.fix),
            json!(item.command_line(connection)),
            json!(verdict.findings.get(index).and_then(|finding| finding.remedy.as_ref()).map(Remedy::name)),
        ]);
    }
    report
}

fn text(items: &[Item], connection: &[String], colours: bool) -> String {
    // One outage prevents many checks. They share an entry.
    let mut entries: Vec<(&Item, String)> = vec![];
    for item in items {
        let is_alike = |other: &Item| {
            other.severity == Some(Severity::Unknown) && other.text == item.text && other.fix == item.fix
        };
        match entries.iter_mut().find(|(other, _)| is_alike(other)) {
            Some((_, checks)) => checks.extend([", ", item.check]),
            None => entries.push((item, item.check.to_owned())),
        }
    }
    let mut text = String::new();
    for (item, checks) in entries {
        let style = match item.severity {
            _ if !colours => Style::new(),
            Some(Severity::Critical) => AnsiColor::Red.on_default().bold(),
            Some(Severity::Warning) => AnsiColor::Yellow.on_default().bold(),
            Some(Severity::Unknown | Severity::Note) => Style::new().bold(),
            None => AnsiColor::Green.on_default(),
        };
        let _ = writeln!(text, "{style}{:<8}{style:#}  {checks}: {}", label(item), printable(&item.text));
        if item.severity.is_some() {
            let _ = writeln!(text, "          {}", printable(&item.fix));
        }
        for command in item.command_lines(connection) {
            let _ = writeln!(text, "          $ {}", printable(&command));
        }
    }
    text
}

const fn closing(worst: Option<Severity>, verdict: &Verdict) -> &'static str {
    match worst {
        Some(_) => "",
        None if verdict.has_client_notes => "No problem found in the cluster, but the notes name trouble.\n",
        None if verdict.has_denials => "No problem found.\n",
        None => "No problem found. All checks ran.\n",
    }
}
