//! Finds the commit that is being built, for `COMMIT`.
//!
//! `VLTAVA_COMMIT` names it where there is no git history, as in a source archive or a Docker context.

use std::env;
use std::path::Path;
use std::process::Command;

fn main() {
    println!("cargo::rerun-if-env-changed=VLTAVA_COMMIT");
    let commit = commit_from_environment().or_else(commit_from_git);
    println!("cargo::rustc-env=VLTAVA_BUILD_COMMIT={}", commit.as_deref().unwrap_or("unknown"));
}

fn commit_from_environment() -> Option<String> {
    let commit = env::var("VLTAVA_COMMIT").ok().filter(|commit| !commit.is_empty())?;
    // The value becomes a metric label, which is not escaped.
    let is_plain = commit.chars().all(|character| character.is_ascii_alphanumeric() || "+-._".contains(character));
    assert!(is_plain, "VLTAVA_COMMIT may hold only letters, digits and `+-._`, but is {commit:?}");
    Some(commit)
}

fn commit_from_git() -> Option<String> {
    // Sources that were unpacked inside another repository must not take its commit.
    if git(&["rev-parse", "--show-prefix"])? != "crates/vltava/" {
        return None;
    }
    rerun_when_head_moves()?;
    git(&["rev-parse", "--short=7", "HEAD"])
}

/// Watches only paths that exist, because Cargo reruns the script in every build while a watched path is missing.
fn rerun_when_head_moves() -> Option<()> {
    // In a worktree, HEAD and the branches are in different directories. `--git-path` finds both.
    let git_path = |name: &str| git(&["rev-parse", "--git-path", name]);
    for path in [git_path("HEAD")?, git_path("reftable")?] {
        if Path::new(&path).exists() {
            println!("cargo::rerun-if-changed={path}");
        }
    }
    if let Some(branch) = git(&["symbolic-ref", "--quiet", "HEAD"]) {
        // A packed branch has no file until its next commit, so its directory is watched instead.
        let file = git_path(&branch)?;
        let watched = Path::new(&file).ancestors().find(|path| path.exists())?;
        println!("cargo::rerun-if-changed={}", watched.display());
    }
    Some(())
}

/// The output of a git command, or `None` if git is missing or fails.
fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").args(arguments).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}
