//! `vltava apply`: makes a cluster match files.

use std::fs::DirEntry;
use std::io::{self, IsTerminal as _};
use std::path::Path;

use anyhow::{Context as _, anyhow, bail, ensure};
use clap::Args;
use serde_json::json;
use vltava_admin::apply::{self, Change, Desired, Plan, Purpose, Source, Stage, State, Step};
use vltava_admin::moves::replication::Replication;
use vltava_client::Admin;
use vltava_schema_client::Client;

use super::registry::Registry;
use super::report::{Format, Report};
use super::{Common, Outcome, changing, moves};
use crate::console::Console;
use crate::{input, password, text_file};

/// The exit code of `--check` if the cluster differs. 2 is that of a wrong command line.
const DRIFT: u8 = 3;

const MAX_FILE_BYTES: u64 = 64 << 20;

const STANDARD_INPUT: &str = "-";

#[derive(Debug, Args)]
pub struct Arguments {
    /// A YAML file, of Vltava's format or with Strimzi's resources, a directory of such files, or - for standard input.
    /// May be repeated.
    #[arg(short, long = "file", required = true, value_name = "FILE")]
    files: Vec<String>,
    /// Only show and validate the plan. The exit code is 3 if the cluster differs, and 1 if the files cannot be applied.
    #[arg(long, visible_alias = "dry-run", conflicts_with = "yes")]
    check: bool,
    /// Do not ask before the changes.
    #[arg(short, long)]
    yes: bool,
    /// Allow steps that delete something, replace a password, shorten retention, change a cleanup policy, lower a
    /// replication factor or lock out a client.
    #[arg(long)]
    allow_destructive: bool,
    /// Also delete the topics, users, ACLs, quotas and subjects that the files' sections do not list.
    #[arg(long)]
    prune: bool,
    /// For the runs at a node's start, where nobody can allow a replacement: warn of passwords that differ, and keep them.
    #[arg(long, hide = true, conflicts_with = "allow_destructive")]
    keep_passwords: bool,
    #[command(flatten)]
    registry: Registry,
    #[command(flatten)]
    common: Common,
}

/// Returns the exit code.
pub async fn run(arguments: &Arguments, console: &mut Console<'_>) -> anyhow::Result<u8> {
    let common = &arguments.common;
    let desired = read_files(arguments, console)?;
    for warning in &desired.warnings {
        console.complain(format_args!("warning: {warning}"))?;
    }
    let mut admin = common.admin(console).await?;
    let registry = if desired.needs_registry() {
        Some(arguments.registry.connect(common, &[]).await?)
    } else if arguments.prune && desired.has_schemas_section() {
        arguments.registry.find(common, &[]).await?
    } else {
        None
    };
    let caller = changing::caller(common)?;
    let mut state = State::read(&mut admin, registry.as_ref(), &desired, caller.principal).await?;
    state.compare_passwords(&mut admin, &desired, arguments.allow_destructive && !arguments.check).await?;
    if arguments.keep_passwords {
        state.keep_passwords();
    }
    for warning in &state.warnings {
        console.complain(format_args!("warning: {warning}"))?;
    }
    let mut plan = apply::plan(&desired, &state, arguments.prune);
    let forecast = Box::pin(plan.forecast(&mut admin, &state, caller.client_id)).await;
    if !plan.steps.is_empty() || common.output != Format::Table {
        // A closed pipe must not pass for success.
        common.show(&report(&plan), console).map_err(|error| anyhow!("cannot print the plan: {error}"))?;
    }
    changing::warn(&forecast, arguments.check, console)?;
    let changes = format!("{} change{}", plan.drift(), if plan.drift() == 1 { "" } else { "s" });
    for missing in &state.missing_passwords {
        console.complain(format_args!("warning: {missing}"))?;
    }
    if plan.drift() == 0 && state.missing_passwords.is_empty() {
        let matching = if state.has_uncompared_passwords { "the rest" } else { "the cluster" };
        console.complain(format_args!("no changes: {matching} matches"))?;
    } else if arguments.check && plan.drift() == 0 {
        console.complain("the cluster differs: not every KafkaUser can log in")?;
        return Ok(DRIFT);
    } else if arguments.check {
        let checked = apply::check(&mut admin, registry.as_ref(), desired, &state, arguments.prune, &forecast).await?;
        ensure!(checked.refusals.is_empty(), checked.refusals.join("\n"));
        if checked.is_partial {
            console.complain("warning: the steps that you may not take were not validated")?;
        }
        console.complain(format_args!("the cluster differs by {changes}"))?;
        return Ok(DRIFT);
    }
    if arguments.check || plan.steps.is_empty() {
        return Ok(0);
    }

    let mut refusals = plan.refusals(arguments.allow_destructive);
    if refusals.is_empty() {
        refusals = apply::validate(&mut admin, registry.as_ref(), &plan).await?;
    }
    ensure!(refusals.is_empty(), "{}\nnothing was changed", refusals.join("\n"));
    if !arguments.yes {
        confirm(arguments, console).await?;
    }
    changing::show_undo(&forecast, common, console)?;
    for steps in plan.stages() {
        let taken = take(steps, &mut admin, registry.as_ref(), common, console).await;
        taken.map_err(|error| anyhow!("{error:#}\nearlier steps were taken; run the command again for the rest"))?;
    }
    if plan.drift() > 0 {
        console.complain(format_args!("applied {changes}"))?;
    }
    if plan.drift() < plan.steps.len() {
        console.complain("the secrets were set again, because they cannot be compared")?;
    }
    Ok(0)
}

