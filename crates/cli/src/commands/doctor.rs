//! `vltava doctor`: lists what is wrong with a cluster or puts it at risk, worst first, with the commands that fix it.

use std::fmt::Write as _;
use std::time::Duration;

use anstyle::{AnsiColor, Style};
use clap::Args;
use serde_json::json;
use vltava_admin::health::{self, Finding, Severity, Verdict};
use vltava_admin::remedies::Remedy;

use super::Common;
use super::report::{Format, Report};
use crate::console::Console;

#[derive(Debug, Args)]
#[command(after_help = "Exit code: 0 if no problem was found, 1 for a critical one, 3 for warnings, 4 if none was \
                        found but a check could not run.")]
pub struct Arguments {
    /// Report transactions that have been open for longer than this.
    #[arg(long, default_value_t = health::MAX_TRANSACTION_AGE_SECONDS, value_name = "SECONDS")]
    max_transaction_age: u32,
    #[command(flatten)]
    common: Common,
}

/// Returns the exit code.
pub async fn run(arguments: &Arguments, console: &mut Console<'_>) -> anyhow::Result<u8> {
    let common = &arguments.common;
    let target = common.target(&[])?;
    let examined = health::Target {
        options: target.options.clone(),
        security: target.security().clone(),
        quorum_wait: common.quorum_wait(),
        max_transaction_age: Duration::from_secs(arguments.max_transaction_age.into()),
    };
    let mut reached = common.reach(&target, console).await;
    let verdict = Verdict::of(&health::collect(reached.as_mut().map_err(|error| error.to_string()), &examined).await);
    let mut connection = vec!["--bootstrap-server".to_owned(), target.bootstrap];
    connection.extend(common.config_file().into_iter().flat_map(|file| ["--command-config".to_owned(), file]));
    let text = match common.output {
        Format::Table => text(&verdict, &connection, console.colours),
        format => report(&verdict.findings, &connection).show(format, false),
    };
    // The exit code holds even if the reader has closed the pipe.
    match console.text(text) {
        Err(error) if error.kind() != std::io::ErrorKind::BrokenPipe => Err(error.into()),
        _ => Ok(verdict.severity().map_or(0, exit_code)),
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

fn report(findings: &[Finding], connection: &[String]) -> Report {
    let mut report = Report::new(&["severity", "check", "problem", "fix", "command", "remedy"]);
    for finding in findings {
        report.push(vec![
            json!(finding.severity.name()),
            json!(finding.check.name()),
            json!(finding.problem),
            json!(finding.fix),
            json!(finding.command_line(connection)),
            json!(finding.remedy.as_ref().map(Remedy::name)),
        ]);
    }
    report
}

fn text(verdict: &Verdict, connection: &[String], colours: bool) -> String {
    // Names come from the cluster's clients, and must not move the cursor of a terminal.
    let plain = |text: &str| text.replace(char::is_control, "\u{fffd}");
    // One outage prevents many checks. They share an entry.
    let mut entries: Vec<(&Finding, String)> = vec![];
    for finding in &verdict.findings {
        let is_alike = |other: &Finding| {
            other.severity == Severity::Unknown && other.problem == finding.problem && other.fix == finding.fix
        };
        match entries.iter_mut().find(|(other, _)| is_alike(other)) {
            Some((_, checks)) => checks.extend([", ", finding.check.name()]),
            None => entries.push((finding, finding.check.name().to_owned())),
        }
    }
    let mut text = String::new();
    for (finding, checks) in entries {
        let style = match finding.severity {
            _ if !colours => Style::new(),
            Severity::Critical => AnsiColor::Red.on_default().bold(),
            Severity::Warning => AnsiColor::Yellow.on_default().bold(),
            Severity::Unknown | Severity::Note => Style::new().bold(),
        };
        let severity = finding.severity.name();
        let _ = writeln!(text, "{style}{severity:<8}{style:#}  {checks}: {}", plain(&finding.problem));
        let _ = writeln!(text, "          {}", plain(&finding.fix));
        if let Some(command) = finding.command_line(connection) {
            let _ = writeln!(text, "          $ {}", plain(&command));
        }
    }
    if verdict.severity().is_none() {
        text += if verdict.has_denials { "No problem found.\n" } else { "No problem found. All checks ran.\n" };
    }
    text
}
