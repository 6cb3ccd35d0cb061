//! `--reset-offsets`: reads the partitions and their target from Kafka's options, and prints the plan.

mod offsets_file;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use vltava_admin::groups::{Group, if_found};
use vltava_admin::lookup::partitions_of;
use vltava_admin::place::Place;
use vltava_admin::progress::OffsetKind;
use vltava_admin::reset::{self, Change, Target};
use vltava_client::admin::Partition;
use vltava_client::{Admin, AdminError, ApiError};
use vltava_host::clock;

use super::{GroupError, error};
use crate::console::Console;
use crate::kafka::options::Options;
use crate::kafka::{exceptions, json};
use crate::time::{parse_datetime, parse_duration};
pub use offsets_file::csv;

/// New offsets by group.
pub type Plan = BTreeMap<String, BTreeMap<Partition, i64>>;

/// Plans for each group, and carries it out if asked to.
pub async fn run(
    options: &Options,
    groups: &[String],
    admin: &mut Admin,
    console: &mut Console<'_>,
) -> Result<Plan, GroupError> {
    let from_file = read_file(options, groups, console)?;
    let mut plan = Plan::new();
    for group in groups {
        admin.restart_time_limit();
        let described = if_found(Group::describe_unless_queue(admin, group).await)?;
        let state = described.map_or_else(|| "Dead".to_owned(), |group| group.state);
        let mut offsets = BTreeMap::new();
        if state == "Empty" || state == "Dead" {
            offsets = plan_group(options, OffsetKind::Committed, group, from_file.as_ref(), admin, console).await?;
            if options.has("execute") && !offsets.is_empty() {
                admin.commit_offsets(group, &offsets).await.map_err(without_class)?;
            }
        } else {
            let message = format!(
                "Assignments can only be reset if the group '{group}' is inactive, but the current state is {state}."
            );
            error(&message, console)?;
        }
        plan.insert(group.clone(), offsets);
    }
    Ok(plan)
}

/// Reads `--from-file` once, because it may be a pipe, and reports the groups in it that are not being reset.
pub fn read_file(options: &Options, groups: &[String], console: &mut Console<'_>) -> Result<Option<Plan>, GroupError> {
    let Some(file) = options.value("from-file")? else { return Ok(None) };
    let text = json::read_file(file).map_err(|failure| GroupError::Failed(failure.to_string()))?;
    let single = options.value("group").ok().flatten();
    let parsed = offsets_file::parse(&text, single);
    let parsed = parsed.map_err(|problem| GroupError::Failed(format!("cannot read {file}: {problem}")))?;
    for (group, line) in parsed.first_lines.iter().filter(|(group, _)| !groups.contains(group)) {
        console.complain(format_args!("WARN {file}: line {line}: skipping group {group:?}, which is not selected"))?;
    }
    Ok(Some(parsed.plan))
}

pub async fn plan_group(
    options: &Options,
    kind: OffsetKind,
    group: &str,
    from_file: Option<&Plan>,
    admin: &mut Admin,
    console: &mut Console<'_>,
) -> Result<BTreeMap<Partition, i64>, GroupError> {
    let scope = scope(options, kind, group, admin).await?;
    plan_scope(options, kind, group, scope, from_file, admin, console).await
}

