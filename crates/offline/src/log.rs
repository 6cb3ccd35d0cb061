//! `vltava log`: lists and verifies the segments of a log directory, without a broker.

pub mod discovery;

use std::path::{Path, PathBuf};

use anyhow::Context as _;
use clap::{Args, Subcommand};
use serde_json::json;
use vltava_cli::commands::report::{Format, Report, Selection};
use vltava_cli::console::Console;
use vltava_storage::{Depth, Finding, Inspection, Severity, StorageError, inspect};

#[derive(Debug, Subcommand)]
pub enum LogCommand {
    /// List the segments of a directory with their offsets, and the problems that their batch headers show.
    Inspect(LogArguments),
    /// Read and check every byte of a directory, and list only the problems.
    Verify(LogArguments),
}

#[derive(Debug, Args)]
pub struct LogArguments {
    /// A log directory (an entry of log.dirs), a partition's directory, a .log file, or a directory that contains log
    /// directories, such as ./vltava-cluster. No broker may be using it.
    path: PathBuf,
    /// How to show results.
    #[arg(short, long, value_enum, default_value_t)]
    output: Format,
    #[command(flatten)]
    selection: Selection,
}

/// Returns the exit code: 1 if a log is corrupt. A log that cannot be read is an error.
pub fn run(command: &LogCommand, console: &mut Console<'_>) -> anyhow::Result<u8> {
    let (arguments, depth) = match command {
        LogCommand::Inspect(arguments) => (arguments, Depth::Headers),
        LogCommand::Verify(arguments) => (arguments, Depth::Everything),
    };
    let path = &arguments.path;
    let inspection = inspect_all(path, depth).with_context(|| format!("cannot inspect {}", path.display()))?;
    let report = match depth {
        Depth::Headers => segments(&inspection),
        Depth::Everything => findings(&inspection),
    };
    console.text(arguments.selection.apply(&report)?.show(arguments.output, console.colours))?;
    if arguments.output == Format::Table {
        console.line(summary(&inspection))?;
    }
    Ok(u8::from(!inspection.is_intact()))
}

fn inspect_all(path: &Path, depth: Depth) -> anyhow::Result<Inspection> {
    let logs = discovery::find_logs(path)?;
    anyhow::ensure!(!logs.is_empty(), "found no log directory, partition or segment there");
    let mut all = Inspection::default();
    for log in logs {
        let inspection = inspect(&log, depth).map_err(|error| match error {
            StorageError::Locked { path } => {
                anyhow::anyhow!(
                    "a broker is using {}: stop it first, since its files change while they are read",
                    path.display()
                )
            }
            error => error.into(),
        })?;
        all.segments.extend(inspection.segments);
        all.findings.extend(inspection.findings);
    }
    Ok(all)
}

/// A row for each segment, and one for each other path that has findings.
fn segments(inspection: &Inspection) -> Report {
    let columns = ["path", "first_offset", "next_offset", "bytes", "batches", "records", "codecs", "problems"];
    let mut report = Report::new(&columns).with_alarm(|name, value| name == "problems" && !value.is_null());
    for segment in &inspection.segments {
        report.push(vec![
            json!(segment.path.display().to_string()),
            json!(segment.base_offset.value()),
            json!(segment.end_offset.value()),
            json!(segment.bytes),
            json!(segment.batches),
            json!(segment.records),
            json!(segment.codecs),
            problems(inspection, |finding| finding.path == segment.path),
        ]);
    }
    let mut others: Vec<_> = inspection.findings.iter().map(|finding| &finding.path).collect();
    others.retain(|path| !inspection.segments.iter().any(|segment| segment.path == **path));
    others.dedup();
    for path in others {
        let mut row = vec![json!(null); columns.len()];
        row[0] = json!(path.display().to_string());
        row[columns.len() - 1] = problems(inspection, |finding| finding.path == *path);
        report.push(row);
    }
    report
}

