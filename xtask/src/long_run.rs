//! Runs every suite that `.ci/run` leaves out, and records the commit on which each one last passed.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::io::{ErrorKind, Write as _};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Instant;

use anyhow::{Context as _, ensure};

use crate::stage::{self, Output, Stage};
use crate::suites::{self, Phase, Suite};
use crate::{headline, root, target};

/// Variables with these prefixes can select another binary, or fewer tests or seeds. A pass with one is not recorded.
const NARROWING_VARIABLES: [&str; 3] = ["VLTAVA_", "PYTEST_ADDOPTS", "OLD_CLIENTS"];

#[derive(clap::Args)]
#[group(id = "long_run")]
pub struct Options {
    /// Run all other suites instead, except those that have passed on this commit. It takes hours.
    #[arg(long)]
    pub long: bool,
    /// Only list the commit on which each long suite last passed.
    #[arg(long, requires = "long")]
    list: bool,
    /// Also run the long suites that have passed on this commit.
    #[arg(long, requires = "long")]
    again: bool,
    /// Leave these long suites out.
    #[arg(long, requires = "long", value_delimiter = ',', value_parser = suites::parser(), hide_possible_values = true)]
    without: Vec<&'static Suite>,
    /// Run only this machine's share of the long suites, such as 2/6.
    #[arg(long, requires = "long", value_parser = Shard::parse, default_value = "1/1", hide_default_value = true)]
    shard: Shard,
}

impl Options {
    pub fn run(&self) -> anyhow::Result<()> {
        if let Some(suite) = self.without.iter().find(|suite| suite.phase != Phase::Long) {
            anyhow::bail!("{} is not a long suite; --list shows them", suite.name);
        }
        let started = Instant::now();
        let current = revision()?;
        let passes = Passes::read(&Passes::path())?;
        if self.list {
            passes.print(&current);
            return Ok(());
        }
        let xtask = std::env::current_exe()?;
        let mut stages = Vec::new();
        for suite in self.pending(&passes, (!self.again && narrowing_variable().is_none()).then_some(&current)) {
            let mut stage = run_and_record(&xtask, suite, None)?;
            let has_changed = revision()? != current;
            if has_changed {
                stage.fail("the checkout changed meanwhile, so the run ends here: start it again".to_owned());
            }
            stages.push(stage);
            if has_changed {
                break;
            }
        }
        Passes::read(&Passes::path())?.print(&current);
        for suite in &self.without {
            println!("left out: {}", suite.name);
        }
        stage::summarize(&stages, started)
    }

    /// The suites that have not passed on `done`. Those that have gone longest without a pass come first, so that runs
    /// which are interrupted by new commits still reach every suite.
    fn pending(&self, passes: &Passes, done: Option<&str>) -> Vec<&'static Suite> {
        let share = Suite::of(Phase::Long).skip(self.shard.number - 1).step_by(self.shard.count);
        let mut pending: Vec<_> = share
            .filter(|suite| !self.without.iter().any(|left_out| left_out.name == suite.name))
            .filter(|suite| done.is_none() || passes.revision(suite) != done)
            .collect();
        pending.sort_by_key(|suite| passes.0.get(suite.name).map(|pass| pass.sequence));
        pending
    }
}

/// Runs a suite with its output on the terminal. A long suite's pass is recorded if the whole suite ran on one revision.
pub fn run_and_record(xtask: &Path, suite: &'static Suite, filter: Option<&str>) -> anyhow::Result<Stage> {
    let before = revision().ok().filter(|_| suite.phase == Phase::Long && filter.is_none());
    let stage = Stage::run(suite, &mut stage::command(xtask, suite, filter), Output::AtOnce);
    match (before, narrowing_variable()) {
        (None, _) => {}
        (Some(_), Some(variable)) => println!("not recorded: {variable} is set"),
        (Some(before), None) if before != revision()? => println!("not recorded: the checkout changed"),
        (Some(before), None) => Passes::append(&Passes::path(), suite, &before, stage.passed())?,
    }
    Ok(stage)
}

fn narrowing_variable() -> Option<String> {
    let mut names = std::env::vars_os().map(|(name, _)| name.to_string_lossy().into_owned());
    names.find(|name| NARROWING_VARIABLES.iter().any(|prefix| name.starts_with(prefix)))
}

/// The commit, followed by the tests that `TEST_WITHOUT` leaves out and a digest of the uncommitted changes, if any.
fn revision() -> anyhow::Result<String> {
    let mut commit = String::from_utf8(git(&["rev-parse", "--short=12", "HEAD"])?)?.trim().to_owned();
    let left_out: String = std::env::var("TEST_WITHOUT").unwrap_or_default().split_whitespace().collect();
    if !left_out.is_empty() {
        commit = format!("{commit}-without-{left_out}");
    }
    let diff = git(&["diff", "--binary", "--no-ext-diff", "HEAD"])?;
    let untracked = String::from_utf8(git(&["ls-files", "-z", "--others", "--exclude-standard"])?)?;
    if diff.is_empty() && untracked.is_empty() {
        return Ok(commit);
    }
    let contents: Vec<_> = untracked.split_terminator('\0').map(|file| std::fs::read(root().join(file)).ok()).collect();
    let mut digest = DefaultHasher::new();
    (diff, &untracked, contents).hash(&mut digest);
    Ok(format!("{commit}+{:08x}", digest.finish() >> 32))
}

