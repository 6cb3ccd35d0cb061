//! Format, lint and type checks. None of them changes a file.

use std::path::Path;
use std::process::Command;

use anyhow::ensure;

use crate::sim::{CRASH_TESTS, SIMULATOR, sim_cargo};
use crate::{cargo, install, packages, python_module, root, run, target};

/// The environment in which cargo compiles the workspace's own crates with clippy, and fails on any warning. One pass then
/// builds and lints, in about the time of the build alone.
pub const LINT_WHILE_BUILDING: [(&str, &str); 2] =
    [("RUSTC_WORKSPACE_WRAPPER", "clippy-driver"), ("CLIPPY_ARGS", "-Dwarnings")];

pub fn check() -> anyhow::Result<()> {
    all_but_clippy()?;
    run(cargo().args(["clippy", "--workspace", "--all-targets", "--", "-D", "warnings"]))?;
    simulator()
}

pub fn simulator() -> anyhow::Result<()> {
    run(sim_cargo("clippy", SIMULATOR, "sim").args(["--package", CRASH_TESTS, "--all-targets", "--", "-D", "warnings"]))
}

pub fn all_but_clippy() -> anyhow::Result<()> {
    python()?;
    let eslint = install::eslint()?;
    run(Command::new(eslint.join("node_modules/.bin/eslint"))
        .args(["--max-warnings=0", "tests", "crates/console/assets", "deploy/packages", "--config"])
        .arg(eslint.join("eslint.config.mjs"))
        .current_dir(root()))?;
    packages::compile_java(&target().join("java-lints"))?;
    go()?;
    run(cargo().args(["fmt", "--all", "--check"]))
}

fn go() -> anyhow::Result<()> {
    let module = root().join("deploy/packages/go");
    run(Command::new("go").arg("vet").current_dir(&module))?;
    let listed = Command::new("gofmt").arg("-l").arg(module).output()?;
    let files = String::from_utf8_lossy(&listed.stdout);
    ensure!(listed.status.success() && files.is_empty(), "run gofmt -w on {files}");
    Ok(())
}

/// actionlint also passes the workflows' scripts to ShellCheck.
pub fn workflows() -> anyhow::Result<()> {
    let programs = install::actionlint()?;
    run(Command::new(programs.join("actionlint"))
        .arg("-shellcheck")
        .arg(programs.join("shellcheck"))
        .current_dir(root()))
}

/// Runs ruff on every Python file that `ruff.toml` does not exempt, and mypy on those of them that are not tests.
fn python() -> anyhow::Result<()> {
    let python = install::python("python-lints", install::PYTHON_LINTS)?;
    let tool = |name| {
        let mut command = python_module(python.clone(), name);
        command.current_dir(root());
        command
    };
    run(tool("ruff").arg("check"))?;
    let listed = tool("ruff").args(["check", "--show-files"]).output()?;
    ensure!(listed.status.success(), "ruff cannot list its files");
    let files = String::from_utf8(listed.stdout)?;
    run(tool("mypy").arg("--config-file=tests/mypy.ini").args(files.lines().filter(|file| is_python_source(file))))
}

fn is_python_source(file: &str) -> bool {
    let name = Path::new(file).file_name().unwrap_or_default().to_string_lossy();
    name.ends_with(".py") && !name.starts_with("test_") && name != "conftest.py"
}
