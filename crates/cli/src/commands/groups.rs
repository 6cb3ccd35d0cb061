//! `vltava groups`.

use std::time::Duration;

use clap::Subcommand;
use serde_json::{Value, json};
use vltava_client::admin::Partition;
use vltava_client::{Admin, AdminError};
use vltava_protocol::messages::list_groups_response::ListedGroup;
use vltava_types::Offset;

use super::probe::Probe;
use super::report::Report;
use super::{Common, Outcome};
use crate::console::Console;
use crate::failures::{Failures, cannot};
use crate::kafka::group_offsets::{self, Group, Row};
use crate::lookup;
use crate::place::{Place, place};

/// Up to this lag, the rest of a partition is fetched to see whether it holds only transaction markers.
const MAX_TRAILING_MARKERS: i64 = 16;

#[derive(Debug, Subcommand)]
pub enum Command {
    /// List groups.
    List {
        #[command(flatten)]
        common: Common,
    },
    /// Show what a group consumes, and how far it is behind.
    Describe {
        #[command(flatten)]
        common: Common,
        group: String,
    },
    /// Show the members of a group.
    Members {
        #[command(flatten)]
        common: Common,
        group: String,
    },
    /// Set the offsets of a group without members.
    Reset {
        #[command(flatten)]
        common: Common,
        group: String,
        /// The topics; those that the group has offsets for if not given.
        #[arg(short, long = "topic")]
        topics: Vec<String>,
        /// earliest, latest, an offset, a time (2025-01-31T09:30:00Z; UTC without a zone) or an age (15m).
        #[arg(long, value_name = "PLACE", value_parser = place, allow_hyphen_values = true)]
        to: Place,
        /// Do it, instead of showing what would be done.
        #[arg(long)]
        execute: bool,
    },
    /// Delete groups without members, with all their offsets.
    Delete {
        #[command(flatten)]
        common: Common,
        #[arg(required = true)]
        groups: Vec<String>,
    },
}

pub async fn run(command: Command, console: &mut Console<'_>) -> Outcome {
    match command {
        Command::List { common } => {
            let mut admin = common.admin(console).await?;
            let probe = Probe::new(&mut admin, "list groups").await?;
            let groups = probe.watch(admin.list_groups(&[], &[])).await?;
            common.show(&list(&groups), console)
        }
        Command::Describe { common, group } => {
            let mut admin = common.admin(console).await?;
            let what = || cannot(format!("describe {group}"));
            let described = describe(&mut admin, &group).await?;
            let rows = group_offsets::collect(&group, &described, &mut admin).await.map_err(what())?;
            let mut lags = Vec::with_capacity(rows.len());
            for row in &rows {
                lags.push(if has_only_markers_left(&mut admin, row).await { Some(0) } else { lag(row) });
            }
            common.show(&offsets(&rows, &lags), console)
        }
        Command::Members { common, group } => {
            let described = describe(&mut common.admin(console).await?, &group).await?;
            common.show(&members(&described), console)
        }
        Command::Reset { common, group, topics, to, execute } => {
            reset(&common, &group, &topics, to, execute, console).await
        }
        Command::Delete { common, groups } => {
            let mut admin = common.admin(console).await?;
            let mut failures = Failures::to("delete");
            for group in groups {
                if failures.check(&group, admin.delete_group(&group).await).is_some() {
                    console.complain(format_args!("deleted {group}"))?;
                }
            }
            failures.finish()
        }
    }
}

async fn describe(admin: &mut Admin, group: &str) -> anyhow::Result<Group> {
    let described = Group::describe(admin, group).await;
    refuse_queue(group, &described)?;
    described.map_err(cannot(format!("describe {group}")))
}

/// Brokers report a group of another type as not found, and only their message tells the two apart.
fn refuse_queue(group: &str, described: &Result<Group, AdminError>) -> Outcome {
    let is_queue = described.as_ref().is_err_and(|error| error.to_string().ends_with("is not a consumer group."));
    anyhow::ensure!(!is_queue, "{group} is not a consumer group; for share groups, use `vltava queues`");
    Ok(())
}

