//! kafka-share-groups: lists, describes and deletes share groups, and resets and deletes their offsets.
//!
//! As in Kafka, most errors are printed on standard output and the exit code is still 0.

mod arguments;
pub(super) mod text;

use std::collections::{BTreeMap, BTreeSet};

use vltava_admin::progress::OffsetKind;
use vltava_client::{Admin, AdminError, ApiError};
use vltava_types::ErrorCode;

use super::connection::reach;
use super::consumer_groups::reset::{self, Plan, without_class};
use super::consumer_groups::{GroupError, chosen, error, names, run_action};
use super::exceptions;
use super::options::Options;
use crate::bootstrap::Target;
use crate::console::Console;
use crate::error::Failure;
use crate::time_limit::restart_if_answered;

const STATES: &[&str] = &["Stable", "Dead", "Empty"];

type Outcome = Result<(), GroupError>;

pub async fn run(arguments: &[String], console: &mut Console<'_>) -> Result<u8, Failure> {
    let options = Options::parse(&arguments::OPTIONS, arguments)?;
    let purpose = "This tool helps to list, describe, delete and manage the offsets of share groups.";
    if let Some(code) = options.help_or_version(console, purpose)? {
        return Ok(code);
    }
    arguments::check(&options)?;
    run_action("share", &options, console, act).await
}

async fn act(options: &Options, target: &Target, console: &mut Console<'_>) -> Outcome {
    let states = chosen(options, "state", STATES, "states")?;
    let admin = &mut reach(target, console).await.map_err(|failure| GroupError::Failed(failure.to_string()))?;
    if options.has("list") {
        let groups = admin.list_groups(&states, &["share".to_owned()]).await?;
        return Ok(console.text(text::list(&groups, options.has("state")))?);
    }
    let groups: BTreeSet<String> = match options.has("all-groups") {
        true => names(&admin.list_share_groups().await?).into_iter().collect(),
        false => options.values("group").map(str::to_owned).collect(),
    };
    if options.has("describe") {
        return describe(options, &groups, admin, console).await;
    }
    if options.has("delete") {
        return delete(&groups, admin, console).await;
    }
    let group = options.value("group")?.unwrap_or_default();
    match options.has("delete-offsets") {
        true => delete_offsets(options, group, admin, console).await,
        false => reset_offsets(options, group, admin, console).await,
    }
}

async fn describe(
    options: &Options,
    names: &BTreeSet<String>,
    admin: &mut Admin,
    console: &mut Console<'_>,
) -> Outcome {
    let is_verbose = options.has("verbose");
    let mut output = String::new();
    for name in names {
        admin.restart_time_limit();
        let (coordinator, group) = admin.describe_share_group(name).await?;
        if group.members.is_empty() && (options.has("members") || options.has("state")) {
            console.complain(format_args!("\nShare group '{name}' has no active members."))?;
        }
        output += &if options.has("members") {
            text::members(&group, is_verbose)
        } else if options.has("state") {
            text::state(&group, &coordinator, is_verbose)
        } else {
            text::offsets(name, &admin.share_offsets(name).await.map_err(without_class)?, is_verbose)
        };
    }
    Ok(console.text(output)?)
}

async fn delete(groups: &BTreeSet<String>, admin: &mut Admin, console: &mut Console<'_>) -> Outcome {
    let listed = admin.list_share_groups().await?;
    let mut deleted = vec![];
    let mut failed = vec![];
    for group in groups {
        let outcome = match listed.iter().find(|listed| listed.group_id.as_str() == group) {
            None => Err(format!("java.lang.IllegalArgumentException: Group '{group}' is not a share group.")),
            Some(listed) if listed.group_state.as_str() == "Empty" => {
                let outcome = admin.delete_group(group).await;
                restart_if_answered(admin, &outcome);
                outcome.map_err(|error| exceptions::java_text(&error))
            }
            Some(_) => {
                let message = Some(format!("Share group '{group}' is not EMPTY."));
                Err(exceptions::full(&ApiError { code: ErrorCode::NonEmptyGroup, message }))
            }
        };
        match outcome {
            Ok(()) => deleted.push(format!("'{group}'")),
            Err(error) => failed.push((group, error)),
        }
    }
    super::consumer_groups::report_deletion("share", &deleted, failed, console)
}

async fn delete_offsets(options: &Options, group: &str, admin: &mut Admin, console: &mut Console<'_>) -> Outcome {
    let topics: BTreeSet<_> = options.values("topic").map(str::to_owned).collect();
    let topics = Vec::from_iter(topics);
    let outcomes: BTreeMap<_, _> = match admin.delete_share_offsets(group, &topics).await {
        Err(AdminError::Api(failure)) => {
            error(&exceptions::message(&failure), console)?;
            topics.into_iter().map(|topic| (topic, Err(failure.clone()))).collect()
        }
        outcomes => outcomes?,
    };
    Ok(console.text(text::deleted_offsets(&outcomes))?)
}

async fn reset_offsets(options: &Options, group: &str, admin: &mut Admin, console: &mut Console<'_>) -> Outcome {
    match admin.describe_share_group(group).await {
        Ok((_, described)) if !described.members.is_empty() => {
            return Err(Failure::Message(format!("Share group '{group}' is not empty.")).into());
        }
        Ok(_) | Err(AdminError::Api(ApiError { code: ErrorCode::GroupIdNotFound, .. })) => {}
        Err(error) => return Err(Failure::Message(error.to_string()).into()),
    }
    let from_file = reset::read_file(options, &[group.to_owned()], console)?;
    let offsets = reset::plan_group(options, OffsetKind::Share, group, from_file.as_ref(), admin, console).await?;
    let mut plan = Plan::new();
    if !offsets.is_empty() {
        if options.has("execute") {
            let outcomes = admin.alter_share_offsets(group, &offsets).await.map_err(without_class)?;
            outcomes.into_values().try_for_each(|outcome| outcome.map_err(|error| without_class(error.into())))?;
        }
        plan.insert(group.to_owned(), offsets);
    }
    Ok(console.text(if options.has("export") { reset::csv(&plan, true) + "\n" } else { reset::table(&plan) })?)
}
