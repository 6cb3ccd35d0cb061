//! kafka-streams-groups: lists, describes and deletes streams groups, and resets and deletes their offsets.
//!
//! As in Kafka, errors are printed on standard output. The exit code is 1 only if the whole command fails.

mod arguments;
mod text;

use std::collections::{BTreeMap, BTreeSet};

use vltava_admin::groups::streams::{input_topics, internal_topics, source_topics};
use vltava_admin::groups::{Group, if_found};
use vltava_admin::progress::OffsetKind;
use vltava_client::admin::{EARLIEST, Partition};
use vltava_client::{Admin, ApiError};
use vltava_protocol::messages::streams_group_describe_response::DescribedGroup;
use vltava_types::ErrorCode;

use super::connection::reach;
use super::consumer_groups::reset::{self, Plan, without_class};
use super::consumer_groups::{GroupError, chosen, error, names, offsets, report_deletion, try_action};
use super::exceptions;
use super::options::Options;
use crate::bootstrap::Target;
use crate::console::Console;
use crate::error::Failure;
use crate::time_limit::restart_if_answered;

const STREAMS: &str = "streams";
const STATES: &[&str] = &["Stable", "Dead", "Empty", "Assigning", "Reconciling", "NotReady"];

type Outcome<T = ()> = Result<T, GroupError>;

pub async fn run(arguments: &[String], console: &mut Console<'_>) -> Result<u8, Failure> {
    let options = Options::parse(&arguments::OPTIONS, arguments)?;
    let purpose = "This tool helps to list, describe, delete and manage the offsets of streams groups.";
    if let Some(code) = options.help_or_version(console, purpose)? {
        return Ok(code);
    }
    arguments::check(&options)?;
    Ok(u8::from(!try_action(STREAMS, &options, console, act).await?))
}

async fn act(options: &Options, target: &Target, console: &mut Console<'_>) -> Outcome {
    let states = chosen(options, "state", STATES, "states")?;
    let admin = &mut reach(target, console).await.map_err(|failure| GroupError::Failed(failure.to_string()))?;
    let types = [STREAMS.to_owned()];
    if options.has("list") {
        let groups = admin.list_groups(&states, &types).await?;
        return Ok(console.text(super::share_groups::text::list(&groups, options.has("state")))?);
    }
    let groups: BTreeSet<String> = match options.has("all-groups") {
        true => names(&admin.list_groups(&[], &types).await?).into_iter().collect(),
        false => options.values("group").map(str::to_owned).collect(),
    };
    if options.has("describe") {
        for name in &groups {
            admin.restart_time_limit();
            describe(options, name, admin, console).await?;
        }
        Ok(())
    } else if options.has("delete") {
        delete(options, &groups, admin, console).await
    } else if options.has("delete-offsets") {
        let name = options.value("group")?.unwrap_or_default();
        let (_, group) = admin.describe_streams_group(name).await?;
        let partitions = Vec::from_iter(committed_inputs(options, &group, admin).await?);
        offsets::delete_of(name, options, "input-topic", partitions, admin, console).await
    } else {
        reset_offsets(options, &Vec::from_iter(groups), admin, console).await
    }
}

async fn describe(options: &Options, name: &str, admin: &mut Admin, console: &mut Console<'_>) -> Outcome {
    let (coordinator, group) = admin.describe_streams_group(name).await?;
    let is_verbose = options.has("verbose");
    if group.members.is_empty() {
        error(&format!("Streams group '{name}' has no active members."), console)?;
    }
    if options.has("members") {
        return Ok(console.text(text::members(&group, is_verbose))?);
    }
    if options.has("state") {
        return Ok(console.text(text::state(&group, &coordinator, is_verbose))?);
    }
    let Some(group) = Group::describe_streams(admin, name).await? else { return Ok(()) };
    let rows = group.offsets(admin, name).await?;
    let unread =
        rows.iter().filter(|row| row.offset.is_none()).map(|row| ((row.topic.clone(), row.partition), EARLIEST));
    let starts = admin.list_offsets(&unread.collect()).await?.into_iter();
    let starts = starts.filter_map(|(partition, start)| Some((partition, start.ok()?))).collect();
    Ok(console.text(text::offsets(name, rows, &starts, is_verbose))?)
}