async fn reset(
    common: &Common,
    group: &str,
    topics: &[String],
    to: Place,
    execute: bool,
    console: &mut Console<'_>,
) -> Outcome {
    let mut admin = common.admin(console).await?;
    let what = || cannot(format!("reset the offsets of {group}"));
    let committed = admin.committed_offsets(group).await.map_err(what())?;
    if committed.is_empty() {
        refuse_queue(group, &Group::describe(&mut admin, group).await)?;
    }
    let partitions: Vec<Partition> = match topics {
        [] => committed.keys().cloned().collect(),
        topics => lookup::partitions(&mut admin, topics).await?,
    };
    anyhow::ensure!(!partitions.is_empty(), "{group} has no offsets; name topics with --topic");
    let new = lookup::offsets_at(&mut admin, group, &partitions, to).await?;
    if let Some(warning) = to.warning(new.values().copied()) {
        console.complain(warning)?;
    }
    if execute {
        admin.commit_offsets(group, &new).await.map_err(what())?;
    }
    let mut report = Report::new(&["topic", "partition", "old_offset", "new_offset"]);
    for ((topic, partition), offset) in &new {
        let old = committed.get(&(topic.clone(), *partition)).map(|committed| committed.offset);
        report.push(vec![json!(topic), json!(partition), json!(old), json!(offset)]);
    }
    common.show(&report, console)?;
    if !execute {
        console.complain("nothing is changed without --execute")?;
    }
    Ok(())
}

fn list(groups: &[ListedGroup]) -> Report {
    let mut report = Report::new(&["group", "state", "type", "protocol"]);
    for group in groups {
        let text = |text: &str| if text.is_empty() { Value::Null } else { json!(text) };
        let (state, kind, protocol) = (&group.group_state, &group.group_type, &group.protocol_type);
        report.push(vec![text(&group.group_id), text(state), text(kind), text(protocol)]);
    }
    report
}

fn lag(row: &Row) -> Option<i64> {
    Some(row.log_end_offset? - row.offset?)
}

/// Many consumers commit the offset after their last record, which is that of its transaction's marker.
async fn has_only_markers_left(admin: &mut Admin, row: &Row) -> bool {
    let (Some(offset), Some(lag @ 1..=MAX_TRAILING_MARKERS)) = (row.offset.map(Offset), lag(row)) else { return false };
    let fetched = admin.client().fetch(&row.topic, row.partition, offset, Duration::ZERO).await;
    fetched.is_ok_and(|fetched| fetched.records.is_empty() && offset.plus(lag) <= fetched.next_offset)
}

fn offsets(rows: &[Row], lags: &[Option<i64>]) -> Report {
    let columns = ["topic", "partition", "offset", "log_end_offset", "lag", "consumer", "host"];
    let mut report = Report::new(&columns);
    for (row, lag) in rows.iter().zip(lags) {
        report.push(vec![
            json!(row.topic),
            json!(row.partition),
            json!(row.offset),
            json!(row.log_end_offset),
            json!(lag),
            json!(row.consumer_id),
            json!(row.host),
        ]);
    }
    report
}

fn members(group: &Group) -> Report {
    let mut report = Report::new(&["consumer", "instance", "client", "host", "partitions"]);
    for member in &group.members {
        let partitions: Vec<String> =
            member.partitions.iter().map(|(topic, partition)| format!("{topic}-{partition}")).collect();
        report.push(vec![
            json!(member.id),
            json!(member.instance_id),
            json!(member.client_id),
            json!(member.host),
            json!(partitions),
        ]);
    }
    report
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use super::super::report::Format;
    use super::{Row, lag, offsets};

    #[test]
    fn lag_is_shown_where_it_is_known() {
        let row = |partition, offset| Row {
            topic: "t".to_owned(),
            partition,
            offset,
            log_end_offset: Some(12),
            ..Row::default()
        };
        let rows = [row(0, Some(5)), row(1, None)];
        expect![[r#"
            TOPIC  PARTITION  OFFSET  LOG END OFFSET  LAG  CONSUMER  HOST
            t              0       5              12    7         -     -
            t              1       -              12    -         -     -
        "#]]
        .assert_eq(&offsets(&rows, &rows.each_ref().map(lag)).show(Format::Table, false));
    }
}
