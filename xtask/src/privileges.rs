//! Runs Rust tests as an ordinary user or as root, whoever starts the task.
//!
//! Only the test programs change their user, through cargo's `runner`. Cargo keeps its own, so one build serves both.

use std::path::PathBuf;
use std::process::Command;

use anyhow::Context as _;
use rustix::process::geteuid;

use crate::{cargo, empty_directory, target};

/// The default on macOS.
const SOFT_OPEN_FILE_LIMIT: u32 = 256;

/// The programs that a test may start, besides the toolchain's. They are part of the operating system.
const SYSTEM_PROGRAMS: &[&str] =
    &["cp", "mkfifo", "sh", "sleep", if cfg!(target_os = "linux") { "setsid" } else { "ps" }];

/// The user `nobody` keeps one capability, to read files: the checkout and the build may be in root's home directory.
const AS_NOBODY: [&str; 6] = [
    "setpriv",
    "--reuid=65534",
    "--regid=65534",
    "--clear-groups",
    "--inh-caps=-all,+dac_read_search",
    "--ambient-caps=+dac_read_search",
];

/// `cargo test` without root, with few open files, and without the tools that the other suites install.
pub fn test_as_ordinary_user() -> anyhow::Result<Command> {
    let limit = format!(r#"ulimit -Sn {SOFT_OPEN_FILE_LIMIT} && exec "$@""#);
    let path = format!("PATH={}", link_programs()?.display());
    let mut runner = vec!["sh", "-c", &limit, "sh"];
    if geteuid().is_root() {
        // Root's temporary directory may be private.
        runner.extend(["env", "-u", "TMPDIR"]);
        runner.extend(AS_NOBODY);
    }
    runner.extend(["env", &path]);
    Ok(test_with_runner(&runner))
}

/// `cargo test` as root. It fails if that needs a password.
pub fn test_as_root() -> Command {
    test_with_runner(if geteuid().is_root() { &["env"] } else { &["sudo", "--non-interactive"] })
}

fn test_with_runner(runner: &[&str]) -> Command {
    let mut command = cargo();
    command.args(["test", "--no-fail-fast", "--config", &format!("target.'cfg(unix)'.runner={runner:?}")]);
    command
}

/// Returns a directory with only the programs that a test may start.
fn link_programs() -> anyhow::Result<PathBuf> {
    let directory = empty_directory(target().join("test-programs"))?;
    let path = std::env::var_os("PATH").unwrap_or_default();
    for name in SYSTEM_PROGRAMS.iter().chain(&["rustc"]) {
        let program = std::env::split_paths(&path).map(|folder| folder.join(name)).find(|program| program.is_file());
        let program = program.with_context(|| format!("cannot find {name}: is it installed?"))?;
        std::os::unix::fs::symlink(program, directory.join(name))?;
    }
    Ok(directory)
}