async fn delete(options: &Options, groups: &BTreeSet<String>, admin: &mut Admin, console: &mut Console<'_>) -> Outcome {
    let mut deleted = vec![];
    let mut failed = vec![];
    let mut topics = BTreeMap::new();
    for name in groups {
        let Some((_, group)) = if_found(admin.describe_streams_group(name).await)? else {
            let cause = format!("Group '{name}' does not exist or is not a streams group.");
            failed.push((name, format!("java.lang.IllegalArgumentException: {cause}")));
            continue;
        };
        if !group.members.is_empty() {
            let message = Some(format!("Streams group '{name}' is not EMPTY."));
            failed.push((name, exceptions::full(&ApiError { code: ErrorCode::NonEmptyGroup, message })));
            continue;
        }
        let internal = topics_to_delete(options, &group)?;
        let outcome = admin.delete_group(name).await;
        restart_if_answered(admin, &outcome);
        match outcome {
            Ok(()) => {
                deleted.push(format!("'{name}'"));
                topics.extend((!internal.is_empty()).then_some((name.as_str(), internal)));
            }
            Err(error) => failed.push((name, exceptions::java_text(&error))),
        }
    }
    report_deletion(STREAMS, &deleted, failed, console)?;
    if !topics.is_empty() {
        let names = Vec::from_iter(topics.keys().copied()).join("', '");
        delete_topics(&topics.into_values().flatten().collect::<Vec<_>>(), admin).await?;
        console.line(format_args!(
            "Deletion of associated internal topics of the streams groups ('{names}') was successful."
        ))?;
    }
    Ok(())
}

async fn reset_offsets(options: &Options, groups: &[String], admin: &mut Admin, console: &mut Console<'_>) -> Outcome {
    let from_file = reset::read_file(options, groups, console)?;
    let mut plan = Plan::new();
    for name in groups {
        admin.restart_time_limit();
        let (_, group) = admin.describe_streams_group(name).await?;
        if !group.members.is_empty() {
            let state = &group.group_state;
            let message = format!(
                "Assignments can only be reset if the group '{name}' is inactive, but the current state is {state}."
            );
            error(&message, console)?;
            plan.insert(name.clone(), BTreeMap::new());
            continue;
        }
        let internal = topics_to_delete(options, &group)?;
        let mut scope = committed_inputs(options, &group, admin).await?;
        scope.extend(reset::named_partitions(options, "input-topic", admin).await?);
        let offsets =
            reset::plan_scope(options, OffsetKind::Committed, name, scope, from_file.as_ref(), admin, console).await?;
        let inputs = input_topics(&group);
        if let Some((topic, _)) = offsets.keys().find(|(topic, _)| !inputs.contains(topic)) {
            return Err(GroupError::Failed(format!("Topic {topic} is not part of the group '{name}'.")));
        }
        if options.has("execute") && !offsets.is_empty() {
            // The commit comes first, because the coordinator refuses it if an instance has started meanwhile.
            admin.commit_offsets(name, &offsets).await.map_err(without_class)?;
            delete_topics(&internal, admin).await?;
        }
        plan.insert(name.clone(), offsets);
    }
    let is_single = options.values("group").count() == 1;
    Ok(console.text(if options.has("export") { reset::csv(&plan, is_single) + "\n" } else { reset::table(&plan) })?)
}

/// With `--all-input-topics`, the partitions of source topics that have offsets.
async fn committed_inputs(
    options: &Options,
    group: &DescribedGroup,
    admin: &mut Admin,
) -> Outcome<BTreeSet<Partition>> {
    if !options.has("all-input-topics") {
        return Ok(BTreeSet::new());
    }
    let sources = source_topics(group);
    Ok(admin
        .committed_offsets(&group.group_id)
        .await?
        .into_keys()
        .filter(|(topic, _)| sources.contains(topic))
        .collect())
}

/// Unlike Kafka's tool, this one refuses to delete a topic that is not one of the group's internal topics.
fn topics_to_delete(options: &Options, group: &DescribedGroup) -> Outcome<Vec<String>> {
    let internal = internal_topics(group);
    if options.has("delete-all-internal-topics") {
        return Ok(Vec::from_iter(internal));
    }
    let named: BTreeSet<String> = options.values("delete-internal-topic").map(str::to_owned).collect();
    if let Some(other) = named.difference(&internal).next() {
        return Err(GroupError::Failed(format!("{other} is not an internal topic of the group '{}'.", group.group_id)));
    }
    Ok(Vec::from_iter(named))
}

/// A topic that does not exist counts as deleted.
async fn delete_topics(topics: &[String], admin: &mut Admin) -> Outcome {
    if topics.is_empty() {
        return Ok(());
    }
    let failures = admin.delete_each_topic(topics).await?.into_iter().filter_map(|(topic, outcome)| {
        let error = outcome.err().filter(|error| error.code != ErrorCode::UnknownTopicOrPartition)?;
        Some(format!("{topic} ({})", exceptions::message(&error)))
    });
    let failures = Vec::from_iter(failures).join(", ");
    if failures.is_empty() {
        return Ok(());
    }
    Err(GroupError::Failed(format!(
        "internal topics that could not be deleted: {failures}. Delete them with kafka-topics."
    )))
}