/// As [`plan_group`], for given partitions.
pub async fn plan_scope(
    options: &Options,
    kind: OffsetKind,
    group: &str,
    scope: BTreeSet<Partition>,
    from_file: Option<&Plan>,
    admin: &mut Admin,
    console: &mut Console<'_>,
) -> Result<BTreeMap<Partition, i64>, GroupError> {
    check_scope(&scope, admin).await?;
    let target = target(options, kind)?;
    let targets: BTreeMap<Partition, Target> = match (target, from_file.map(|plans| plans.get(group))) {
        (Some(target), _) => scope.into_iter().map(|partition| (partition, target)).collect(),
        (None, Some(Some(plan))) => {
            check_scope(&plan.keys().cloned().collect(), admin).await?;
            plan.iter().map(|(partition, offset)| (partition.clone(), Target::Place(Place::Offset(*offset)))).collect()
        }
        (None, Some(None)) => {
            error(&format!("No reset plan for group {group} found."), console)?;
            return Ok(BTreeMap::new());
        }
        (None, None) => {
            let scenarios = super::SCENARIOS.iter().map(|name| format!("[{name}]")).collect::<Vec<_>>().join(", ");
            let message = format!("Option '[reset-offsets]' requires one of the following scenarios: [{scenarios}]");
            return Err(options.usage(&message).into());
        }
    };
    let old = match target {
        Some(Target::Shift(_) | Target::Current) => kind.read(admin, group).await?.offsets(),
        _ => BTreeMap::new(),
    };
    let mut changes = BTreeMap::new();
    for (partition, change) in reset::resolve(admin, &targets, &old).await? {
        changes.insert(partition, change.map_err(AdminError::Api)?);
    }
    if let Some((topic, index)) = targets.keys().find(|partition| !changes.contains_key(*partition)) {
        let message =
            format!("Cannot shift offset for partition {topic}-{index} since there is no current committed offset");
        return Err(options.usage(&message).into());
    }
    for ((topic, index), Change { requested, new, start, end, .. }) in &changes {
        match requested {
            None => console.line(format_args!(
                "\nWarn: Partition {index} from topic {topic} is empty. Falling back to latest known offset."
            ))?,
            Some(offset) if offset != new => console.complain(format_args!(
                "offset {offset} lies outside of the log of {topic}-{index}, which is from {start} to {end}: set to {new}"
            ))?,
            Some(_) => {}
        }
    }
    Ok(reset::new_offsets(&changes))
}

/// The tool for share groups has no `--shift-by` and no `--by-duration`.
fn target(options: &Options, kind: OffsetKind) -> Result<Option<Target>, GroupError> {
    let place = if let Some(offset) = options.number("to-offset")? {
        Place::Offset(offset)
    } else if options.has("to-earliest") {
        Place::EARLIEST
    } else if options.has("to-latest") {
        Place::LATEST
    } else if kind == OffsetKind::Committed
        && let Some(shift) = options.number("shift-by")?
    {
        return Ok(Some(Target::Shift(shift)));
    } else if let Some(text) = options.value("to-datetime")? {
        let invalid = || GroupError::Failed(format!("java.text.ParseException: Unparseable date: \"{text}\""));
        Place::Time(parse_datetime(text).ok_or_else(invalid)?)
    } else if kind == OffsetKind::Committed
        && let Some(text) = options.value("by-duration")?
    {
        let invalid = || GroupError::Failed("Text cannot be parsed to a Duration".to_owned());
        Place::Time(clock::now().value().saturating_sub(parse_duration(text).ok_or_else(invalid)?))
    } else {
        return Ok(options.has("to-current").then_some(Target::Current));
    };
    Ok(Some(Target::Place(place)))
}

/// The partitions to reset.
async fn scope(
    options: &Options,
    kind: OffsetKind,
    group: &str,
    admin: &mut Admin,
) -> Result<BTreeSet<Partition>, GroupError> {
    if options.has("all-topics") {
        return Ok(kind.read(admin, group).await?.offsets().into_keys().collect());
    }
    if !options.has("topic") && !options.has("from-file") {
        let message = "One of the reset scopes should be defined: --all-topics, --topic.";
        return Err(options.usage(message).into());
    }
    named_partitions(options, "topic", admin).await
}

/// The partitions that an option names, as `topic` or as `topic:0,1,2`.
pub async fn named_partitions(
    options: &Options,
    option: &str,
    admin: &mut Admin,
) -> Result<BTreeSet<Partition>, GroupError> {
    let mut scope = BTreeSet::new();
    for argument in options.values(option) {
        if argument.contains(':') {
            scope.extend(partitions(argument).map_err(|message| options.usage(&message))?);
            continue;
        }
        for topic in admin.topics(Some(&[argument.to_owned()])).await? {
            ApiError::check(topic.error_code, None).map_err(|error| without_class(error.into()))?;
            let indexes = topic.partitions.iter().map(|partition| partition.partition_index);
            scope.extend(indexes.map(|index| (argument.to_owned(), index)));
        }
    }
    Ok(scope)
}

