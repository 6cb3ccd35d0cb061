//! Real brokers and real clients under faults: `tests/chaos`.

use std::path::{Path, PathBuf};

use anyhow::Context as _;

use crate::suites::process_tests_of;
use crate::{install, root, run, target};

/// Runs the checker's own tests, then the chaos test with these arguments.
pub fn chaos(binary: &Path, arguments: &[String]) -> anyhow::Result<()> {
    let python = install::python("confluent-kafka", install::NEWEST_CONFLUENT)?;
    run(&mut process_tests_of("chaos", binary)?)?;
    let output = output()?;
    let mut command = std::process::Command::new(python);
    command.args(["-m", "chaos", "--output"]).arg(&output).args(arguments);
    command.current_dir(root().join("tests")).env("PYTHONDONTWRITEBYTECODE", "1");
    command.env("VLTAVA_BINARY", binary).env("TOOLS_CLASS_PATH", install::kafka_tools()?);
    run(&mut command).with_context(|| format!("report, histories and the brokers' logs are in {}", output.display()))
}

/// An empty output directory, which replaces that of the last run.
fn output() -> anyhow::Result<PathBuf> {
    let output = target().join("chaos");
    if output.exists() {
        std::fs::remove_dir_all(&output).with_context(|| format!("cannot empty {}", output.display()))?;
    }
    Ok(output)
}
