//! `vltava doctor`: lists what is wrong with a cluster or puts it at risk, worst first, with the commands that fix it.
//!
//! [`collection`] asks the cluster for [`facts`] and changes nothing. [`diagnosis`] is a pure function of these facts.

mod collection;
mod diagnosis;
mod facts;
mod finding;

use std::fmt::Write as _;
use std::time::Duration;

use anstyle::{AnsiColor, Style};
use clap::Args;
use serde_json::json;

use super::Common;
use super::report::{Format, Report};
use crate::console::Console;
use finding::{Finding, Severity, shell_words};

#[derive(Debug, Args)]
#[command(
    after_help = "Exit code: 0 if nothing was found, 1 for a critical problem, 3 for warnings, 4 if nothing was \
                        found but a check could not run."
)]
pub struct Arguments {
    /// Report transactions that have been open for longer than this.
    #[arg(long, default_value_t = 900, value_name = "SECONDS")]
    max_transaction_age: u32,
    #[command(flatten)]
    common: Common,
}

/// Returns the exit code.
pub async fn run(arguments: &Arguments, console: &mut Console<'_>) -> anyhow::Result<u8> {
    let common = &arguments.common;
    let target = common.target(&[])?;
    let max_age = Duration::from_secs(arguments.max_transaction_age.into());
    let facts = collection::collect(&target, common.quorum_wait(), max_age).await;
    let findings = diagnosis::diagnose(&facts);
    let mut connection = vec!["--bootstrap-server".to_owned(), target.bootstrap];
    connection.extend(common.config_file().into_iter().flat_map(|file| ["--command-config".to_owned(), file]));
    let text = match common.output {
        Format::Table => text(&findings, &connection, console.colours),
        format => report(&findings, &connection).show(format, false),
    };
    // The exit code holds even if the reader has closed the pipe.
    match console.text(text) {
        Err(error) if error.kind() != std::io::ErrorKind::BrokenPipe => Err(error.into()),
        _ => Ok(findings.first().map_or(0, |worst| exit_code(worst.severity))),
    }
}

/// Code 2 is for a wrong command line.
const fn exit_code(worst: Severity) -> u8 {
    match worst {
        Severity::Critical => 1,
        Severity::Warning => 3,
        Severity::Unknown => 4,
    }
}

/// A command line for a shell. Some of Kafka's tools take the connection's options before their subcommand.
fn command_line(finding: &Finding, connection: &[String]) -> Option<String> {
    let mut words = finding.command.clone()?;
    // add-controller takes a node's properties file in place of the client's.
    let connection = if words.contains(&"--command-config".to_owned()) { &connection[..2] } else { connection };
    let is_before_subcommand = ["kafka-metadata-quorum", "kafka-transactions"].contains(&words[0].as_str());
    let place = if is_before_subcommand { 1 } else { words.iter().take_while(|word| *word != "--").count() };
    words.splice(place..place, connection.iter().cloned());
    Some(format!("vltava {}", shell_words(&words)))
}

fn report(findings: &[Finding], connection: &[String]) -> Report {
    let mut report = Report::new(&["severity", "check", "problem", "fix", "command"]);
    for finding in findings {
        report.push(vec![
            json!(finding.severity.name()),
            json!(finding.check.name()),
            json!(finding.problem),
            json!(finding.fix),
            json!(command_line(finding, connection)),
        ]);
    }
    report
}

fn text(findings: &[Finding], connection: &[String], colours: bool) -> String {
    if findings.is_empty() {
        return "No problem found. All checks ran.\n".to_owned();
    }
    // Names come from the cluster's clients, and must not move the cursor of a terminal.
    let plain = |text: &str| text.replace(char::is_control, "\u{fffd}");
    // One outage prevents many checks. They share an entry.
    let mut entries: Vec<(&Finding, String)> = vec![];
    for finding in findings {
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
            Severity::Unknown => Style::new().bold(),
        };
        let severity = finding.severity.name();
        let _ = writeln!(text, "{style}{severity:<8}{style:#}  {checks}: {}", plain(&finding.problem));
        let _ = writeln!(text, "          {}", plain(&finding.fix));
        if let Some(command) = command_line(finding, connection) {
            let _ = writeln!(text, "          $ {}", plain(&command));
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::facts::Check;
    use super::{Finding, command_line};

    fn check(words: &[&str]) -> String {
        let finding = Finding::warning(Check::Quorum, "", "").with_command(words);
        command_line(&finding, &["--bootstrap-server", "a:1", "--command-config", "my file"].map(str::to_owned))
            .unwrap()
    }

    #[test]
    fn commands_reach_the_examined_cluster_and_quote_names() {
        assert_eq!(
            check(&["transactions", "abort", "--", "-it's"]),
            r"vltava transactions abort --bootstrap-server a:1 --command-config 'my file' -- '-it'\''s'"
        );
        assert_eq!(
            check(&["kafka-metadata-quorum", "--command-config", "server.properties", "add-controller"]),
            "vltava kafka-metadata-quorum --bootstrap-server a:1 --command-config server.properties add-controller"
        );
    }
}