/// Every partition must exist and have a leader.
async fn check_scope(scope: &BTreeSet<Partition>, admin: &mut Admin) -> Result<(), GroupError> {
    let names: BTreeSet<String> = scope.iter().map(|(topic, _)| topic.clone()).collect();
    let names: Vec<String> = names.into_iter().collect();
    if names.is_empty() {
        return Ok(());
    }
    let topics = admin.topics(Some(&names)).await?;
    topics.iter().try_for_each(|topic| ApiError::check(topic.error_code, None)).map_err(AdminError::Api)?;
    let has_leader = partitions_of(&topics);
    let named = |is_wanted: &dyn Fn(&Partition) -> bool| {
        let wanted = scope.iter().filter(|partition| is_wanted(partition));
        wanted.map(|(topic, index)| format!("{topic}-{index}")).collect::<Vec<_>>().join(",")
    };
    let missing = named(&|partition| !has_leader.contains_key(partition));
    if !missing.is_empty() {
        return Err(GroupError::Failed(format!("The partitions \"{missing}\" do not exist")));
    }
    let leaderless = named(&|partition| has_leader.get(partition) == Some(&false));
    if !leaderless.is_empty() {
        return Err(GroupError::Failed(format!("The partitions \"{leaderless}\" have no leader")));
    }
    Ok(())
}

/// `topic:0,1,2`.
pub fn partitions(argument: &str) -> Result<Vec<Partition>, String> {
    let parts: Vec<&str> = argument.split(':').collect();
    let [topic, indexes] = parts[..] else {
        return Err(format!("Invalid topic arg '{argument}', expected topic name and partitions"));
    };
    let index = |text: &str| {
        let index = text.parse::<i32>();
        index.map_err(|_| format!("Invalid partition '{text}' specified in topic arg '{argument}''"))
    };
    indexes.split(',').map(|text| Ok((topic.to_owned(), index(text)?))).collect()
}

/// Kafka prints some errors without their exception class.
pub fn without_class(error: AdminError) -> GroupError {
    match error {
        AdminError::Api(error) => GroupError::Failed(exceptions::message(&error)),
        other => other.into(),
    }
}

pub fn table(plan: &Plan) -> String {
    let group_width = plan.keys().map(String::len).fold(15, usize::max);
    let topics = plan.values().flat_map(BTreeMap::keys).map(|(topic, _)| topic.len());
    let topic_width = topics.fold(15, usize::max);
    let mut text = String::new();
    if !plan.is_empty() {
        let _ = write!(text, "\n{:<group_width$} {:<topic_width$} {:<10} NEW-OFFSET", "GROUP", "TOPIC", "PARTITION");
    }
    for (group, offsets) in plan {
        for ((topic, partition), offset) in offsets {
            let _ = write!(text, "\n{group:<group_width$} {topic:<topic_width$} {partition:<10} {offset}");
        }
    }
    text.push('\n');
    text
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use super::{csv, offsets_file, partitions, table};

    #[test]
    fn plans_are_exported_as_they_are_read() {
        let parse_csv = |text, single| offsets_file::parse(text, single).map(|file| file.plan);
        let text = "a,t,0,5\nb,t,1,7\n";
        let plan = parse_csv(text, None).expect("a plan");
        assert_eq!(csv(&plan, false), text);
        let single = parse_csv("\"t\",0,5\n\nt,1,6\n", Some("g")).expect("a plan");
        assert_eq!(csv(&single, true), "t,0,5\nt,1,6\n");
        assert_eq!(parse_csv("t,0,5", None), Err("line 1: expected group,topic,partition,offset".to_owned()));
        assert_eq!(parse_csv("t,x,5", Some("g")), Err("line 1: partition \"x\" is not a whole number".to_owned()));
        expect![[r#"

            GROUP           TOPIC           PARTITION  NEW-OFFSET
            a               t               0          5
            b               t               1          7
        "#]]
        .assert_eq(&table(&plan));
        assert_eq!(table(&super::Plan::new()), "\n");
    }

    #[test]
    fn partitions_follow_a_topic() {
        assert_eq!(partitions("t:0,2"), Ok(vec![("t".to_owned(), 0), ("t".to_owned(), 2)]));
        let bad = "Invalid partition 'x' specified in topic arg 't:x''";
        assert_eq!(partitions("t:x"), Err(bad.to_owned()));
        assert_eq!(
            partitions("t:1:2"),
            Err("Invalid topic arg 't:1:2', expected topic name and partitions".to_owned())
        );
    }
}
