//! A rolling upgrade from the last release and back, under load: `tests/upgrade`.

use std::path::PathBuf;
use std::process::Command;

use crate::cluster::TestBuild;
use crate::{cargo, install, python_module, root, run, target};

/// The commit of release 0.1.6.
pub const LAST_RELEASE: &str = "284705e";

/// Rolls three brokers from `old`, or from a build of the last release, to this checkout and back, and tests a quorum of both.
pub fn roll(old: Option<PathBuf>) -> anyhow::Result<()> {
    let old = std::path::absolute(old.map_or_else(build_last_release, Ok)?)?;
    let python = install::confluent()?;
    let binaries = [old, TestBuild::Checked.broker()?];
    ["upgrade.rolling", "upgrade.mixed_quorum", "upgrade.weak_controller"]
        .iter()
        .try_for_each(|name| run(python_module(python.clone(), name).args(&binaries)))
}

fn build_last_release() -> anyhow::Result<PathBuf> {
    let source = target().join(LAST_RELEASE);
    let archive = source.join("source.tar");
    std::fs::create_dir_all(&source)?;
    run(Command::new("git").args(["archive", LAST_RELEASE, "--output"]).arg(&archive).current_dir(root()))?;
    run(Command::new("tar").arg("-xf").arg(&archive).current_dir(&source))?;
    let unoptimized = r#"--config=profile.dev.package."*".opt-level=0"#;
    run(cargo().args(["build", "--locked", "--target-dir=target", unoptimized]).current_dir(&source))?;
    Ok(source.join("target/debug/vltava"))
}