fn read_files(arguments: &Arguments, console: &mut Console<'_>) -> anyhow::Result<Desired> {
    let mut files = vec![];
    for path in &arguments.files {
        if path != STANDARD_INPUT && Path::new(path).is_dir() {
            files.extend(files_in(path, console)?);
        } else {
            files.push(path.clone());
        }
    }
    let mut desired = Desired::default();
    for file in &files {
        let (name, path, directory) = match file.as_str() {
            STANDARD_INPUT => ("standard input", "/dev/stdin", None),
            file => (file, file, Path::new(file).parent()),
        };
        let text = text_file::normalize_line_endings(&text_file::read(path, MAX_FILE_BYTES)?);
        desired.read(name, &text, &|source, purpose| {
            if arguments.check && purpose == Purpose::Config {
                return Ok(None);
            }
            let value = read_source(source, purpose, directory.unwrap_or(Path::new("")));
            if arguments.check && purpose == Purpose::Password {
                return Ok(value.ok());
            }
            value.map(Some).map_err(|error| format!("{error:#}"))
        })?;
    }
    Ok(desired)
}

/// The YAML and JSON files of a directory, in order of name. As with `kubectl`, subdirectories are not read.
fn files_in(directory: &str, console: &mut Console<'_>) -> anyhow::Result<Vec<String>> {
    let entries = Path::new(directory).read_dir().and_then(|entries| entries.collect::<io::Result<Vec<_>>>());
    let mut entries = entries.with_context(|| format!("cannot read {directory}"))?;
    // Editors and Kubernetes' volumes keep copies under hidden names.
    entries.retain(|entry| !entry.file_name().as_encoded_bytes().starts_with(b"."));
    entries.retain(|entry| entry.path().file_stem().is_none_or(|stem| stem != "kustomization"));
    entries.sort_by_key(DirEntry::file_name);
    let mut files = vec![];
    for path in entries.iter().map(DirEntry::path) {
        let extension = path.extension().unwrap_or_default();
        if path.is_dir() {
            console.complain(format_args!("warning: {} is not read; add it with --file", path.display()))?;
        } else if ["yaml", "yml", "json"].iter().any(|known| extension.eq_ignore_ascii_case(known)) {
            files.push(path.to_string_lossy().into_owned());
        }
    }
    ensure!(!files.is_empty(), "{directory} has no file that ends in .yaml, .yml or .json");
    Ok(files)
}

fn read_source(source: Source<'_>, purpose: Purpose, directory: &Path) -> anyhow::Result<String> {
    let text = match source {
        Source::File(path) => text_file::read(&directory.join(path).to_string_lossy(), MAX_FILE_BYTES)?,
        // The error would show the value.
        Source::Variable(name) => {
            std::env::var(name).ok().with_context(|| format!("the variable {name:?} is not set, or is not UTF-8"))?
        }
    };
    match purpose {
        Purpose::Password => password::only_line(&text),
        Purpose::Config => Ok(text.trim_end_matches(['\r', '\n']).to_owned()),
        Purpose::Schema => Ok(text_file::normalize_line_endings(&text)),
    }
}

fn report(plan: &Plan) -> Report {
    let mut report = Report::new(&["action", "resource", "destructive", "details"])
        .with_alarm(|column, value| column == "destructive" && value.as_bool() == Some(true));
    for step in &plan.steps {
        let [action, resource, details] = step.describe();
        report.push(vec![json!(action), json!(resource), json!(step.danger.is_some()), json!(details)]);
    }
    report
}

async fn confirm(arguments: &Arguments, console: &mut Console<'_>) -> Outcome {
    let can_ask = io::stdin().is_terminal() && !arguments.files.iter().any(|file| file == STANDARD_INPUT);
    ensure!(can_ask, "nothing was changed; to carry out this plan, add --yes");
    write!(console.err, "Carry out this plan? [y/N] ")?;
    console.err.flush()?;
    let answer = input::lines(None).recv().await.transpose()?.unwrap_or_default();
    match String::from_utf8_lossy(&answer).trim().to_ascii_lowercase().as_str() {
        "y" | "yes" => Ok(()),
        _ => bail!("nothing was changed"),
    }
}

/// Takes the steps of one stage.
async fn take(
    steps: &[Step],
    admin: &mut Admin,
    registry: Option<&Client>,
    common: &Common,
    console: &mut Console<'_>,
) -> Outcome {
    if !matches!(steps[0].stage, Stage::MoreReplicas | Stage::FewerReplicas) {
        return apply::execute(admin, registry, steps).await;
    }
    let mut replication = Replication::read(admin).await?;
    let mut planned = vec![];
    for step in steps {
        if let Change::Replicas { topic, to, .. } = &step.change {
            planned.extend(replication.plan(topic, *to).with_context(|| format!("cannot change topic {topic}"))?);
        }
    }
    // The cluster may have changed since the plan was shown.
    let removes = planned.iter().any(|one| one.to.len() < one.from.len());
    ensure!(!removes || steps[0].stage == Stage::FewerReplicas, "another command has added replicas meanwhile");
    moves::resize(planned, &replication.assignment, admin, common, console).await
}