fn problems(inspection: &Inspection, concerns: impl Fn(&Finding) -> bool) -> serde_json::Value {
    let texts: Vec<&str> =
        inspection.findings.iter().filter(|finding| concerns(finding)).map(|finding| finding.what.as_str()).collect();
    if texts.is_empty() { json!(null) } else { json!(texts.join("; ")) }
}

fn findings(inspection: &Inspection) -> Report {
    let mut report = Report::new(&["severity", "path", "what"])
        .with_alarm(|name, value| name == "severity" && *value == json!("damage"));
    for finding in &inspection.findings {
        let severity = match finding.severity {
            Severity::Note => "note",
            Severity::Damage => "damage",
        };
        report.push(vec![json!(severity), json!(finding.path.display().to_string()), json!(finding.what)]);
    }
    report
}

fn summary(inspection: &Inspection) -> String {
    let bytes: u64 = inspection.segments.iter().map(|segment| segment.bytes).sum();
    let corrupt = inspection.findings.iter().filter(|finding| finding.severity == Severity::Damage).count();
    let verdict =
        if corrupt == 0 { "no corruption found".to_owned() } else { format!("corruption found in {corrupt} places") };
    format!("{} segments, {bytes} bytes: {verdict}", inspection.segments.len())
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::sync::Arc;

    use vltava_cli::commands::report::Format;
    use vltava_cli::console::Console;
    use vltava_host::fs;
    use vltava_storage::{LogConfig, LogDir, PartitionName};
    use vltava_types::{PartitionIndex, TopicId};

    use super::{LogArguments, LogCommand, run};

    fn verify(path: &Path, output: Format) -> (Option<u8>, String) {
        let mut out = vec![];
        let mut err = vec![];
        let command = LogCommand::Verify(LogArguments { path: path.to_owned(), output, selection: Default::default() });
        let code = run(&command, &mut Console::into_buffers(&mut out, &mut err)).ok();
        (code, String::from_utf8(out).expect("text"))
    }

    #[test]
    fn corruption_sets_the_exit_code_and_a_directory_in_use_is_refused() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let log_dir = LogDir::open(directory.path()).expect("opened");
        let name = PartitionName::new("orders", PartitionIndex(0));
        let config = Arc::new(LogConfig::default());
        drop(log_dir.create(&name, TopicId::from_random([1; 16]), config).expect("created"));
        assert_eq!(verify(directory.path(), Format::Table).0, None);
        drop(log_dir);
        let (code, output) = verify(directory.path(), Format::Table);
        assert_eq!(code, Some(0));
        assert!(output.ends_with("1 segments, 0 bytes: no corruption found\n"), "{output}");
        fs::remove_file(directory.path().join("orders-0/partition.metadata")).expect("there");
        let (code, output) = verify(directory.path(), Format::Json);
        assert_eq!(code, Some(1));
        assert!(
            output.contains(r#""severity": "damage""#) && output.contains("partition.metadata is missing"),
            "{output}"
        );
    }

    #[test]
    fn a_cluster_directory_is_searched_for_log_directories() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let cluster = directory.path();
        fs::create_dir(cluster.join("logs")).expect("created");
        fs::write(cluster.join("logs/broker-1.log"), "started").expect("written");
        assert_eq!(verify(cluster, Format::Table).0, None, "a directory without data is neither intact nor corrupt");
        for data in ["broker-1/data", "broker-2/data"] {
            let log_dir = LogDir::open(&cluster.join(data)).expect("opened");
            let name = PartitionName::new("orders", PartitionIndex(0));
            log_dir.create(&name, TopicId::from_random([1; 16]), Arc::default()).expect("created");
        }
        let (code, output) = verify(cluster, Format::Table);
        assert_eq!((code, output.lines().last()), (Some(0), Some("2 segments, 0 bytes: no corruption found")));
        fs::remove_file(cluster.join("broker-2/data/orders-0/partition.metadata")).expect("removed");
        let codes = ["", "broker-1", "broker-2"].map(|path| verify(&cluster.join(path), Format::Table).0);
        assert_eq!(codes, [Some(1), Some(0), Some(1)]);
    }
}
