//! `vltava mirror create` with its dry run, and `update`.

use std::collections::BTreeMap;

use anyhow::{bail, ensure};
use clap::Args;
use serde_json::json;
use vltava_admin::inventory::Kind;
use vltava_admin::mirrors::messages::{Finding, Settings};
use vltava_admin::mirrors::setup;
use vltava_admin::units::Unit;
use vltava_types::HostPort;

use super::Named;
use crate::commands::Outcome;
use crate::commands::report::Report;
use crate::console::Console;
use crate::settings_file;

#[derive(Debug, Args)]
#[command(mut_arg("source", |source| source.required(true)))]
pub struct Create {
    #[command(flatten)]
    options: Options,
    /// Report what would not carry over, and change nothing.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    mirror: Named,
}

#[derive(Debug, Args)]
pub struct Update {
    #[command(flatten)]
    options: Options,
    #[command(flatten)]
    mirror: Named,
}

#[derive(Debug, Args)]
struct Options {
    /// Brokers of the cluster to copy, separated by commas, as this cluster's brokers reach them.
    #[arg(long, value_name = "HOST:PORT")]
    source: Option<String>,
    /// A properties file with the TLS and SASL settings for the source. Every broker must have the stores that it names.
    #[arg(long, value_name = "FILE")]
    source_config: Option<String>,
    /// The topics to copy: names or regular expressions, separated by commas [default: all].
    #[arg(long, value_name = "PATTERN", num_args = 1..)]
    topics: Option<Vec<String>>,
    /// The topics to leave out.
    #[arg(long, value_name = "PATTERN", num_args = 1..)]
    exclude: Option<Vec<String>>,
    /// Also follow the source's ACLs.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    acls: Option<bool>,
    /// Also follow the source's client quotas.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    quotas: Option<bool>,
    /// Where the source's retention deletes records before they are copied, continue after them instead of stopping.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    skip_deleted: Option<bool>,
    /// Copy, verify and promote although applications will miss these kinds of the source's state, such as schemas.
    #[arg(long, value_name = "KIND,...", value_delimiter = ',', num_args = 0..=1)]
    leave_behind: Option<Vec<Kind>>,
    /// The bytes per second that each broker may read from the source, such as 10MB; 0 for no limit [default: 0].
    #[arg(long, value_name = "BYTES", value_parser = crate::commands::quantity::<i64>(Unit::BytesPerSecond, 0))]
    throttle: Option<i64>,
}

pub async fn create(Create { options, dry_run, mirror }: Create, console: &mut Console<'_>) -> Outcome {
    let settings = options.settings()?;
    if dry_run {
        return assess(&mirror, settings, console).await;
    }
    setup::create(&mut mirror.admin(console).await?, settings, console).await?;
    mirror.report("created", console)?;
    Ok(console.complain(format_args!("follow it with `vltava mirror status {} --wait`", mirror.name))?)
}

pub async fn update(Update { options, mirror }: Update, console: &mut Console<'_>) -> Outcome {
    let settings = options.settings()?;
    ensure!(settings != Settings::default(), "name a setting to change, such as --throttle");
    setup::update(&mut mirror.admin(console).await?, settings, console).await?;
    mirror.report("updated", console)
}

async fn assess(mirror: &Named, settings: Settings, console: &mut Console<'_>) -> Outcome {
    let mut findings = setup::assess(&mut mirror.admin(console).await?, settings).await?;
    // What needs attention comes last, next to the prompt.
    findings.sort_by_key(|finding| !finding.is_carried_over);
    let mut report = Report::new(&["kind", "name", "carries_over", "detail"]).with_alarm(|_, value| *value == false);
    for Finding { kind, name, is_carried_over, detail } in findings {
        report.push(vec![json!(kind), json!(name), json!(is_carried_over), json!(detail)]);
    }
    mirror.common.show(&report, console)
}

impl Options {
    fn settings(self) -> anyhow::Result<Settings> {
        // The brokers of an earlier release read only `host:port`.
        let without_listeners = |source: String| HostPort::normalize_list(&source).collect::<Vec<_>>().join(",");
        Ok(Settings {
            source: self.source.map(without_listeners),
            source_config: self.source_config.as_deref().map(read_source_config).transpose()?,
            topics: self.topics.map(|all| all.join(",")),
            exclude: self.exclude.map(|all| all.join(",")),
            skips_deleted: self.skip_deleted,
            copies_acls: self.acls,
            copies_quotas: self.quotas,
            throttle: self.throttle,
            is_paused: None,
            leaves_behind: self.leave_behind.map(|kinds| kinds.into_iter().collect()),
        })
    }
}

/// Keeps only what a connection uses, because the file may hold an application's other secrets. Makes paths absolute,
/// because the brokers have another working directory.
fn read_source_config(file: &str) -> anyhow::Result<BTreeMap<String, String>> {
    const USED: [&str; 5] = ["security.protocol", "ssl.", "sasl.", "client.id", "request.timeout.ms"];
    let mut settings = settings_file::read_settings(file)?;
    if !settings.contains_key("security.protocol")
        && let Some(prefix) = settings.keys().find_map(|name| name.strip_suffix("security.protocol"))
    {
        bail!("{file} has {prefix}security.protocol; give the source's settings without a prefix");
    }
    settings.retain(|name, _| USED.iter().any(|start| name.starts_with(start)));
    for (_, path) in settings.iter_mut().filter(|(name, path)| name.ends_with(".location") && !path.trim().is_empty()) {
        *path = std::path::absolute(path.trim())?.display().to_string();
    }
    Ok(settings)
}