fn git(arguments: &[&str]) -> anyhow::Result<Vec<u8>> {
    let output = Command::new("git").args(arguments).current_dir(root()).output().context("cannot run git")?;
    ensure!(output.status.success(), "git {}: {}", arguments[0], String::from_utf8_lossy(&output.stderr).trim());
    Ok(output.stdout)
}

#[derive(Clone, Copy)]
struct Shard {
    /// From 1 to `count`.
    number: usize,
    count: usize,
}

impl Shard {
    fn parse(text: &str) -> anyhow::Result<Self> {
        let (number, count) = text.split_once('/').context("expected two numbers, such as 2/6")?;
        let shard = Self { number: number.parse()?, count: count.parse()? };
        ensure!((1..=shard.count).contains(&shard.number), "the first number must be from 1 to the second");
        Ok(shard)
    }
}

/// The last pass of each suite. The file has a line `SUITE REVISION passed` or `… failed` for each run.
struct Passes(BTreeMap<String, Pass>);

struct Pass {
    revision: String,
    /// Grows with each run.
    sequence: usize,
}

impl Passes {
    fn path() -> PathBuf {
        target().join("long-run.txt")
    }

    fn read(path: &Path) -> anyhow::Result<Self> {
        match std::fs::read_to_string(path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(Self::parse("")),
            text => Ok(Self::parse(&text.with_context(|| format!("cannot read {}", path.display()))?)),
        }
    }

    /// A failure withdraws the passes on the same revision. A line that an interruption cut short is ignored.
    fn parse(text: &str) -> Self {
        let mut passes: Vec<(&str, Pass)> = Vec::new();
        for (sequence, line) in text.lines().enumerate() {
            match line.split_whitespace().collect::<Vec<_>>()[..] {
                [suite, revision, "passed"] => passes.push((suite, Pass { revision: revision.to_owned(), sequence })),
                [suite, revision, "failed"] => {
                    passes.retain(|(name, pass)| (*name, &*pass.revision) != (suite, revision))
                }
                _ => {}
            }
        }
        Self(passes.into_iter().map(|(suite, pass)| (suite.to_owned(), pass)).collect())
    }

    fn append(path: &Path, suite: &Suite, revision: &str, passed: bool) -> anyhow::Result<()> {
        let line = format!("{} {revision} {}\n", suite.name, if passed { "passed" } else { "failed" });
        let file = std::fs::File::options().create(true).append(true).open(path);
        file.and_then(|mut file| file.write_all(line.as_bytes()))
            .with_context(|| format!("cannot write {}", path.display()))
    }

    fn revision(&self, suite: &Suite) -> Option<&str> {
        self.0.get(suite.name).map(|pass| pass.revision.as_str())
    }

    fn print(&self, current: &str) {
        headline(&format!("Last passes; this checkout is {current}"));
        for suite in Suite::of(Phase::Long) {
            println!("{:<24} {}", suite.name, self.revision(suite).unwrap_or("never"));
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;
    use crate::{Arguments, Task};

    fn pending(arguments: &str, record: &str) -> Vec<&'static str> {
        let arguments = Arguments::parse_from(format!("xtask test --long {arguments}").split_whitespace());
        let Task::Test { long_run, .. } = arguments.task else { unreachable!() };
        long_run.pending(&Passes::parse(record), Some("new")).iter().map(|suite| suite.name).collect()
    }

    #[test]
    fn a_run_resumes_with_the_suites_that_have_waited_longest() {
        let suites = pending("", "release new passed\nlong-sim old passed\ncontainers old passed\nkubernetes new pa");
        assert_eq!(suites.len(), Suite::of(Phase::Long).count() - 1);
        assert!(!suites.contains(&"release"));
        assert_eq!(suites[suites.len() - 2..], ["long-sim", "containers"]);
    }

    #[test]
    fn a_failure_withdraws_a_pass_on_the_same_commit() {
        let passes = Passes::parse("release old passed\nrelease new passed\nrelease new failed\n");
        assert_eq!(passes.0["release"].revision, "old");
    }

    #[test]
    fn the_shards_run_each_suite_once_except_those_left_out() {
        let mut suites: Vec<_> =
            (1..=3).flat_map(|shard| pending(&format!("--shard {shard}/3 --without kubernetes"), "")).collect();
        suites.push("kubernetes");
        let mut all = pending("", "");
        suites.sort_unstable();
        all.sort_unstable();
        assert_eq!(suites, all);
    }
}
