//! Real brokers and real clients under faults: `tests/chaos`.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};

use anyhow::Context as _;

use crate::{install, python_module, run, target};

/// Runs the chaos test with these arguments.
pub fn chaos(binary: &Path, arguments: &[impl AsRef<OsStr>]) -> anyhow::Result<()> {
    let output = output()?;
    let mut command = python_module(install::confluent()?, "chaos");
    command.arg("--output").arg(&output).args(arguments);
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
